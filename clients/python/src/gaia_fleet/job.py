"""What a handler can do. A plain handler gets a PlainJob. An async handler gets a Job, which does the same in threads."""

import asyncio
import inspect
import itertools
import math
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, ParamSpec, Protocol, TypeVar, Unpack, cast, get_type_hints, overload

from . import caught, threads, timeouts, values
from .attempt import Attempt, JobFacts
from .errors import Busy, CallFailed, Cancelled, Failure, FleetError, SignalTimedOut, Snooze, StepError, Stopped, Suspended
from .hooks import Hooks, Scope, around, around_send
from .options import Dependency, NewJob, Options, milliseconds

A = ParamSpec("A")
P = TypeVar("P")
T = TypeVar("T")
P_contra = TypeVar("P_contra", contravariant=True)
T_co = TypeVar("T_co", covariant=True)
CHILDREN_PER_REQUEST = 500
THREADS_PER_JOB = 32
_in_step = ContextVar("in_step", default=False)
_is_shielded = ContextVar("is_shielded", default=False)
_caller: ContextVar[object] = ContextVar("caller", default=None)  # The task that has asked for the step of an async handler.


@dataclass(frozen=True)
class Upstream:
    """A job that this one has waited for. `output` is JSON data, and `error` has a `code` and a `message`."""

    id: str
    state: str | None
    output: Any = None
    error: dict[str, str] | None = None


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
        self._root: object = threading.current_thread()  # The thread or the task of the handler itself.
        self._names: dict[str, object] = {}  # The names that are used, each with its thread or task.
        self._thrown: dict[str, tuple[object, dict[str, str]]] = {}  # The errors of steps, until the handler goes on.
        self._failed_waits: set[str] = set()  # Their errors count like those of steps, but their names stay used.
        self._rethrown: set[str] = set()  # The steps that have raised their recorded error. Their next use runs the body.
        self._started: dict[str, int] = {}  # The at-most-once steps that have no result yet, each with its use.
        self._uses = itertools.count(1)  # So that a late copy of a request cannot end a later use of the same name.
        self._has_progressed = False  # A step has ended, so the fleet counts the attempts from 1 again.
        self._held: set[tuple[str, str]] = set()

    def step(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T:
        """Calls `body` with the arguments, and records its result. Later attempts get that, as the type that `body` declares.

        If `body` raises an error and you go on to another step, later attempts get that error too.
        """
        return self._step(name, partial(body, *arguments, **keywords), repeatable=True)

    def step_at_most_once(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T:
        """Does what `step` does. But if `body` is interrupted, the job waits for an operator."""
        return self._step(name, partial(body, *arguments, **keywords), repeatable=False)

    def _step(self, name: str, body: Callable[[], T], repeatable: bool) -> T:
        if inspect.iscoroutinefunction(body):
            raise TypeError(f"the body of the step '{name}' is async, so the handler must be async too")
        kind, step = _result_type(body), self._begin(name, repeatable)
        if step is None:
            started, in_step = time.monotonic(), _in_step.set(True)
            try:
                output = self._run_body(self, name, body)
            except BaseException as error:
                self._abandon(name, repeatable, error)
                raise
            finally:
                _in_step.reset(in_step)
            step = self._record(name, kind, output, started)
        return cast(T, _result(name, step, kind))

    def sleep(self, name: str, duration: timedelta) -> None:
        """Ends the attempt, and continues here after `duration`."""
        self._finish(name, self._wait("sleep", name, for_ms=milliseconds(duration)), Any)

    def signal(self, name: str, kind: Any = Any, *, within: timedelta | None = None, step: str | None = None) -> Any:
        """Waits for a signal, and returns its payload as a `kind`. To read several of one name, name each `step`."""
        return self._finish(step or name, self._ask_signal(name, kind, within, step), kind)

    def call(self, name: str, child: Child[P, T], parameters: P, *, key: str | None = None, **options: Unpack[Options]) -> T:
        """Enqueues a child, and waits for its output."""
        return cast(T, self._finish(name, self._ask_call(name, child.document(parameters, options), key), child.output))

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
                self._attempt.send("enqueue", order | {"jobs": [job.document for job in batch]})
        return [job.id for job in jobs]

    def upstream(self) -> Iterator[Upstream]:
        """The jobs in this job's `after`, with their results."""
        position: dict[str, str] | None = {}
        while position is not None:
            page = self._attempt.send("upstream", position)
            for job in page["jobs"]:
                if job.get("details_removed"):
                    raise StepError("workflow.invalid", f"retention has removed the output of {job['id']}")
                yield Upstream(job["id"], job.get("state"), job.get("output"), job.get("error"))
            position = {"from": page["next"]} if page.get("next") else None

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

    def _around_step(self, job: JobFacts, name: str) -> Scope:
        return around(self._hooks, lambda hook: hook.step(job, name))

    def _run_body(self, job: JobFacts, name: str, body: Callable[[], T]) -> T:
        with self._around_step(job, name):
            return body()

    def _recorded(self, name: str, kind: str) -> dict[str, Any] | None:
        self.check()
        if self._attempt.is_suspended:
            raise Suspended
        if name in self._names:
            raise StepError("step.repeated", f"the step '{name}' was used twice in one attempt; give each step its own name")
        # The server checks this too, but only after the body has run.
        if not 0 < len(name.encode()) <= 200 or "/" in name or not name.isprintable():
            raise StepError("step.invalid", f"the step name {name!r} must be 1 to 200 bytes of printable text without a slash")
        caller = self._names[name] = _caller.get() or threading.current_thread()
        step: dict[str, Any] | None = self._attempt.claim["steps"].get(name)
        self._record_caught(caller, is_replay=step is not None)
        if step and step["kind"] != kind:
            raise StepError("step.invalid", f"'{name}' was a {step['kind']} in an earlier attempt; choose another name")
        if step and kind == "step" and step["state"] == "failed":
            if name in self._rethrown:
                return None
            self._rethrown.add(name)
            del self._names[name]
        return step

    def _record_caught(self, caller: object, is_replay: bool) -> None:
        """The caller begins a step, so it has caught the errors of its earlier steps. The handler itself counts for all."""
        for name, (thrower, error) in list(self._thrown.items()):
            is_unseen = getattr(thrower, "_log_traceback", False)  # A task has failed, and nobody has awaited it yet.
            is_over = name not in self._names or name in self._failed_waits
            if caller in (thrower, self._root) and is_over and not is_unseen:
                if not (is_replay and name in self._failed_waits):  # Otherwise an earlier attempt has recorded it.
                    self._write("fail", name, **error)
                self._thrown.pop(name, None)

    def _write(self, action: str, name: str, **members: Any) -> dict[str, Any]:
        return self._ask(action, name, has_grace=True, **members)

    def _begin(self, name: str, repeatable: bool) -> dict[str, Any] | None:
        """Returns the recorded step, or None if its body must run."""
        step = self._recorded(name, "step")
        if step or repeatable:
            return step
        if self._attempt.draining.is_set() and self._attempt.definition.repeatable and not self._started:
            self._attempt.stop("handed-back")  # Another worker can run the step without being interrupted.
        use = self._started[name] = next(self._uses)
        self.check()
        try:
            step = self._write("start", name, use=use)
        except BaseException:
            self._withdraw(name)  # The fleet may have the intent, although its answer has not come.
            raise
        if step["state"] != "started":
            self._started.pop(name, None)
            return step
        if self._attempt.stopped.done():
            self._withdraw(name)
            self.check()
        return None

    def _withdraw(self, name: str) -> None:
        """An at-most-once step has had no effect."""
        self._write("forget", name, use=self._started[name])
        del self._started[name], self._names[name]

    def _abandon(self, name: str, repeatable: bool, error: BaseException) -> None:
        """The body has raised an error. The handler can try the step again, unless it may have had its one effect."""
        caller = self._names[name]
        if repeatable:
            del self._names[name]
        elif isinstance(error, Snooze) or (isinstance(error, Failure) and error.kind != "unsafe"):
            self._withdraw(name)
        else:
            return
        if members := caught.describe(error):
            self._thrown[name] = caller, members

    def _record(self, name: str, kind: Any, output: Any, started: float) -> dict[str, Any]:
        try:
            data = values.encode(kind, output, "result", values.RESULT_DEPTH_MAX)
        except Exception as error:
            raise StepError("step.invalid", f"the result of the step '{name}' cannot be recorded: {error}") from error
        try:
            step = self._write("record", name, output=data, took_ms=round((time.monotonic() - started) * 1000))
        except StepError as error:
            if error.code != "too_large":  # With that code, the server or a gateway has not even read the request.
                raise
            reason = f"the result of the step '{name}' must fit limits.output_bytes and a request: {error}"
            raise StepError("step.invalid", reason) from error
        self._started.pop(name, None)
        self._thrown.pop(name, None)
        return step

    def _wait(self, action: str, name: str, **members: Any) -> dict[str, Any]:
        return self._recorded_wait(action, name) or self._ask(action, name, **members)

    def _ask(self, action: str, name: str, *, has_grace: bool = False, **members: Any) -> dict[str, Any]:
        step = dict(self._attempt.send("step", {"action": action, "name": name, **members}, has_grace=has_grace))
        if action != "fail" and step["state"] in ("succeeded", "failed", "timed-out", "cancelled"):
            self._has_progressed = True
        return step

    def _recorded_wait(self, action: str, name: str) -> dict[str, Any] | None:
        if _in_step.get() or not self._attempt.definition.repeatable:
            raise StepError("step.invalid", f"'{name}' cannot wait in the body of a step, or in a job that is not repeatable")
        return self._recorded(name, action)

    def _ask_signal(self, name: str, kind: Any, within: timedelta | None, step: str | None) -> dict[str, Any]:
        values.check(kind)
        return self._wait("signal", step or name, signal=name, within_ms=None if within is None else milliseconds(within))

    def _ask_call(self, name: str, document: dict[str, Any], key: str | None) -> dict[str, Any]:
        if step := self._recorded_wait("call", name):
            return step
        child = NewJob(document | {"key": f"call/{self.id}/{name}" if key is None else key})
        with around_send(self._hooks, [child]):
            # The hooks see the default key, but only the fleet can give a job that name.
            document = {member: value for member, value in child.document.items() if member != "key" or key is not None}
            return self._ask("call", name, job=document)

    def _finish(self, name: str, step: dict[str, Any], kind: Any) -> Any:
        if step["state"] == "waiting":
            self._attempt.is_suspended = True
            raise Suspended
        if step["state"] in ("failed", "timed-out"):
            self._failed_waits.add(name)
            self._thrown[name] = self._names[name], {"message": step["state"]}
        return _result(name, step, kind)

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
            members = {"name": name, "use": next(self._uses)}
            answer = self._acquire(take, members, within, snooze)
            try:
                yield answer
            finally:
                if not self._attempt.stopped.done():  # Otherwise it ends with the claim.
                    self._give_back(give_back, members)
        finally:
            self._held.discard((take, name))

    def _give_back(self, verb: str, members: dict[str, Any]) -> None:
        try:
            self._attempt.send(verb, members)
        except Stopped:
            return  # It ends with the claim, and the work that it has guarded is done.


class Job(JobFacts):
    """The job of an async handler. Its methods are those of PlainJob. When the handler must stop, its task is cancelled."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks], start_body: threads.Start) -> None:
        super().__init__(attempt)
        self._plain = PlainJob(attempt, hooks)
        self._start_body = start_body
        self._free_threads = asyncio.Semaphore(THREADS_PER_JOB)
        self._busy: list[asyncio.Task[Any]] = []
        self._holders: list[asyncio.Task[Any]] = []  # The tasks that hold a lock or a permit.
        self._changed = asyncio.Event()
        self._has_returned = False
        self._is_undoing = any(step["state"] == "cancelled" for step in attempt.claim["steps"].values())
        self._branches: dict[asyncio.Task[Any], bool] = {}  # The tasks with steps in an undo, and whether each got Cancelled.

    @overload
    async def step(self, name: str, body: Callable[A, Awaitable[T]], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    @overload
    async def step(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    async def step(self, name: str, body: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
        """A plain `body` runs in a thread."""
        self._note_caller()
        run = partial(self._step, name, partial(body, *arguments, **keywords))
        return await (self._shield(lambda _: run()) if self._is_undoing else run())

    @overload
    async def step_at_most_once(
        self, name: str, body: Callable[A, Awaitable[T]], /, *arguments: A.args, **keywords: A.kwargs
    ) -> T: ...
    @overload
    async def step_at_most_once(self, name: str, body: Callable[A, T], /, *arguments: A.args, **keywords: A.kwargs) -> T: ...
    async def step_at_most_once(self, name: str, body: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
        """Once this step has begun, a cancellation of its task waits for its end."""
        self._note_caller()
        return await self._shield(partial(self._step, name, partial(body, *arguments, **keywords)))

    def _note_caller(self) -> asyncio.Task[Any]:
        task = cast(asyncio.Task[Any], asyncio.current_task())
        _caller.set(task)
        if self._is_undoing and not _in_step.get():
            self._branches.setdefault(task, False)
        return task

    def _heeds_cancellation(self) -> bool:
        """In an undo, a task group cancels the siblings of the first branch that ends. They must go on."""
        return not self._is_undoing or self._attempt.stopped.done()

    async def _shield(self, run: Callable[[Callable[[], bool]], Awaitable[Any]]) -> Any:
        """Runs it in a task that only a stop of the attempt cancels. It can ask whether its caller still wants it."""
        is_cancelled = False

        async def shielded() -> tuple[Any, BaseException | None]:
            _is_shielded.set(True)
            try:
                return await run(lambda: is_cancelled or has_returned()), None
            except BaseException as error:  # Also SystemExit, which would end the loop of all handlers.
                return None, error

        def has_returned() -> bool:
            return self._has_returned and not _in_step.get()

        with self._in_progress():
            work = asyncio.create_task(shielded())
            while not work.done():
                try:
                    await asyncio.wait([work])
                except asyncio.CancelledError:
                    is_cancelled = self._heeds_cancellation()
        output, error = work.result()
        if error is not None:
            raise error
        if is_cancelled:
            raise asyncio.CancelledError
        return output

    async def _step(self, name: str, body: Callable[[], Any], is_unwanted: Callable[[], bool] | None = None) -> Any:
        """Only an at-most-once step has `is_unwanted`. It says whether the body must not begin any more."""
        repeatable, task = is_unwanted is None, cast(asyncio.Task[Any], asyncio.current_task())
        with self._in_progress():
            kind = _result_type(body)
            step = await self._in_thread(self._plain._begin, name, repeatable, keeps_result=not repeatable)
            if step is None and is_unwanted and (is_unwanted() or task.cancelling() or self._attempt.stopped.done()):
                await self._in_thread(self._plain._withdraw, name)
                raise asyncio.CancelledError
            if step is None:
                started, in_step = time.monotonic(), _in_step.set(True)
                try:
                    # A result that arrives despite a cancellation is still recorded.
                    if is_async := inspect.iscoroutinefunction(body):
                        output = body()
                    else:
                        run = partial(self._plain._run_body, self, name, body)
                        output = await self._in_thread(run, keeps_result=True, start=self._start_body)
                    if inspect.isawaitable(output):
                        if repeatable or not is_async:
                            self.check()
                        with self._plain._around_step(self, name):
                            output = await output
                except BaseException as error:
                    await self._in_thread(self._plain._abandon, name, repeatable, error)
                    raise
                finally:
                    _in_step.reset(in_step)
                step = await self._in_thread(self._plain._record, name, kind, output, started)
            return _result(name, step, kind)

    async def sleep(self, name: str, duration: timedelta) -> None:
        await self._wait(name, Any, partial(self._plain._wait, "sleep", name, for_ms=milliseconds(duration)))

    async def signal(self, name: str, kind: Any = Any, *, within: timedelta | None = None, step: str | None = None) -> Any:
        return await self._wait(step or name, kind, partial(self._plain._ask_signal, name, kind, within, step))

    async def call(
        self, name: str, child: Child[P, T], parameters: P, *, key: str | None = None, **options: Unpack[Options]
    ) -> T:
        ask = partial(self._plain._ask_call, name, child.document(parameters, options), key)
        return cast(T, await self._wait(name, child.output, ask))

    async def enqueue(
        self, jobs: Sequence[NewJob], *, after: Sequence[Dependency] = (), before: Dependency | None = None
    ) -> list[str]:
        return await self._in_thread(partial(self._plain.enqueue, jobs, after=after, before=before))

    async def upstream(self) -> AsyncIterator[Upstream]:
        jobs = self._plain.upstream()
        while job := await self._in_thread(lambda: next(jobs, None)):
            yield job

    def lock(self, name: str, *, within: timedelta = timedelta(seconds=10)) -> AbstractAsyncContextManager[int]:
        return self._hold(self._plain.lock(name, within=within))

    def permit(self, limit: str, *, within: timedelta = timedelta(0)) -> AbstractAsyncContextManager[None]:
        return self._hold(self._plain.permit(limit, within=within))

    async def spend(self, limit: str, units: int = 1, *, within: timedelta = timedelta(0)) -> None:
        await self._in_thread(partial(self._plain.spend, limit, units, within=within))

    async def _run(self, parameters: Any) -> tuple[Any, BaseException | None]:
        """Returns the handler's output or error, when none of its steps is in progress any more."""
        loop, task = asyncio.get_running_loop(), cast(asyncio.Task[Any], asyncio.current_task())
        self._plain._root = task

        def cancel() -> None:
            for one in {task, *self._busy, *self._branches}:
                one.cancel()

        self._attempt.stopped.add_done_callback(lambda _: loop.call_soon_threadsafe(cancel))
        result: tuple[Any, BaseException | None]
        try:
            result = await self._attempt.definition.handler(parameters, self), None
        except BaseException as error:  # Also SystemExit, which would end the loop of all handlers.
            result = None, error
        if self._is_undoing:
            result = await self._end_undo(*result)
        self._has_returned = True
        while self._busy:  # After an error, `asyncio.gather` leaves its other tasks running.
            try:
                await self._until_idle()
            except asyncio.CancelledError:
                continue
        while holders := {one for one in self._holders if one is not task and not one.done()}:  # Locks end with the claim.
            for holder in holders:
                holder.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.wait(holders)
        return result

    async def _end_undo(self, output: Any, error: BaseException | None) -> tuple[Any, BaseException | None]:
        """Waits for the branches that the handler has left behind, and adds their errors to its own."""
        # The handler has dealt with the other tasks that have ended.
        settled = {one for one, is_told in self._branches.items() if one.done() and not (is_told and error)} | {self._plain._root}
        while not self._attempt.stopped.done():
            with suppress(asyncio.CancelledError):
                await self._until_idle()
                if not (running := [one for one in self._branches if one not in settled and not one.done()]):
                    break
                await asyncio.wait(running)
        ended = [one.exception() for one in self._branches if one not in settled and one.done() and not one.cancelled()]
        errors = [one for one in (error, *ended, Suspended() if self._attempt.is_suspended else None) if one is not None]
        return output, BaseExceptionGroup("the branches of an undo", errors) if errors else None

    @asynccontextmanager
    async def _hold(self, scope: AbstractContextManager[T]) -> AsyncIterator[T]:
        held, task = ExitStack(), cast(asyncio.Task[Any], asyncio.current_task())
        self._holders.append(task)
        try:
            yield await self._in_thread(held.enter_context, scope)
        finally:
            self._holders.remove(task)
            await self._in_thread(held.close)

    async def _wait(self, name: str, kind: Any, ask: Callable[[], dict[str, Any]]) -> Any:
        task = self._note_caller()
        if name not in self._attempt.claim["steps"]:
            self._refuse_time_limit(name)
        step = await (self._shield(lambda _: self._in_thread(ask)) if self._is_undoing else self._in_thread(ask))
        if step["state"] == "cancelled":
            self._branches[task] = True
        if step["state"] == "waiting":  # The wait can depend on a step beside it, so that step must finish first.
            while True:
                try:
                    await self._until_idle()
                    break
                except asyncio.CancelledError:
                    if self._heeds_cancellation():
                        raise
            self._refuse_time_limit(name)  # The handler can set a limit after it has started this task.
        return self._plain._finish(name, step, kind)

    def _refuse_time_limit(self, name: str) -> None:
        if timeouts.has_time_limit(self._plain._root):
            raise StepError(
                "step.invalid",
                f"the wait '{name}' ends the attempt, so a timeout of asyncio around it would never fire; "
                "remove the timeout, and use within= for a signal, or deadline= for a call",
            )

    async def _until_idle(self) -> None:
        while True:
            for _ in range(20):  # Tasks that are ready get some turns of the loop to begin their next step.
                await asyncio.sleep(0)
            if not self._busy:
                return
            self._changed.clear()
            await self._changed.wait()

    @contextmanager
    def _in_progress(self) -> Iterator[None]:
        task = cast(asyncio.Task[Any], asyncio.current_task())
        if self._has_returned and task not in self._busy and not _is_shielded.get():
            raise Stopped("the attempt has ended")
        self._busy.append(task)
        try:
            yield
        finally:
            self._busy.remove(task)
            self._changed.set()

    async def _in_thread(
        self, function: Callable[..., T], *arguments: Any, keeps_result: bool = False, start: threads.Start = threads.start
    ) -> T:
        """A thread cannot be cancelled. So a cancelled task waits for it, and the worker knows that the job still runs."""
        with self._in_progress():
            call = threads.Call(partial(function, *arguments))
            work: asyncio.Future[T] = asyncio.wrap_future(call.answer)
            has_begun = is_cancelled = False
            while not work.done():
                try:
                    if not has_begun:
                        has_begun = await self._free_threads.acquire()
                        start(call)
                    await asyncio.wait([work])
                except asyncio.CancelledError:
                    is_cancelled = True
            self._free_threads.release()
            result = work.result()
            if is_cancelled and not keeps_result:
                raise asyncio.CancelledError
            if is_cancelled:
                cast(asyncio.Task[Any], asyncio.current_task()).cancel()  # This takes effect at its next await.
            return result


def _result_type(body: Callable[..., Any]) -> Any:
    while isinstance(body, partial):
        body = body.func
    body = inspect.unwrap(body)
    hints = get_type_hints(body, include_extras=True) if inspect.isroutine(body) else {}
    kind: Any = body if inspect.isclass(body) else hints.get("return", Any)
    values.check(kind)  # Refuses an unknown type before the body has its effect.
    return kind


def _result(name: str, step: dict[str, Any], kind: Any) -> Any:
    if step["state"] == "cancelled":
        raise Cancelled(step["error"]["message"])
    if step["state"] == "failed" and step.get("kind") == "step":
        raise caught.rebuild(name, step["error"])
    if step["state"] != "succeeded":
        error = step.get("error") or {"code": "step.undecodable", "message": f"the result of '{name}' is {step['state']}"}
        raise {"timed-out": SignalTimedOut, "failed": CallFailed}.get(step["state"], StepError)(error["code"], error["message"])
    try:
        return values.decode(kind, step.get("output"), "result")
    except ValueError as error:
        advice = "deploy a handler that accepts it, resolve the step with a valid output, or repeat it if that does no harm"
        raise StepError("step.undecodable", f"the step '{name}' has a result of another type: {error}; {advice}") from error
