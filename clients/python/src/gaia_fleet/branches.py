"""Runs an async handler and its steps, which can be in several tasks at once. steps.py has the rules; we call it in threads.

asyncio can cancel a task at any `await`, but a thread goes on, and an at-most-once step must reach its end.
So this module knows all work in progress, and the attempt ends only when none is left.
An *undo* is an attempt of a job that was cancelled while it waited. Each of its branches must get Cancelled, and finish.
"""

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, TypeVar, cast

from . import threads, timeouts
from .attempt import Attempt, JobFacts
from .errors import StepError, Stopped, Suspended
from .steps import Step, Steps, calling_task, in_body, result_type

T = TypeVar("T")
Ending = tuple[Any, BaseException | None]  # An output or an error.
THREADS_PER_JOB = 32
_is_shielded = ContextVar("is_shielded", default=False)


class Branches:
    """The tasks of one attempt. `start_body` runs the plain bodies of steps."""

    def __init__(self, attempt: Attempt, steps: Steps, start_body: threads.Start) -> None:
        self._attempt, self._steps, self._start_body = attempt, steps, start_body
        self._free_threads = asyncio.Semaphore(THREADS_PER_JOB)
        self._busy: list[asyncio.Task[Any]] = []
        self._holders: list[asyncio.Task[Any]] = []  # The tasks that hold a lock or a permit.
        self._changed = asyncio.Event()
        self._has_returned = False
        self._is_undoing = any(step["state"] == "cancelled" for step in attempt.claim["steps"].values())
        self._branches: dict[asyncio.Task[Any], bool] = {}  # The tasks with steps in an undo, and whether each got Cancelled.

    # The handler

    async def run(self, handler: Callable[[], Awaitable[Any]]) -> Ending:
        """Returns the handler's output or error, when none of its steps is in progress any more."""
        loop, task = asyncio.get_running_loop(), _current_task()
        self._steps.root = task

        def cancel() -> None:
            for one in {task, *self._busy, *self._branches}:
                one.cancel()

        self._attempt.stopped.add_done_callback(lambda _: loop.call_soon_threadsafe(cancel))
        ending = await _ending(handler)
        if self._is_undoing:
            ending = await self._end_undo(*ending)
        self._has_returned = True
        while self._busy:  # After an error, `asyncio.gather` leaves its other tasks running.
            with suppress(asyncio.CancelledError):
                await self._until_idle()
        while holders := {one for one in self._holders if one is not task and not one.done()}:  # Locks end with the claim.
            for holder in holders:
                holder.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.wait(holders)
        return ending

    async def _end_undo(self, output: Any, error: BaseException | None) -> Ending:
        """Waits for the branches that the handler has left behind, and adds their errors to its own."""
        # The handler has dealt with the other tasks that have ended.
        settled = {one for one, is_told in self._branches.items() if one.done() and not (is_told and error)} | {self._steps.root}
        while not self._attempt.stopped.done():
            with suppress(asyncio.CancelledError):
                await self._until_idle()
                if not (running := [one for one in self._branches if one not in settled and not one.done()]):
                    break
                await asyncio.wait(running)
        ended = [one.exception() for one in self._branches if one not in settled and one.done() and not one.cancelled()]
        errors = [one for one in (error, *ended, Suspended() if self._attempt.is_suspended else None) if one is not None]
        return output, BaseExceptionGroup("the branches of an undo", errors) if errors else None

    # Steps, waits and locks

    async def step(self, job: JobFacts, name: str, body: Callable[[], Any], repeatable: bool) -> Any:
        self._note_caller()
        if not repeatable:
            return await self._shield(partial(self._step, job, name, body))
        run = partial(self._step, job, name, body)
        return await (self._shield(lambda _: run()) if self._is_undoing else run())

    async def _step(
        self, job: JobFacts, name: str, body: Callable[[], Any], is_unwanted: Callable[[], bool] | None = None
    ) -> Any:
        """Only an at-most-once step has `is_unwanted`. It says whether the body must not begin any more."""
        repeatable, task = is_unwanted is None, _current_task()
        with self._in_progress():
            kind = result_type(body)
            step = await self.in_thread(self._steps.begin, name, repeatable, keeps_result=not repeatable)
            if step is None and is_unwanted and (is_unwanted() or task.cancelling() or self._attempt.stopped.done()):
                await self.in_thread(self._steps.withdraw, name)
                raise asyncio.CancelledError
            if step is None:
                started, previous = time.monotonic(), in_body.set(True)
                try:
                    # A result that arrives despite a cancellation is still recorded.
                    if is_async := inspect.iscoroutinefunction(body):
                        output = body()
                    else:
                        run = partial(self._steps.run_body, job, name, body)
                        output = await self.in_thread(run, keeps_result=True, start=self._start_body)
                    if inspect.isawaitable(output):
                        if repeatable or not is_async:
                            self._attempt.check()
                        with self._steps.around_body(job, name):
                            output = await output
                except BaseException as error:
                    await self.in_thread(self._steps.abandon, name, repeatable, error)
                    raise
                finally:
                    in_body.reset(previous)
                step = await self.in_thread(self._steps.record, name, kind, output, started)
            return self._steps.result(name, step, kind)

    async def wait(self, name: str, kind: Any, ask: Callable[[], Step]) -> Any:
        task = self._note_caller()
        if name not in self._attempt.claim["steps"]:
            self._refuse_time_limit(name)
        step = await (self._shield(lambda _: self.in_thread(ask)) if self._is_undoing else self.in_thread(ask))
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
        return self._steps.finish_wait(name, step, kind)

    def _refuse_time_limit(self, name: str) -> None:
        if timeouts.has_time_limit(self._steps.root):
            raise StepError(
                "step.invalid",
                f"the wait '{name}' ends the attempt, so a timeout of asyncio around it would never fire; "
                "remove the timeout, and use within= for a signal, or deadline= for a call",
            )

    @asynccontextmanager
    async def hold(self, scope: AbstractContextManager[T]) -> AsyncIterator[T]:
        held, task = ExitStack(), _current_task()
        self._holders.append(task)
        try:
            yield await self.in_thread(held.enter_context, scope)
        finally:
            self._holders.remove(task)
            await self.in_thread(held.close)

    # Work in progress

    def _note_caller(self) -> asyncio.Task[Any]:
        task = _current_task()
        calling_task.set(task)
        if self._is_undoing and not in_body.get():
            self._branches.setdefault(task, False)
        return task

    def _heeds_cancellation(self) -> bool:
        """In an undo, a task group cancels the siblings of the first branch that ends. They must go on."""
        return not self._is_undoing or self._attempt.stopped.done()

    async def _shield(self, run: Callable[[Callable[[], bool]], Awaitable[Any]]) -> Any:
        """Runs it in a task that only a stop of the attempt cancels. It can ask whether its caller still wants it."""
        is_cancelled = False

        def is_unwanted() -> bool:
            return is_cancelled or (self._has_returned and not in_body.get())

        async def shielded() -> Ending:
            _is_shielded.set(True)
            return await _ending(partial(run, is_unwanted))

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
        task = _current_task()
        if self._has_returned and task not in self._busy and not _is_shielded.get():
            raise Stopped("the attempt has ended")
        self._busy.append(task)
        try:
            yield
        finally:
            self._busy.remove(task)
            self._changed.set()

    async def in_thread(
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
            output = work.result()
            if is_cancelled and not keeps_result:
                raise asyncio.CancelledError
            if is_cancelled:
                _current_task().cancel()  # This takes effect at its next await.
            return output


async def _ending(work: Callable[[], Awaitable[Any]]) -> Ending:
    try:
        return await work(), None
    except BaseException as error:  # Also SystemExit, which would end the loop of all handlers.
        return None, error


def _current_task() -> asyncio.Task[Any]:
    return cast(asyncio.Task[Any], asyncio.current_task())
