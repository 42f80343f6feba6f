"""`all` and `first`: several branches at once. The group ends when each of its branches has ended or parked."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn

from .attempt import cause_of, is_postponement
from .branches import STOPPED, WAITING, Ending, Rank, Scope
from .connection import log
from .errors import Cancelled, Failure, StepError, Stopped, Suspended
from .record import Step, has_ended
from .runtimes import THREADS_PER_JOB, WAITING_THREADS_MAX, result_of
from .steps import Steps, Wait, may_pass


async def run_all(steps: Steps, name: str, codes: Sequence[Any], formerly: str | None) -> tuple[Any, ...]:
    with _closing(codes):
        group = await _Group.open(steps, name, "all", codes, formerly)
        return await _All(group).run()


async def run_first(steps: Steps, name: str, codes: Sequence[Any], formerly: str | None) -> Any:
    with _closing(codes):
        if not codes:
            raise StepError("step.invalid", f"job.first needs at least one branch, and '{name}' has none")
        if len(codes) > WAITING_THREADS_MAX and not steps.runtime.is_async:
            advice = f"a plain handler needs a thread for each, and can have {WAITING_THREADS_MAX}; make the handler async"
            steps.refuse(steps.branches.here(), f"'{name}' has {len(codes)} branches, but {advice}")
        group = await _Group.open(steps, name, "first", codes, formerly)
        return await _First(group).run()


@contextmanager
def _closing(codes: Sequence[Any]) -> Iterator[None]:
    """Python would warn about the coroutines that we have not started."""
    try:
        yield
    finally:
        for code in codes:
            if inspect.iscoroutine(code) and inspect.getcoroutinestate(code) == inspect.CORO_CREATED:
                code.close()


class _Branch:
    def __init__(self, group: "_Group", index: int, code: Any) -> None:
        self.group, self.index, self.code, self.scope = group, index, code, Scope(group.scope)
        self.scope.path = (group.name, index)
        self.output: Any = None
        self.error: BaseException | None = None
        self.has_ended = False
        self.wait: Wait | None = None  # In `first`, the wait that it begins with.

    async def enter(self, wait: Wait) -> Step:
        """Only the winner of `first` returns from its first wait."""
        group, self.wait = self.group, wait
        group.runtime.notify(group)
        await group.runtime.until(lambda: group.is_released, topic=self)
        if group.winner is self and group.winning_step:
            return group.winning_step
        if group.steps.undo_reason is not None:
            raise Cancelled(group.steps.undo_reason)
        await group.steps.park(self.scope, STOPPED)


class _Group:
    """What both forms share."""

    def __init__(self, steps: Steps, scope: Scope, name: str, step: Step | None, codes: Sequence[Any]) -> None:
        self.steps, self.runtime, self.scope, self.name = steps, steps.runtime, scope, name
        self.step = step if step and step["state"] in ("waiting", "succeeded") else None
        self.branches = [_Branch(self, index, code) for index, code in enumerate(codes)]
        self.running: set[_Branch] = set()
        self.winner: _Branch | None = None
        self.winning_step: Step | None = None
        self.is_released = self.is_interrupted = False
        self._unfinished = len(codes)
        self._lock = threading.Lock()

    @classmethod
    async def open(cls, steps: Steps, name: str, kind: str, codes: Sequence[Any], formerly: str | None) -> "_Group":
        scope, is_async = steps.branches.here(), steps.runtime.is_async
        steps.require_branch(scope, name)
        steps.refuse_before_wait(scope, name)
        for code in codes:
            if is_async and not (callable(code) or inspect.iscoroutine(code)):
                steps.refuse(
                    scope, f"each branch of '{name}' must be a coroutine or an async function, not a {type(code).__name__}"
                )
            if not is_async and (not callable(code) or inspect.iscoroutinefunction(code)):
                steps.refuse(scope, f"each branch of '{name}' must be a plain function, such as lambda: job.signal('approved')")
        return cls(steps, scope, *await steps.reach(scope, name, kind, formerly), codes)

    @property
    def is_settled(self) -> bool:
        return self.step is not None and self.step["state"] == "succeeded"

    def recorded_branch(self) -> _Branch | None:
        """The branch that has failed, or won."""
        if (index := ((self.step or {}).get("output") or {}).get("branch")) is None:
            return None
        if index >= len(self.branches):
            message = (
                f"'{self.name}' has recorded its branch number {index + 1}, and has fewer now; keep the order of its branches"
            )
            raise self.steps.record.flaw("step.invalid", message)
        return self.branches[int(index)]

    def release(self) -> None:
        """From now on the branches run, and the code around the group only waits for them."""
        active = self.steps.branches.active
        with self._lock:
            active.update(branch.scope for branch in self.branches if not branch.has_ended)
            if self._unfinished:
                active.discard(self.scope)
            self.is_released = True
        self.runtime.notify(*self.branches)

    async def start(self, on_error: Callable[[_Branch], None]) -> None:
        def has_room() -> bool:  # A branch that waits for others does not count, because it can need one that has not begun.
            return sum(not one.scope.holders for one in self.running.copy()) < THREADS_PER_JOB

        for branch in self.branches:
            if not self.runtime.is_async and not branch.scope.gate:  # All branches of `first` must come to their waits.
                await self.runtime.until(has_room)
            self.running.add(branch)
            try:
                self.runtime.spawn(partial(self._run, branch, on_error))
            except RuntimeError as error:  # The system has no room for another thread.
                branch.error = error
                self._end(branch, on_error)

    async def _run(self, branch: _Branch, on_error: Callable[[_Branch], None]) -> None:
        scope = branch.scope
        scope.owner = self.runtime.me()
        try:
            with scope:
                if self.is_interrupted:
                    raise asyncio.CancelledError
                branch.output, branch.error = await result_of(partial(self.runtime.call, branch.code))
            self._judge(branch, on_error)
            if scope.steps:  # After an error, `asyncio.gather` leaves its other tasks running.
                await self.runtime.until(lambda: not scope.steps)
        finally:
            self._end(branch, on_error)

    def _judge(self, branch: _Branch, on_error: Callable[[_Branch], None]) -> None:
        if branch.error is None or self.steps.undo_reason is not None:
            return
        cause = cause_of(branch.error)
        if isinstance(cause, Failure) and cause.kind == "unsafe":  # It counts even if another branch has failed first.
            branch.scope.park(Ending(Rank.INDETERMINATE, self.steps.attempt.outcome_of(cause), cause))
        elif branch.scope.is_parked or self.steps.attempt.stopped.done():
            return
        elif is_postponement(cause):
            self.steps.postpone(branch.scope, cause)
            self.steps.branches.detained.append(branch.scope)
        else:
            on_error(branch)

    def _end(self, branch: _Branch, on_error: Callable[[_Branch], None]) -> None:
        if branch.scope.owner is None:
            self._judge(branch, on_error)
        for task in branch.scope.tasks or ():
            self.scope.adopt(task)
        active = self.steps.branches.active
        with self._lock:
            if self._unfinished == 1:  # This comes first, so that there is no moment in which nothing seems to run.
                active.add(self.scope)
            active.discard(branch.scope)
            self.running.discard(branch)
            branch.has_ended = True
            self._unfinished -= 1
        self.runtime.notify(self)

    async def join(self) -> None:
        def interrupt() -> list[object]:
            self.is_interrupted = True
            return [branch.scope.owner for branch in self.running if branch.scope.owner]

        try:
            await self.runtime.join(lambda: not self._unfinished, interrupt, self)
        finally:
            for branch in self.branches:
                for ending in branch.scope.endings:  # If the group stops, the ledger withdraws a step that must run again.
                    if ending.rank < Rank.RETRY or (ending.rank is Rank.RETRY and self.is_interrupted):
                        self.scope.park(ending)
        self.steps.attempt.check()
        for branch in self.branches:
            if isinstance(branch.error, KeyboardInterrupt):
                raise branch.error

    async def park(self, endings: list[Ending]) -> NoReturn:
        ending = min(endings, key=lambda ending: ending.rank)
        self.scope.park(ending)
        if ending.rank is Rank.WAIT and not self.scope.is_stopped:
            await self.steps.require_no_strays(self.scope, self.name)
        await self.steps.suspend(self.scope)

    def log_other_errors(self, chosen: _Branch | None) -> None:
        for branch in self.branches:
            error = None if branch is chosen or branch.scope.endings else branch.error
            if error is not None and not isinstance(cause_of(error), Cancelled | Suspended | Stopped | StepError):
                log.warning("a stopped branch of '%s' has failed too", self.name, exc_info=error)

    def wind_down(self, chosen: _Branch | None) -> NoReturn:
        """Raises the recorded error of the group, if it has one, so that the replay takes the same path."""
        self.steps.check(self.scope)
        errors = [branch.error for branch in self.branches if branch.error is not None and may_pass(branch.error)]
        if self.is_settled and chosen and chosen.error is not None:
            raise chosen.error
        raise errors[0] if errors else Cancelled(self.steps.undo_reason or "")


class _All:
    def __init__(self, group: _Group) -> None:
        self.group = group
        self.failed: list[_Branch] = []  # The first one has stopped the group.

    def stop_others(self, branch: _Branch) -> None:
        self.failed.append(branch)
        if self.failed[0] is branch:
            for other in self.group.branches:
                other.scope.must_stop = other is not branch
            self.group.steps.holds.wake(self.group.scope)

    async def run(self) -> tuple[Any, ...]:
        group = self.group
        if recorded := group.recorded_branch():
            self.stop_others(recorded)
        group.release()
        await group.start(self.stop_others)
        await group.join()
        failed = self.failed[0] if self.failed else None
        if group.steps.undo_reason is not None:
            if failed or any(branch.error is not None for branch in group.branches):
                group.wind_down(failed)
        elif failed:
            group.log_other_errors(failed)
            await self.end_stopped(failed)
        elif (endings := [one for branch in group.branches for one in branch.scope.endings]) or group.scope.is_parked:
            await group.park(endings or [STOPPED])
        return tuple(branch.output for branch in group.branches)

    async def end_stopped(self, failed: _Branch) -> NoReturn:
        group, steps, scope = self.group, self.group.steps, self.group.scope
        if failed.scope.endings:
            await group.park(failed.scope.endings)
        if any(ending.rank in (Rank.SKIP, Rank.REFUSAL) for ending in steps.branches.root.endings):
            raise Suspended  # The code does not fit the record, or has a wrong form, so nothing must change.
        if scope.is_stopped and not (group.is_settled and failed.error is not None):
            await group.park([STOPPED])
        if failed.error is None:  # Its error has passed, so the other branches must go on too.
            await steps.runtime.blocking(partial(steps.ask, "resume", group.name))
            await group.park([WAITING])
        if not group.is_settled:
            names = [name for branch in group.branches if branch is not failed for name in branch.scope.names]
            stop = partial(steps.ask, "stop", group.name, branch=failed.index, steps=list(dict.fromkeys(names)))
            if (await steps.runtime.blocking(stop))["state"] == "waiting":
                await group.park([WAITING])
        if scope.is_parked:
            await group.park([STOPPED])
        raise failed.error


class _First:
    def __init__(self, group: _Group) -> None:
        self.group = group

    async def run(self) -> Any:
        group = self.group
        for branch in group.branches:
            branch.scope.gate = branch
        await group.start(lambda _: None)
        try:
            await group.runtime.until(lambda: all(branch.wait or branch.has_ended for branch in group.branches), topic=group)
            await self.decide()
        finally:
            for branch in group.branches:
                branch.scope.must_stop = branch is not group.winner
            group.release()
            await group.join()
        winner = group.winner
        if winner is None:
            group.wind_down(None)
        group.log_other_errors(winner)
        if winner.scope.endings or group.scope.is_parked:
            await group.park(winner.scope.endings or [STOPPED])
        if winner.error is not None:
            raise winner.error
        return winner.output

    async def decide(self) -> None:
        """Sets the winner. It returns without one only if the job winds down."""
        group, steps, scope = self.group, self.group.steps, self.group.scope
        steps.check(scope)
        if steps.undo_reason is None:
            await self.require_waits()
        waits = [branch.wait for branch in group.branches if branch.wait]
        answers = {wait.name: wait.step for wait in waits}
        if not group.is_settled:
            if steps.undo_reason is not None:
                return
            if scope.is_stopped:
                await group.park([STOPPED])
            unsent = [wait for wait in waits if not has_ended(wait.step) and (wait.step or {}).get("state") != "withdrawn"]
            for wait in unsent:
                await steps.admit(scope, wait.name, wait.is_inserted)
            await steps.require_no_strays(scope, group.name)
            for wait in unsent:
                answers[wait.name] = await steps.runtime.blocking(wait.send)
            group.step = await steps.runtime.blocking(partial(steps.ask, "first", group.name, steps=list(answers)))
            if not group.is_settled:
                await group.park([WAITING])
        if (winner := group.recorded_branch()) and winner.wait:
            step = answers[winner.wait.name]
            if step is None or step["state"] == "withdrawn":
                message = (
                    f"'{winner.wait.name}' is not the wait that has won '{group.name}'; keep the order and the names of its waits"
                )
                raise steps.record.flaw("step.invalid", message)
            if not has_ended(step):  # It has ended after we wrote it.
                await steps.admit(scope, winner.wait.name, is_inserted=True)
                step = await steps.runtime.blocking(winner.wait.send)
            group.winner, group.winning_step = winner, step

    async def require_waits(self) -> None:
        group = self.group
        for branch in group.branches:
            if branch.wait:
                continue
            if branch.scope.endings:
                await group.park(branch.scope.endings)
            if branch.error is not None:
                raise branch.error
            advice = "each branch of job.first must begin with a sleep, a signal or a call"
            group.steps.refuse(group.scope, f"branch number {branch.index + 1} of '{group.name}' has no wait; {advice}")
