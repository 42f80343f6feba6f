"""The rules of steps and waits: which are replayed, which run, and what the fleet must record.

    reach ──▶ recorded? ──yes──────────────────────────────────────────────────▶ its result, or its error
                  └──no──▶ admit ──▶ a step: start ──▶ body ──▶ record or fail ──▶ the same, or the branch parks
                                     a wait: sleep, signal or call ──────────────▶ the same, or the branch parks

If the job winds down, `admit` lets nothing through. `wind_down` replays the handler only to find the undos, and then runs them.
"""  # fmt: skip

import asyncio
import inspect
import itertools
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from copy import deepcopy
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any, NoReturn, get_type_hints

from typing_extensions import Format, get_annotations

from . import strays, values
from .attempt import Attempt, JobFacts, Outcome, cause_of, describe, failed, is_postponement, result_members
from .branches import NO_THREAD, STOPPED, WAITING, Branches, Ending, Rank, Scope
from .connection import log
from .declarations import Undo, check_options, retry_policy
from .errors import Cancelled, Failure, StepError, StepFailed, Stopped, Suspended
from .holds import Holds
from .hooks import Hooks, around, around_send
from .options import NewJob, checked, milliseconds
from .record import DONE, UNDO, Registration, Step, check_name, has_ended
from .runtimes import Condition, Runtime, result_of

FORMS = "to do several things at once, use job.all; for the first of several waits, use job.first"
REPLAYS_PER_TURN = 100  # A replay awaits nothing, but other handlers need the event loop too.
_INTERRUPTIONS = (Suspended, Stopped, Cancelled, asyncio.CancelledError, KeyboardInterrupt, GeneratorExit)


@dataclass
class Body:
    """A step that must run."""

    name: str
    function: Callable[[], Any]
    kind: Any
    is_repeatable: bool
    policy: dict[str, Any]
    undo: dict[str, str] = field(default_factory=dict)
    within: dict[str, str] = field(default_factory=dict)
    end_turn: Callable[[], None] = lambda: None
    has_row: bool = False
    use: int | None = None  # Set while the fleet may have its `start`.


@dataclass(frozen=True)
class Wait:
    name: str
    step: Step | None
    is_inserted: bool
    send: Callable[[], Step]


class Steps:
    """The steps of one attempt."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks], runtime: Runtime) -> None:
        self.attempt, self.record, self.runtime, self._hooks = attempt, attempt.record, runtime, hooks
        self.branches = Branches(attempt, runtime.notify)
        self.undo_reason: str | None = attempt.claim.get("undo_reason")
        self.started: set[str] = set()  # The at-most-once steps that have no result yet.
        self.has_progressed = False  # A step has ended, so the fleet counts the attempts from 1 again.
        self.uses = itertools.count(1)  # So that a late copy of a request cannot end a later use of the same name.
        self._has_foreign_steps = False  # A task or thread that is no branch has used a step.
        self._is_cancelled = False  # The answer to the last request has said so.
        self._reached = 0
        self.holds = Holds(attempt, self.branches, runtime, self._has_strays)
        self._abandoned: dict[str, dict[str, str]] = {}  # The steps that have ended without a row, each with its `within`.

    # The handler

    async def leave(self) -> None:
        """The handler has ended."""
        root = self.branches.root
        self.branches.active.discard(root)
        self.runtime.notify()
        if root.steps and not self.runtime.is_async:  # The handler has left a thread behind. `Tasks` waits by itself.
            await self.runtime.until(lambda: not root.steps)

    async def wind_down(self, job: JobFacts, handler: Callable[[], Any]) -> NoReturn:
        record, root = self.record, self.branches.root
        if not record.has_all_undos:
            _, error = await result_of(partial(self.runtime.call, handler))
            if not record.has_all_undos and self._has_strays([root]):  # `gather` leaves its other tasks running.
                await self.runtime.until(lambda: record.has_all_undos, strays.PATIENCE_SECONDS)
            self.attempt.check()
            if error is not None and (isinstance(error, KeyboardInterrupt) or (not record.has_all_undos and may_pass(error))):
                raise error
            if error is not None and not record.has_all_undos and not isinstance(cause_of(error), Cancelled):
                log.warning("the replay of %s has failed before it found all undos", job.id, exc_info=error)
        for name in reversed(record.in_order(set(record.registered))):
            found, step = record.registered[name], record.steps.get(UNDO + name)
            if step is None or not has_ended(step):
                step = await self._run_undo(job, root, UNDO + name, found.undo, found.result)
            if step["state"] not in DONE:
                break
        raise Cancelled(self.undo_reason or "")

    async def _run_undo(self, job: JobFacts, root: Scope, name: str, undo: Undo[Any], result: Any) -> Step:
        if not undo.is_call:
            body = Body(name, partial(undo.body, result), None, not undo.at_most_once, undo.policy)
            return await self._run(job, root, body)
        step = await self.runtime.blocking(partial(self._send_call, name, checked(undo.body(result)), {}))
        if step["state"] == "waiting":
            await self.park(root, WAITING)
        return step

    # Steps

    async def step(
        self, job: JobFacts, name: str, function: Callable[[], Any], is_repeatable: bool, undo: Any, options: Mapping[str, Any]
    ) -> Any:
        check_options(name, options)
        if inspect.iscoroutinefunction(function) and not self.runtime.is_async:
            raise TypeError(f"the body of the step '{name}' is async, so the handler must be async too")
        scope, kind, policy = self.branches.here(), result_type(function), retry_policy(f"the step '{name}'", options)
        self._has_foreign_steps |= scope.step is None and self.runtime.me() is not scope.owner
        self.refuse_before_wait(scope, name)
        name, step = await self.reach(scope, name, "step", options.get("formerly"), undo, kind)
        if step is None or not has_ended(step):
            within = {} if scope.step is None else {"within": scope.step}
            body = Body(name, function, kind, is_repeatable, policy, self._undo_member(undo), within)
            self._abandoned.pop(name, None)
            try:
                await self._admit_body(scope, body, options.get("inserted", False))
                step = await self._run(job, scope, body)
            except (asyncio.CancelledError, StepError):
                has_no_row = is_repeatable and undo is None and not body.has_row and self.record.is_new(name)
                if has_no_row and self.attempt.definition.repeatable and not self.record.unreached:
                    self._abandoned[name] = within
                raise
            finally:
                body.end_turn()
            self.attempt.unrecorded_steps.discard(name)
        return self.record.result(name, step, kind)

    async def _admit_body(self, scope: Scope, body: Body, is_inserted: bool) -> None:
        """A step that waits for a thread has not begun. So it is not in doubt after a crash, and a stop keeps it from running."""
        try:
            await self.admit(scope, body.name, is_inserted)
            if self.runtime.is_async and (body.undo or not body.is_repeatable or not inspect.iscoroutinefunction(body.function)):
                body.end_turn = await self.runtime.turn()
                await self.admit(scope, body.name, is_inserted)
        except asyncio.CancelledError:
            self.record.release(body.name)
            raise

    async def _run(self, job: JobFacts, scope: Scope, body: Body) -> Step:
        """Returns the step when it has ended."""
        with self.runtime.in_progress(), self.branches.running(scope, body.name) as inside:
            run = partial(self._run_body, job, inside, body)
            try:
                with self.attempt.protection() if body.undo else nullcontext():
                    if body.is_repeatable and not body.undo:
                        step = await run(lambda: False)
                    else:  # Nobody would know the effect of an interrupted body.
                        step = await self.runtime.shield(run, is_nested=scope.step is not None)
            finally:
                await self._stop_after_grace(scope)
            if step is not None:  # No replay can reach the steps in its body any more. gaia.is_guarded has the same rule.
                self.record.unreached -= self.record.within(body.name)
            elif self.record.within(body.name) & self.record.unreached:
                self.branches.detained.append(scope)
        if step is None:
            await self.suspend(scope)
        return step

    async def _run_body(self, job: JobFacts, inside: Scope, body: Body, is_unwanted: Condition) -> Step | None:
        """Returns None if the branch has parked."""
        with self.runtime.in_progress():
            if not body.is_repeatable or body.undo:
                step = await self.runtime.blocking(partial(self._start, body), keeps_result=True)
                if step["state"] not in ("started", "running"):
                    return step
                if is_unwanted() or self.attempt.stopped.done() or (self.attempt.deferred and not body.within):
                    await self.runtime.blocking(partial(self._forget, body))
                    self.attempt.check()
                    raise asyncio.CancelledError
            began = time.monotonic()
            self.attempt.unrecorded_steps.add(body.name)
            with inside:
                hooks = partial(around, self._hooks, lambda hook: hook.step(job, body.name))
                output, error = await result_of(partial(self.runtime.body, body.function, hooks, body.end_turn))
            if inside.endings:  # A step inside it has parked.
                if not body.is_repeatable:
                    inside.park(Ending(Rank.INDETERMINATE, indeterminate(body.name, "a step inside it must run again"), error))
                return None
            if error is None:
                return await self.runtime.blocking(partial(self._record, body, output, began))
            return await self.runtime.blocking(partial(self._fail, inside, body, error))

    def _start(self, body: Body) -> Step:
        attempt = self.attempt
        if attempt.draining.is_set() and attempt.definition.repeatable and not body.is_repeatable and not self.started:
            attempt.stop("handed-back")  # Another worker can run the step without being interrupted.
        attempt.check()
        body.use = next(self.uses)
        if not body.is_repeatable:
            self.started.add(body.name)
        try:
            repeatable = {"repeatable": True} if body.is_repeatable else {}
            step = self.ask("start", body.name, use=body.use, **repeatable, **body.undo, **body.within)
        except BaseException:
            self._forget(body)  # The fleet may have the intent, although its answer has not come.
            raise
        if step["state"] != "started":
            self.started.discard(body.name)
        if step["state"] in ("started", "running") and not body.within:
            self._stop_if_cancelled()
        return step

    def _stop_if_cancelled(self) -> None:
        """Call it before a step begins. Not inside another step, whose effect would then be unknown."""
        if self._is_cancelled:
            self.attempt.stop("cancelled")

    async def _stop_after_grace(self, scope: Scope) -> None:
        """During a grace, only the bodies of steps go on. A branch waits here, so that its error disturbs none of them."""
        if self.attempt.deferred and scope.step is None:
            await self.runtime.until(self.attempt.stopped.done)
            if self.runtime.is_async:
                await asyncio.sleep(0)  # The cancellation of the task is on its way.
            self.attempt.check()

    def _forget(self, body: Body) -> None:
        """The step has had no effect."""
        if body.use is not None:
            self.ask("forget", body.name, use=body.use)
        self.started.discard(body.name)
        self.record.release(body.name)

    def _record(self, body: Body, output: Any, began: float) -> Step:
        name = body.name
        result = {"output": None} if name.startswith(UNDO) else result_members(body.kind, output, "result")[0]
        record = partial(self.ask, "record", name, took_ms=round((time.monotonic() - began) * 1000), **body.within)
        try:
            step = record(**result)
        except StepError as error:
            if error.code != "too_large":  # With that code, the server or a gateway has not even read the request.
                raise
            step = record(output_error=f"it must fit limits.output_bytes and a request: {error}")
        body.has_row = True
        self.started.discard(name)
        return step

    def _fail(self, inside: Scope, body: Body, raised: BaseException) -> Step | None:
        """The body has raised an error. The ledger decides whether the step has failed for good."""
        name, error = body.name, cause_of(raised)
        had_no_effect = isinstance(error, Failure) and error.kind != "unsafe"
        if is_postponement(error):
            self._forget(body)
            self.postpone(inside, error)
            return None
        if isinstance(error, _INTERRUPTIONS) or self.attempt.stopped.done():
            if had_no_effect:
                self._forget(body)
            elif body.is_repeatable:
                self.record.release(name)
            raise raised
        if isinstance(error, StepError) and not isinstance(error, StepFailed) and error.code.startswith("step."):
            raise raised  # The handler has used this package wrongly. That is no failure of the step.
        kind, code, message = describe(error)
        members = failed(kind, code, message).members | body.policy | body.within
        step = self.ask("fail", name, **members, had_no_effect=had_no_effect)
        body.has_row = True
        if step["state"] == "started":
            self.started.add(name)
            inside.park(Ending(Rank.INDETERMINATE, indeterminate(name, f"{message} ({code})"), error))
            return None
        self.started.discard(name)
        if step["state"] == "retrying":
            inside.park(Ending(Rank.RETRY, failed("transient", code, message, step=name), error))
            return None
        if step["state"] == "failed":  # The handler does not get this error, so we keep it for the job's record.
            self.attempt.step_errors[name] = raised
            log.warning("the step '%s' of %s has failed for good: %s", name, self.attempt.claim["id"], message, exc_info=raised)
        return step

    # Waits

    async def sleep(self, name: str, duration: timedelta, formerly: str | None, is_inserted: bool) -> None:
        send = partial(self.ask, "sleep", for_ms=milliseconds(duration))
        await self._wait("sleep", name, Any, send, formerly, is_inserted)

    async def sleep_until(self, name: str, end: datetime, formerly: str | None, is_inserted: bool) -> None:
        if not isinstance(end, datetime) or end.utcoffset() is None:
            raise StepError("step.invalid", f"the step '{name}' needs a datetime with a time zone")
        # The server reads no offset with seconds. A conversion to UTC could overflow at the ends of the calendar.
        utc = min(max(end, datetime(1970, 1, 1, tzinfo=UTC)), datetime(9999, 1, 1, tzinfo=UTC)).astimezone(UTC)
        await self._wait("sleep", name, Any, partial(self.ask, "sleep", until=utc.isoformat()), formerly, is_inserted)

    async def signal(
        self, name: str, signal: str, kind: Any, within: timedelta | None, formerly: str | None, is_inserted: bool
    ) -> Any:
        values.check(kind)
        send = partial(self.ask, "signal", signal=signal, within_ms=None if within is None else milliseconds(within))
        return await self._wait("signal", name, kind, send, formerly, is_inserted)

    async def call(self, name: str, child: NewJob[Any], undo: Any, formerly: str | None, is_inserted: bool) -> Any:
        send = partial(self._send_call, child=checked(child), undo=self._undo_member(undo))
        return await self._wait("call", name, child.job_type.output, send, formerly, is_inserted, undo)

    def _send_call(self, name: str, child: NewJob[Any], undo: dict[str, str]) -> Step:
        if not child.has_own_key:
            child = replace(child, document=deepcopy(child.document) | {"key": f"call/{self.attempt.claim['id']}/{name}"})
        with around_send(self._hooks, [child]):
            # The hooks see the default key, but only the fleet can give a job that name.
            document = {member: value for member, value in child.document.items() if member != "key" or child.has_own_key}
            return self.ask("call", name, job=document, **undo)

    async def _wait(
        self,
        action: str,
        name: str,
        kind: Any,
        send: Callable[[str], Step],
        formerly: str | None,
        is_inserted: bool,
        undo: Any = None,
    ) -> Any:
        scope = self.branches.here()
        if not self.attempt.definition.repeatable:
            raise StepError("step.invalid", f"'{name}' cannot wait in a job that is not repeatable")
        self.require_branch(scope, name)
        if self.undo_reason is None:
            self._require_no_scope(scope, name)
        name, step = await self.reach(scope, name, action, formerly, undo, kind)
        wait = Wait(name, step, is_inserted, partial(send, name))
        if scope.gate and not scope.gate.wait:
            step = await scope.gate.enter(wait)
        elif not has_ended(step):
            await self.admit(scope, name, is_inserted)
            await self.require_no_strays(scope, name)
            step = await self.runtime.blocking(wait.send)
        assert step is not None
        if step["state"] == "waiting":
            await self.park(scope, WAITING)
        return self.record.result(name, step, kind)

    async def removed(self, name: str) -> None:
        check_name(name)
        self.check(self.branches.here())
        if self.undo_reason is not None or name not in self.record.unreached:
            return
        if name in self.record.outstanding:
            advice = "keep the step for such jobs, or resolve it as skipped"
            raise self.record.flaw("step.invalid", f"the step '{name}' cannot be removed, because it may need its undo; {advice}")
        await self.runtime.blocking(partial(self.ask, "skip", name))
        self.record.unreached.discard(name)
        self.runtime.notify()

    # Replaying

    def check(self, scope: Scope) -> None:
        self.attempt.check()
        if scope.is_parked:
            raise Suspended
        if self.undo_reason is not None and scope.step is not None:
            raise StepError("step.invalid", f"'{scope.step}' cannot contain steps or waits; use Undo.call for such an undo")
        if self.undo_reason is not None and self.record.has_all_undos:
            raise Cancelled(self.undo_reason)

    async def reach(
        self, scope: Scope, name: str, action: str, formerly: str | None, undo: Any = None, kind: Any = Any
    ) -> tuple[str, Step | None]:
        """Takes the name. Returns the name in the ledger, and what earlier attempts have recorded under it."""
        self._reached += 1
        if self.runtime.is_async and self._reached % REPLAYS_PER_TURN == 0:
            await asyncio.sleep(0)
        self.check(scope)
        undo = None if undo is None else self._checked_undo(scope, name, undo)
        name, step = self.record.take(name, action, formerly)
        if action not in ("all", "first"):
            scope.note_reached(name)
        if self.branches.holders:
            self.runtime.notify()
        if undo is None or step is None:
            return name, step
        if self.undo_reason is None:
            if step["state"] in ("succeeded", "waiting") and step.get("undo") != (member := self._undo_member(undo))["undo"]:
                await self.runtime.blocking(partial(self.ask, "declare", name, **member))
        elif name in self.record.outstanding:
            self.record.registered[name] = Registration(undo, self.record.result(name, step, kind))
            self.runtime.notify()
            self.check(scope)
        return name, step

    def _checked_undo(self, scope: Scope, name: str, undo: Any) -> Undo[Any]:
        checked: Undo[Any] = undo if isinstance(undo, Undo) else Undo(undo)
        if not self.attempt.definition.repeatable:
            reason = "the job is not repeatable; make it repeatable, and use step_at_most_once"
        elif scope.step is not None:
            reason = f"a replay does not run the body of '{scope.step}'; declare the undo on that step"
        elif inspect.iscoroutinefunction(checked.body) and not self.runtime.is_async:
            reason = "that undo is async, and the handler is not"
        elif not _takes_one_argument(checked.body):
            reason = "that function must take one argument, the result of the step"
        else:
            return checked
        raise StepError("step.invalid", f"the step '{name}' cannot have its undo, because {reason}")

    def _undo_member(self, undo: Any) -> dict[str, str]:
        return {} if undo is None else {"undo": "on-failure" if self.attempt.definition.undo_on_failure else "on-cancel"}

    async def admit(self, scope: Scope, name: str, is_inserted: bool) -> None:
        """Returns only if a step or a wait without a recorded end can go ahead."""
        record = self.record
        if self.undo_reason is not None:
            # A TaskGroup would cancel its other tasks before they have found their undos.
            if not scope.gate and self._has_strays(scope.lineage()):
                await self.holds.hold(scope, name, lambda: record.has_all_undos)
            raise Cancelled(self.undo_reason)
        self.record.has_passed_insertion |= is_inserted and record.is_new(name)
        must_hold = bool(record.unreached) and record.is_new(name) and not is_inserted
        if must_hold and not await self.holds.hold(scope, name, lambda: not record.unreached):
            await self.park(scope, NO_THREAD)
        if scope.step is None:
            self._stop_if_cancelled()
        await self._stop_after_grace(scope)
        self.check(scope)
        if scope.is_stopped:
            await self.park(scope, STOPPED)
        if record.steps.get(name, {}).get("state") == "withdrawn":  # The ledger would not record its result.
            advice = "keep it in its branch of job.all or job.first, or give it another name"
            raise record.flaw("step.invalid", f"the step '{name}' was withdrawn when its branch was stopped; {advice}")
        if must_hold and (unreached := record.in_order(record.unreached)):
            endings = [ending for one in self.branches.detained if not one.is_stopped for ending in one.endings]
            if endings:  # That is no sign of a deploy. This step has not run, and the next attempt checks again.
                await self.park(scope, min(endings, key=lambda ending: ending.rank))
            outcome = failed("unsafe", "step.skipped", self.explain_skip(unreached[0], name), step=unreached[0])
            self._end_attempt(scope, Ending(Rank.SKIP, outcome))
            raise Suspended
        # The handler goes on without these, for example after its own timeout. Without a row, a replay would take them for new.
        for other in list(self._abandoned):
            if (within := self._abandoned.pop(other, None)) is not None:
                await self.runtime.blocking(partial(self.ask, "start", other, use=next(self.uses), repeatable=True, **within))

    def explain_skip(self, skipped: str, new: str) -> str:
        return (
            f"the handler has come to '{new}' without reaching the recorded step '{skipped}'. If a deploy has renamed that step, "
            f"declare formerly='{skipped}'. If it has put '{new}' before it, declare inserted=True. If it has removed it, call "
            f"job.removed('{skipped}'). Then retry the job. Only if the step is gone for good, resolve it as skipped"
        )

    def _has_strays(self, scopes: Iterable[Scope]) -> bool:
        """Whether tasks or threads that are no branches may still reach steps."""
        if self._has_foreign_steps:
            return True
        if self.runtime.is_async:
            return strays.live_task(self.attempt, scopes) is not None
        return strays.live_thread(self.attempt, self.branches.root.owner, seconds=0) is not None

    # Parking

    def postpone(self, scope: Scope, error: BaseException) -> None:
        outcome = self.attempt.outcome_of(error)
        scope.park(Ending(Rank.INDETERMINATE if outcome.members.get("kind") == "unsafe" else Rank.SNOOZE, outcome, error))

    async def park(self, scope: Scope, ending: Ending) -> NoReturn:
        scope.park(ending)
        await self.suspend(scope)

    async def suspend(self, scope: Scope) -> NoReturn:
        """The scope has parked. A TaskGroup would cancel the steps beside this one, so we let them end first."""
        self.holds.wake(scope)
        if scope.step is None and self.runtime.me() is not scope.owner:
            self.runtime.interrupt(scope.owner, lambda: not scope.steps)
        if scope.steps:
            await self.runtime.until(lambda: not scope.steps or self.attempt.stopped.done())
        raise Suspended

    def _end_attempt(self, scope: Scope, ending: Ending) -> None:
        """No branch begins another step."""
        root = self.branches.root
        scope.park(ending)
        root.park(ending)
        self.holds.wake(root)
        self.runtime.interrupt(root.owner, lambda: not any(one.steps for one in self.branches.active))

    # Forms that would lose a branch or a lock

    def refuse(self, scope: Scope, message: str) -> NoReturn:
        error = self.record.flaw("step.invalid", message)
        self._end_attempt(scope, Ending(Rank.REFUSAL, failed("permanent", error.code, message), error))
        raise error

    def refuse_before_wait(self, scope: Scope, name: str) -> None:
        if scope.gate and not scope.gate.wait and self.undo_reason is None:
            self.check(scope)
            self.refuse(
                scope, f"each branch of job.first must begin with a sleep, a signal or a call, but one begins with '{name}'"
            )

    def require_branch(self, scope: Scope, name: str) -> None:
        self.check(scope)
        if scope.step is not None:
            raise StepError("step.invalid", f"'{name}' cannot wait or branch in the body of the step '{scope.step}'")
        if self.runtime.me() is not scope.owner:
            self._has_foreign_steps = True
            if self.undo_reason is None:
                place = "another task, as with gather, TaskGroup or wait_for" if self.runtime.is_async else "another thread"
                self.refuse(scope, f"'{name}' can end the attempt, so it cannot run in {place}; {FORMS}, or within= for a signal")

    def _require_no_scope(self, scope: Scope, name: str) -> None:
        if locks := [lock for one in scope.lineage() for lock in one.locks]:
            advice = "take it inside a step, or in another branch of job.all, or keep jobs apart with a group"
            self.refuse(scope, f"the wait '{name}' ends the attempt, and would give up {locks[0]}; {advice}")
        if self.runtime.is_async and strays.has_time_limit([one.owner for one in scope.lineage()]):
            advice = "use job.first with a sleep, within= for a signal, or deadline= for a call"
            self.refuse(
                scope, f"the wait '{name}' ends the attempt, so a timeout of asyncio around it would never fire; {advice}"
            )

    async def require_no_strays(self, scope: Scope, name: str) -> None:
        stray = strays.live_task(self.attempt, scope.lineage()) if self.runtime.is_async else None
        # Threads do not tell who has started them. So we look for them only when no other branch runs.
        if stray is None and scope.parent is None and strays.foreign_threads():
            stray = await self.runtime.blocking(partial(strays.live_thread, self.attempt, scope.owner))
        if stray is not None:
            self.refuse(scope, f"the wait '{name}' ends the attempt, and would drop {stray}; let that end first, or {FORMS}")

    def ask(self, action: str, name: str, **members: Any) -> Step:
        """A handler that must stop asks for no more waits, but it still tells the fleet how its steps have ended."""
        request = {"action": action, "name": name, **members}
        if action in ("record", "fail"):
            step = dict(self.attempt.end_step(request))
        else:
            step = dict(self.attempt.send("step", request, has_grace=action in ("start", "forget")))
        self._is_cancelled = step.pop("cancel", None) is not None
        self.has_progressed |= has_ended(step) and action not in ("declare", "skip", "fail")
        return step


def indeterminate(name: str, cause: str) -> Outcome:
    return failed("unsafe", "step.indeterminate", f"the step '{name}' may have had its effect: {cause}", step=name)


def may_pass(error: BaseException) -> bool:
    """Whether another replay can get further, because the handler has failed for a passing reason of its own."""
    cause = cause_of(error)
    return not isinstance(cause, Cancelled | Suspended) and describe(cause)[0] in ("transient", "throttled")


def _takes_one_argument(function: Callable[..., Any]) -> bool:
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except (ValueError, TypeError, NameError):  # Some built-in functions do not tell.
        return True
    try:
        signature.bind(None)
    except TypeError:
        return False
    return True


def result_type(body: Callable[..., Any]) -> Any:
    """Reads only the return annotation. The others can name types that are imported only for type checkers."""
    while isinstance(body, partial):
        body = body.func
    kind = function = inspect.unwrap(body)
    if not inspect.isclass(function):
        declared = get_annotations(function, format=Format.FORWARDREF) if inspect.isroutine(function) else {}
        only_result = SimpleNamespace(__annotations__={"return": declared.get("return", Any)})
        variables = {one.__name__: one for one in getattr(function, "__type_params__", ())}
        kind = get_type_hints(only_result, getattr(function, "__globals__", {}), variables, include_extras=True)["return"]
    values.check(kind)  # Refuses an unknown type before the body has its effect.
    return kind
