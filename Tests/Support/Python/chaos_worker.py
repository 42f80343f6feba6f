"""The handlers of `gaia chaos run --python`. They do what ChaosSession.swift and Pipeline.swift do.

They also run the unruly jobs of Workload.swift, which hang, leak and crash.
"""

import asyncio
import ctypes
import json
import os
import resource
import socket
import subprocess
import threading
import time
from contextlib import suppress
from datetime import timedelta
from urllib.parse import urlsplit

from gaia_fleet import Failure, Fleet, Job, PlainJob, Stopped
from gaia_fleet.system import private_bytes

LEAK_BYTES = 90 << 20  # Above a new process and the worker's --max-memory together, and below the checker's limit for a process.
fleet = Fleet()
leaked: list[object] = []
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


async def report(job: Job | PlainJob, step: str, nonce: str, more: dict[str, str]) -> None:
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
async def effect(job: Job, ms: int, failures: int, nonce: str, group: str | None = None) -> None:
    more = {"group": group} if group else {}
    if group:
        await report(job, "begin", nonce, more)
    await asyncio.sleep(ms / 1000)
    job.progress(note=f"attempt {job.attempt}")
    await report(job, "effect", nonce, more)
    if job.attempt <= failures:
        raise Failure("fails on purpose")


@fleet.job("pulled.steps.v1")
async def steps(job: Job, role: str, child: str, fails: bool, doubt: str, hasUndo: bool) -> str:
    # `hasUndo` is always false here. A Swift session that runs the child needs the member.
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
    if fails:
        raise Failure("fails permanently on purpose", kind="permanent")
    if role == "order":
        await job.step_at_most_once("charge", charge, doubt if job.token == 1 else "never")
        await job.sleep("pause", timedelta(milliseconds=500))
        await read(1)
        if await job.call("call", steps.using(key=child).new("ship", child, fails, doubt, hasUndo)) != "ship":
            raise Failure("the call has returned a wrong output", kind="permanent")
        await read(2)
    await step("end")
    return role


def begin_unruly(nonce: str, job: PlainJob, step: str) -> socket.socket:
    """Returns a socket that stays open in this process. The run fails if /proc/net/unix still has its name at the end."""
    asyncio.run(report(job, step, nonce, {}))
    mark = socket.socket(socket.AF_UNIX)
    mark.bind(f"\0{os.environ['CHAOS_MARK']}{job.token}:{job.key}")
    leaked.append(mark)
    return mark


def start_program(mark: socket.socket) -> None:
    """It has its own session, so a signal to the handler's process group does not reach it."""
    leaked.append(subprocess.Popen(["sleep", "3600"], pass_fds=[mark.fileno()], start_new_session=True))


def hang(job: PlainJob, nonce: str, ms: int, failures: int) -> None:
    start_program(begin_unruly(nonce, job, "attempt"))
    with suppress(Stopped):
        threading.Event().wait()
    threading.Event().wait()


def leak(job: PlainJob, nonce: str, ms: int, failures: int) -> None:
    begin_unruly(nonce, job, "effect")
    while private_bytes(os.getpid()) < LEAK_BYTES:
        leaked.append(b"x" * (1 << 20))


def crash(job: PlainJob, nonce: str, ms: int, failures: int) -> None:
    start_program(begin_unruly(nonce, job, "attempt"))
    ctypes.string_at(0)


# One worker has the default pool, and the other has threads. Each selects its types with --types.
for mode in ("alone", "shared"):
    fleet.job(f"unruly.hang-{mode}.v1", attempts=1, timeout=timedelta(seconds=2))(hang)
    fleet.job(f"unruly.leak-{mode}.v1")(leak)
    fleet.job(f"unruly.crash-{mode}.v1", attempts=1)(crash)
