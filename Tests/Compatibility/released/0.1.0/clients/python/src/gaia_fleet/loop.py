"""The event loop of a child. It runs in the main thread, and knows which job has started each task, thread and program."""

import asyncio
import signal
import subprocess
import threading
import time
import traceback
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent import futures
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from functools import cached_property, partial, wraps
from types import FrameType
from typing import Any, TypeVar

from .attempt import Attempt
from .connection import log
from .hooks import Hooks, around_loop
from .interrupts import SIGNAL
from .system import JOBS_MAX

T = TypeVar("T")
BLOCKED_SECONDS = 1
SHARED_THREADS_PER_JOB = 4  # For further calls a job gets a pool of its own, so that hung calls hold up no other job.
PROGRAMS_MAX = 1000
NO_JOB = -1  # In place of the slot of a job, if other code blocks the event loop.


@dataclass(eq=False)
class Running:
    """A job in a child."""

    slot: int
    attempt: Attempt
    sent_progress: object
    older_threads: list[threading.Thread]
    has_begun: bool = False
    task: asyncio.Task[None] | None = None  # The loop does not keep its tasks alive.
    threads: list[futures.Future[Any]] = field(default_factory=list)  # Its calls of `asyncio.to_thread` that have not ended.
    executor: futures.Executor | None = None  # For the calls that get no shared thread.

    @cached_property
    def tasks(self) -> weakref.WeakSet[asyncio.Task[Any]]:
        """Those that its handler has made."""
        return weakref.WeakSet()

    @cached_property
    def programs(self) -> deque[int]:
        """The last ones that its handler has started."""
        return deque(maxlen=PROGRAMS_MAX)

    @cached_property
    def submitted(self) -> set[futures.Future[Any]]:
        """What its handler has given to a pool of threads, and has not ended."""
        return set()

    def unstoppable_work(self) -> list[futures.Future[Any]]:
        """Call it for a stopped job. It cancels the submitted work that has not begun, and returns the rest."""
        return [one for one in self.submitted.copy() if not one.cancel() and not one.done()]


running_job: ContextVar[Running | None] = ContextVar("running_job", default=None)


def note_programs() -> None:
    """The system does not know which job of a process has started a program. So each `Popen` tells its job."""
    create = subprocess.Popen.__init__

    @wraps(create)
    def create_and_note(program: Any, *arguments: Any, **options: Any) -> None:
        create(program, *arguments, **options)
        if job := running_job.get():
            job.programs.append(program.pid)

    subprocess.Popen.__init__ = create_and_note  # type: ignore[method-assign, assignment]


def note_submitted_work() -> None:
    """A pool of the application can have threads that are older than the job. So each `submit` tells its job."""
    submit: Callable[..., futures.Future[Any]] = futures.ThreadPoolExecutor.submit

    @wraps(submit)
    def submit_and_note(pool: Any, /, *arguments: Any, **keywords: Any) -> Any:
        future = submit(pool, *arguments, **keywords)
        if job := running_job.get():
            job.submitted.add(future)
            future.add_done_callback(job.submitted.discard)
        return future

    futures.ThreadPoolExecutor.submit = submit_and_note  # type: ignore[method-assign]


class _Executor(futures.ThreadPoolExecutor):
    """The default executor of the loop. A thread goes on when its task is cancelled, so its job must know it."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **keywords: Any) -> futures.Future[T]:
        executor: Any = super()
        if (job := running_job.get()) and len(job.threads) >= SHARED_THREADS_PER_JOB:
            executor = job.executor = job.executor or futures.ThreadPoolExecutor()
        (context := Context()).run(running_job.set, job)
        future: futures.Future[T] = executor.submit(context.run, partial(function, *arguments, **keywords))
        if job:
            job.threads.append(future)
            future.add_done_callback(job.threads.remove)
        return future


def _make_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    task = asyncio.Task(coroutine, loop=loop, **options)
    if job := running_job.get():
        job.tasks.add(task)
    return task


class Loop:
    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(_Executor(SHARED_THREADS_PER_JOB * JOBS_MAX, thread_name_prefix="gaia-fleet"))
        self._loop.set_task_factory(_make_task)
        self.call, self._thread = self._loop.call_soon_threadsafe, threading.get_ident()
        self.blocker: int | None = None  # The slot of the job that keeps the loop from turning.
        self._suspect: asyncio.Task[Any] | None = None
        self._suspect_since = 0.0
        self._has_turned = threading.Event()  # The loop has run the last callback that `watch` gave it.
        self._has_turned.set()
        self._stack = ""

    def run_until(self, condition: Callable[[], object]) -> None:
        """Call `wake` when the condition is met. A handler can stop the loop too, for example with `sys.exit` in a task."""
        signal.signal(SIGNAL, self._note_stack)
        while not condition():
            with suppress(SystemExit, KeyboardInterrupt):
                self._loop.run_forever()

    def wake(self, *_: object) -> None:
        self.call(self._loop.stop)

    @contextmanager
    def inside(self, hooks: Sequence[Hooks]) -> Iterator[None]:
        """Enters and leaves the async hooks in one task, as task groups need it."""
        entered, must_leave = asyncio.Event(), asyncio.Event()

        async def live() -> None:
            async with around_loop(hooks):
                entered.set()
                self.wake()
                while not must_leave.is_set():
                    with suppress(asyncio.CancelledError):  # A handler can cancel all tasks.
                        await must_leave.wait()

        life = self._loop.create_task(live())
        life.add_done_callback(self.wake)
        self.run_until(lambda: entered.is_set() or life.done())
        if life.done():
            life.result()
        try:
            yield
        finally:
            must_leave.set()
            self.run_until(life.done)
            life.result()

    def watch(self, jobs: Iterable[Running]) -> None:
        """Another thread calls this regularly, to find out who blocks the loop."""
        task, now = asyncio.current_task(self._loop), time.monotonic()
        if has_turned := self._has_turned.is_set():
            self._has_turned.clear()
            self.call(self._has_turned.set)
        if has_turned or task is not self._suspect or not self._loop.is_running():
            self._suspect, self._suspect_since, self.blocker = task, now, None
        elif self.blocker is None and now - self._suspect_since >= BLOCKED_SECONDS:
            job = next((job for job in jobs if task and (task is job.task or task in job.tasks)), None)
            self.blocker, self._stack = job.slot if job else NO_JOB, ""
            signal.pthread_kill(self._thread, SIGNAL)
            time.sleep(0.05)  # Code in C may not let the signal's handler run. The warning then has no stack.
            log.warning(
                "%s blocks the event loop, so other async handlers wait; use a plain handler or a step for this code\n%s",
                f"the handler of {job.attempt.claim['id']}" if job else "code outside of a job",
                self._stack,
            )

    def _note_stack(self, _: int, frame: FrameType | None) -> None:
        self._stack = "".join(traceback.format_stack(frame, limit=5)).rstrip()
