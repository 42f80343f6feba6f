"""Jobs and steps as ordinary functions, the threads and the log of an attempt, and the runner for users' tests."""

import asyncio
import logging
import threading
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from rig import PATIENCE

from gaia_fleet import Failure, Fleet, Job, PlainJob, runner, testing
from gaia_fleet.attempt import Attempt, Outcome
from gaia_fleet.job import THREADS_PER_JOB


async def as_a_worker(handler: Callable[..., Any]) -> Outcome:
    """Runs one attempt with the worker's threads. Each step is recorded."""
    fleet = Fleet()
    fleet.job("shop.test.v1")(handler)
    claim: dict[str, Any] = {"id": "shop/k", "key": "k", "type": "shop.test.v1", "token": 1, "attempt": 1, "max_attempts": 1}
    claim |= {"payload": {}, "steps": {}, "idempotency_key": "shop/k", "step_keys": {}}

    def record(attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        return {"state": "succeeded", "output": body["output"]}

    return await runner.run(Attempt(claim, fleet.definitions["shop.test.v1"], record, threading.Event()), [])


def test_async_jobs_use_no_more_threads_than_run_at_once() -> None:
    used: set[threading.Thread] = set()

    async def handler(params: dict[str, int], job: Job) -> None:
        await job.step("count", lambda: used.add(threading.current_thread()))

    async def slot() -> None:
        for _ in range(10):
            assert (await as_a_worker(handler)).verb == "complete"

    async def main() -> None:
        await asyncio.gather(slot(), slot(), slot())

    asyncio.run(main())
    assert 1 <= len(used) <= 3


def test_a_job_whose_threads_all_block_does_not_hold_up_another() -> None:
    begun, gate = threading.Semaphore(0), threading.Event()

    def block() -> None:
        begun.release()
        assert gate.wait(PATIENCE)

    async def greedy(params: dict[str, int], job: Job) -> None:
        await asyncio.gather(*(job.step(str(number), block) for number in range(THREADS_PER_JOB + 5)))

    async def modest(params: dict[str, int], job: Job) -> None:
        await asyncio.to_thread(lambda: [begun.acquire(timeout=PATIENCE) for _ in range(THREADS_PER_JOB)])
        await job.step("other", int)
        assert not begun.acquire(blocking=False)
        await job.step("open", gate.set)

    async def main() -> list[str]:
        return [outcome.verb for outcome in await asyncio.gather(as_a_worker(greedy), as_a_worker(modest))]

    assert asyncio.run(main()) == ["complete", "complete"]


def misbehave(params: dict[str, str], job: PlainJob) -> int:
    match params["how"]:
        case "output":
            return params["how"]  # type: ignore[return-value]
        case "permanent":
            raise Failure("no", kind="permanent")
        case "once":
            job.step_at_most_once("pay", int, "no number")
        case "progress" if job.token == 2:
            job.step("first", int)
        case "timeout":
            while True:
                job.check()
        case "waits":
            job.signal("never")
    raise KeyError("lost")


@pytest.mark.parametrize(
    ("how", "options", "levels"),
    [
        ("error", {}, ["WARNING", "ERROR"]),
        ("error", {"repeatable": False}, ["ERROR"]),
        ("progress", {}, ["WARNING", "WARNING", "ERROR"]),
        ("timeout", {"timeout": timedelta(milliseconds=100)}, ["WARNING", "ERROR"]),
        ("permanent", {}, ["ERROR"]),
        ("once", {}, ["ERROR"]),
        ("output", {}, ["ERROR"]),
        (7, {}, ["ERROR"]),
        ("waits", {}, []),
    ],
)
def test_only_the_end_of_a_job_is_logged_as_an_error(
    caplog: pytest.LogCaptureFixture, how: object, options: dict[str, Any], levels: list[str]
) -> None:
    fleet = Fleet()
    fleet.job("shop.test.v1", attempts=2, **options)(misbehave)
    with caplog.at_level(logging.WARNING):
        result = testing.run(fleet.type("shop.test.v1"), {"how": how})
    assert [record.levelname for record in caplog.records] == levels
    assert all(record.exc_info for record in caplog.records)
    assert not levels or f"shop/test is {result.state}" in caplog.messages[-1]


def test_a_step_passes_on_keywords_of_any_name() -> None:
    def label(*, name: str, body: str, repeatable: bool) -> str:
        return f"{name} {body} {repeatable}"

    def plain(params: dict[str, int], job: PlainJob) -> list[str]:
        first = job.step("a", label, name="n", body="b", repeatable=True)
        return [first, job.step_at_most_once("b", label, name="n", body="b", repeatable=False)]

    async def other(params: dict[str, int], job: Job) -> list[str]:
        first = await job.step("a", label, name="n", body="b", repeatable=True)
        return [first, await job.step_at_most_once("b", label, name="n", body="b", repeatable=False)]

    assert testing.run(Fleet().job("shop.test.v1")(plain), {}).output == ["n b True", "n b False"]
    assert testing.run(Fleet().job("shop.test.v1")(other), {}).output == ["n b True", "n b False"]


async def mistakes_that_mypy_must_find(job: Job, plain: PlainJob) -> None:
    """This never runs. `mypy --strict` fails if a line that it is told to ignore has no such error."""

    def charge(*, cents: int) -> int:
        return cents

    async def charge_async(*, cents: int) -> int:
        return cents

    plain.step("a", charge, cents="7")  # type: ignore[arg-type]
    plain.step("a", charge, cents=7, repeatable=False)  # type: ignore[call-arg]
    plain.step_at_most_once("a", charge)  # type: ignore[call-arg]
    await job.step("a", charge_async, cents="7")  # type: ignore[call-overload]
    await job.step_at_most_once("a", charge, cent=7)  # type: ignore[call-overload]
