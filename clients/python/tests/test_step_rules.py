"""What a handler sees of at-most-once steps, failed steps, winding down and refused forms. These tests need no servers."""

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pytest

from gaia_fleet import Busy, Failure, Fleet, Job, PlainJob, Snooze, StepFailed, Suspended, runner, strays, testing
from gaia_fleet.attempt import Attempt, Outcome

Handler = Callable[[Job], Awaitable[Any]]
DECLINED = Failure("no", kind="permanent", code="declined")


def declare(handler: Handler) -> Any:
    async def handle(job: Job) -> Any:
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

    result = testing.run(declare(handler).new())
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
    ("error", "code", "runs"),
    [
        (DECLINED, "declined", 1),
        (RefusedError("no", code="refused"), "refused", 3),
        (ConnectionError("no"), "ConnectionError", 3),
        (local_error(), "LocalError", 3),
        (ExceptionGroup("tasks", [DECLINED]), "declined", 1),
    ],
)
def test_a_failed_step_has_the_same_error_at_first_and_in_each_replay(error: Exception, code: str, runs: int) -> None:
    seen: list[object] = []
    tries: list[int] = []

    def first() -> None:
        tries.append(1)
        raise error

    def handler(job: PlainJob) -> None:
        try:
            job.step("first", first, attempts=3)
        except StepFailed as failure:
            seen.append((type(failure), failure.step, failure.code, failure.message, failure.__cause__))
        job.sleep("pause", timedelta(1))

    assert testing.run(Fleet().job("shop.test.v1", attempts=1)(handler).new()).state == "succeeded"
    assert (seen, len(tries)) == ([(StepFailed, "first", code, "no", None)] * 2, runs)


@pytest.mark.parametrize("is_same", [False, True])
def test_a_failure_names_its_step_only_if_it_is_the_error_of_that_step(is_same: bool) -> None:
    async def handler(job: Job) -> None:
        try:
            await job.step("ship", int)
        except StepFailed as error:
            if is_same:
                raise
            raise DECLINED from error

    recorded = {"kind": "step", "state": "failed", "error": {"kind": "transient", "code": "declined", "message": "no"}}
    members = attempt(handler, lambda _: None, steps={"ship": recorded}).members
    assert "in handler" in members.pop("traceback")
    assert members == {"kind": "permanent", "code": "declined", "message": "no"} | ({"step": "ship"} if is_same else {})


def raising(error: BaseException) -> Callable[[], None]:
    def body() -> None:
        raise error

    return body


@pytest.mark.parametrize("reaction", ["return", "raise", "step"])
@pytest.mark.parametrize(
    ("error", "answer", "actions", "ending"),
    [
        (Failure("later"), "retrying", ["start", "fail"], ("fail", "transient", "pay")),
        (KeyError(), "started", ["start", "fail"], ("fail", "unsafe", "pay")),
        (Snooze(timedelta(1)), "", ["start", "forget"], ("snooze", None, None)),
        (Busy("later", {"limit": "bank"}), "", ["start", "forget"], ("snooze", None, None)),
        (Failure("later", kind="throttled"), "", ["start", "forget"], ("fail", "throttled", None)),
    ],
)
def test_no_handler_changes_the_ending_of_a_step_that_must_run_again(
    error: Exception, answer: str, actions: list[str], ending: tuple[object, ...], reaction: str
) -> None:
    written: list[str] = []

    def request(body: dict[str, Any]) -> Any:
        written.append(body["action"])
        return {"state": answer if body["action"] == "fail" else "started"}

    async def handler(job: Job) -> None:
        with suppress(BaseException):
            await job.step_at_most_once("pay", raising(error))
        if reaction == "raise":
            raise DECLINED
        if reaction == "step":
            await job.step("other", int)

    outcome = attempt(handler, request)
    assert ((outcome.verb, outcome.members.get("kind"), outcome.members.get("step")), written) == (ending, actions)


def test_the_retry_of_a_nested_step_is_no_failure_of_the_outer_one() -> None:
    written: list[dict[str, Any]] = []

    def request(body: dict[str, Any]) -> Any:
        written.append(body)
        return {"state": "retrying"}

    async def handler(job: Job) -> None:
        async def outer() -> None:
            with suppress(BaseException):
                await job.step("inner", raising(KeyError()), attempts=4, backoff="fixed 5s")

        await job.step("outer", outer)

    assert attempt(handler, request).members["step"] == "inner"
    [only] = written
    assert (
        only.items() >= {"name": "inner", "within": "outer", "attempts": 4, "backoff": "fixed 5s", "had_no_effect": False}.items()
    )


@pytest.mark.parametrize("together", [in_group, asyncio.gather])
def test_a_step_that_must_run_again_lets_the_step_beside_it_end(together: Any) -> None:
    runs: list[str] = []

    async def handler(job: Job) -> None:
        has_failed = asyncio.Event()

        async def slow() -> None:
            runs.append("slow")
            await has_failed.wait()
            await asyncio.to_thread(int)

        async def flaky() -> None:
            runs.append("flaky")
            has_failed.set()
            if job.token == 1:
                raise ConnectionError

        await together(job.step("slow", slow), job.step("flaky", flaky))

    assert (testing.run(declare(handler).new()).state, runs) == ("succeeded", ["slow", "flaky", "flaky"])


def test_a_handler_that_awaits_a_parked_task_for_ever_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(strays, "PATIENCE_SECONDS", 0)

    async def handler(job: Job) -> None:
        tasks.append(asyncio.create_task(job.step("flaky", raising(KeyError()))))
        await asyncio.Event().wait()

    tasks: list[asyncio.Task[None]] = []
    assert attempt(handler, lambda _: {"state": "retrying"}).members["step"] == "flaky"
    assert isinstance(tasks[0].exception(), Suspended)


def undoable(*names: str) -> dict[str, Any]:
    step = {"kind": "step", "state": "succeeded", "undo": "on-cancel", "guarded": True}
    return {name: step | {"number": number, "output": name} for number, name in enumerate(names)}


def test_a_replay_that_winds_down_runs_only_the_outstanding_undos_with_their_own_keys() -> None:
    events: list[str] = []

    async def handler(job: Job) -> None:
        await job.enqueue([Fleet().type("shop.mail.v1").using(key="mail").new()])
        for name in "abc":
            await job.step(name, str, undo=lambda result: events.append(job.step_key(f"undo:{result}")))
        events.append("after the last undo")

    steps = undoable("b", "a", "c") | {"undo:c": {"kind": "step", "state": "succeeded", "number": 9}}
    claim = {"steps": steps, "idempotency_key": "shop/k~2", "step_keys": {"undo:a": "shop/k/undo:a~3"}, "undo_reason": "stop"}
    outcome = attempt(handler, lambda body: {"state": "running" if body["action"] == "start" else "succeeded"}, **claim)
    assert outcome == Outcome("fail", {"kind": "permanent", "code": "cancelled", "message": "stop"})
    assert events == ["shop/k/undo:a~3", "shop/k/undo:b"]


def test_the_steps_of_a_job_whose_key_was_used_before_have_a_suffix() -> None:
    keys: list[str] = []

    async def handler(job: Job) -> None:
        keys.extend([job.idempotency_key, job.step_key("a"), job.step_key("b")])

    attempt(handler, lambda _: {}, step_keys={"b": "shop/k/b~3"}, step_key_suffix="~7")
    assert keys == ["shop/k", "shop/k/a~7", "shop/k/b~3"]


@pytest.mark.parametrize(
    ("error", "code", "undone"), [(ConnectionError(), "ConnectionError", []), (DECLINED, "cancelled", ["a"])]
)
def test_only_a_transient_error_makes_the_replay_begin_again(error: Exception, code: str, undone: list[str]) -> None:
    events: list[str] = []

    async def handler(job: Job) -> None:
        await job.step("a", str, undo=events.append)
        raise error

    outcome = attempt(handler, lambda _: {"state": "succeeded"}, steps=undoable("a", "b"), undo_reason="stop")
    assert (outcome.members["code"], events) == (code, undone)


@pytest.mark.parametrize("together", [in_group, asyncio.gather])
def test_a_replay_that_winds_down_finds_the_undos_of_other_tasks(together: Any) -> None:
    events: list[str] = []

    async def handler(job: Job) -> None:
        async def slow() -> None:
            await asyncio.to_thread(int)
            await job.step("book", str, undo=events.append)

        await together(job.signal("never"), slow())

    outcome = attempt(handler, lambda _: {"state": "succeeded"}, steps=undoable("book"), undo_reason="stop")
    assert (outcome.members["code"], events) == ("cancelled", ["book"])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"attempts": 0}, "from 1 to 1000"),
        ({"backoff": "fixed 5"}, "fixed 5s"),
        ({"backoff": "fixed 2d"}, "at most a day"),
        ({"undo": 7}, "must be a function"),
        ({"undo": lambda: None}, "one argument"),
        ({"formerly": "undo:a"}, "must not begin"),
    ],
)
def test_a_wrong_option_is_refused_before_the_body_runs(options: dict[str, Any], text: str) -> None:
    async def handler(job: Job) -> None:
        await job.step("a", pytest.fail, **options)

    members = attempt(handler, lambda _: None).members
    assert (members["code"], text in members["message"]) == ("step.invalid", True)


async def limited(wait: Awaitable[Any]) -> Any:
    async with asyncio.timeout(60):
        return await wait


async def gathered(wait: Awaitable[Any]) -> Any:
    return await asyncio.gather(wait)


async def first_of(*waits: Any) -> Any:
    done, _ = await asyncio.wait(map(asyncio.create_task, waits), return_when=asyncio.FIRST_COMPLETED)
    return done.pop().result()


@pytest.mark.parametrize(
    "wrap",
    [
        lambda job, wait: asyncio.wait_for(wait, 60),
        lambda job, wait: limited(wait),
        lambda job, wait: limited(job.all("all", wait)),
        lambda job, wait: job.all("all", limited(wait)),
        lambda job, wait: job.all("all", gathered(wait)),
        lambda job, wait: gathered(wait),
        lambda job, wait: gathered(job.first("first", wait)),
        lambda job, wait: in_group(wait),
        lambda job, wait: first_of(wait, asyncio.sleep(60)),
    ],
)
@pytest.mark.parametrize("kind", ["signal", "sleep", "call"])
def test_a_wait_in_another_task_or_under_a_timeout_ends_the_attempt_before_it_is_written(wrap: Any, kind: str) -> None:
    async def handler(job: Job) -> None:
        arguments: Any = {"signal": [], "sleep": [timedelta(1)], "call": [Fleet().type("shop.child.v1").new()]}[kind]
        with suppress(BaseException):
            await wrap(job, getattr(job, kind)("wait", *arguments))
        await job.step("next", pytest.fail)

    written: list[Any] = []
    members = attempt(handler, written.append).members
    assert (members["kind"], members["code"], written) == ("permanent", "step.invalid", [])
    assert "job.first" in members["message"]


async def idle(*_: object) -> None:
    await asyncio.Event().wait()


class Helper:
    def __init__(self, job: Job) -> None:
        self.things = {"jobs": [job]}

    async def run(self) -> None:
        await idle()


@pytest.mark.parametrize(
    ("make", "is_refused"),
    [
        (lambda job: idle(job), True),
        (lambda job: idle(lambda: job), True),
        (lambda job: Helper(job).run(), True),
        (lambda job: asyncio.wait_for(idle(job), 60), True),
        (lambda job: idle(job.id), False),
        (lambda job: limited(asyncio.sleep(60)), False),
        (lambda job: idle(logging.makeLogRecord({"job": job})), False),  # We do not look into the objects of a library.
    ],
)
@pytest.mark.parametrize("in_branch", [False, True])
def test_a_wait_beside_a_live_task_is_refused_if_that_task_can_reach_the_job(
    make: Any, is_refused: bool, in_branch: bool
) -> None:
    async def handler(job: Job) -> None:
        task = asyncio.create_task(make(job))
        await asyncio.sleep(0)
        try:
            await (job.all("all", job.signal("a")) if in_branch else job.signal("a"))
        finally:
            task.cancel()

    outcome = attempt(handler, lambda _: {"state": "waiting"})
    assert outcome.members.get("code", outcome.verb) == ("step.invalid" if is_refused else "suspend")


def test_a_wait_is_allowed_beside_the_tasks_of_a_body_or_of_another_branch() -> None:
    tasks: list[asyncio.Task[None]] = []

    async def handler(job: Job) -> None:
        async def connect() -> None:
            tasks.append(asyncio.create_task(idle(job)))

        async def both() -> None:
            await asyncio.gather(job.step("a", int), asyncio.to_thread(job.check))

        await asyncio.wait_for(job.step("connect", connect), 60)
        await job.all("all", both, job.signal("go"))

    assert (
        attempt(
            handler, lambda body: {"state": "waiting" if "signal" in body else "succeeded", "output": body.get("output")}
        ).verb
        == "suspend"
    )


@pytest.mark.parametrize("how", ["thread", "pool", "in-pool", "idle-pool", "stranger"])
def test_a_plain_handler_cannot_wait_in_or_beside_a_thread_that_uses_the_job(how: str) -> None:
    def handler(job: PlainJob) -> None:
        gate = threading.Event()
        with ThreadPoolExecutor() as pool:
            try:
                match how:
                    case "thread":
                        threading.Thread(target=lambda: gate.wait() and job.id).start()
                    case "pool":
                        pool.submit(lambda: gate.wait() and job.id)
                    case "in-pool":
                        pool.submit(job.signal, "other").result()
                    case "idle-pool":
                        pool.submit(lambda: job.step("a", int)).result()
                    case "stranger":
                        pool.submit(gate.wait)
                job.signal("go")
            finally:
                gate.set()

    error = testing.run(Fleet().job("shop.test.v1")(handler).new()).error
    assert error and error.code == ("waiting" if how in ("idle-pool", "stranger") else "step.invalid")


def test_a_step_can_return_what_a_job_can(monkeypatch: pytest.MonkeyPatch) -> None:
    def end(how: str, size: int, count: int = 1) -> tuple[str, str | None]:
        async def handler(job: Job) -> Any:
            text = "x" * (size - 2)
            for number in range(0 if how == "job" else count):
                await getattr(job, how)(f"ask-{number}", lambda: text)
            return text

        result = testing.run(declare(handler).new())
        if result.error and result.state == "discarded":
            assert ("limits.output_bytes" if count == 1 else "results of a job") in result.error.message
        return result.state, result.error.code if result.error else None

    limit = 1 << 20
    assert end("job", limit) == end("step", limit, 32) == end("step_at_most_once", limit) == ("succeeded", None)
    assert end("job", limit + 1) == ("succeeded", None)
    assert end("step", limit + 1) == end("step", limit, 33) == ("discarded", "step.unstorable")
    assert end("step_at_most_once", limit + 1) == ("discarded", "step.unstorable")
    monkeypatch.setenv("GAIA_LIMITS_OUTPUT_BYTES", str(16 * limit))
    assert end("step", 16 * limit) == ("succeeded", None)


@pytest.mark.parametrize("obstacle", ["snooze", "transient", "permanent"])
def test_a_branch_that_is_held_up_before_its_recorded_step_is_no_sign_of_a_deploy(obstacle: str) -> None:
    async def pay() -> None:
        raise DECLINED if obstacle == "permanent" else Failure("later", kind="transient", code="later")

    async def handler(job: Job) -> None:
        async def payment() -> None:
            if obstacle == "snooze":
                raise Snooze(timedelta(seconds=1))
            with suppress(StepFailed):
                await job.step("pay", pay)

        await job.all("both", payment, job.step("new", lambda: 1))

    def request(body: dict[str, Any]) -> Any:
        sent.append(body["action"])
        if body["action"] == "record":
            return {"state": "succeeded", "kind": "step", "output": 1}
        error = {"code": "declined", "message": "no"}
        return {"state": "failed" if obstacle == "permanent" else "retrying", "kind": "step", "error": error, "failures": 1}

    sent: list[str] = []
    charge = {"state": "succeeded", "kind": "step", "number": 1, "output": 1, "guarded": True, "within": "pay"}
    outcome = attempt(handler, request, steps={"charge": charge})
    assert outcome.members.get("code") == ("later" if obstacle == "transient" else None)
    assert sent == {"snooze": [], "transient": ["fail"], "permanent": ["fail", "record"]}[obstacle]


def test_a_refused_step_discards_a_job_that_must_not_be_repeated() -> None:
    async def charge() -> None:
        raise DECLINED

    @Fleet().job("shop.once.v1", repeatable=False)
    async def once(job: Job) -> None:
        await job.step("charge", charge)

    assert testing.run(once.new()).state == "discarded"


@pytest.mark.parametrize(("flaw", "state"), [("name", "discarded"), ("twice", "discarded"), ("result", "indeterminate")])
def test_a_wrong_step_discards_a_job_that_must_not_be_repeated_unless_its_body_has_run(flaw: str, state: str) -> None:
    async def charge() -> Any:
        return object() if flaw == "result" else 1

    @Fleet().job("shop.once.v1", repeatable=False)
    async def once(job: Job) -> None:
        await job.step("a/b" if flaw == "name" else "charge", charge)
        await job.step("charge", charge)

    assert testing.run(once.new()).state == state
