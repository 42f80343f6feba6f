"""A process that runs handlers: the async ones in one event loop, and each plain one in a thread.

It gets orders from the supervisor as pickles. It answers in lines of JSON, which cannot make the supervisor import anything.
"""

import asyncio
import logging
import mmap
import os
import pickle
import signal
import socket
import sys
import threading
import time
import traceback
import weakref
from collections.abc import Callable
from concurrent import futures
from concurrent.futures import thread
from contextlib import suppress
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from functools import cached_property, partial
from queue import SimpleQueue
from typing import Any, TypeVar

from . import runner, traces
from .attempt import PROTECTED, Attempt, JobLog, Outcome, Reason, current
from .connection import OwnThread, log, to_json
from .fleet import Fleet
from .hooks import around
from .system import children, or_exit, start_thread

T = TypeVar("T")
TICK_SECONDS = 0.2  # How often progress and log lines go to the supervisor.
BLOCKED_SECONDS = 1
ORPHANS_MAX = 100  # Only its exit frees a process of their zombies. To reap them could take the status of a subprocess.
SHARED_THREADS_PER_JOB = 4  # For further calls a job gets a pool of its own, so that hung calls hold up no other job.
NO_JOB = -1  # In place of the slot of a job, if other code blocks the event loop.
_job_log = JobLog()


@dataclass(eq=False)
class Running:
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


_running: ContextVar[Running | None] = ContextVar("running", default=None)


class _Executor(futures.ThreadPoolExecutor):
    """The default executor of the loop. A thread goes on when its task is cancelled, so its job must know it."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **keywords: Any) -> futures.Future[T]:
        executor: Any = super()
        if (job := _running.get()) and len(job.threads) >= SHARED_THREADS_PER_JOB:
            executor = job.executor = job.executor or futures.ThreadPoolExecutor()
        future: futures.Future[T] = executor.submit(Context().run, partial(function, *arguments, **keywords))
        if job:
            job.threads.append(future)
            future.add_done_callback(job.threads.remove)
        return future


def _make_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    task = asyncio.Task(coroutine, loop=loop, **options)
    if job := _running.get():
        job.tasks.add(task)
    return task


class Child:
    def __init__(self, fleet: Fleet, supervisor: socket.socket, begun: mmap.mmap) -> None:
        self.fleet, self.supervisor, self.begun, self.pid = fleet, supervisor, begun, os.getpid()
        self.draining = threading.Event()
        self.plain_jobs: SimpleQueue[Running] = SimpleQueue()
        self.loop: asyncio.AbstractEventLoop | None = None
        self.loop_thread = 0
        self.blocker: int | None = None
        self.must_retire = False
        self.lock = threading.Lock()  # It guards the socket and the members below.
        self.jobs: dict[int, Running] = {}
        self.updates: list[object] = []
        self.threads = self.plain_count = self.not_begun = 0

    def run(self) -> None:
        """Returns when the supervisor has no more jobs for this process."""
        os.register_at_fork(after_in_child=_reset_forked_process)
        self.supervisor.setblocking(True)
        orders = self.supervisor.makefile("rb")
        with around(self.fleet.hooks, lambda hook: hook.process()):
            _restore_logging()
            start_thread(self.tick)
            with self.lock:
                self.send()  # The first message says that the process is ready.
            while orders.peek(1) and (order := pickle.load(orders)) != ("exit",):
                self.obey(*order)

    def obey(self, order: str, *arguments: Any) -> None:
        match order:
            case "start":
                self.start(*arguments)
            case "stop":
                self.stop(*arguments)
            case "drain":
                self.draining.set()
            case "log":
                log.error("%s", *arguments)

    def start(self, path: str, epoch: int, grace_seconds: float, claims: dict[int, dict[str, Any]]) -> None:
        def request(attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
            return self.fleet.connection.request(
                "POST",
                f"{path}/{verb}",
                {"epoch": epoch, **body},
                wait=wait,
                traceparent=traces.traceparent(),
                retry_while=lambda: not attempt.has_ended,
            )

        _restore_logging()
        for_loop: list[Running] = []
        for_threads: list[Running] = []
        older_threads = threading.enumerate()
        with self.lock:
            for slot, claim in claims.items():
                attempt = Attempt(claim, self.fleet.definitions[claim["type"]], request, self.draining)
                attempt.grace_seconds = min(attempt.grace_seconds, grace_seconds)
                self.jobs[slot] = Running(slot, attempt, attempt.progress, older_threads)
                attempt.on_protection = partial(self.note_protection, slot)
                (for_loop if attempt.definition.is_async else for_threads).append(self.jobs[slot])
            self.not_begun += len(claims)
            self.plain_count += len(for_threads)
        try:
            self.start_threads(needs_loop=bool(for_loop))
        except (RuntimeError, OSError) as error:
            log.error("process %d gives back %d jobs and is replaced: %s", self.pid, len(claims), error)
            self.must_retire = True
            for job in for_threads + for_loop:
                self.give_back(job)
            return
        for job in for_threads:
            self.plain_jobs.put(job)
        if for_loop and self.loop:
            self.loop.call_soon_threadsafe(or_exit, self.start_tasks, for_loop)

    def start_threads(self, needs_loop: bool) -> None:
        while self.threads < self.plain_count:  # A ThreadPoolExecutor would cost more than all else in a short job.
            start_thread(self.run_plain_jobs)
            self.threads += 1
        if needs_loop and not self.loop:
            loop = asyncio.new_event_loop()
            loop.set_default_executor(
                _Executor(max_workers=SHARED_THREADS_PER_JOB * len(self.begun), thread_name_prefix="gaia-fleet")
            )
            loop.set_task_factory(_make_task)
            start_thread(self.run_loop, loop)
            self.loop = loop

    def stop(self, slot: int, reason: Reason) -> None:
        if job := self.jobs.get(slot):
            job.attempt.stop(reason)

    def note_protection(self, slot: int, is_protected: bool) -> None:
        """The supervisor must not take the grace of a step for a hang. A message could come too late."""
        if (job := self.jobs.get(slot)) and job.attempt is current.get() and os.getpid() == self.pid:
            self.begun[slot] = PROTECTED if is_protected else 1

    # Running. Each job gets an empty context, because even a copy would share the objects in its variables.

    def run_plain_jobs(self) -> None:
        while True:
            Context().run(self.run_plain, self.plain_jobs.get())

    def run_plain(self, job: Running) -> None:
        self.begin(job)
        self.finish(job, runner.run_plain(job.attempt, self.fleet.hooks))

    def run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """A handler can stop the loop that all share, for example with `sys.exit` in a task. That task keeps its error."""
        self.loop_thread = threading.get_ident()
        while True:
            with suppress(SystemExit, KeyboardInterrupt):
                loop.run_forever()

    def start_tasks(self, jobs: list[Running]) -> None:
        for job in jobs:
            job.task = asyncio.create_task(self.run_async(job), context=Context())
            job.task.add_done_callback(partial(or_exit, self.check_task, job))

    async def run_async(self, job: Running) -> None:
        _running.set(job)
        self.begin(job)
        outcome = await runner.run(job.attempt, self.fleet.hooks)
        job.executor = None  # Its threads end after their calls.
        if job.attempt.stopped.done() and (left := [task for task in job.tasks if not task.done()]):
            # They count like threads. To cancel them could break what other jobs share, such as a pool of connections.
            job.threads.append(asyncio.run_coroutine_threadsafe(asyncio.wait(left), asyncio.get_running_loop()))
        self.finish(job, outcome)

    def check_task(self, job: Running, task: asyncio.Task[None]) -> None:
        job.task = None
        if not task.cancelled():
            task.result()
        elif not job.has_begun:  # Another handler has cancelled the task before its first line.
            self.give_back(job)

    def give_back(self, job: Running) -> None:
        self.begin(job)
        self.finish(job, Outcome("release", {}))

    # A message costs more than a short job. So outcomes wait while other jobs of their batch are about to begin.

    def begin(self, job: Running) -> None:
        with self.lock:
            self.not_begun -= 1
            if self.updates and not self.not_begun:
                self.send()
        self.begun[job.slot] = job.has_begun = True

    def finish(self, job: Running, outcome: Outcome) -> None:
        if os.getpid() != self.pid:  # The handler has forked, and its copy has ended. Only the original reports.
            error = job.attempt.error
            os._exit(error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else int(error is not None))
        is_stopped = job.attempt.stopped.done()
        for new in set(threading.enumerate()).difference(job.older_threads) if is_stopped else ():
            if not isinstance(new, OwnThread) and not new.name.startswith("gaia-fleet"):
                self.must_retire = True  # The handler may have started it, and it ends only with the process.
        if threads := [one for one in job.threads.copy() if not one.done()]:
            self.must_retire = True  # They may never end, and would fill the executor.
            if is_stopped or outcome.verb != "complete":  # The next attempt must not run beside them.
                with self.lock:
                    self.updates.append((job.slot, "pending", vars(outcome), job.attempt.take_lines(), False, False))
                    self.send()
                threads[0].add_done_callback(lambda _: or_exit(self.finish, job, outcome))
                return
        with self.lock:
            del self.jobs[job.slot]
            self.plain_count -= not job.attempt.definition.is_async
            if job.attempt.progress is not job.sent_progress:
                self.updates.append((job.slot, "progress", job.attempt.progress, {}, False, False))
            self.updates.append(
                (job.slot, outcome.verb, outcome.members, job.attempt.take_lines(), is_stopped, outcome.is_logged)
            )
            if not self.not_begun:
                self.send()

    def send(self) -> None:
        updates, self.updates = self.updates, []
        with suppress(ConnectionError):  # The supervisor has ended, and so the fork server kills this process.
            self.supervisor.sendall(
                to_json({"updates": updates, "blocker": self.blocker, "must_retire": self.must_retire}) + b"\n"
            )

    def tick(self) -> None:
        """Sends a message even without news, so that the supervisor notices if a handler keeps Python's global lock."""
        last, since = None, 0.0
        while True:
            time.sleep(TICK_SECONDS)
            with suppress(OSError):  # Handlers can use up the file descriptors. The next tick looks again.
                if len(children()) > ORPHANS_MAX:
                    self.must_retire = True
            callback = self.current_callback()
            if callback is not last:
                last, since, self.blocker = callback, time.monotonic(), None
            elif callback and self.blocker is None and time.monotonic() - since >= BLOCKED_SECONDS:
                self.name_blocker(callback)
            with self.lock:
                for job in self.jobs.values():
                    progress, lines = job.attempt.progress, job.attempt.take_lines()
                    if lines or progress is not job.sent_progress:
                        job.sent_progress = progress
                        self.updates.append((job.slot, "progress", progress, lines, False, False))
                self.send()

    def current_callback(self) -> Any:
        """The `asyncio.Handle` that the loop is running. Its context belongs to a job, also in the job's other tasks."""
        frame = sys._current_frames().get(self.loop_thread)
        while frame and frame.f_code is not asyncio.Handle._run.__code__:
            frame = frame.f_back
        return frame and frame.f_locals.get("self")

    def name_blocker(self, callback: Any) -> None:
        job: Running | None = callback._context.get(_running)
        self.blocker = job.slot if job and self.jobs.get(job.slot) is job else NO_JOB
        log.warning(
            "%s blocks the event loop, so other async handlers wait; use a plain handler or a step for this code:\n%s",
            f"the handler of {job.attempt.claim['id']}" if job else "code outside of a job",
            "".join(traceback.format_stack(sys._current_frames()[self.loop_thread], limit=5)).rstrip(),
        )


class _AlwaysEnabled(logging.Logger):
    """By default, `dictConfig` disables all loggers that exist. A handler can call it just before its own error is logged."""

    disabled: Any = property(lambda _: False, lambda _, value: None)

    def _log(self, level: int, message: object, *arguments: Any, **options: Any) -> None:  # type: ignore[override]
        """The application's filters can raise errors, for example outside of a request. That must not end a thread."""
        try:
            super()._log(level, message, *arguments, **options, stacklevel=2)  # type: ignore[misc]
        except Exception:
            print(f"gaia-fleet: cannot log {message!r} with {arguments}\n{traceback.format_exc()}", file=sys.stderr)


def log_to_standard_error() -> None:
    """Does nothing to handlers that the application has configured."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    log.__class__ = _AlwaysEnabled


def _restore_logging() -> None:
    """The application can configure logging at any time, which also removes the handlers of the root logger."""
    if _job_log not in logging.root.handlers:
        log_to_standard_error()
        logging.root.addHandler(_job_log)


def _reset_forked_process() -> None:
    """A process that a handler forks, for example with `multiprocessing`, is not a worker."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Older Pythons would join the pool thread that has forked, which is the process itself, and exit with 1.
    getattr(thread, "_threads_queues", {}).clear()
