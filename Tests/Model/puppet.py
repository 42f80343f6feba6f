"""A Python worker whose handlers do what the test tells them. Tests/Support/PuppetWorker is the same in Swift.

Each attempt connects to the test, and they exchange lines of JSON:

    handler   {"job": KEY, "attempt": "1", "version": "0", "key": IDEMPOTENCY KEY}
    test      an order, such as {"verb": "step", "name": "charge", "once": true}
    handler   {"body": IDEMPOTENCY KEY}, if the body of a step runs. That is the effect. The test says how the body ends
    handler   {"result": "ok"}, or the code of the error. A wait that is not over ends the attempt, and closes the connection
"""

import asyncio
import json
import os
from datetime import timedelta
from typing import Any

from gaia_fleet import Failure, Fleet, Job, Snooze, Stopped, Suspended

fleet = Fleet()
SUBSYSTEM = os.environ.get("PUPPET_SUBSYSTEM", "puppet")
Order = dict[str, Any]


class OwnError(Exception):
    pass


def end(order: Order) -> None:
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

    async def perform(self, version: int) -> None:
        job, error = self.job, BaseException()
        order = await self.ask(job=job.key, attempt=str(job.attempt), version=str(version), key=job.idempotency_key)
        while order["verb"] not in ("return", "fail"):
            if order["verb"] == "raise":
                raise error
            if order["verb"] == "snooze":
                raise Snooze(timedelta(milliseconds=order["ms"]))
            result = "ok"
            try:
                await self.obey(order)
            except (Suspended, Stopped, asyncio.CancelledError):
                raise
            except BaseException as raised:
                error, result = raised, getattr(raised, "code", type(raised).__name__)
            order = await self.ask(is_stubborn=order["verb"] == "block", result=result)
        end(order)

    async def obey(self, order: Order) -> None:
        job, name, child = self.job, order.get("name", ""), order.get("job", {})
        time = timedelta(milliseconds=order["ms"]) if "ms" in order else None

        async def body() -> None:
            end(await self.ask(body=job.step_key(name)))

        match order["verb"]:
            case "step" if order.get("beside"):
                await self.step_beside_failure(name)
            case "step":
                await (job.step_at_most_once if order["once"] else job.step)(name, body)
            case "sleep":
                await job.sleep(name, time or timedelta())
            case "signal":
                await job.signal(name, within=time)
            case "race":
                await asyncio.wait_for(job.signal(name), 600)
            case "call":
                await job.call(name, fleet.type(child["type"]), child["payload"], key=child.get("key"), **options_of(child))
            case "enqueue":
                new = fleet.type(child["type"]).new(child["payload"], key=child["key"], **options_of(child))
                await job.enqueue([new], after=child.get("after", []), before=order.get("before"))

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


async def handle(parameters: dict[str, Any], job: Job) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", os.environ["PUPPET_PORT"])
    try:
        await Puppet(job, reader, writer).perform(parameters["version"])
    finally:
        writer.close()


for kind in "work", "brief", "once":
    fleet.job(f"{SUBSYSTEM}.{kind}.v1", repeatable=kind != "once")(handle)
