"""The handlers that the workers of the tests run."""

import asyncio
import ctypes
import fcntl
import logging
import multiprocessing
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Annotated, Any, cast

from pydantic import AfterValidator

from gaia_fleet import CallFailed, Failure, Fleet, Job, JobFacts, PlainJob, SignalTimedOut, Snooze, Stopped

fleet = Fleet()
SUBSYSTEM, FOLDER = os.environ.get("TEST_SUBSYSTEM", "shop"), Path(os.environ.get("TEST_FOLDER", ""))


def note(event: str) -> None:
    with (FOLDER / "events").open("a") as events:
        events.write(event + "\n")


def is_open(gate: str = "gate") -> bool:
    return (FOLDER / gate).exists()


@contextmanager
def running(key: str) -> Iterator[None]:
    """Notes `overlap` in place of `start` if a live process still runs the same job."""
    with (FOLDER / f"{key}.lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            note("start")
        except BlockingIOError:
            note("overlap")
        try:
            yield
        finally:
            note("end")


@dataclass
class Order:
    id: int


@dataclass
class Payment:
    cents: int


@dataclass
class Receipt:
    text: str


async def charge(order: Order) -> Payment:
    note("charge")
    return Payment(order.id * 100)


@fleet.job(f"{SUBSYSTEM}.ship.v1")
def ship(job: PlainJob, order: Order, payment: Payment) -> Receipt:
    return Receipt(f"order {order.id} for {job.subject}: {payment.cents} cents")


@fleet.job(f"{SUBSYSTEM}.order.v1", attempts=5)
async def order(job: Job, id: int) -> Receipt:
    """Charges and ships an order."""
    payment = await job.step("charge", charge, Order(id))
    await job.signal("approved", within=timedelta(days=3))
    return await job.call("ship", ship.new(Order(id), payment))


@fleet.job(f"{SUBSYSTEM}.echo.v1")
def echo(job: PlainJob, **params: Any) -> Any:
    note(job.key)
    return "x" * params["bytes"] if "bytes" in params else params


def misbehave(job: PlainJob, **params: Any) -> Any:
    note("start")
    if is_open():
        return "mended"
    match params["how"]:
        case "error":
            raise KeyError("lost")
        case "exit":
            raise SystemExit(1)
        case "output":
            return object()
        case "snooze" | "throttled" as how:
            (FOLDER / "gate").touch()
            raise Snooze(timedelta(0)) if how == "snooze" else Failure("later", kind="throttled", retry_after=timedelta(0))
    raise Failure("no", kind=params["how"], code="mine")


failing = fleet.job(f"{SUBSYSTEM}.fail.v1", attempts=2)(misbehave)
failing_once = fleet.job(f"{SUBSYSTEM}.fail-once.v1", attempts=2, repeatable=False)(misbehave)


@fleet.job(f"{SUBSYSTEM}.fail-step.v1", attempts=2)
def failing_step(job: PlainJob, **params: Any) -> Any:
    return job.step_at_most_once("pay", partial(misbehave, job, **params))


def wait_at_gate(job: JobFacts, how: str = "") -> int:
    """How it waits: `checks` stops when asked, `deaf` does not, and `frozen` holds the global lock."""
    with running(job.key):
        if how == "frozen" and not is_open():
            ctypes.PyDLL(None).system(f"until [ -e {FOLDER}/gate ] || ! kill -0 $PPID; do sleep 0.05; done".encode())
        with suppress(Stopped):
            while how == "deaf" and not is_open():
                time.sleep(0.01)
        while not is_open():
            if how == "checks":
                job.check()
            time.sleep(0.01)
    return job.token


fleet.job(f"{SUBSYSTEM}.plain.v1")(wait_at_gate)
fleet.job(f"{SUBSYSTEM}.once.v1", repeatable=False)(wait_at_gate)
hasty = fleet.job(f"{SUBSYSTEM}.hasty.v1", attempts=2, timeout=timedelta(milliseconds=100))(wait_at_gate)


async def wait_in_loop(job: Job, how: str = "") -> int:
    with running(job.key):
        while not is_open():
            time.sleep(0.01) if how == "deaf" else await asyncio.sleep(0.01)
    return job.token


fleet.job(f"{SUBSYSTEM}.async.v1")(wait_in_loop)


@fleet.job(f"{SUBSYSTEM}.steps.v1")
async def steps(job: Job, **params: Any) -> int:
    await job.step("first", note, "first")
    step: Any = job.step if params["repeatable"] else job.step_at_most_once
    return int(await step("second", wait_at_gate, job, params["how"]))


@fleet.job(f"{SUBSYSTEM}.pay-later.v1")
def pay_later(job: PlainJob, **params: Any) -> None:
    wait_at_gate(job, params["how"])
    job.step_at_most_once("pay", note, "pay")


@fleet.job(f"{SUBSYSTEM}.pay.v1")
async def pay(job: Job) -> None:
    await job.step_at_most_once("pay", note, job.key)


@fleet.job(f"{SUBSYSTEM}.pay-both.v1")
async def pay_both(job: Job) -> None:
    """Begins a second at-most-once step while the first one runs."""

    async def second() -> None:
        while not is_open("second"):
            await asyncio.sleep(0.01)
        await job.step_at_most_once("second", note, "second")

    await asyncio.gather(job.step_at_most_once("first", wait_in_loop, job, "checks"), second())


@fleet.job(f"{SUBSYSTEM}.together.v1")
async def together(job: Job) -> list[Any]:
    async def ask() -> None:
        await job.step("draft", asyncio.sleep, 0.2)
        await job.step("ask", note, "asked")

    answer, _ = await job.all("talk", job.signal("answer", Order), ask)
    parts = await job.all("parts", *(job.call(f"part-{number}", echo.new(n=number)) for number in range(40)))
    return [answer.id, sum(part["n"] for part in parts)]


@fleet.job(f"{SUBSYSTEM}.waits.v1")
def waits(job: PlainJob) -> list[str]:
    caught = []
    job.sleep("nap", timedelta(milliseconds=10))
    try:
        job.signal("never", within=timedelta(milliseconds=10))
    except SignalTimedOut as error:
        caught.append(error.code)
    try:
        job.call("child", failing.new(how="permanent"))
    except CallFailed as error:
        caught.append(error.code)
    return caught


@fleet.job(f"{SUBSYSTEM}.twice.v1")
def twice(job: PlainJob) -> None:
    for _ in range(2):
        job.step("same", note, "body")


@fleet.job(f"{SUBSYSTEM}.guarded.v1")
async def guarded(job: Job, **params: Any) -> None:
    note("asks")
    await job.spend(f"{SUBSYSTEM}.rate")
    async with job.lock(SUBSYSTEM, within=timedelta(0)) if params["by"] == "lock" else job.permit(SUBSYSTEM):
        await wait_in_loop(job, "checks")


@fleet.job(f"{SUBSYSTEM}.beside-lock.v1")
async def beside_lock(job: Job) -> None:
    async def hold() -> None:
        async with job.lock(SUBSYSTEM):
            await wait_in_loop(job, "checks")

    async def fail() -> None:
        while not is_open("fail"):
            await asyncio.sleep(0.01)
        raise Failure("no", kind="permanent")

    await asyncio.gather(hold(), fail())


@fleet.job(f"{SUBSYSTEM}.sum.v1")
async def add_up(job: Job) -> int:
    return sum([part.output["n"] async for part in job.upstream() if part.output])


@fleet.job(f"{SUBSYSTEM}.review.v1")
async def review(job: Job, /, **params: str) -> list[Any]:
    await job.confirm_claim()
    return [(await job.upstream_job(params["job"])).output, [failure.id for failure in await job.upstream_failures()]]


@fleet.job(f"{SUBSYSTEM}.fan.v1")
async def fan_out(job: Job, **params: Any) -> None:
    [total] = await job.enqueue([add_up.using(key="sum").new()], after=[job.id])
    await job.enqueue([echo.using(key=f"part-{number}").new(n=number) for number in range(params["parts"])], before=total)


@fleet.job(f"{SUBSYSTEM}.talk.v1")
async def talk(job: Job) -> None:
    logging.getLogger("app").info("first")
    job.progress(0.5, "half")
    await job.step("wait", wait_at_gate, job, "checks")
    await job.step("log", logging.getLogger("app").warning, "second")


@fleet.job(f"{SUBSYSTEM}.diary.v1", timeout=timedelta(hours=1))
async def diary(job: Job) -> list[float]:
    """Returns the times of its log lines."""
    records = [logging.makeLogRecord({"msg": text, "levelno": logging.INFO}) for text in ("one", "two")]
    for record in records:
        logging.getLogger("app").handle(record)
    return [record.created for record in records]


@fleet.job(f"{SUBSYSTEM}.trace.v1")
async def trace_id(job: Job) -> int:
    from opentelemetry import trace

    return trace.get_current_span().get_span_context().trace_id


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise AttributeError("detail")


class EmptyError(Exception):
    """It is false, like an error that has a list of details."""

    def __len__(self) -> int:
        return 0


class DeclinedError(Failure):
    def __init__(self, card: str) -> None:  # It does not call that of Failure.
        self.card = card


def check_trouble(how: str) -> str:
    if how == "exit-in-parameters":
        sys.exit(1)
    return how


Trouble = Annotated[str, AfterValidator(check_trouble)]


@fleet.job(f"{SUBSYSTEM}.answers.v1")
async def answers(job: Job, **params: list[int]) -> list[int]:
    """Records texts of these sizes at the same time, and reads them again in its next attempt."""
    async with asyncio.TaskGroup() as group:
        texts = [group.create_task(job.step(str(n), lambda count: "x" * count, size)) for n, size in enumerate(params["sizes"])]
    await job.sleep("pause", timedelta(milliseconds=50))
    return [len(text.result()) for text in texts]


@fleet.job(f"{SUBSYSTEM}.trouble.v1", attempts=1)
def trouble(job: PlainJob, how: Trouble, size: int = 0) -> Any:
    match how:
        case "unprintable":
            raise UnprintableError
        case "subclass":
            raise DeclinedError("visa")
        case "code":
            raise Failure("no", code=cast(Any, Decimal(404)))
        case "note":
            job.progress(0.5, cast(Any, b"bytes"))
            until_reported(job)
        case "log":
            for _ in range(500):
                logging.getLogger("app").info("\x01" * 2000)
            job.progress(0.5, "logged")
            until_reported(job)
        case "deep" | "deep-step":
            nested: list[Any] = []
            for _ in range(size):
                nested = [nested]
            return nested if how == "deep" else job.step("nest", lambda: nested)
        case "fork":
            return end_processes()
    return None


def until_reported(job: PlainJob) -> None:
    while not (fleet.handle(job.id).record() or {}).get("progress"):
        job.check()
        time.sleep(0.05)


def end_processes() -> list[int | None]:
    """Returns the exit codes of a process that ends, and of one that is terminated."""
    context = multiprocessing.get_context("fork")
    started, never = context.Event(), context.Event()

    def wait() -> None:
        started.set()
        never.wait()

    ending, waiting = context.Process(target=int), context.Process(target=wait)
    ending.start()
    waiting.start()
    started.wait()
    waiting.terminate()
    ending.join()
    waiting.join()
    return [ending.exitcode, waiting.exitcode]


@fleet.job(f"{SUBSYSTEM}.async-trouble.v1", attempts=1)
async def async_trouble(job: Job, how: Trouble) -> None:
    async def leave() -> None:
        sys.exit(1)

    def fail() -> None:
        raise EmptyError

    match how:
        case "exit-in-task":
            await asyncio.gather(leave())
        case "stop-loop":
            asyncio.get_running_loop().stop()
            await job.step("later", note, "later")
        case "cancel-all":
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
        case "false":
            raise EmptyError
        case "false-in-step":
            await job.step("fail", fail)
        case "empty":
            await job.step("first", lambda: next(iter(list[int]())))


@fleet.job(f"{SUBSYSTEM}.plan.v1")
def plan(job: PlainJob, **params: Any) -> None:
    def enqueue() -> None:
        job.enqueue([echo.using(key=f"{job.key}/{n}").new(padding="x" * params.get("bytes", 0)) for n in range(params["jobs"])])
        note("enqueued")
        while not is_open():
            time.sleep(0.02)

    if params.get("in_step"):
        job.step("plan", enqueue)
        if not is_open("snoozed"):  # The next attempt skips the step.
            (FOLDER / "snoozed").touch()
            raise Snooze(timedelta(seconds=1))
    else:
        enqueue()


@fleet.job(f"{SUBSYSTEM}.plan-async.v1")
async def plan_async(job: Job) -> None:
    await job.enqueue([echo.using(key=f"{job.key}/0").new()])
    note("enqueued")
    while not is_open():
        await asyncio.sleep(0.02)
