"""What a handler can do. A plain handler gets a PlainJob. An async handler gets a Job, which does the same in threads."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, ParamSpec, Protocol, TypeVar, Unpack, cast, overload

from . import threads, values
from .attempt import Attempt, JobFacts
from .branches import Branches
from .errors import Busy, FleetError, StepError, Stopped
from .hooks import Hooks, around_send
from .options import Dependency, NewJob, Options, milliseconds
from .steps import Steps

A = ParamSpec("A")
P = TypeVar("P")
T = TypeVar("T")
P_contra = TypeVar("P_contra", contravariant=True)
T_co = TypeVar("T_co", covariant=True)
CHILDREN_PER_REQUEST = 500


@dataclass(frozen=True)
class Upstream:
    """A job that this one has waited for. `output` is JSON data, and `error` has a `code` and a `message`."""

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


def _upstream(job: dict[str, Any]) -> Upstream:
    if job.get("details_removed"):
        raise StepError("workflow.invalid", f"retention has removed the output of {job['id']}")
    return Upstream(job["id"], job.get("state"), job.get("output"), job.get("error"))


class Child(Protocol[P_contra, T_co]):
    """What `call` needs of a JobType."""

    @property
    def output(self) -> type[T_co]: ...
    def document(self, parameters: P_contra, options: Options) -> dict[str, Any]: ...


class PlainJob(JobFacts):
    """The job of a plain handler. Its methods raise Stopped when the handler must stop."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks]) -> None:
        super().__init__(attempt)
        self._hooks = hooks
        self._steps = Steps(attempt, hooks)
        self._held: set[tuple[str, str]] = set()

    def step(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T:
        """Calls `body` with the arguments, and records its result. Later attempts get that, as the type that `body` declares.

        If `body` raises an error and you go on to another step, later attempts get that error too.
        """
        return cast(T, self._steps.run(self, name, partial(body, *arguments, **keywords), repeatable=True))

    def step_at_most_once(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T:
        """Does what `step` does. But if `body` is interrupted, the job waits for an operator."""
        return cast(T, self._steps.run(self, name, partial(body, *arguments, **keywords), repeatable=False))

    def sleep(self, name: str, duration: timedelta) -> None:
        """Ends the attempt, and continues here after `duration`."""
        self._steps.finish_wait(name, self._steps.ask_sleep(name, duration), Any)

    def signal(self, name: str, kind: Any = Any, *, within: timedelta | None = None, step: str | None = None) -> Any:
        """Waits for a signal, and returns its payload as a `kind`. To read several of one name, name each `step`."""
        return self._steps.finish_wait(step or name, self._steps.ask_signal(step or name, name, kind, within), kind)

    def call(self, name: str, child: Child[P, T], parameters: P, *, key: str | None = None, **options: Unpack[Options]) -> T:
        """Enqueues a child, and waits for its output."""
        step = self._steps.ask_call(name, child.document(parameters, options), key)
        return cast(T, self._steps.finish_wait(name, step, child.output))

    def enqueue(self, jobs: Sequence[NewJob], *, after: Sequence[Dependency] = (), before: Dependency | None = None) -> list[str]:
        """Enqueues children that wait for `after`, and returns their ids. Give them the same keys in every attempt.

        They start only when this job has succeeded or waits in a step.
        `before` names a job that waits for this one, and must wait for the children too.
        """
        order: dict[str, Any] = {"after": list(after)} if after else {}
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
            try:
                yield answer
            finally:
                with suppress(Stopped):  # Then it ends with the claim, and the work that it has guarded is done.
                    self._attempt.send(give_back, members)
        finally:
            self._held.discard((take, name))


class Job(JobFacts):
    """The job of an async handler. Its methods are those of PlainJob. When the handler must stop, its task is cancelled."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks], start_body: threads.Start) -> None:
        super().__init__(attempt)
        self._plain = PlainJob(attempt, hooks)
        self._steps = self._plain._steps
        self._branches = Branches(attempt, self._steps, start_body)

    @overload
    async def step(self, name: str, body: Callable[A, Awaitable[T]], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    @overload
    async def step(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    async def step(self, name: str, body: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
        """A plain `body` runs in a thread."""
        return await self._branches.step(self, name, partial(body, *arguments, **keywords), repeatable=True)

    @overload
    async def step_at_most_once(
        self, name: str, body: Callable[A, Awaitable[T]], /, *arguments: A.args, **keywords: A.kwargs
    ) -> T: ...
    @overload
    async def step_at_most_once(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    async def step_at_most_once(self, name: str, body: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
        """Once this step has begun, a cancellation of its task waits for its end."""
        return await self._branches.step(self, name, partial(body, *arguments, **keywords), repeatable=False)

    async def sleep(self, name: str, duration: timedelta) -> None:
        await self._branches.wait(name, Any, partial(self._steps.ask_sleep, name, duration))

    async def signal(self, name: str, kind: Any = Any, *, within: timedelta | None = None, step: str | None = None) -> Any:
        return await self._branches.wait(step or name, kind, partial(self._steps.ask_signal, step or name, name, kind, within))

    async def call(
        self, name: str, child: Child[P, T], parameters: P, *, key: str | None = None, **options: Unpack[Options]
    ) -> T:
        ask = partial(self._steps.ask_call, name, child.document(parameters, options), key)
        return cast(T, await self._branches.wait(name, child.output, ask))

    async def enqueue(
        self, jobs: Sequence[NewJob], *, after: Sequence[Dependency] = (), before: Dependency | None = None
    ) -> list[str]:
        return await self._branches.in_thread(partial(self._plain.enqueue, jobs, after=after, before=before))

    async def upstream(self) -> AsyncIterator[Upstream]:
        jobs = self._plain.upstream()
        while job := await self._branches.in_thread(lambda: next(jobs, None)):
            yield job

    async def upstream_job(self, job: str) -> Upstream:
        return await self._branches.in_thread(partial(self._plain.upstream_job, job))

    async def upstream_failures(self) -> list[Upstream]:
        return await self._branches.in_thread(self._plain.upstream_failures)

    async def confirm_claim(self) -> None:
        await self._branches.in_thread(self._plain.confirm_claim)

    def lock(self, name: str, *, within: timedelta = timedelta(seconds=10)) -> AbstractAsyncContextManager[int]:
        return self._branches.hold(self._plain.lock(name, within=within))

    def permit(self, limit: str, *, within: timedelta = timedelta(0)) -> AbstractAsyncContextManager[None]:
        return self._branches.hold(self._plain.permit(limit, within=within))

    async def spend(self, limit: str, units: int = 1, *, within: timedelta = timedelta(0)) -> None:
        await self._branches.in_thread(partial(self._plain.spend, limit, units, within=within))
