"""How a handler blocks, waits and branches: with threads if it is plain, and with tasks if it is async.

The rules of steps are written once, as coroutines that use a Runtime. The coroutines of `Threads` never yield, so `finish`
can run them without an event loop.

asyncio can cancel a task at any `await`, but a thread goes on, and an at-most-once step must reach its end.
So `Tasks` knows all work in progress, and the attempt ends only when none is left.
"""

import asyncio
import inspect
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, contextmanager, nullcontext, suppress
from contextvars import ContextVar, copy_context
from functools import cached_property, partial
from typing import Any, Protocol, TypeVar, cast

from . import strays, threads
from .attempt import Attempt
from .connection import OwnThread
from .errors import Stopped
from .hooks import Scope as HookScope
from .interrupts import interruptible

T = TypeVar("T")
Result = tuple[Any, BaseException | None]  # An output or an error.
Condition = Callable[[], object]
THREADS_PER_JOB = 32
WAITING_THREADS_MAX = 256  # How many branches of a plain handler can wait for other branches. Each needs a thread.
_is_protected = ContextVar("is_protected", default=False)  # The work has begun, and goes on after the handler has returned.


def finish(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never yields."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a plain handler has awaited something")


async def result_of(work: Callable[[], Awaitable[Any]]) -> Result:
    try:
        return await work(), None
    except BaseException as error:  # Also SystemExit, which would end the loop of all handlers.
        return None, error


class Runtime(Protocol):
    is_async: bool

    def me(self) -> object:
        """The current task or thread."""

    def notify(self, *topics: object) -> None:
        """Lets each `until` with one of these topics, or with none, check its condition again."""

    async def until(self, condition: Condition, seconds: float | None = None, *, topic: object = None) -> bool:
        """Returns False if the time is over first.

        Thousands of branches can wait at once, and without topics each change would wake them all. A stop wakes every topic.
        """

    async def turn(self) -> Callable[[], None]:
        """Waits until a step that needs a thread can begin. Returns a function that ends the turn, and can be called twice."""

    async def blocking(self, function: Callable[[], T], *, keeps_result: bool = False) -> T:
        """Calls a function that blocks. With `keeps_result`, a cancellation takes effect only at the next `await`."""

    async def call(self, code: Any) -> Any:
        """Runs a handler or a branch here."""

    async def body(self, body: Callable[[], Any], around: Callable[[], HookScope], end_turn: Callable[[], None]) -> Any:
        """Runs the body of a step, and ends its turn when it needs no thread any more."""

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Starts a branch."""

    async def join(self, have_ended: Condition, owners: Callable[[], list[object]], topic: object) -> None:
        """Waits for branches. A cancellation goes to their `owners`, and is raised when they have ended."""

    async def shield(self, run: Callable[[Condition], Awaitable[T]], is_nested: bool) -> T:
        """Only a stop of the attempt interrupts `run`. It can ask whether its caller has stopped waiting for it."""

    def in_progress(self) -> AbstractContextManager[None]:
        """The attempt does not end inside this block."""

    def interrupt(self, owner: object, is_idle: Condition) -> None:
        """Ends a parked branch that does not end by itself, for example because it awaits a task that has got Suspended."""


class Threads:
    is_async = False

    def __init__(self, attempt: Attempt) -> None:
        self._lock = threading.RLock()
        self._topics: dict[object, threading.Condition] = {}
        attempt.stopped.add_done_callback(lambda _: self.notify(*self._topics.copy()))

    def me(self) -> object:
        return threading.current_thread()

    def notify(self, *topics: object) -> None:
        with self._lock:
            for topic in (None, *topics):
                if changed := self._topics.get(topic):
                    changed.notify_all()

    async def until(self, condition: Condition, seconds: float | None = None, *, topic: object = None) -> bool:
        with self._lock:
            changed = self._topics.get(topic) or self._topics.setdefault(topic, threading.Condition(self._lock))
            return bool(changed.wait_for(condition, seconds))

    async def turn(self) -> Callable[[], None]:
        return lambda: None

    async def blocking(self, function: Callable[[], T], *, keeps_result: bool = False) -> T:
        return function()

    async def call(self, code: Any) -> Any:
        return interruptible(code)

    async def body(self, body: Callable[[], Any], around: Callable[[], HookScope], end_turn: Callable[[], None]) -> Any:
        with around():
            return interruptible(body)

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        OwnThread(target=copy_context().run, args=[lambda: finish(cast(Any, work()))], daemon=True).start()

    async def join(self, have_ended: Condition, owners: Callable[[], list[object]], topic: object) -> None:
        await self.until(have_ended, topic=topic)

    async def shield(self, run: Callable[[Condition], Awaitable[T]], is_nested: bool) -> T:
        return await run(lambda: False)

    def in_progress(self) -> AbstractContextManager[None]:
        return nullcontext()

    def interrupt(self, owner: object, is_idle: Condition) -> None:
        """Nobody can interrupt a thread. The timeout of the attempt ends it."""


class Tasks:
    """`start_body` runs the plain bodies of steps."""

    is_async = True

    def __init__(self, attempt: Attempt, start_body: threads.Start) -> None:
        self._attempt, self._start_body = attempt, start_body
        self._busy: list[asyncio.Task[Any]] = []
        self._holders: list[asyncio.Task[Any]] = []  # The tasks that hold a lock or a permit.
        self._own: set[asyncio.Task[Any]] = set()  # The loop does not keep its tasks alive.
        self._reapers: dict[object, asyncio.Task[None]] = {}
        self._topics: dict[object, asyncio.Event] = {}
        self._has_returned = False

    # Most jobs need neither of these.

    @cached_property
    def _free_threads(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(THREADS_PER_JOB)

    @cached_property
    def _turns(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(THREADS_PER_JOB)

    async def run(self, handler: Callable[[], Awaitable[Any]]) -> Result:
        """Returns the handler's output or error, when none of its steps is in progress any more."""
        loop, task = asyncio.get_running_loop(), _current_task()
        strays.watch(loop)

        def cancel() -> None:
            for one in {task, *self._busy}:
                one.cancel()
            self.notify(*self._topics)

        self._attempt.stopped.add_done_callback(lambda _: loop.call_soon_threadsafe(cancel))
        self._attempt.owner = task
        result = await result_of(handler)
        self._has_returned = True
        if self._attempt.steps:
            await self._attempt.steps.leave()
        for reaper in self._reapers.values():
            reaper.cancel()
        while self._busy:  # After an error, `asyncio.gather` leaves its other tasks running.
            with suppress(asyncio.CancelledError):
                await self.until(lambda: not self._busy)
        # Locks end with the claim.
        while self._holders and (holders := {one for one in self._holders if one is not task and not one.done()}):
            for holder in holders:
                holder.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.wait(holders)
        return result

    def me(self) -> object:
        return asyncio.current_task()

    def notify(self, *topics: object) -> None:
        for topic in (None, *topics):
            if changed := self._topics.pop(topic, None):
                changed.set()

    async def until(self, condition: Condition, seconds: float | None = None, *, topic: object = None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    await self._topics.setdefault(topic, asyncio.Event()).wait()
        return bool(condition())

    async def turn(self) -> Callable[[], None]:
        await self._turns.acquire()
        turn = ExitStack()
        turn.callback(self._turns.release)
        return turn.close

    async def blocking(self, function: Callable[[], T], *, keeps_result: bool = False, start: threads.Start = threads.start) -> T:
        """A thread cannot be cancelled. So a cancelled task waits for it, and the worker knows that the job still runs."""
        with self.in_progress():
            call = threads.Call(function)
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
                _current_task().uncancel()  # It is the same cancellation. Otherwise `asyncio.timeout` would count two.
                _current_task().cancel()
            return output

    async def call(self, code: Any) -> Any:
        output = code() if callable(code) else code
        return await output if inspect.isawaitable(output) else output

    async def body(self, body: Callable[[], Any], around: Callable[[], HookScope], end_turn: Callable[[], None]) -> Any:
        def run() -> Any:
            with around():
                return body()

        if inspect.iscoroutinefunction(body):
            end_turn()
            with around():
                return await body()
        # A result that arrives despite a cancellation is still recorded.
        try:
            output = await self.blocking(run, keeps_result=True, start=self._start_body)
        finally:
            end_turn()
        if inspect.isawaitable(output):
            self._attempt.check()
            with around():
                return await output
        return output

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        self._start(work())

    def _start(self, work: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = strays.own_task(work)
        self._own.add(task)
        task.add_done_callback(self._own.discard)
        return task

    async def join(self, have_ended: Condition, owners: Callable[[], list[object]], topic: object) -> None:
        is_cancelled = False
        while not have_ended():
            try:
                await self.until(have_ended, topic=topic)
            except asyncio.CancelledError:
                is_cancelled = True
                for owner in owners():
                    cast(asyncio.Task[Any], owner).cancel()
        if is_cancelled:
            raise asyncio.CancelledError

    async def shield(self, run: Callable[[Condition], Awaitable[T]], is_nested: bool) -> T:
        is_cancelled = False

        def is_unwanted() -> bool:
            return is_cancelled or (self._has_returned and not is_nested) or _current_task().cancelling() > 0

        with self.in_progress():
            work = self._start(result_of(partial(run, is_unwanted)))
            while not work.done():
                try:
                    await asyncio.wait([work])
                except asyncio.CancelledError:
                    is_cancelled = True
        output, error = work.result()
        if error is not None:
            raise error
        if is_cancelled:
            raise asyncio.CancelledError
        return cast(T, output)

    @contextmanager
    def in_progress(self) -> Iterator[None]:
        task = _current_task()
        if self._has_returned and not (_is_protected.get() and self._busy):
            raise Stopped("the attempt has ended")
        self._busy.append(task)
        previous = _is_protected.set(True)
        try:
            yield
        finally:
            _is_protected.reset(previous)
            self._busy.remove(task)
            self.notify()

    def interrupt(self, owner: object, is_idle: Condition) -> None:
        async def reap() -> None:
            await self.until(is_idle)
            await asyncio.sleep(strays.PATIENCE_SECONDS)  # Its `finally` blocks can be running.
            cast(asyncio.Task[Any], owner).cancel()

        if owner not in self._reapers and not self._has_returned:
            self._reapers[owner] = self._start(reap())

    @asynccontextmanager
    async def hold(self, scope: AbstractContextManager[T]) -> AsyncIterator[T]:
        """Enters and leaves a lock or a permit in threads."""
        held, task = ExitStack(), _current_task()
        self._holders.append(task)
        try:
            yield await self.blocking(partial(held.enter_context, scope))
        finally:
            self._holders.remove(task)
            await self.blocking(held.close)


def _current_task() -> asyncio.Task[Any]:
    return cast(asyncio.Task[Any], asyncio.current_task())
