"""What a handler can do. A plain handler gets a PlainJob. An async handler gets a Job, which does the same in threads."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypeAlias, TypeVar, TypeVarTuple, Unpack, cast, overload

from . import groups, threads, values
from .attempt import Attempt, JobFacts
from .declarations import StepOptions, Undo
from .errors import Busy, FleetError, StepError, Stopped
from .hooks import Hooks, around_send
from .options import Dependency, NewJob, milliseconds
from .runtimes import Runtime, Tasks, Threads, finish
from .steps import Steps

T = TypeVar("T")
U = TypeVar("U")
V = TypeVar("V")
W = TypeVar("W")
Ts = TypeVarTuple("Ts")
Undoing: TypeAlias = Callable[[T], object] | Undo[T] | None
Branch: TypeAlias = Coroutine[Any, Any, T] | Callable[[], Awaitable[T]]
CHILDREN_PER_REQUEST = 500


@dataclass(frozen=True)
class Upstream:
    """A job that this one has waited for. `output` is JSON data, and `error` has a `code` and a `message`.

    If the job's output could not be stored, `output` raises StepError with the reason.
    """

    id: str
    state: str | None
    output: Any = None
    error: dict[str, str] | None = None

    def output_as(self, kind: type[T]) -> T:
        """The output as a `kind`. Raises StepError if the job has not succeeded, or has an output of another type."""
        if self.state != "succeeded":
            raise StepError("workflow.invalid", f"{self.id} has no output, because it has not succeeded; check its state first")
        try:
            return cast(T, values.decode(kind, self.output, "output"))
        except ValueError as error:
            raise StepError("workflow.invalid", f"{self.id} has an output of another type: {error}") from error


class WithoutOutput(Upstream):
    """It has succeeded, but its output was not stored. A handler that needs only its state can still go on."""

    reason: str

    def __init__(self, job: str, reason: str) -> None:
        vars(self).update(id=job, state="succeeded", error=None, reason=reason)

    @property
    def output(self) -> Any:
        raise StepError("workflow.invalid", f"{self.id} has succeeded, but its output was not stored: {self.reason}")

    def __repr__(self) -> str:
        return f"Upstream(id={self.id!r}, state='succeeded', without an output)"


def _upstream(job: dict[str, Any]) -> Upstream:
    if "output_error" in job:
        return WithoutOutput(job["id"], job["output_error"])
    if job.get("details_removed"):
        raise StepError("workflow.invalid", f"retention has removed the output of {job['id']}")
    return Upstream(job["id"], job.get("state"), job.get("output"), job.get("error"))


class PlainJob(JobFacts):
    """The job of a plain handler. Its methods raise Stopped when the handler must stop."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks], runtime: Runtime | None = None) -> None:
        super().__init__(attempt)
        self._hooks, self._runtime = hooks, runtime
        self._held: set[tuple[str, str]] = set()

    @property
    def _steps(self) -> Steps:
        attempt = self._attempt
        return cast(Steps, attempt.steps or attempt.keep(Steps(attempt, self._hooks, self._runtime or Threads(attempt))))

    def step(
        self, name: str, body: Callable[[*Ts], T], /, *arguments: *Ts, undo: Undoing[T] = None, **options: Unpack[StepOptions]
    ) -> T:
        """Calls `body` with the arguments, and records its result. Later attempts get that, as the type that `body` declares.

        Keywords are options of the step. To pass one to `body`, use `functools.partial`.
        If `body` raises an error, the attempt ends and the step runs again. When it has failed for good, this raises StepFailed.
        If the job winds down after the step has succeeded, `undo` gets its result.
        """
        return cast(T, finish(self._steps.step(self, name, partial(body, *arguments), True, undo, options)))

    def step_at_most_once(
        self, name: str, body: Callable[[*Ts], T], /, *arguments: *Ts, undo: Undoing[T] = None, **options: Unpack[StepOptions]
    ) -> T:
        """Does what `step` does. But if nobody knows whether `body` has had its effect, the job waits for an operator."""
        return cast(T, finish(self._steps.step(self, name, partial(body, *arguments), False, undo, options)))

    def sleep(self, name: str, duration: timedelta, *, formerly: str | None = None, inserted: bool = False) -> None:
        """Ends the attempt, and continues here after `duration`."""
        finish(self._steps.sleep(name, duration, formerly, inserted))

    def sleep_until(self, name: str, time: datetime, *, formerly: str | None = None, inserted: bool = False) -> None:
        """Ends the attempt, and continues here at `time`, on the database's clock. A time in the past does not wait."""
        finish(self._steps.sleep_until(name, time, formerly, inserted))

    def signal(
        self,
        name: str,
        kind: Any = Any,
        *,
        within: timedelta | None = None,
        step: str | None = None,
        formerly: str | None = None,
        inserted: bool = False,
    ) -> Any:
        """Waits for a signal, and returns its payload as a `kind`. To read several of one name, name each `step`."""
        return finish(self._steps.signal(step or name, name, kind, within, formerly, inserted))

    def call(
        self,
        name: str,
        child: NewJob[T],
        *,
        undo: Undoing[T] = None,
        formerly: str | None = None,
        inserted: bool = False,
    ) -> T:
        """Enqueues a child, such as `ship.new(7)`, and waits for its output."""
        return cast(T, finish(self._steps.call(name, child, undo, formerly, inserted)))

    @overload
    def all(self, name: str, a: Callable[[], T], b: Callable[[], U], /, *, formerly: str | None = None) -> tuple[T, U]: ...
    @overload
    def all(
        self, name: str, a: Callable[[], T], b: Callable[[], U], c: Callable[[], V], /, *, formerly: str | None = None
    ) -> tuple[T, U, V]: ...
    @overload
    def all(
        self,
        name: str,
        a: Callable[[], T],
        b: Callable[[], U],
        c: Callable[[], V],
        d: Callable[[], W],
        /,
        *,
        formerly: str | None = None,
    ) -> tuple[T, U, V, W]: ...
    @overload
    def all(self, name: str, /, *branches: Callable[[], T], formerly: str | None = None) -> tuple[T, ...]: ...
    def all(self, name: str, /, *branches: Any, formerly: str | None = None) -> Any:
        """Runs each branch in a thread, and returns their results. If one raises an error, the others begin no more steps."""
        return finish(groups.run_all(self._steps, name, branches, formerly))

    @overload
    def first(self, name: str, a: Callable[[], T], b: Callable[[], U], /, *, formerly: str | None = None) -> T | U: ...
    @overload
    def first(
        self, name: str, a: Callable[[], T], b: Callable[[], U], c: Callable[[], V], /, *, formerly: str | None = None
    ) -> T | U | V: ...
    @overload
    def first(
        self,
        name: str,
        a: Callable[[], T],
        b: Callable[[], U],
        c: Callable[[], V],
        d: Callable[[], W],
        /,
        *,
        formerly: str | None = None,
    ) -> T | U | V | W: ...
    @overload
    def first(self, name: str, /, *branches: Callable[[], T], formerly: str | None = None) -> T: ...
    def first(self, name: str, /, *branches: Any, formerly: str | None = None) -> Any:
        """Each branch begins with a wait. Only the branch whose wait is over first goes on, and this returns its result."""
        return finish(groups.run_first(self._steps, name, branches, formerly))

    def removed(self, name: str) -> None:
        """Declares that a deploy has removed this step or wait. Call it where the step was."""
        finish(self._steps.removed(name))

    def enqueue(
        self, jobs: Sequence[NewJob[Any]], *, after: Sequence[Dependency] = (), before: Dependency | None = None
    ) -> list[str]:
        """Enqueues children that wait for `after`, and returns their ids. If you give them keys, repeat those in every attempt.

        They start only when this job has succeeded or waits in a step.
        `before` names a job that waits for this one, and must wait for the children too.
        """
        step = self._steps.branches.here().step if self._attempt.steps else None
        is_winding_down = self._attempt.claim.get("undo_reason") is not None
        if is_winding_down and step is None:
            return [job.id for job in jobs]  # This replay only looks for undos.
        order: dict[str, Any] = {"after": list(after)} if after else {}
        if step is not None and not is_winding_down:
            order["within"] = step  # A retry that keeps the step keeps these children, even with another payload.
        if before is not None:
            order |= {"job": before} if isinstance(before, str) else before
            order["before"] = order.pop("job")
        for first in range(0, len(jobs), CHILDREN_PER_REQUEST):
            batch = jobs[first : first + CHILDREN_PER_REQUEST]
            with around_send(self._hooks, batch):
                self._attempt.enqueue(order | {"jobs": [job.document for job in batch]})
        return [job.id for job in jobs]

    def upstream(self) -> Iterator[Upstream]:
        """The jobs in this job's `after`, with their results."""
        position: dict[str, str] | None = {}
        while position is not None:
            page = self._attempt.send("upstream", position)
            yield from map(_upstream, page["jobs"])
            position = {"from": page["next"]} if page.get("next") else None

    def upstream_job(self, job: str) -> Upstream:
        """The job with this id. Raises StepError if it is not in this job's `after`."""
        return _upstream(self._attempt.send("upstream", {"job": job})["jobs"][0])

    def upstream_failures(self) -> list[Upstream]:
        """Up to 1,000 earlier jobs that have ended without success, however far up. The cancelled ones come last."""
        return [_upstream(job) for job in self._attempt.send("upstream", {"failed": True})["jobs"]]

    def confirm_claim(self) -> None:
        """Asks the ledger, and raises Stopped if this attempt has lost its job. Call it before an effect that has no fence."""
        self._attempt.send("upstream", {"from": "zzzz/z"})  # Each request is fenced. This one reads next to nothing.

    @contextmanager
    def lock(self, name: str, *, within: timedelta = timedelta(seconds=10)) -> Iterator[int]:
        """Holds a lock of the whole fleet, and gives its fencing token. Raises Busy if it is not free in time."""
        with self._hold("lock", "unlock", name, within, {"for_ms": max(milliseconds(within), 1)}) as answer:
            yield answer["lock_token"]

    @contextmanager
    def permit(self, limit: str, *, within: timedelta = timedelta(0)) -> Iterator[None]:
        """Holds one permit of a concurrency limit. Raises Busy if none is free in time."""
        with self._hold("permit", "return-permit", limit, within, {"limit": limit}):
            yield

    def spend(self, limit: str, units: int = 1, *, within: timedelta = timedelta(0)) -> None:
        """Takes units of a rate limit. Raises Busy if they are not available in time."""
        self._acquire("spend", {"name": limit, "units": units}, within, {"limit": limit, "units": units})

    def _acquire(self, verb: str, members: dict[str, Any], within: timedelta, snooze: dict[str, Any]) -> Any:
        seconds = math.ceil(within.total_seconds())
        if not 0 <= seconds <= 60:
            raise ValueError("within must be from 0 to 60 seconds")
        try:
            return self._attempt.send(verb, members, wait=seconds)
        except FleetError as error:
            if error.code in ("lock_busy", "limit_busy", "limit_closed"):
                raise Busy(error.detail, snooze) from error
            raise

    @contextmanager
    def _hold(self, take: str, give_back: str, name: str, within: timedelta, snooze: dict[str, Any]) -> Iterator[Any]:
        # The server would take a second request for a repeat, and let both holders in.
        if (take, name) in self._held:
            raise StepError(f"{take}.nested", f"this job already holds the {take} '{name}'")
        self._held.add((take, name))
        try:
            members = {"name": name, "use": next(self._steps.uses)}
            answer = self._acquire(take, members, within, snooze)
            locks = self._steps.branches.here().locks
            locks.append(f"the {take} '{name}'")
            try:
                yield answer
            finally:
                locks.remove(f"the {take} '{name}'")
                with suppress(Stopped):  # Then it ends with the claim, and the work that it has guarded is done.
                    self._attempt.send(give_back, members)
        finally:
            self._held.discard((take, name))


class Job(JobFacts):
    """The job of an async handler. Its methods are those of PlainJob. When the handler must stop, its task is cancelled."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks], start_body: threads.Start) -> None:
        super().__init__(attempt)
        self._tasks = Tasks(attempt, start_body)
        self._plain = PlainJob(attempt, hooks, self._tasks)

    @property
    def _steps(self) -> Steps:
        return self._plain._steps

    @overload
    async def step(
        self,
        name: str,
        body: Callable[[*Ts], Awaitable[T]],
        /,
        *arguments: *Ts,
        undo: Undoing[T] = None,
        **options: Unpack[StepOptions],
    ) -> T: ...
    @overload
    async def step(
        self, name: str, body: Callable[[*Ts], T], /, *arguments: *Ts, undo: Undoing[T] = None, **options: Unpack[StepOptions]
    ) -> T: ...
    async def step(
        self, name: str, body: Callable[[*Ts], Any], /, *arguments: *Ts, undo: Any = None, **options: Unpack[StepOptions]
    ) -> Any:
        """A plain `body` runs in a thread. Once a step with an undo has begun, a cancellation of its task waits for its end."""
        return await self._steps.step(self, name, partial(body, *arguments), True, undo, options)

    @overload
    async def step_at_most_once(
        self,
        name: str,
        body: Callable[[*Ts], Awaitable[T]],
        /,
        *arguments: *Ts,
        undo: Undoing[T] = None,
        **options: Unpack[StepOptions],
    ) -> T: ...
    @overload
    async def step_at_most_once(
        self, name: str, body: Callable[[*Ts], T], /, *arguments: *Ts, undo: Undoing[T] = None, **options: Unpack[StepOptions]
    ) -> T: ...
    async def step_at_most_once(
        self, name: str, body: Callable[[*Ts], Any], /, *arguments: *Ts, undo: Any = None, **options: Unpack[StepOptions]
    ) -> Any:
        """Once this step has begun, a cancellation of its task waits for its end."""
        return await self._steps.step(self, name, partial(body, *arguments), False, undo, options)

    async def sleep(self, name: str, duration: timedelta, *, formerly: str | None = None, inserted: bool = False) -> None:
        await self._steps.sleep(name, duration, formerly, inserted)

    async def sleep_until(self, name: str, time: datetime, *, formerly: str | None = None, inserted: bool = False) -> None:
        await self._steps.sleep_until(name, time, formerly, inserted)

    async def signal(
        self,
        name: str,
        kind: Any = Any,
        *,
        within: timedelta | None = None,
        step: str | None = None,
        formerly: str | None = None,
        inserted: bool = False,
    ) -> Any:
        return await self._steps.signal(step or name, name, kind, within, formerly, inserted)

    async def call(
        self,
        name: str,
        child: NewJob[T],
        *,
        undo: Undoing[T] = None,
        formerly: str | None = None,
        inserted: bool = False,
    ) -> T:
        return cast(T, await self._steps.call(name, child, undo, formerly, inserted))

    @overload
    async def all(self, name: str, a: Branch[T], b: Branch[U], /, *, formerly: str | None = None) -> tuple[T, U]: ...
    @overload
    async def all(
        self, name: str, a: Branch[T], b: Branch[U], c: Branch[V], /, *, formerly: str | None = None
    ) -> tuple[T, U, V]: ...
    @overload
    async def all(
        self, name: str, a: Branch[T], b: Branch[U], c: Branch[V], d: Branch[W], /, *, formerly: str | None = None
    ) -> tuple[T, U, V, W]: ...
    @overload
    async def all(self, name: str, /, *branches: Branch[T], formerly: str | None = None) -> tuple[T, ...]: ...
    async def all(self, name: str, /, *branches: Any, formerly: str | None = None) -> Any:
        """Each branch is a coroutine or an async function, and runs in a task."""
        return await groups.run_all(self._steps, name, branches, formerly)

    @overload
    async def first(self, name: str, a: Branch[T], b: Branch[U], /, *, formerly: str | None = None) -> T | U: ...
    @overload
    async def first(
        self, name: str, a: Branch[T], b: Branch[U], c: Branch[V], /, *, formerly: str | None = None
    ) -> T | U | V: ...
    @overload
    async def first(
        self, name: str, a: Branch[T], b: Branch[U], c: Branch[V], d: Branch[W], /, *, formerly: str | None = None
    ) -> T | U | V | W: ...
    @overload
    async def first(self, name: str, /, *branches: Branch[T], formerly: str | None = None) -> T: ...
    async def first(self, name: str, /, *branches: Any, formerly: str | None = None) -> Any:
        return await groups.run_first(self._steps, name, branches, formerly)

    async def removed(self, name: str) -> None:
        await self._steps.removed(name)

    async def enqueue(
        self, jobs: Sequence[NewJob[Any]], *, after: Sequence[Dependency] = (), before: Dependency | None = None
    ) -> list[str]:
        return await self._tasks.blocking(partial(self._plain.enqueue, jobs, after=after, before=before))

    async def upstream(self) -> AsyncIterator[Upstream]:
        jobs = self._plain.upstream()
        while job := await self._tasks.blocking(lambda: next(jobs, None)):
            yield job

    async def upstream_job(self, job: str) -> Upstream:
        return await self._tasks.blocking(partial(self._plain.upstream_job, job))

    async def upstream_failures(self) -> list[Upstream]:
        return await self._tasks.blocking(self._plain.upstream_failures)

    async def confirm_claim(self) -> None:
        await self._tasks.blocking(self._plain.confirm_claim)

    def lock(self, name: str, *, within: timedelta = timedelta(seconds=10)) -> AbstractAsyncContextManager[int]:
        return self._tasks.hold(self._plain.lock(name, within=within))

    def permit(self, limit: str, *, within: timedelta = timedelta(0)) -> AbstractAsyncContextManager[None]:
        return self._tasks.hold(self._plain.permit(limit, within=within))

    async def spend(self, limit: str, units: int = 1, *, within: timedelta = timedelta(0)) -> None:
        await self._tasks.blocking(partial(self._plain.spend, limit, units, within=within))
