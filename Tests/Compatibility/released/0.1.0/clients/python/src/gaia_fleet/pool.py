"""The supervisor's children: how many jobs to claim for them, which one gets a job, and when one is replaced or killed.

    importing ──▶ entering its hooks ──▶ accepting ──▶ retiring: no more jobs ──▶ exits when its jobs have ended
                                                                             └──▶ killed when only hung handlers are left

A child has either one job that runs alone, or several that share it. A new child starts only when an old one is dead.
A job has an outcome only when its handler has ended or its process is dead. So two attempts of a job never overlap.

A claimed job can have to wait for a child: if we have claimed short jobs ahead, or if it must run alone and all children have
jobs. We then claim nothing more, so that no kind of job starves, and give it back soon.
"""

import json
import math
import selectors
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Any

from . import interrupts, system
from .attempt import GRACEFUL, LOG_LINES_MAX, PROTECTED, REASONS, STEP_GRACE_SECONDS, Outcome, Reason
from .connection import log
from .forkserver import ForkServer
from .slots import NOT_BEGUN, SILENT_SECONDS, Process, Rules, Slot
from .system import JOBS_MAX

NOTICE_SECONDS = 30  # How often the log says that a child is still starting.
EXIT_SECONDS = 10  # How long the hooks of a child can take to leave.
RESTART_SECONDS_MAX = 30  # After a child has failed to start, the pause doubles from a second up to this.
AHEAD_SECONDS = 0.05  # How much work we claim ahead for each idle child.
WAIT_SECONDS = 0.25  # How long a claimed job can wait for a child.
RESERVE_SECONDS = 10  # After we have given back a job that runs alone, how long we claim nothing unless a child is idle.
Scan = Callable[[], list[system.ProcessInfo]]  # It reads /proc when it is first called.


@dataclass(frozen=True)
class Limits:
    processes: int
    shared_jobs: int  # For each process.
    has_threads: bool = False
    prefetch: int = JOBS_MAX
    jobs_per_process: float = math.inf
    memory_bytes: int | None = None
    grace_seconds: float = 5
    start_seconds: float = math.inf


class Pool:
    """Call its methods with `changed` held."""

    def __init__(self, server: ForkServer, limits: Limits, patterns: list[str]) -> None:
        self.server, self.memory, self.limits, self.patterns = server, server.memory, limits, patterns
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.on_outcome: Callable[[Slot, Outcome], None] = lambda slot, outcome: None
        self.epoch: tuple[object, ...] = ()  # What a child needs for the requests of its handlers.
        self.application: dict[str, Any] = {}  # What the first child has imported.
        self.types: dict[str, Rules] = {}
        self.changed_types: list[str] = []  # A later child has imported other declarations of these.
        self.failed_import: int | None = None  # The exit status of the first child, if it has not come that far.
        self.processes: list[Process] = []
        self.selector = selectors.DefaultSelector()
        self.waiting: list[Slot] = []  # For a process.
        self.numbers = list(range(JOBS_MAX))
        self.errors: deque[str] = deque(maxlen=100)  # A child logs these, because only it has the application's logging.
        self.is_draining = self.is_closed = self.is_broken = False
        self.has_shared_types = self.has_lone_types = self.can_prefetch = False
        self.shared_streak = 0  # How many jobs that can share a child have come since the last one that runs alone.
        self.mean_seconds = 2 * AHEAD_SECONDS  # Of the last jobs in a main thread. At first, it allows no claim ahead.
        self.reserved_until = self.restart_at = 0.0
        self.restart_seconds = 1
        self.swept_at = time.monotonic()
        system.start_thread(self.read_events)
        system.start_thread(self.serve_channels)

    # How many jobs to claim

    @property
    def running(self) -> int:
        return len(self.waiting) + JOBS_MAX - len(self.numbers)

    @property
    def slots(self) -> int:
        """How many jobs can run at once."""
        return self.limits.processes * (self.limits.shared_jobs if self.has_shared_types else 1)

    @property
    def is_ready(self) -> bool:
        return any(process.heard_at and not process.is_killed for process in self.processes)

    def accepting(self) -> list[Process]:
        limit = self.limits.jobs_per_process
        return [process for process in self.processes if process.heard_at and not process.is_retiring and process.jobs < limit]

    def room(self, has_backlog: bool) -> int:
        """A claim cannot choose the kind of its jobs. So we ask for more than the idle children only if the last jobs say so."""
        if self.waiting or any(process.queued for process in self.processes):
            return 0
        accepting, limits = self.accepting(), self.limits
        quotas = [limits.jobs_per_process - process.jobs for process in accepting if not process.slots]
        alone = len(quotas)
        if has_backlog and self.can_prefetch:
            ahead = sum(min(AHEAD_SECONDS / self.mean_seconds, quota - 1) for quota in quotas)
            alone += min(int(ahead), limits.prefetch)
        if not self.has_shared_types or (not quotas and time.monotonic() < self.reserved_until):
            return alone
        shared = sum(
            min(limits.shared_jobs - len(process.slots), limits.jobs_per_process - process.jobs)
            for process in accepting
            if process.is_shared or not process.slots
        )
        return max(alone, int(min(shared, max(self.shared_streak, 1))))

    # Giving out jobs

    def start(self, slots: list[Slot]) -> None:
        for slot in slots:
            slot.in_main_thread = not (slot.rules.is_async or self.limits.has_threads)
            slot.runs_alone |= slot.in_main_thread or self.limits.jobs_per_process == 1
            self.shared_streak = 0 if slot.runs_alone else self.shared_streak + 1
        self.waiting += slots
        self.dispatch()

    def dispatch(self) -> None:
        """Gives the waiting jobs to children, in one message for each, and starts children as needed."""
        self.check_memory()
        now, accepting, batches = time.monotonic(), self.accepting(), dict[Process, dict[int, object]]()
        while accepting and self.errors:
            accepting[0].channel.send("log", self.errors.popleft())
        if any(not process.slots for process in accepting):
            self.reserved_until = 0
            if not self.waiting and (longest := max(self.processes, key=lambda process: process.queued)).queued:
                self.recall(longest, (longest.queued + 1) // 2)
        waiting, self.waiting = self.waiting, []
        for slot in waiting:
            if process := self.choose(slot, accepting, batches, now):
                self.assign(slot, process, now)
                batches.setdefault(process, {})[slot.number] = slot.claim
            elif slot.rules.description["repeatable"] and now - slot.claimed_at < WAIT_SECONDS:
                self.waiting.append(slot)
            else:
                self.reserved_until = now + RESERVE_SECONDS if slot.runs_alone else self.reserved_until
                self.finish(slot, NOT_BEGUN)
        for process, claims in batches.items():
            process.tickets.add(process.queued)
            process.channel.send("run" if process.first and process.first.in_main_thread else "start", self.epoch, claims)
        self.add_processes(now)

    def choose(self, slot: Slot, accepting: list[Process], batches: dict[Process, Any], now: float) -> Process | None:
        limits = self.limits

        def fits(process: Process) -> bool:
            if not (first := process.first):
                return True
            if not slot.runs_alone:
                return not first.runs_alone and len(process.slots) < limits.shared_jobs
            can_queue = slot.in_main_thread and slot.rules.description["repeatable"] and now - slot.claimed_at < WAIT_SECONDS
            return can_queue and first.in_main_thread and process in batches

        def load(process: Process) -> tuple[bool, bool, int]:
            is_slow = (slot.rules.is_async and process.blocker is not None) or now - process.heard_at > SILENT_SECONDS
            keeps_idle = self.has_lone_types and not slot.runs_alone and not process.slots  # For the next plain job.
            return is_slow and bool(process.slots), keeps_idle, len(process.slots)

        fitting = [process for process in accepting if process.jobs < limits.jobs_per_process and fits(process)]
        return fitting[0] if len(fitting) == 1 else min(fitting, key=load, default=None)

    def assign(self, slot: Slot, process: Process, now: float) -> None:
        if not process.jobs:
            self.restart_seconds = 1
        if not (slot.runs_alone and process.slots):
            slot.start_clock(now)
        slot.process, slot.number = process, self.numbers.pop()
        self.memory.begun[slot.number] = self.memory.stops[slot.number] = 0
        process.slots[slot.number] = slot
        process.jobs += 1

    def recall(self, process: Process, count: int = JOBS_MAX) -> None:
        """Takes back the last jobs that wait for the main thread of a child."""
        for _ in range(system.Tickets.take(process.tickets.reader, count) if process.queued else 0):
            number, slot = process.slots.popitem()
            self.numbers.append(number)
            self.waiting.insert(0, slot)
            slot.process = None
            process.jobs -= 1

    def finish(self, slot: Slot, outcome: Outcome) -> None:
        slot.is_running = False
        if process := slot.process:
            del process.slots[slot.number]
            self.numbers.append(slot.number)
            process.is_measured = False
            if slot.in_main_thread:
                now = time.monotonic()
                self.mean_seconds += (min(max(now - slot.started_at, 1e-6), 1) - self.mean_seconds) / 10
                if following := process.first:
                    following.start_clock(now)
            if not process.slots and (process.is_retiring or process.jobs >= self.limits.jobs_per_process):
                self.retire(process)
        self.on_outcome(slot, outcome)

    # Starting and replacing children

    def add_processes(self, now: float) -> None:
        """The first child imports alone, so that a broken application prints its error once."""
        wanted = self.limits.processes if self.application else 1
        if self.is_closed or self.is_draining or self.failed_import is not None or now < self.restart_at:
            return
        for _ in range(wanted - len(self.processes)):
            try:
                tickets = system.Tickets()
                channel = system.Channel(self.server.fork(tickets), self.selector)
            except OSError as error:
                log.error("cannot start a process, and will try again: %s", error)
                return self.postpone_starts()
            self.processes.append(Process(channel, tickets, kill_at=now + self.limits.start_seconds))
            channel.send(self.patterns, not self.application)

    def postpone_starts(self) -> None:
        """A child has failed to start."""
        if (now := time.monotonic()) >= self.restart_at:  # Children that fail together count once.
            log.warning("the next process starts in %d s", self.restart_seconds)
            self.restart_at, self.restart_seconds = now + self.restart_seconds, min(2 * self.restart_seconds, RESTART_SECONDS_MAX)

    def note_import(self, process: Process, application: dict[str, Any]) -> None:
        process.has_imported, types = True, {name: Rules(**rules) for name, rules in application["types"].items()}
        if not self.application:
            self.application, self.types = application, types
            shares = [rules.is_async or self.limits.has_threads for rules in types.values()]
            self.has_shared_types, self.has_lone_types = any(shares), not all(shares)
            self.shared_streak = 0 if self.has_lone_types else JOBS_MAX
            self.can_prefetch = self.has_lone_types and all(rules.description["repeatable"] for rules in types.values())
            self.changed.notify_all()
        old, new = ({name: rules.fingerprint for name, rules in one.items()} for one in (self.types, types))
        if old != new:
            self.changed_types = sorted(name for name in old | new if old.get(name) != new.get(name))
            log.warning("draining, because process %d has imported a change of %s", process.pid, ", ".join(self.changed_types))
            self.retire(process)
            self.drain()

    def check_memory(self) -> None:
        for process in self.processes if (limit := self.limits.memory_bytes) else ():
            if limit and not process.is_measured and not process.is_retiring:
                process.is_measured = True
                if (growth := system.private_bytes(process.pid) - process.bytes_at_start) > limit:
                    log.info("replacing process %d, which has grown by %d MiB", process.pid, growth >> 20)
                    self.retire(process)

    def retire(self, process: Process) -> None:
        process.is_retiring = True
        self.recall(process)
        if not process.slots:
            process.channel.send("exit")
            process.kill_at = min(process.kill_at, time.monotonic() + EXIT_SECONDS)

    def drain(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            for process in self.processes:
                self.recall(process)
                process.channel.send("drain")
            for slot in list(self.waiting):
                self.stop(slot, "handed-back")

    def close(self) -> bool:
        """Returns whether all children have ended."""
        self.is_closed = True
        self.dispatch()
        for process in self.processes:
            self.retire(process)
            if not process.has_imported:
                self.kill(process, None)
        if not self.changed.wait_for(lambda: not self.processes, EXIT_SECONDS):
            self.kill_all("it has not exited in time")
        while self.errors:  # No child is left to log them.
            log.error("%s", self.errors.popleft())
        return self.changed.wait_for(lambda: not self.processes, EXIT_SECONDS)

    # Stopping handlers

    def stop(self, slot: Slot, reason: Reason) -> None:
        """Asks the handler to stop. The first reason counts, but a later one can end the grace of a step."""
        if slot.is_running and (not slot.reason or (slot.grace_ends_at and reason not in GRACEFUL)):
            now = time.monotonic()
            slot.reason, slot.stopped_at = slot.reason or reason, min(slot.stopped_at, now)
            slot.grace_ends_at = now + STEP_GRACE_SECONDS if reason in GRACEFUL else 0
            if slot.process:
                self.recall(slot.process)
            if slot.process:
                self.memory.stops[slot.number] = REASONS.index(reason) + 1
                slot.process.channel.send("stop", slot.number)
                self.interrupt(slot.process, slot)
            else:
                self.waiting.remove(slot)
                self.finish(slot, NOT_BEGUN)

    def interrupt(self, process: Process, slot: Slot) -> None:
        if slot.in_main_thread and slot.reason:
            system.send_signal(process.pid, interrupts.SIGNAL)

    def sweep(self) -> None:
        """Checks all time limits."""
        now = time.monotonic()
        for process in self.processes:
            if any(now - slot.claimed_at >= WAIT_SECONDS for slot in process.slots.values()):
                self.recall(process)
            for slot in list(process.slots.values()):
                self.check_job(process, slot, now)
            if not process.is_killed and any(slot.is_hung for slot in process.slots.values()):
                self.kill_after_neighbours(process, now)
            self.check_process(process, now)
        self.swept_at = now
        self.dispatch()

    def check_job(self, process: Process, slot: Slot, now: float) -> None:
        if process.blocker_of(slot):
            slot.timeout_at += now - self.swept_at  # The fault of another job does not use its time.
        self.interrupt(process, slot)  # The last signal may have come at a moment that allows no exception.
        if now >= slot.deadline_at:
            self.stop(slot, "deadline")
        if now >= slot.timeout_at:
            self.stop(slot, "timeout")
        if slot.grace_ends_at and self.memory.begun[slot.number] == PROTECTED:
            slot.stopped_at = min(now, slot.grace_ends_at)  # Its time to stop begins after the grace.
        if slot.process and not slot.is_hung and now - slot.stopped_at > self.limits.grace_seconds:
            slot.is_hung = True
            others = self.neighbours(process, now)
            plan = f"; it waits for {others}, and then process {process.pid} is killed" if others else ""
            log.warning("%s%s", process.describe_hang(slot), plan)

    def check_process(self, process: Process, now: float) -> None:
        if now >= process.kill_at and process.slots and process.pid:
            log.error("killing process %d, because a handler has closed its socket, for example with os.exec", process.pid)
            process.kill_at = math.inf
            system.kill_with_programs(process.pid)  # Without `is_killed`, this counts as a crash.
        elif now >= process.kill_at:
            self.kill(process, "it has not exited in time" if process.is_retiring else "it has passed --start-timeout")
        elif not process.heard_at and (notices := int((now - process.created_at) / NOTICE_SECONDS)) > process.notices:
            process.notices, place = notices, "its start hooks" if process.has_imported else "the import"
            log.info("a process is still in %s, after %d s", place, now - process.created_at)

    def kill_after_neighbours(self, process: Process, now: float) -> None:
        self.retire(process)
        if not self.neighbours(process, now):
            self.kill(process, "a handler does not stop")

    def neighbours(self, process: Process, now: float) -> str:
        """Names the jobs that can still finish beside a hung handler."""

        def can_finish(slot: Slot) -> bool:
            if slot.is_hung or ((blocker := process.blocker_of(slot)) and blocker.is_hung):
                return False
            return bool(self.memory.begun[slot.number]) or now - process.heard_at <= SILENT_SECONDS

        return ", ".join(slot.id for slot in process.slots.values() if can_finish(slot))

    def kill(self, process: Process, why: str | None) -> None:
        if process.pid and not process.is_killed:
            self.recall(process)
            if why:
                log.warning("killing process %d with %s, because %s", process.pid, process.job_names, why)
            process.is_killed = process.is_retiring = True
            process.was_silent = time.monotonic() - process.heard_at > SILENT_SECONDS
            system.kill_with_programs(process.pid)

    def kill_all(self, why: str) -> None:
        for process in self.processes:
            self.kill(process, why)

    def kill_programs(self, process: Process, slot: Slot, own: list[int], scan: Scan) -> None:
        """A stopped handler can leave programs. Beside other jobs, we are sure only of those that `subprocess` has seen."""
        left = system.programs(process.pid, scan(), time.monotonic() - slot.claimed_at)
        if len(process.slots) > 1:
            left = list(system.descendants(set(own).intersection(left), scan()))
        elif left:
            self.retire(process)  # Later jobs could rely on one of them, such as a browser that a library keeps.
        if left:
            log.warning("killing %d programs that the stopped handler of %s has left", len(left), slot.id)
            system.kill_and_wait(left)

    # What the children and the fork server report

    def serve_channels(self) -> None:
        while True:
            ready = {key.data for key, _ in self.selector.select()}
            with self.changed:
                for process in [process for process in self.processes if process.channel in ready]:
                    process.channel.flush()
                    if self.read(process) and (not process.slots or self.waiting or self.limits.memory_bytes):
                        self.dispatch()
                        self.changed.notify_all()
                is_busy = any(process.queued > 4 for process in self.processes)
            if is_busy:
                time.sleep(0.001)  # To wake up for each outcome would cost more than a short job.

    def read(self, process: Process) -> bool:
        """Returns whether the process has become ready, or has ended a job."""
        before = bool(process.heard_at), len(process.slots)
        for message in map(json.loads, process.channel.receive()):
            (self.note_import if "application" in message else self.receive)(process, **message)
        if not process.channel.is_open:
            self.recall(process)
            process.is_retiring, process.kill_at = True, min(process.kill_at, time.monotonic() + EXIT_SECONDS)
        return before != (bool(process.heard_at), len(process.slots))

    def receive(self, process: Process, updates: list[Any], blocker: int | None, must_retire: bool) -> None:
        if not process.heard_at and not process.is_retiring:
            process.kill_at = math.inf
            process.bytes_at_start = system.private_bytes(process.pid) if self.limits.memory_bytes else 0
        process.heard_at, process.blocker, scan = time.monotonic(), blocker, None
        if must_retire and process.jobs and not process.is_retiring:
            self.retire(process)
        for number, verb, members, lines, programs, is_logged in updates:
            slot = process.slots[number]
            if lines:
                slot.lines = (slot.lines + lines["log"])[-LOG_LINES_MAX:]
                slot.lines_logged = lines["log_offset"] + len(lines["log"])
            if verb == "progress":
                slot.progress = members
            elif verb == "pending":
                slot.pending = Outcome(**members)
            else:
                if programs is not None:  # It was stopped, and its process takes no further ticket.
                    self.recall(process)
                    self.kill_programs(process, slot, programs, scan := scan or cache(system.processes))
                self.finish(slot, Outcome(verb, members, is_logged))

    def read_events(self) -> None:
        for event in self.server.events():
            with self.changed:
                pid = event["pid"] if event["event"] == "ended" else 0
                process = next(one for one in self.processes if one.pid == pid)
                if event["event"] == "started":
                    process.pid = event["pid"]
                    if self.is_closed:
                        self.kill(process, None)
                elif event["event"] == "failed":
                    log.error("cannot start a process, and will try again: %s", event["error"])
                    self.bury(process, 0)
                else:
                    process.is_killed |= event["is_for_lease"]
                    self.bury(process, event["status"])
        with self.changed:
            self.is_closed = self.is_broken = True
            self.kill_all("the fork server has died")
            for process in list(self.processes):
                self.bury(process, -9)
            self.changed.notify_all()

    def bury(self, process: Process, status: int) -> None:
        """The process is dead. Its last messages count, and its other jobs get their outcomes here."""
        self.processes.remove(process)
        process.is_retiring = True
        self.recall(process)
        self.read(process)
        process.channel.close()
        end = "was killed" if process.is_killed else system.describe_exit(status)
        has_crashed = not process.is_killed and bool(status or any(not slot.pending for slot in process.slots.values()))
        if has_crashed and self.application:
            log.error("process %d with %s %s", process.pid, process.job_names, end)
        begun = [slot for slot in process.slots.values() if self.memory.begun[slot.number]]
        for slot in list(process.slots.values()):
            if slot not in begun:
                self.finish(slot, NOT_BEGUN)
                continue
            outcome = slot.pending or process.outcome_after_death(slot, end, is_alone=len(begun) == 1)
            slot.is_suspect = outcome.verb == "fail" and not slot.in_main_thread
            if outcome.verb == "fail" and outcome.members["kind"] != "throttled" and has_crashed:
                self.errors.append(f"attempt {slot.claim['attempt']} of {slot.id} failed: {outcome.members['message']}")
            self.finish(slot, outcome)
        if process.pid and not self.application:
            self.failed_import = status
        elif not self.is_closed and not self.is_draining and (not process.heard_at or (status and not process.jobs)):
            self.postpone_starts()
        self.dispatch()
        self.changed.notify_all()
