"""A Python worker whose handlers do what the test tells them. Tests/Support/PuppetWorker is the same in Swift.

Each attempt connects to the test, and they exchange lines of JSON:

    handler   {"job": KEY, "attempt": "1", "version": "0", "key": IDEMPOTENCY KEY}
    test      an order, such as {"verb": "step", "name": "charge", "once": true}
    handler   {"body": IDEMPOTENCY KEY}, if the body of a step runs. That is the effect. The test says how the body ends
    handler   {"result": "ok"}, or the code of the error. A branch that parks ends the attempt, and closes the connection

An undo runs after its handler has ended, so it has its own connection. It begins with {"job": KEY, "undo": NAME, "body": KEY}.
"""

import asyncio
import contextlib
import json
import math
import os
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from gaia_fleet import Failure, Fleet, Job, Snooze, Stopped, Suspended, Undo

fleet = Fleet()
SUBSYSTEM = os.environ.get("PUPPET_SUBSYSTEM", "puppet")
Order = dict[str, Any]


class OwnError(Exception):
    pass


def end(order: Order) -> None:
    if order["verb"] == "snooze":
        raise Snooze(timedelta(milliseconds=order["ms"]))
    if order["verb"] == "fail":
        message = order.get("name", "as ordered")
        raise OwnError(message) if order["kind"] == "own" else Failure(message, kind=order["kind"], code="puppet")


def options_of(document: dict[str, Any]) -> dict[str, Any]:
    options = {name: value for name, value in document.items() if name not in ("type", "key", "payload", "after")}
    times = {name[:-3]: timedelta(milliseconds=options.pop(name)) for name in list(options) if name.endswith("_ms")}
    return {name.removeprefix("max_"): value for name, value in options.items()} | times


class Puppet:
    def __init__(self, job: Job, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.job, self.reader, self.writer = job, reader, writer

    async def ask(self, is_stubborn: bool = False, **message: str) -> Order:
        self.writer.write(json.dumps(message).encode() + b"\n")
        while True:
            try:
                return dict(json.loads(await self.reader.readline()))
            except asyncio.CancelledError:
                if not is_stubborn:
                    raise

    async def perform(self, version: int) -> float:
        job, error = self.job, BaseException()
        order = await self.ask(job=job.key, attempt=str(job.attempt), version=str(version), key=job.idempotency_key)
        while order["verb"] not in ("return", "return-nan", "fail", "snooze"):
            if order["verb"] == "raise":
                raise error
            try:
                result = await self.obey(order)
            except Suspended:
                if order.get("then"):
                    await self.obey({"verb": "step", "name": order["then"]})
                raise
            except (Stopped, asyncio.CancelledError):
                raise
            except BaseException as raised:
                error, result = raised, getattr(raised, "code", type(raised).__name__)
            order = await self.ask(is_stubborn=order["verb"] == "block", result=result)
        end(order)
        return math.nan if order["verb"] == "return-nan" else 0.0

    async def obey(self, order: Order) -> str:
        """Returns `ok`. For `first`, it returns the name of the winner."""
        job, name, child = self.job, order.get("name", ""), order.get("job", {})
        time = timedelta(milliseconds=order["ms"]) if "ms" in order else None
        renamed: Any = {"formerly": order["formerly"]} if "formerly" in order else {}

        async def body() -> None:
            end(await self.ask(body=job.step_key(name, **renamed)))

        async def branch(wait: Order) -> str:
            await self.obey(wait)
            return str(wait["name"])

        match order["verb"]:
            case "step" if order.get("beside"):
                await self.step_beside_failure(name)
            case "step":
                step: Any = job.step_at_most_once if order.get("once") else job.step
                policy: Any = {"attempts": order["attempts"], "backoff": "fixed 100ms"} if "attempts" in order else {}
                await step(name, body, undo=self.undo(order), inserted="inserted" in order, **renamed, **policy)
            case "sleep":
                await job.sleep(name, time or timedelta())
            case "sleep-until":
                await job.sleep_until(name, datetime.now(UTC) + (time or timedelta()))
            case "signal":
                await job.signal(name, within=time)
            case "race":
                await asyncio.wait_for(job.signal(name), 600)
            case "call":
                type, undo = fleet.type(child["type"]), self.undo(order)
                await job.call(name, type.using(key=child.get("key"), **options_of(child)).new(**child["payload"]), undo=undo)
            case "enqueue":
                new = fleet.type(child["type"]).using(key=child["key"], **options_of(child)).new(**child["payload"])
                await job.enqueue([new], after=child.get("after", []), before=order.get("before"))
            case "all":
                await job.all(name, *(partial(branch, wait) for wait in order["branches"]))
            case "first":
                return str(await job.first(name, *(partial(branch, wait) for wait in order["branches"])))
            case "removed":
                await job.removed(name)
        return "ok"

    def undo(self, order: Order) -> Any:
        async def body(_: object) -> None:
            async with connect(self.job) as puppet:
                end(await puppet.ask(job=self.job.key, undo=order["undo_name"], body=self.job.step_key(order["undo_name"])))

        if order.get("undo") == "call":
            return Undo.call(lambda _: fleet.type(f"{SUBSYSTEM}.work.v1").new(name="undo", version=0))
        return Undo(body, at_most_once=order["undo"] == "once") if "undo" in order else None

    async def step_beside_failure(self, name: str) -> None:
        """Cancels the task of an at-most-once step while its body runs, as a task group does when a step beside it has failed."""
        entered, opened = asyncio.Event(), asyncio.Event()

        async def body() -> None:
            entered.set()
            await opened.wait()
            end(await self.ask(body=self.job.step_key(name)))

        task = asyncio.create_task(self.job.step_at_most_once(name, body))
        task.add_done_callback(lambda _: entered.set())
        await entered.wait()
        task.cancel()
        opened.set()
        await asyncio.wait([task])
        if not task.cancelled():
            task.result()


@contextlib.asynccontextmanager
async def connect(job: Job) -> AsyncIterator[Puppet]:
    reader, writer = await asyncio.open_connection("127.0.0.1", os.environ["PUPPET_PORT"])
    try:
        yield Puppet(job, reader, writer)
    finally:
        writer.close()


async def handle(job: Job, **parameters: Any) -> float:
    job._attempt.step_grace_seconds = 0  # A body that hangs would only use it up.
    async with connect(job) as puppet:
        return await puppet.perform(parameters["version"])


for kind in "work", "brief", "saga", "once":
    fleet.job(f"{SUBSYSTEM}.{kind}.v1", repeatable=kind != "once", undo_on_failure=kind == "saga")(handle)
