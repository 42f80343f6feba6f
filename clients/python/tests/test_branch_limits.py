"""Groups with thousands of branches, and waits beside the tasks and threads of libraries. These tests need no servers."""

import asyncio
import itertools
import queue
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

import asyncpg
import pytest
from sentry_sdk.integrations.asyncio import patch_asyncio
from test_step_rules import DECLINED, Helper, attempt, idle

from gaia_fleet import Fleet, Job, PlainJob, holds, runner, runtimes, strays
from gaia_fleet.attempt import Attempt, Outcome

SIZES = [600, pytest.param(2000, marks=pytest.mark.long)]


class Ledger:
    """Answers at once. A wait stays open, and everything else succeeds."""

    def __init__(self, handler: Any, steps: dict[str, Any] | None = None, **claim: Any) -> None:
        self.steps, self.claim = steps or {}, claim
        self.definition = Fleet().job("shop.test.v1")(handler).fleet.definitions["shop.test.v1"]
        self.actions: list[str] = []
        self.threads_max, self._numbers = 0, itertools.count(len(self.steps))

    def request(self, _: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        self.threads_max = max(self.threads_max, threading.active_count())
        self.actions.append(action := body["action"])
        state = {"start": "started", "signal": "waiting", "first": "waiting", "fail": "failed"}.get(action, "succeeded")
        step = {"kind": "step", "state": state, "number": next(self._numbers), "output": body.get("output")}
        if action == "record":
            self.steps[body["name"]] = step
        return step | {"error": {"code": "declined", "message": "no"}}

    def run(self) -> Outcome:
        claim = {"id": "shop/k", "key": "k", "type": "shop.test.v1", "token": 1, "attempt": 1, "payload": {}, "max_attempts": 2}
        claim |= {"steps": dict(self.steps), "idempotency_key": "shop/k", "step_keys": {}} | self.claim
        self.attempt = one = Attempt(claim, self.definition, self.request, threading.Event())
        return asyncio.run(runner.run(one, [])) if self.definition.is_async else runner.run_plain(one, [])


def fan_out(is_async: bool, count: int, form: str, done: list[int]) -> Callable[..., Any]:
    async def handler(job: Job) -> None:
        async def branch(number: int) -> None:
            await asyncio.sleep(number / 10_000)
            if form == "nested":
                await job.first(f"race-{number}", job.signal(f"a-{number}"), job.signal(f"b-{number}"))
            await job.step(f"{form}-{number}", int)
            await job.step(f"next-{number}", done.append, number)

        await job.all("all", *map(branch, range(count)))

    def plain(job: PlainJob) -> None:
        def branch(number: int) -> None:
            if form == "nested":
                job.first(f"race-{number}", lambda: job.signal(f"a-{number}"), lambda: job.signal(f"b-{number}"))
            job.step(f"{form}-{number}", int)
            job.step(f"next-{number}", done.append, number)

        job.all("all", *(partial(branch, number) for number in range(count)))

    return handler if is_async else plain


def guarded(count: int) -> dict[str, Any]:
    return {f"old-{n}": {"kind": "step", "state": "succeeded", "guarded": True, "number": n, "output": 0} for n in range(count)}


@pytest.mark.parametrize("count", SIZES)
@pytest.mark.parametrize("is_async", [True, False])
def test_many_branches_that_hold_need_few_threads_and_all_get_their_turn(is_async: bool, count: int) -> None:
    done: list[int] = []
    ledger, before = Ledger(fan_out(is_async, count, "old", done), guarded(count)), threading.active_count()
    while (verb := ledger.run().verb) == "snooze":
        assert not is_async
    assert (verb, sorted(done)) == ("complete", list(range(count)))
    assert ledger.threads_max - before < 2 * (runtimes.WAITING_THREADS_MAX + runtimes.THREADS_PER_JOB)


@pytest.mark.parametrize("count", SIZES)
@pytest.mark.parametrize("is_async", [True, False])
def test_many_branches_stop_at_a_renamed_step(is_async: bool, count: int) -> None:
    ledger = Ledger(fan_out(is_async, count, "renamed", []), guarded(count))
    assert (ledger.run().members["code"], ledger.actions) == ("step.skipped", [])


@pytest.mark.parametrize("count", SIZES)
@pytest.mark.parametrize("is_async", [True, False])
def test_many_branches_with_groups_of_their_own_need_few_threads(is_async: bool, count: int) -> None:
    ledger, before = Ledger(fan_out(is_async, count, "nested", [])), threading.active_count()
    assert (ledger.run().verb, ledger.actions.count("first")) == ("suspend", count)
    assert ledger.threads_max - before < 6 * runtimes.THREADS_PER_JOB


def test_a_plain_handler_cannot_race_more_waits_than_it_has_threads() -> None:
    def handler(job: PlainJob) -> None:
        job.first("race", *(partial(job.signal, f"s-{number}") for number in range(runtimes.WAITING_THREADS_MAX + 1)))

    assert "make the handler async" in Ledger(handler).run().members["message"]


@pytest.mark.parametrize("how", ["step", "step_at_most_once"])
@pytest.mark.parametrize("why", ["cancelled", "failure"])
def test_steps_that_wait_for_a_thread_do_not_begin_after_a_stop(how: str, why: str) -> None:
    done: list[int] = []

    def body(number: int) -> None:
        done.append(number)
        if number == 0 and why == "failure":
            raise DECLINED
        if number == 0:
            ledger.attempt.stop("cancelled")

    async def handler(job: Job) -> None:
        await job.all("all", *(getattr(job, how)(f"charge-{number}", body, number) for number in range(1000)))

    ledger = Ledger(handler)
    assert ledger.run().verb == ("release" if why == "cancelled" else "fail")
    assert max(len(done), ledger.actions.count("start")) < 500


def test_the_log_says_why_a_replay_does_not_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    async def handler(job: Job) -> None:
        room = asyncio.Semaphore(1)

        def warn(text: str, *_: object) -> None:
            warnings.append(text)
            room.release()

        monkeypatch.setattr("gaia_fleet.holds.log.warning", warn)

        async def branch(number: int) -> None:
            async with room:
                await job.step(f"old-{number}", int)
                await job.step(f"next-{number}", int)

        await job.all("all", branch(0), branch(1))

    warnings: list[str] = []
    monkeypatch.setattr(holds, "WARNING_SECONDS", 0.01)
    assert (Ledger(handler, guarded(2)).run().verb, ["semaphore" in text for text in warnings]) == ("complete", [True])


def test_a_job_without_steps_does_not_pay_for_them() -> None:
    async def handler(job: Job) -> None:
        await asyncio.create_task(asyncio.sleep(0))

    def plain(job: PlainJob) -> None:
        job.check()

    for ledger in (Ledger(handler), Ledger(plain)):
        assert (ledger.run().verb, ledger.attempt.steps, ledger.attempt._record) == ("complete", None, None)


def verdict(prepare: Callable[[Job], Any]) -> str:
    async def handler(job: Job) -> None:
        await prepare(job)
        await job.signal("go")

    outcome = attempt(handler, lambda _: {"state": "waiting"})
    return str(outcome.members.get("code", outcome.verb))


class Proxy:
    """As those of wrapt, which OpenTelemetry puts around connections."""

    __module__ = property(lambda _: "elsewhere")


class Installed(Helper):
    __module__ = "pytest"

    def __init__(self, job: Job) -> None:
        self.job = job


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda job: idle(Proxy()), "suspend"),
        (lambda job: idle(asyncpg.protocol.Protocol.query), "suspend"),
        (lambda job: Installed(job).run(), "step.invalid"),
    ],
)
def test_the_objects_of_libraries_in_a_task(make: Any, expected: str) -> None:
    tasks = []

    async def prepare(job: Job) -> None:
        tasks.append(asyncio.create_task(make(job)))

    assert verdict(prepare) == expected


def test_an_idle_consumer_whose_last_item_has_used_the_job_does_not_prevent_a_wait() -> None:
    for_thread: queue.Queue[Any] = queue.Queue()
    tasks = []

    def serve() -> None:
        while work := for_thread.get():
            work()
            for_thread.task_done()

    async def consume(items: asyncio.Queue[Any]) -> None:
        while work := await items.get():
            work()
            items.task_done()

    async def prepare(job: Job) -> None:
        items: asyncio.Queue[Any] = asyncio.Queue()
        tasks.append(asyncio.create_task(consume(items)))
        items.put_nowait(job.check)
        for_thread.put(job.check)
        await items.join()
        await asyncio.to_thread(for_thread.join)
        await asyncio.to_thread(job.check)

    threading.Thread(target=serve, daemon=True).start()
    try:
        assert verdict(prepare) == "suspend"
    finally:
        for_thread.put(None)


def test_sentry_and_the_fleet_do_not_wrap_each_other_without_end() -> None:
    async def main() -> None:
        loop, factories = asyncio.get_running_loop(), []
        for _ in range(3):
            patch_asyncio()
            strays.watch(loop)
            factories.append(loop.get_task_factory())
        assert factories[0] is factories[2]

    asyncio.run(main())
