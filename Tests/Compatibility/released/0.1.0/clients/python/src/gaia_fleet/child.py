"""A process that runs handlers. Its main thread runs either one plain handler, or the event loop of the async ones.

With `--threads`, plain handlers run in threads instead. Two more threads read the supervisor's orders and send progress.
Orders are pickles. The answers are lines of JSON, which cannot make the supervisor import anything.
"""

import asyncio
import gc
import os
import pickle
import signal
import socket
import sys
import threading
import time
from contextlib import nullcontext, suppress
from contextvars import Context
from fnmatch import fnmatchcase
from functools import partial
from queue import SimpleQueue
from typing import Any, NoReturn

from . import runner, system, traces
from .attempt import PROTECTED, REASONS, Attempt, Outcome, current, mark_worker_process
from .connection import OwnThread, log, to_json
from .fleet import Fleet
from .hooks import Hooks, around
from .interrupts import SIGNAL, Interrupter
from .logs import restore_logging
from .loop import Loop, Running, note_programs, note_submitted_work, running_job
from .system import or_exit, start_thread

TICK_SECONDS = 0.2  # How often progress and log lines go to the supervisor.
ORPHANS_MAX = 100  # Only its exit frees a process of their zombies. To reap them could take the status of a subprocess.
Epoch = tuple[str, int, float]  # The worker's path and epoch, and how long a stopped handler waits for the record of a step.
Claims = dict[int, dict[str, Any]]  # By the number of their slot.


def run(fleet: Fleet, supervisor: int, tickets: int, memory: int) -> NoReturn:
    """Takes the descriptors that the fork server has passed on."""
    gc.freeze()  # The collector and the search for stray threads then skip what the import has made.
    try:
        Child(fleet, socket.socket(fileno=supervisor), tickets, system.SharedMemory(memory)).run()
    except BaseException as error:
        sys.excepthook(type(error), error, error.__traceback__)  # It prints the error, and Sentry listens there.
        system.exit_despite_threads(1)
    system.exit_despite_threads(0)


class Child:
    def __init__(self, fleet: Fleet, supervisor: socket.socket, tickets: int, memory: system.SharedMemory) -> None:
        self.fleet, self.supervisor, self.tickets, self.memory, self.pid = fleet, supervisor, tickets, memory, os.getpid()
        supervisor.setblocking(True)
        self.orders = supervisor.makefile("rb")
        self.draining = threading.Event()
        self.for_main_thread: SimpleQueue[tuple[Epoch, Claims] | None] = SimpleQueue()  # None ends the process.
        self.for_threads: SimpleQueue[Running] = SimpleQueue()
        self.loop: Loop | None = None
        self.must_retire = False
        self.lock = threading.Lock()  # It guards the socket and the members below.
        self.jobs: dict[int, Running] = {}
        self.updates: list[object] = []
        self.threads = self.not_begun = 0

    def run(self) -> None:
        """Returns when the supervisor has no more jobs for this process."""
        os.register_at_fork(after_in_child=_reset_forked_process)
        mark_worker_process()
        note_programs()
        note_submitted_work()
        hooks, has_async_types = self.fleet.hooks, self.introduce(*pickle.load(self.orders))
        with around(hooks, lambda hook: hook.process()):
            if has_async_types or any(type(hook).process_async is not Hooks.process_async for hook in hooks):
                self.loop = Loop()
            with self.loop.inside(hooks) if self.loop else nullcontext():
                restore_logging()
                start_thread(self.read_orders)
                start_thread(self.tick)
                with self.lock:
                    self.send()  # This message says that the process is ready.
                while batch := self.wait_for_batch():
                    self.run_batch(*batch)

    def introduce(self, patterns: list[str], is_first: bool) -> bool:
        """Tells the supervisor what the import has declared. Returns whether this worker runs async handlers."""
        definitions, connection = self.fleet.definitions, self.fleet.connection
        types = {
            name: {"description": one.description, "is_async": one.is_async, "timeout_seconds": one.timeout.total_seconds()}
            for name, one in definitions.items()
            if any(fnmatchcase(name, pattern) for pattern in patterns)
        }
        schedules = [one for one in self.fleet._schedule_documents() if one["type"] in types] if is_first else []
        application = {"url": connection.url, "token": connection.token, "declared": list(definitions)}
        self.supervisor.sendall(to_json({"application": application | {"types": types, "schedules": schedules}}) + b"\n")
        return any(definitions[name].is_async for name in types)

    # Orders

    def read_orders(self) -> None:
        with suppress(ConnectionError):  # The supervisor has ended.
            while self.orders.peek(1) and (order := pickle.load(self.orders)) != ("exit",):
                self.obey(*order)
        self.give_to_main_thread(None)

    def obey(self, order: str, *arguments: Any) -> None:
        match order:
            case "run":
                self.give_to_main_thread(arguments)
            case "start":
                self.start(*arguments)
            case "stop":
                if job := self.jobs.get(*arguments):
                    self.look_for_stop(job)
            case "drain":
                self.draining.set()
            case "log":
                log.error("%s", *arguments)

    def give_to_main_thread(self, batch: tuple[Epoch, Claims] | None) -> None:
        self.for_main_thread.put(batch)
        if self.loop:
            self.loop.wake()

    def accept(self, epoch: Epoch, claims: Claims) -> list[Running]:
        path, number, grace_seconds = epoch

        def request(attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
            return self.fleet.connection.request(
                "POST",
                f"{path}/{verb}",
                {"epoch": number, **body},
                wait=wait,
                traceparent=traces.traceparent(),
                retry_while=lambda: not attempt.has_ended,
            )

        restore_logging()
        older_threads = threading.enumerate()
        with self.lock:
            for slot, claim in claims.items():
                attempt = Attempt(claim, self.fleet.definitions[claim["type"]], request, self.draining)
                attempt.grace_seconds = min(attempt.grace_seconds, grace_seconds)
                attempt.on_protection = partial(self.note_protection, slot)
                self.jobs[slot] = Running(slot, attempt, attempt.progress, older_threads)
            self.not_begun += len(claims)
            return [self.jobs[slot] for slot in claims]

    def look_for_stop(self, job: Running) -> None:
        if reason := self.memory.stops[job.slot]:
            job.attempt.stop(REASONS[reason - 1])

    def note_protection(self, slot: int, is_protected: bool) -> None:
        """The supervisor must not take the grace of a step for a hang. A message could come too late."""
        if (job := self.jobs.get(slot)) and job.attempt is current.get() and os.getpid() == self.pid:
            self.memory.begun[slot] = PROTECTED if is_protected else 1

    # Plain handlers in the main thread. Each job gets an empty context, because a copy would share the objects in its variables.

    def wait_for_batch(self) -> tuple[Epoch, Claims] | None:
        if self.loop:
            self.loop.run_until(self.for_main_thread.qsize)
        return self.for_main_thread.get()

    def run_batch(self, epoch: Epoch, claims: Claims) -> None:
        """Each job after the first needs a ticket. The supervisor takes the tickets of jobs that it wants back."""
        for slot, claim in claims.items():
            [job] = self.accept(epoch, {slot: claim})
            signal.signal(SIGNAL, Interrupter(job.attempt, partial(self.look_for_stop, job)))
            outcome = Context().run(self.run_plain, job)
            if self.has_left_thread(job):  # The next attempt must not run beside it, so the outcome counts after our exit.
                self.announce(job, outcome)
                return self.for_main_thread.put(None)
            # After the outcome, the pipe can have the tickets of the next batch. So we take ours first.
            goes_on = not job.attempt.stopped.done() and not self.must_retire and system.Tickets.take(self.tickets, 1)
            self.finish(job, outcome)
            if not goes_on:
                return

    def run_plain(self, job: Running) -> Outcome:
        self.begin(job)
        outcome = runner.run_plain(job.attempt, self.fleet.hooks)
        self.exit_if_forked(job)
        return outcome

    # Handlers that share the process

    def start(self, epoch: Epoch, claims: Claims) -> None:
        jobs = self.accept(epoch, claims)
        with self.lock:
            needed = sum(not job.attempt.definition.is_async for job in self.jobs.values())
        try:
            while self.threads < needed:  # A ThreadPoolExecutor would cost more than all else in a short job.
                start_thread(self.run_in_thread)
                self.threads += 1
        except (RuntimeError, OSError) as error:
            log.error("process %d gives back %d jobs and is replaced: %s", self.pid, len(jobs), error)
            self.must_retire = True
            for job in jobs:
                self.give_back(job)
            return
        for job in jobs:
            if not job.attempt.definition.is_async:
                self.for_threads.put(job)
        if self.loop and (for_loop := [job for job in jobs if job.attempt.definition.is_async]):
            self.loop.call(or_exit, self.start_tasks, for_loop)

    def run_in_thread(self) -> None:
        while True:
            job = self.for_threads.get()
            self.finish(job, Context().run(self.run_plain, job))

    def start_tasks(self, jobs: list[Running]) -> None:
        for job in jobs:
            job.task = asyncio.create_task(self.run_async(job), context=Context())
            job.task.add_done_callback(partial(or_exit, self.check_task, job))

    async def run_async(self, job: Running) -> None:
        self.begin(job)
        outcome = await runner.run(job.attempt, self.fleet.hooks)
        self.exit_if_forked(job)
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
        Context().run(self.begin, job)
        self.finish(job, Outcome("release", {}))

    # A message costs more than a short job. So outcomes wait while other jobs that share the process are about to begin.

    def begin(self, job: Running) -> None:
        running_job.set(job)
        with self.lock:
            self.not_begun -= 1
            if self.updates and not self.not_begun:
                self.send()
        self.memory.begun[job.slot] = job.has_begun = True
        self.look_for_stop(job)

    def exit_if_forked(self, job: Running) -> None:
        if os.getpid() != self.pid:  # The handler has forked, and its copy has ended. Only the original reports.
            error = job.attempt.error
            os._exit(error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else int(error is not None))

    def has_left_thread(self, job: Running) -> bool:
        """Whether a stopped handler may have started a thread, which ends only with the process."""
        if not job.attempt.stopped.done():
            return False
        new = set(threading.enumerate()).difference(job.older_threads)
        return bool(job.unstoppable_work()) or any(
            not isinstance(one, OwnThread) and not one.name.startswith("gaia-fleet") for one in new
        )

    def announce(self, job: Running, outcome: Outcome) -> None:
        """The outcome counts if the process ends before the job does."""
        self.must_retire = True
        with self.lock:
            self.updates.append((job.slot, "pending", vars(outcome), job.attempt.take_lines(), None, False))
            self.send()

    def finish(self, job: Running, outcome: Outcome) -> None:
        is_stopped = job.attempt.stopped.done()
        if self.has_left_thread(job):
            self.must_retire = True
        if threads := [one for one in job.threads.copy() if not one.done()] + (job.unstoppable_work() if is_stopped else []):
            self.must_retire = True  # They may never end, and would fill the executor.
            if is_stopped or outcome.verb != "complete":  # The next attempt must not run beside them.
                self.announce(job, outcome)
                threads[0].add_done_callback(lambda _: or_exit(self.finish, job, outcome))
                return
        programs = list(job.programs) if is_stopped else None
        with self.lock:
            del self.jobs[job.slot]
            if job.attempt.progress is not job.sent_progress:
                self.updates.append((job.slot, "progress", job.attempt.progress, {}, None, False))
            self.updates.append((job.slot, outcome.verb, outcome.members, job.attempt.take_lines(), programs, outcome.is_logged))
            if not self.not_begun:
                self.send()

    def send(self) -> None:
        updates, self.updates = self.updates, []
        message = {"updates": updates, "blocker": self.loop and self.loop.blocker, "must_retire": self.must_retire}
        with suppress(ConnectionError):  # The supervisor has ended, and so the fork server kills this process.
            self.supervisor.sendall(to_json(message) + b"\n")

    def tick(self) -> None:
        """Sends a message even without news, so that the supervisor notices if a handler keeps Python's global lock."""
        while True:
            time.sleep(TICK_SECONDS)
            with suppress(OSError):  # Handlers can use up the file descriptors. The next tick looks again.
                if len(system.children()) > ORPHANS_MAX:
                    self.must_retire = True
            if self.loop:
                self.loop.watch(self.jobs.copy().values())
            with self.lock:
                for job in self.jobs.values():
                    progress, lines = job.attempt.progress, job.attempt.take_lines()
                    if lines or progress is not job.sent_progress:
                        job.sent_progress = progress
                        self.updates.append((job.slot, "progress", progress, lines, None, False))
                self.send()


def _reset_forked_process() -> None:
    """A process that a handler forks, for example with `multiprocessing`, is not a worker."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
