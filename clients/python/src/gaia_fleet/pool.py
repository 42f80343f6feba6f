"""The supervisor's view of its children: which one gets a job, when one is replaced or killed, and what its jobs come to.

    starting ──▶ accepting ──▶ retiring: no more jobs ──▶ exits when its jobs have ended
                                                     └──▶ killed when only handlers are left that do not stop

A job has an outcome only when its handler has ended or its process is dead. Each retiring child has a job or is about to
exit, so the slots bound the number of children.
"""

import json
import math
import pickle
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache
from queue import SimpleQueue
from typing import Any

from . import system
from .attempt import LOG_LINES_MAX, Outcome, Reason, failed
from .connection import log
from .forkserver import ForkServer

START_SECONDS = 60  # How long the hooks of a child can take to enter.
EXIT_SECONDS = 10  # How long they can take to leave.
RESTART_SECONDS = 1  # The pause after a child has failed to start.
SILENT_SECONDS = 1  # After this time without a message, a handler is taken to hold Python's global lock.
SUSPECTS_MAX = 10_000
_RELEASE = Outcome("release", {})
Scan = Callable[[], list[system.Process]]  # It reads /proc when it is first called.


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
        self.process: Process | None = None
        self.number = 0  # What it is called in messages to its process.
        self.started_at = self.reported_at = now
        self.deadline_at = math.inf if claim.get("deadline_ms") is None else now + claim["deadline_ms"] / 1000
        self.timeout_at = self.stopped_at = math.inf
        self.reason: Reason | None = None  # Why it must stop.
        self.held: Outcome | None = None  # The outcome of a handler that has stopped, while programs still run.
        self.is_hung = False
        self.progress: dict[str, Any] = {}
        self.sent_progress = self.progress
        self.lines: list[dict[str, str]] = []  # The last lines of its log, which the fleet does not have yet.
        self.lines_logged = 0

    def unsent_lines(self) -> dict[str, Any]:
        """The members `log` and `log_offset`. With the offset, a line that is sent twice is stored once."""
        return {"log": self.lines, "log_offset": self.lines_logged - len(self.lines)} if self.lines else {}

    def forget_lines(self, stored: int) -> None:
        self.lines = self.lines[max(len(self.lines) - (self.lines_logged - stored), 0) :]


@dataclass(eq=False)
class Process:
    channel: socket.socket
    kill_at: float
    orders: SimpleQueue[object] = field(default_factory=SimpleQueue)  # At most two for each job. None is the last.
    slots: dict[int, Slot] = field(default_factory=dict)
    pid: int = 0
    status: int = 0
    has_ended: threading.Event = field(default_factory=threading.Event)
    jobs: int = 0  # How many it has been given.
    heard_at: float = 0  # When its last message came. The first one says that it is ready.
    blocker: int | None = None  # The number of the slot that blocks its event loop.
    is_retiring: bool = False
    is_exclusive: bool = False  # It runs one job in its life.
    is_killed: bool = False
    was_silent: bool = False

    def is_blocked_for(self, slot: Slot) -> bool:
        return slot.rules.is_async and self.blocker not in (None, slot.number)


class Pool:
    """Call its methods with `changed` held."""

    def __init__(self, server: ForkServer, limits: Limits) -> None:
        self.server, self.limits = server, limits
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.on_outcome: Callable[[Slot, Outcome], None] = lambda slot, outcome: None
        self.epoch: tuple[object, ...] = ()  # What a child needs for the requests of its handlers.
        self.processes: list[Process] = []
        self.waiting: list[Slot] = []  # For a process.
        self.numbers = list(range(limits.slots))
        self.suspects: dict[str, None] = {}  # The jobs that were in a crash or have hung, oldest first. They run alone.
        self.errors: deque[str] = deque(maxlen=100)  # A child logs these, because only it has the application's logging.
        self.can_start = self.is_draining = self.is_closed = self.is_broken = False
        self.restart_at = 0.0
        self.swept_at = time.monotonic()
        system.start_thread(self.read_events)

    @property
    def running(self) -> int:
        return len(self.waiting) + self.limits.slots - len(self.numbers)

    # Giving out jobs

    def start(self, slots: list[Slot]) -> None:
        self.waiting += slots
        self.dispatch()

    def dispatch(self) -> None:
        """Gives the waiting jobs to children, and starts children as needed."""
        self.check_memory()
        now, batches = time.monotonic(), dict[Process, dict[int, object]]()
        ready = [process for process in self.processes if process.heard_at and not process.is_retiring]
        while ready and self.errors:
            ready[0].orders.put(("log", self.errors.popleft()))
        waiting, self.waiting = sorted(self.waiting, key=self.runs_alone, reverse=True), []
        for slot in waiting:
            if not (process := self.choose(slot, ready, now)):
                self.waiting.append(slot)
                continue
            slot.process, slot.number = process, self.numbers.pop()
            slot.started_at, slot.timeout_at = now, now + slot.rules.timeout_seconds
            self.server.begun[slot.number] = False
            batches.setdefault(process, {})[slot.number] = slot.claim
            process.slots[slot.number] = slot
            process.jobs += 1
            process.is_exclusive = self.runs_alone(slot)
            if process.is_exclusive or process.jobs >= self.limits.jobs_per_process:
                self.retire(process)
                ready.remove(process)
        for process, claims in batches.items():
            process.orders.put(("start", *self.epoch, claims))
        self.resize(now)

    def runs_alone(self, slot: Slot) -> bool:
        return self.limits.jobs_per_process == 1 or slot.id in self.suspects

    def choose(self, slot: Slot, ready: list[Process], now: float) -> Process | None:
        if self.runs_alone(slot):
            return next((process for process in ready if not process.jobs), None)
        if len(ready) == 1:
            return ready[0]

        def load(process: Process) -> tuple[bool, int]:
            is_blocked = slot.rules.is_async and process.blocker is not None
            return is_blocked or now - process.heard_at > SILENT_SECONDS, len(process.slots)

        return min(ready, key=load, default=None)

    def resize(self, now: float) -> None:
        wanted = 0 if self.is_closed else self.limits.processes + sum(map(self.runs_alone, self.waiting))
        accepting = [process for process in self.processes if not process.is_retiring]
        for process in accepting[wanted:]:
            self.retire(process)
        room = self.limits.slots + 2 * self.limits.processes - len(self.processes)
        for _ in range(min(wanted - len(accepting), room) if now >= self.restart_at else 0):
            process = Process(self.server.fork(), kill_at=now + START_SECONDS)
            if self.is_draining:
                process.orders.put(("drain",))
            self.processes.append(process)
            system.start_thread(self.read, process)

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
            process.orders.put(None)
            process.kill_at = min(process.kill_at, time.monotonic() + EXIT_SECONDS)

    def drain(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            for process in self.processes:
                process.orders.put(("drain",))

    def close(self) -> bool:
        """Returns whether all children have ended."""
        self.is_closed = True
        self.dispatch()
        if not self.changed.wait_for(lambda: not self.processes, EXIT_SECONDS):
            self.kill_all("it has not exited in time")
        return self.changed.wait_for(lambda: not self.processes, EXIT_SECONDS)

    # Stopping handlers

    def stop(self, slot: Slot, reason: Reason) -> None:
        """Asks the handler to stop. The first reason counts."""
        if slot.is_running and not slot.reason:
            slot.reason, slot.stopped_at = reason, time.monotonic()
            if slot.process:
                slot.process.orders.put(("stop", slot.number, reason))
            else:
                self.waiting.remove(slot)
                self.finish(slot, _RELEASE)

    def sweep(self) -> None:
        """Checks all time limits."""
        now, scan = time.monotonic(), cache(system.processes)
        for process in self.processes:
            for slot in list(process.slots.values()):
                self.check_job(process, slot, now, scan)
            if any(slot.is_hung for slot in process.slots.values()):
                self.retire(process)
                if not any(self.can_finish(process, slot, now) for slot in process.slots.values()):
                    self.kill(process, "a handler does not stop")
            if now >= process.kill_at and process.slots and not process.has_ended.is_set():
                log.error("killing process %d, because a handler has closed its socket, for example with os.exec", process.pid)
                process.kill_at = math.inf
                system.kill_with_programs(process.pid)  # Without `is_killed`, this counts as a crash.
            elif now >= process.kill_at:
                self.kill(process, "it has not exited in time" if process.heard_at else "it has not started in time")
        self.swept_at = now
        self.dispatch()

    def check_job(self, process: Process, slot: Slot, now: float, scan: Scan) -> None:
        blocker = process.slots.get(process.blocker) if process.blocker is not None and process.is_blocked_for(slot) else None
        if blocker:
            slot.timeout_at += now - self.swept_at  # The fault of another job does not use its time.
        if now >= min(slot.deadline_at, slot.timeout_at):
            self.stop(slot, "deadline" if now >= slot.deadline_at else "timeout")
        if slot.held and not system.programs(process.pid, scan(), time.monotonic() - slot.started_at):
            self.finish(slot, slot.held)
        elif not slot.is_hung and (slot.held or now - slot.stopped_at > self.limits.grace_seconds):
            slot.is_hung = True
            if slot.held:
                problem = f"programs still run after the handler of {slot.id} has stopped"
            elif blocker:
                problem = f"the handler of {blocker.id} blocks the event loop, so {slot.id} cannot stop"
            else:
                problem = f"the handler of {slot.id} does not stop ({slot.reason})"
            log.warning("%s; process %d will be killed when its other jobs have ended", problem, process.pid)

    def can_finish(self, process: Process, slot: Slot, now: float) -> bool:
        if process.is_blocked_for(slot) and any(one.is_hung and one.number == process.blocker for one in process.slots.values()):
            return False
        return not slot.is_hung and bool(self.server.begun[slot.number] or now - process.heard_at <= SILENT_SECONDS)

    def kill(self, process: Process, why: str) -> None:
        if process.pid and not process.has_ended.is_set() and not process.is_killed:
            log.warning("killing process %d with %s, because %s", process.pid, _jobs_of(process), why)
            process.is_killed = process.is_retiring = True
            process.was_silent = time.monotonic() - process.heard_at > SILENT_SECONDS
            system.kill_with_programs(process.pid)

    def kill_all(self, why: str) -> None:
        for process in self.processes:
            self.kill(process, why)

    # Outcomes

    def finish(self, slot: Slot, outcome: Outcome) -> None:
        slot.is_running = False
        if process := slot.process:
            del process.slots[slot.number]
            self.numbers.append(slot.number)
            if process.is_retiring:
                self.retire(process)
        self.on_outcome(slot, outcome)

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
            elif is_stopped and system.programs(process.pid, scan(), time.monotonic() - slot.started_at):
                slot.held, slot.is_hung = Outcome(verb, members, is_logged), False
            else:
                self.finish(slot, Outcome(verb, members, is_logged))
        if is_new and not process.is_retiring:
            process.kill_at, self.can_start = math.inf, True
            self.dispatch()
            self.changed.notify_all()

    def bury(self, process: Process) -> None:
        """The process is dead, and all its messages are read."""
        self.processes.remove(process)
        end = "was killed" if process.is_killed else system.describe_exit(process.status)
        if not process.is_killed and (process.status or process.slots):
            log.error("process %d with %s %s", process.pid, _jobs_of(process), end)
        begun = [slot for slot in process.slots.values() if self.server.begun[slot.number]]
        for slot in list(process.slots.values()):
            if slot.held or slot not in begun:
                self.finish(slot, slot.held or _RELEASE)
                continue
            outcome = _outcome_after_death(slot, process, end, is_alone=len(begun) == 1)
            if outcome.verb == "fail":
                self.suspects[slot.id] = None
                if len(self.suspects) > SUSPECTS_MAX:
                    del self.suspects[next(iter(self.suspects))]
                if outcome.members["kind"] != "throttled" and not process.is_killed:
                    self.errors.append(f"attempt {slot.claim['attempt']} of {slot.id} failed: {outcome.members['message']}")
            self.finish(slot, outcome)
        if not process.heard_at or (process.status and not process.jobs):
            self.restart_at = time.monotonic() + RESTART_SECONDS
            self.can_start = any(other.heard_at and not other.is_retiring for other in self.processes)
            for slot in [] if self.can_start else list(self.waiting):
                self.stop(slot, "handed-back")
        self.dispatch()
        self.changed.notify_all()

    # Threads. A child can stop reading at any time, so each has its own writer.

    def read_events(self) -> None:
        for event in self.server.events():
            with self.changed:
                pid = event["pid"] if event["event"] == "ended" else 0
                process = next(one for one in self.processes if one.pid == pid and not one.has_ended.is_set())
                if event["event"] == "started":
                    process.pid = event["pid"]
                elif event["event"] == "failed":
                    log.error("cannot start a process, and will try again: %s", event["error"])
                    self.note_end(process, 0)
                else:
                    process.is_killed |= event["is_for_lease"]
                    self.note_end(process, event["status"])
                self.changed.notify_all()
        with self.changed:
            self.is_closed = self.is_broken = True
            self.kill_all("the fork server has died")
            for process in self.processes:
                self.note_end(process, -9)
            self.changed.notify_all()

    def note_end(self, process: Process, status: int) -> None:
        process.status, process.is_retiring = status, True
        process.has_ended.set()
        with suppress(OSError):  # A program can have inherited the other end, and then the reader would wait for that.
            process.channel.shutdown(socket.SHUT_RDWR)

    def read(self, process: Process) -> None:
        writer = system.start_thread(_write, process)
        with suppress(ConnectionError), process.channel.makefile("rb") as lines:
            for line in lines:
                if line.endswith(b"\n"):  # Otherwise it has died while it wrote.
                    message = json.loads(line)
                    with self.changed:
                        self.receive(process, **message)
        with self.changed:
            process.is_retiring, process.kill_at = True, min(process.kill_at, time.monotonic() + EXIT_SECONDS)
        process.has_ended.wait()
        process.orders.put(None)
        writer.join()
        with self.changed:
            process.channel.close()
            self.bury(process)


def _write(process: Process) -> None:
    with suppress(OSError):  # The child has ended, which its reader notices.
        while order := process.orders.get():
            process.channel.sendall(pickle.dumps(order))
        process.channel.shutdown(socket.SHUT_WR)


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
