"""What a handler sees of at-most-once steps, caught errors, cancelled waits and time limits. These tests need no servers."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pytest

from gaia_fleet import Cancelled, Failure, Fleet, Job, PlainJob, StepError, runner, testing
from gaia_fleet.attempt import Attempt, Outcome

Handler = Callable[[Job], Awaitable[Any]]
DECLINED = Failure("no", kind="permanent", code="declined")


def declare(handler: Handler) -> Any:
    async def handle(params: dict[str, Any], job: Job) -> Any:
        return await handler(job)

    return Fleet().job("shop.test.v1", attempts=2)(handle)


def attempt(handler: Handler, request: Callable[[dict[str, Any]], Any], **claim: Any) -> Outcome:
    claim = {"id": "shop/k", "key": "k", "type": "shop.test.v1", "token": 1, "attempt": 1, "payload": {}} | claim
    claim = {"steps": {}, "idempotency_key": "shop/k", "step_keys": {}, "max_attempts": 2} | claim
    definition = declare(handler).fleet.definitions["shop.test.v1"]
    return asyncio.run(runner.run(Attempt(claim, definition, lambda _, verb, body, wait: request(body), threading.Event()), []))


async def in_group(*coroutines: Any) -> None:
    async with asyncio.TaskGroup() as group:
        for coroutine in coroutines:
            group.create_task(coroutine)


@pytest.mark.parametrize("together", [in_group, asyncio.gather])
def test_the_error_of_a_sibling_does_not_interrupt_an_at_most_once_step(together: Any) -> None:
    async def handler(job: Job) -> None:
        has_begun = asyncio.Event()

        async def charge() -> int:
            has_begun.set()
            for _ in range(100):
                await asyncio.sleep(0)
            return 1

        async def fail() -> None:
            await has_begun.wait()
            raise DECLINED

        await together(job.step_at_most_once("charge", charge), fail())

    result = testing.run(declare(handler), {})
    assert (result.state, result.steps["charge"]["output"]) == ("discarded", 1)


def test_a_step_that_is_cancelled_before_its_body_withdraws_its_intent() -> None:
    actions: list[str] = []
    is_asked, is_cancelled = threading.Event(), threading.Event()

    def request(body: dict[str, Any]) -> Any:
        actions.append(body["action"])
        is_asked.set()
        is_cancelled.wait()
        return {"state": "started"}

    async def handler(job: Job) -> None:
        task = asyncio.create_task(job.step_at_most_once("charge", actions.append, "body"))
        await asyncio.to_thread(is_asked.wait)
        task.cancel()
        await asyncio.sleep(0)
        is_cancelled.set()
        with suppress(asyncio.CancelledError):
            await task

    assert attempt(handler, request).verb == "complete"
    assert actions == ["start", "forget"]


class RefusedError(Failure):
    pass


def local_error() -> Exception:
    class LocalError(Exception):
        pass

    return LocalError("no")


@pytest.mark.parametrize(
    ("error", "again"),
    [
        (DECLINED, ["Failure", "declined"]),
        (RefusedError("no", code="refused"), ["RefusedError", "refused"]),
        (ConnectionError("no"), ["ConnectionError", None]),
        (local_error(), ["StepError", "step.failed"]),
    ],
)
def test_a_caught_error_comes_again_without_the_body(error: Exception, again: list[str | None]) -> None:
    runs: list[int] = []

    def first() -> None:
        runs.append(1)
        raise error

    def handler(params: dict[str, Any], job: PlainJob) -> Any:
        try:
            job.step("first", first)
        except Exception as caught:
            job.step("second", int)
            return [type(caught).__name__, getattr(caught, "code", None)]

    assert testing.run(Fleet().job("shop.test.v1")(handler), {}, crash_after_each_step=True).output == again
    assert runs == [1]


@pytest.mark.parametrize("is_replayed", [False, True])
@pytest.mark.parametrize("is_same", [False, True])
def test_a_failure_names_its_step_only_if_it_is_the_error_of_that_step(is_same: bool, is_replayed: bool) -> None:
    async def ship() -> None:
        raise Failure("no", kind="permanent")

    async def handler(job: Job) -> None:
        try:
            await job.step("ship", ship)
        except Failure as error:
            await job.step("refund", int)
            if is_same:
                raise
            raise Failure("no", kind="permanent") from error

    recorded = {"kind": "step", "state": "failed", "error": {"kind": "permanent", "code": "error", "message": "no"}}
    outcome = attempt(handler, lambda _: {"state": "succeeded", "output": 0}, steps={"ship": recorded} if is_replayed else {})
    assert (outcome.members["message"], outcome.members.get("step")) == ("no", "ship" if is_same else None)


def test_attempts_start_again_with_each_step_and_an_error_that_nobody_has_seen_is_not_caught() -> None:
    failed: set[int] = set()

    def flaky(number: int) -> None:
        if number not in failed:
            failed.add(number)
            raise ConnectionError

    async def handler(job: Job) -> None:
        task = asyncio.create_task(job.step("beside", flaky, -1))
        await asyncio.wait([task])
        await job.step("other", int)
        await task
        for number in range(12):
            await job.step(f"step-{number}", flaky, number)

    assert testing.run(declare(handler), {}).state == "succeeded"


def test_a_cancelled_wait_lets_the_handler_undo_its_steps() -> None:
    keys: list[str] = []

    async def handler(job: Job) -> None:
        try:
            await job.signal("approved")
        except Cancelled:
            await job.step("refund", keys.extend, [job.step_key("refund"), job.step_key("label")])
            raise

    steps = {"approved": {"kind": "signal", "state": "cancelled", "error": {"code": "cancelled", "message": "stop"}}}
    claim = {"steps": steps, "idempotency_key": "shop/k~2", "step_keys": {"label": "shop/k~2/label~3"}}
    outcome = attempt(handler, lambda _: {"state": "succeeded"}, **claim)
    assert outcome == Outcome("fail", {"kind": "permanent", "code": "cancelled", "message": "stop"})
    assert keys == ["shop/k~2/refund", "shop/k~2/label~3"]


@pytest.mark.parametrize("together", [in_group, asyncio.gather])
@pytest.mark.parametrize(("last", "expected"), [("step", "cancelled"), ("failure", "declined"), ("call", "suspend")])
def test_each_branch_undoes_its_steps_and_its_failure_or_its_call_wins(together: Any, last: str, expected: str) -> None:
    written: list[str] = []

    def request(body: dict[str, Any]) -> Any:
        written.append(body["name"])
        return {"state": {"start": "started", "call": "waiting"}.get(body["action"], "succeeded")}

    async def slow(job: Job) -> None:
        for number in range(20):
            await job.step(f"book-{number}", list)
        try:
            await job.signal("b")
        except Cancelled:
            await job.step_at_most_once("prepare", asyncio.sleep, 0)
            await job.step("unbook", asyncio.sleep, 0)
            if last == "failure":
                raise DECLINED from None
            if last == "call":
                await job.call("last", Fleet().type("shop.child.v1"), {})
            raise

    async def handler(job: Job) -> None:
        await together(job.signal("a"), slow(job))

    steps: dict[str, Any] = {f"book-{number}": {"kind": "step", "state": "succeeded", "output": []} for number in range(20)}
    steps |= {name: {"kind": "signal", "state": "cancelled", "error": {"message": "stop"}} for name in "ab"}
    outcome = attempt(handler, request, steps=steps)
    assert (outcome.members.get("code", outcome.verb), written[:3]) == (expected, ["prepare", "prepare", "unbook"])


def test_the_error_of_a_wait_is_caught_when_its_own_task_goes_on_and_not_when_a_sibling_does() -> None:
    written: list[str] = []

    def request(body: dict[str, Any]) -> Any:
        written.append(f"{body['action']} {body['name']}")
        return {"state": "succeeded" if body["action"] == "record" else "timed-out", "output": 0}

    async def handler(job: Job) -> None:
        with suppress(StepError):
            await job.signal("a")
        await asyncio.create_task(job.step("sibling", int))
        await job.step("next", int)
        await job.signal("a")

    assert attempt(handler, request).members["code"] == "step.repeated"
    assert written == ["signal a", "record sibling", "fail a", "record next"]


async def limited(wait: Awaitable[Any]) -> Any:
    async with asyncio.timeout(60):
        return await wait


async def gathered(wait: Awaitable[Any]) -> Any:
    return await asyncio.gather(wait)


async def first_of(*waits: Any, timeout: float | None = None) -> Any:
    done, _ = await asyncio.wait(map(asyncio.create_task, waits), timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
    return done.pop().result()


@pytest.mark.parametrize(
    "wrap",
    [
        lambda wait: asyncio.wait_for(wait, 60),
        lambda wait: asyncio.wait_for(gathered(wait), 60),
        limited,
        lambda wait: limited(gathered(wait)),
        lambda wait: limited(in_group(wait)),
        lambda wait: first_of(wait, timeout=60),
        lambda wait: first_of(gathered(wait), asyncio.sleep(60)),
    ],
)
@pytest.mark.parametrize("kind", ["signal", "sleep", "call"])
def test_a_time_limit_around_a_wait_is_refused_before_the_wait_is_written(wrap: Any, kind: str) -> None:
    async def handler(job: Job) -> None:
        arguments: Any = {"signal": [], "sleep": [timedelta(1)], "call": [Fleet().type("shop.child.v1"), {}]}[kind]
        await wrap(getattr(job, kind)("wait", *arguments))

    written: list[Any] = []
    members = attempt(handler, written.append).members
    assert (members["kind"], members["code"], "within=" in members["message"], written) == ("permanent", "step.invalid", True, [])


def test_a_time_limit_around_something_else_is_allowed() -> None:
    async def heartbeat() -> None:
        while True:
            await asyncio.sleep(60)

    async def handler(job: Job) -> Any:
        others = [asyncio.create_task(limited(asyncio.sleep(60))), asyncio.create_task(heartbeat())]
        await asyncio.wait_for(job.step("first", int), 60)
        async with asyncio.TaskGroup() as group:
            group.create_task(job.signal("a"))
            await limited(job.step("second", int))
        try:
            return await first_of(job.signal("b"), heartbeat())
        except StepError as error:
            return error.code
        finally:
            for other in others:
                other.cancel()

    answer = {"state": "succeeded", "output": 7}
    assert attempt(handler, lambda _: answer) == Outcome("complete", {"output": 7})


def test_a_step_can_return_what_a_job_can(monkeypatch: pytest.MonkeyPatch) -> None:
    def end(how: str, size: int, count: int = 1) -> tuple[str, str | None]:
        async def handler(job: Job) -> Any:
            text = "x" * (size - 2)
            for number in range(0 if how == "job" else count):
                await getattr(job, how)(f"ask-{number}", lambda: text)
            return text

        result = testing.run(declare(handler), {})
        if result.error and result.state == "discarded":
            assert ("limits.output_bytes" if count == 1 else "results of a job") in result.error.message
        return result.state, result.error.code if result.error else None

    limit = 1 << 20
    assert end("job", limit) == end("step", limit, 32) == end("step_at_most_once", limit) == ("succeeded", None)
    assert end("job", limit + 1) == ("discarded", "output.too-large")
    assert end("step", limit + 1) == end("step", limit, 33) == ("discarded", "step.invalid")
    assert end("step_at_most_once", limit + 1) == ("indeterminate", "step.indeterminate")
    monkeypatch.setenv("GAIA_LIMITS_OUTPUT_BYTES", str(16 * limit))
    assert end("step", 16 * limit) == ("succeeded", None)
