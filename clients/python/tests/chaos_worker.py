"""The handlers of `gaia chaos run --python`. They do what ChaosSession.swift and Pipeline.swift do."""

import asyncio
import json
import os
import time
from dataclasses import dataclass, replace
from datetime import timedelta
from urllib.parse import urlsplit

from gaia_fleet import Failure, Fleet, Job

fleet = Fleet()


@dataclass
class EffectWork:
    ms: int
    failures: int
    nonce: str
    group: str | None = None


@dataclass
class StepsWork:
    role: str
    child: str
    fails: bool
    doubt: str


async def report(job: Job, step: str, nonce: str, more: dict[str, str]) -> None:
    """Has an effect on the run's target. Only the worker's cancellation keeps it from doing so after the end of the lease."""
    fields = {"step": step, "key": job.key, "token": job.token, "nonce": nonce, "process": os.getpid(), **more}
    target = urlsplit(os.environ["GAIA_CHAOS_TARGET"])
    reader, writer = await asyncio.open_connection(target.hostname, target.port)
    try:
        body = json.dumps(fields | {"sent": time.monotonic_ns()})  # See EffectReport.
        writer.write(f"POST /effect HTTP/1.1\r\nHost: target\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        status = await reader.readline()
    finally:
        writer.close()
    if b" 200 " not in status:
        raise Failure(f"the target answered {status!r}")


@fleet.job("pulled.effect.v1")
async def effect(work: EffectWork, job: Job) -> None:
    group = {"group": work.group} if work.group else {}
    if group:
        await report(job, "begin", work.nonce, group)
    await asyncio.sleep(work.ms / 1000)
    job.progress(note=f"attempt {job.attempt}")
    await report(job, "effect", work.nonce, group)
    if job.attempt <= work.failures:
        raise Failure("fails on purpose")


@fleet.job("pulled.steps.v1")
async def steps(work: StepsWork, job: Job) -> str:
    async def have_effect(name: str) -> None:
        await report(job, "effect", "first", {"stepName": name})
        await asyncio.sleep(0.15)  # So that faults hit steps between their effect and their record.

    async def step(name: str) -> None:
        await job.step(name, have_effect, name)

    async def charge(doubt: str) -> None:
        # In this step, any error but a Failure leaves the job to an operator.
        if doubt != "beforeEffect":
            try:
                await have_effect("charge")
            except Failure as failure:
                raise ConnectionError(failure) from failure
        if doubt != "never":
            raise ConnectionError("nobody knows whether the effect has happened")

    async def read(number: int) -> None:
        await step(f"read-{number}-{await job.signal('go', str, step=f'signal-{number}')}")

    await step("begin")
    if work.fails:
        raise Failure("fails permanently on purpose", kind="permanent")
    if work.role == "order":
        await job.step_at_most_once("charge", charge, work.doubt if job.token == 1 else "never")
        await job.sleep("pause", timedelta(milliseconds=500))
        await read(1)
        if await job.call("call", steps, replace(work, role="ship"), key=work.child) != "ship":
            raise Failure("the call has returned a wrong output", kind="permanent")
        await read(2)
    await step("end")
    return work.role
