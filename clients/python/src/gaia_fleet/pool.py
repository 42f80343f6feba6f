"""The supervisor's view of its children: which one gets a job, when one is replaced or killed, and what its jobs come to.

    starting ──▶ accepting ──▶ retiring: no more jobs ──▶ exits when its jobs have ended
                                                     └──▶ killed when only hung handlers are left

A job has an outcome only when its handler has ended or its process is dead. So two attempts of a job never overlap.

A hung handler in a shared process is *abandoned*: it waits for its neighbours, and the worker takes another job in its place.
The shared processes together never have more jobs than the worker has slots. Further jobs run alone, and such a job is killed
as soon as it hangs. That bounds the abandoned handlers.
"""

import json
import math
import selectors
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache
from typing import Any

from . import system
from .attempt import GRACEFUL, LOG_LINES_MAX, PROTECTED, STEP_GRACE_SECONDS, Outcome, Reason, failed
from .connection import log
from .forkserver import JOBS_MAX, ForkServer

START_SECONDS = 60  # How long the hooks of a child can take to enter.
EXIT_SECONDS = 10  # How long they can take to leave.
RESTART_SECONDS_MAX = 30  # After a child has failed to start, the pause doubles from a second up to this.
SILENT_SECONDS = 1  # After this time without a message, a handler is taken to hold Python's global lock.
ABANDONED_MAX = JOBS_MAX - 10  # Above this, they do not wait for their neighbours, because the fleet would give us no more jobs.
SUSPECT_NOTE = "marked for a process of its own, because a process that ran it crashed or was killed"
"""For people, it begins the progress note of a job that may have caused a crash or a hang. Workers read `suspect`."""
_RELEASE = Outcome("release", {})
Scan = Callable[[], list[system.ProcessInfo]]  # It reads /proc when it is first called.


@dataclass(frozen=True)
class Limits:
    slots: int
    processes: int
    jobs_per_process: float
    memory_bytes: int | None
    grace_seconds: float


@dataclass(frozen=True)
class Rules:
    """What the supervisor knows about a type."""

    description: dict[str, Any]
    is_async: bool
    timeout_seconds: float


class Slot:
    """A job of this worker, from its claim until its outcome is written."""

    def __init__(self, claim: dict[str, Any], rules: Rules, now: float) -> None:
        self.claim, self.rules, self.id = claim, rules, claim["id"]
        self.identity = {"id": claim["id"], "token": claim["token"]}
        self.is_running = True
        progress = claim.get("progress") or {}
        self.runs_alone = progress.get("suspect") is True
        self.old_note = (progress.get("note") or "").removeprefix(f"{SUSPECT_NOTE}.").strip()
        self.is_suspect = False  # The fleet must learn that before its outcome is written.
        self.process: Process | None = None
        self.number = 0  # What it is called in messages to its process.
        self.started_at = self.reported_at = now
        self.deadline_at = math.inf if claim.get("deadline_ms") is None else now + claim["deadline_ms"] / 1000
        self.timeout_at = self.stopped_at = math.inf
        self.reason: Reason | None = None  # Why it must stop.
        self.grace_ends_at = 0.0  # Until then, a step with an undo can delay that.
        self.held: Outcome | None = None  # The outcome of a handler that has stopped, while programs still run.
        self.pending: Outcome | None = None  # That of a handler whose threads or tasks still run. It counts after a kill.
        self.is_hung = False
        self.progress: dict[str, Any] = {}
        self.sent_progress = self.progress
        self.lines: list[dict[str, Any]] = []  # The last lines of its log, which the fleet does not have yet.
        self.lines_logged = 0

    def unsent_lines(self) -> dict[str, Any]:
        """The members `log` and `log_offset`. With the offset, a line that is sent twice is stored once."""
        return {"log": self.lines, "log_offset": self.lines_logged - len(self.lines)} if self.lines else {}

    def forget_lines(self, stored: int) -> None:
        self.lines = self.lines[max(len(self.lines) - (self.lines_logged - stored), 0) :]


@dataclass(eq=False)
class Process:
    channel: system.Channel  # It gets at most two orders for each job.
    kill_at: float
    slots: dict[int, Slot] = field(default_factory=dict)
    pid: int = 0  # Until the fork server has answered.
    jobs: int = 0  # How many it has been given.
    heard_at: float = 0  # When its last message came. The first one says that it is ready.
    blocker: int | None = None  # The number of the slot that blocks its event loop.
    is_retiring: bool = False
    is_exclusive: bool = False  # It runs one job in its life.
    is_killed: bool = False
    was_silent: bool = False

    @property
    def is_accepting(self) -> bool:
        return bool(self.heard_at) and not self.is_retiring

    def is_blocked_for(self, slot: Slot) -> bool:
        return slot.rules.is_async and self.blocker not in (None, slot.number)

    def blocker_of(self, slot: Slot) -> Slot | None:
        return self.slots.get(self.blocker) if self.blocker is not None and self.is_blocked_for(slot) else None


class Pool:
    """Call its methods with `changed` held."""

    def __init__(self, server: ForkServer, limits: Limits) -> None:
        self.server, self.limits = server, limits
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.on_outcome: Callable[[Slot, Outcome], None] = lambda slot, outcome: None
        self.epoch: tuple[object, ...] = ()  # What a child needs for the requests of its handlers.
        self.processes: list[Process] = []
        self.selector = selectors.DefaultSelector()
        self.waiting: list[Slot] = []  # For a process.
        self.abandoned: set[Slot] = set()
        self.numbers = list(range(JOBS_MAX))
        self.errors: deque[str] = deque(maxlen=100)  # A child logs these, because only it has the application's logging.
        self.can_start = self.is_draining = self.is_closed = self.is_broken = False
        self.restart_at, self.restart_seconds = 0.0, 1
        self.swept_at = time.monotonic()
        system.start_thread(self.read_events)
        system.start_thread(self.serve_channels)

    @property
    def running(self) -> int:
        return len(self.waiting) + JOBS_MAX - len(self.numbers)

    @property
    def capacity(self) -> int:
        """How many jobs the worker can own now."""
        return min(self.limits.slots + len(self.abandoned), JOBS_MAX)

    # Giving out jobs

    def start(self, slots: list[Slot]) -> None:
        shared = sum(len(process.slots) for process in self.processes if not process.is_exclusive)
        shared += sum(not slot.runs_alone for slot in self.waiting)
        for slot in slots[0 if self.limits.jobs_per_process == 1 else self.limits.slots - shared :]:
            slot.runs_alone = True
        self.waiting += slots
        self.dispatch()

    def dispatch(self) -> None:
        """Gives the waiting jobs to children, in one message for each, and starts children as needed."""
        self.check_memory()
        now, batches = time.monotonic(), dict[Process, dict[int, object]]()
        ready = [process for process in self.processes if process.is_accepting]
        while ready and self.errors:
            ready[0].channel.send("log", self.errors.popleft())
        waiting, self.waiting = sorted(self.waiting, key=lambda slot: not slot.runs_alone), []
        for slot in waiting:
            if not (process := _choose(slot, ready, now)):
                self.waiting.append(slot)
                continue
            if not process.jobs:
                self.restart_seconds = 1
            slot.process, slot.number = process, self.numbers.pop()
            slot.started_at, slot.timeout_at = now, now + slot.rules.timeout_seconds
            self.server.begun[slot.number] = False
            batches.setdefault(process, {})[slot.number] = slot.claim
            process.slots[slot.number] = slot
            process.jobs += 1
            process.is_exclusive = slot.runs_alone
            if process.is_exclusive or process.jobs >= self.limits.jobs_per_process:
                self.retire(process)
                ready.remove(process)
        for process, claims in batches.items():
            process.channel.send("start", *self.epoch, claims)
        self.resize(now)

    def resize(self, now: float) -> None:
        wanted = 0 if self.is_closed else self.limits.processes + sum(slot.runs_alone for slot in self.waiting)
        staying = [process for process in self.processes if not process.is_retiring]
        for process in staying[wanted:]:
            self.retire(process)
        if not staying and now < self.restart_at:
            self.can_start = False
            self.give_back_waiting()
        # Each retiring child has a job that is not abandoned, or is about to end.
        room = self.limits.slots + 2 * self.limits.processes - len(self.processes)
        for _ in range(min(wanted - len(staying), room) if now >= self.restart_at else 0):
            try:
                channel = system.Channel(self.server.fork(), self.selector)
            except OSError as error:
                log.error("cannot start a process, and will try again: %s", error)
                return self.postpone_starts()
            self.processes.append(Process(channel, kill_at=now + START_SECONDS))
            if self.is_draining:
                channel.send("drain")

    def postpone_starts(self) -> None:
        """A child has failed to start."""
        if (now := time.monotonic()) >= self.restart_at:  # Children that fail together count once.
            log.warning("the next process starts in %d s", self.restart_seconds)
            self.restart_at, self.restart_seconds = now + self.restart_seconds, min(2 * self.restart_seconds, RESTART_SECONDS_MAX)
        self.can_start = any(process.is_accepting for process in self.processes)
        self.give_back_waiting()

    def give_back_waiting(self) -> None:
        """Lets other workers run the jobs that wait for a child."""
        for slot in list(self.waiting):
            self.stop(slot, "handed-back")

    def check_memory(self) -> None:
        if (limit := self.limits.memory_bytes) is None:
            return
        for process in self.processes:
            if process.jobs and not process.is_retiring and (size := system.resident_bytes(process.pid)) > limit:
                log.info("replacing process %d, which has %d MiB", process.pid, size >> 20)
                self.retire(process)

    def retire(self, process: Process) -> None:
        process.is_retiring = True
        if not process.slots:
            process.channel.send("exit")
            if process.heard_at:  # Otherwise it is entering its hooks, and a kill would count as a failed start.
                process.kill_at = min(process.kill_at, time.monotonic() + EXIT_SECONDS)

    def drain(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            self.give_back_waiting()
            for process in self.processes:
                process.channel.send("drain")

    def close(self) -> bool:
        """Returns whether all children have ended."""
        self.is_closed = True
        self.dispatch()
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
                slot.process.channel.send("stop", slot.number, reason)
            else:
                self.waiting.remove(slot)
                self.finish(slot, _RELEASE)

    def sweep(self) -> None:
        """Checks all time limits."""
        now, scan = time.monotonic(), cache(system.processes)
        for process in self.processes:
            for slot in list(process.slots.values()):
                self.check_job(process, slot, now, scan)
            if not process.is_killed and (hung := [slot for slot in process.slots.values() if slot.is_hung]):
                self.abandon(process, hung, now)
            if now >= process.kill_at and process.slots and process.pid:
                log.error("killing process %d, because a handler has closed its socket, for example with os.exec", process.pid)
                process.kill_at = math.inf
                system.kill_with_programs(process.pid)  # Without `is_killed`, this counts as a crash.
            elif now >= process.kill_at:
                self.kill(process, "it has not exited in time" if process.heard_at else "it has not started in time")
        self.swept_at = now
        self.dispatch()

    def check_job(self, process: Process, slot: Slot, now: float, scan: Scan) -> None:
        if process.blocker_of(slot):
            slot.timeout_at += now - self.swept_at  # The fault of another job does not use its time.
        if now >= slot.deadline_at:
            self.stop(slot, "deadline")
        if now >= slot.timeout_at:
            self.stop(slot, "timeout")
        if slot.grace_ends_at and self.server.begun[slot.number] == PROTECTED:
            slot.stopped_at = min(now, slot.grace_ends_at)  # Its time to stop begins after the grace.
        if slot.held and not _has_programs(process, slot, scan):
            self.finish(slot, slot.held)
        elif slot.held or now - slot.stopped_at > self.limits.grace_seconds:
            slot.is_hung = True

    def abandon(self, process: Process, hung: list[Slot], now: float) -> None:
        """Lets the hung handlers wait for the other jobs of their process, and then kills it."""
        self.retire(process)
        others = ", ".join(slot.id for slot in process.slots.values() if self.can_finish(process, slot, now))
        for slot in (slot for slot in hung if slot not in self.abandoned):
            plan = f"; it waits for {others}, and then process {process.pid} is killed" if others else ""
            log.warning("%s%s", _describe_hang(process, slot), plan)
        if not others:
            self.kill(process, "a handler does not stop")
        elif len(self.abandoned.union(hung)) > ABANDONED_MAX:
            self.kill(process, f"more than {ABANDONED_MAX} handlers do not stop")
        else:
            self.abandoned.update(hung)
            self.changed.notify_all()

    def can_finish(self, process: Process, slot: Slot, now: float) -> bool:
        if slot.is_hung or ((blocker := process.blocker_of(slot)) and blocker.is_hung):
            return False
        return bool(self.server.begun[slot.number]) or now - process.heard_at <= SILENT_SECONDS

    def kill(self, process: Process, why: str) -> None:
        if process.pid and not process.is_killed:
            log.warning("killing process %d with %s, because %s", process.pid, _jobs_of(process), why)
            process.is_killed = process.is_retiring = True
            process.was_silent = time.monotonic() - process.heard_at > SILENT_SECONDS
            system.kill_with_programs(process.pid)

    def kill_all(self, why: str) -> None:
        for process in self.processes:
            self.kill(process, why)

    # What the children and the fork server report

    def serve_channels(self) -> None:
        while True:
            ready = {key.data for key, _ in self.selector.select()}
            with self.changed:
                for process in [process for process in self.processes if process.channel in ready]:
                    process.channel.flush()
                    self.read(process)

    def read(self, process: Process) -> None:
        for line in process.channel.receive():
            self.receive(process, **json.loads(line))
        if not process.channel.is_open:
            process.is_retiring, process.kill_at = True, min(process.kill_at, time.monotonic() + EXIT_SECONDS)

    def receive(self, process: Process, updates: list[Any], blocker: int | None, must_retire: bool) -> None:
        is_new, process.heard_at, process.blocker = not process.heard_at, time.monotonic(), blocker
        scan = cache(system.processes)
        if must_retire and process.jobs and not process.is_retiring:
            self.retire(process)
        for number, verb, members, lines, is_stopped, is_logged in updates:
            slot = process.slots[number]
            if lines:
                slot.lines = (slot.lines + lines["log"])[-LOG_LINES_MAX:]
                slot.lines_logged = lines["log_offset"] + len(lines["log"])
            if verb == "progress":
                slot.progress = members
            elif verb == "pending":
                slot.pending = Outcome(**members)
            elif is_stopped and _has_programs(process, slot, scan):
                slot.held = Outcome(verb, members, is_logged)
            else:
                self.finish(slot, Outcome(verb, members, is_logged))
        if is_new and not process.is_retiring:
            process.kill_at, self.can_start = math.inf, True
            self.dispatch()
            self.changed.notify_all()

    def finish(self, slot: Slot, outcome: Outcome) -> None:
        slot.is_running = False
        if process := slot.process:
            del process.slots[slot.number]
            self.numbers.append(slot.number)
            self.abandoned.discard(slot)
            if process.is_retiring:
                self.retire(process)
        self.on_outcome(slot, outcome)

    def read_events(self) -> None:
        for event in self.server.events():
            with self.changed:
                pid = event["pid"] if event["event"] == "ended" else 0
                process = next(one for one in self.processes if one.pid == pid)
                if event["event"] == "started":
                    process.pid = event["pid"]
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

    def bury(self, process: Process, status: int) -> None:
        """The process is dead. Its last messages count, and its other jobs get their outcomes here."""
        self.processes.remove(process)
        process.is_retiring = True
        self.read(process)
        process.channel.close()
        end = "was killed" if process.is_killed else system.describe_exit(status)
        if not process.is_killed and (status or process.slots):
            log.error("process %d with %s %s", process.pid, _jobs_of(process), end)
        begun = [slot for slot in process.slots.values() if self.server.begun[slot.number]]
        for slot in list(process.slots.values()):
            if slot.held or slot not in begun:
                self.finish(slot, slot.held or _RELEASE)
                continue
            outcome = slot.pending or _outcome_after_death(slot, process, end, is_alone=len(begun) == 1)
            slot.is_suspect = outcome.verb == "fail"
            if slot.is_suspect and outcome.members["kind"] != "throttled" and not process.is_killed:
                self.errors.append(f"attempt {slot.claim['attempt']} of {slot.id} failed: {outcome.members['message']}")
            self.finish(slot, outcome)
        if not self.is_closed and (not process.heard_at or (status and not process.jobs)):
            self.postpone_starts()
        self.dispatch()
        self.changed.notify_all()


def _choose(slot: Slot, ready: list[Process], now: float) -> Process | None:
    if slot.runs_alone:
        return next((process for process in ready if not process.jobs), None)
    if len(ready) == 1:
        return ready[0]

    def load(process: Process) -> tuple[bool, int]:
        is_blocked = slot.rules.is_async and process.blocker is not None
        return is_blocked or now - process.heard_at > SILENT_SECONDS, len(process.slots)

    return min(ready, key=load, default=None)


def _has_programs(process: Process, slot: Slot, scan: Scan) -> bool:
    """Whether programs run that were started after the job."""
    return bool(system.programs(process.pid, scan(), time.monotonic() - slot.started_at))


def _describe_hang(process: Process, slot: Slot) -> str:
    if slot.held:
        return f"programs still run after the handler of {slot.id} has stopped"
    if blocker := process.blocker_of(slot):
        return f"the handler of {blocker.id} blocks the event loop, so {slot.id} cannot stop"
    return f"the handler of {slot.id} does not stop ({slot.reason})"


def _outcome_after_death(slot: Slot, process: Process, end: str, is_alone: bool) -> Outcome:
    """For a job that had begun. The server adds the rules for cancelled jobs and for at-most-once steps."""
    code, message = "crash", f"its process {end}"
    if process.is_killed and slot.reason == "timeout":
        code, message = "timeout", f"the attempt took longer than {timedelta(seconds=slot.rules.timeout_seconds)}, and {message}"
    if not slot.rules.description["repeatable"]:
        return failed("unsafe", code, f"{message}, and the job must not be repeated")
    if slot.reason == "deadline":
        return failed("permanent", "deadline", "the job did not finish before its deadline")
    if process.is_killed and slot.reason != "timeout":
        return _RELEASE
    # If the fault can be that of another job, this one uses no attempt. Next time it runs alone, and then we know.
    has_hung_itself = process.is_killed and not process.is_blocked_for(slot) and (is_alone or not process.was_silent)
    return failed("transient" if process.is_exclusive or has_hung_itself else "throttled", code, message)


def _jobs_of(process: Process) -> str:
    return ", ".join(slot.id for slot in process.slots.values()) or "no job"
