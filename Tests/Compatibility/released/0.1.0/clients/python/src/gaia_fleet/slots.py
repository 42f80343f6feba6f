"""What the supervisor knows about each job and each child, and what a job comes to if its child dies."""

import json
import math
import time
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from . import system
from .attempt import Outcome, Reason, failed

SUSPECT_NOTE = "marked for a process of its own, because a process that ran it crashed or was killed"
"""For people, it begins the progress note of a job that may have caused a crash or a hang. Workers read `suspect`."""
SILENT_SECONDS = 1  # After this time without a message, a handler is taken to hold Python's global lock.
NOT_BEGUN = Outcome("release", {"begun": False})  # The fleet then undoes the claim, so the job keeps its place and its time.


@dataclass(frozen=True)
class Rules:
    """What the supervisor knows about a type."""

    description: dict[str, Any]
    is_async: bool
    timeout_seconds: float

    @property
    def fingerprint(self) -> object:
        """It is the same in each import of the same code."""
        return self.is_async, _canonical(self.description | {"summary": None})


def _canonical(value: Any, key: str = "") -> Any:
    """A default can be the time of the import, and an enum can come from a set."""
    if isinstance(value, dict):
        return {name: _canonical(one, name) for name, one in value.items() if name != "default" or key == "properties"}
    if isinstance(value, list):
        return sorted(map(json.dumps, value)) if key == "enum" else list(map(_canonical, value))
    return value


class Slot:
    """A job of this worker, from its claim until its outcome is written."""

    def __init__(self, claim: dict[str, Any], rules: Rules, now: float) -> None:
        self.claim, self.rules, self.id = claim, rules, claim["id"]
        self.identity = {"id": claim["id"], "token": claim["token"]}
        self.is_running = True
        progress = claim.get("progress") or {}
        self.runs_alone = progress.get("suspect") is True
        self.in_main_thread = False  # It is a plain job, and then it runs alone too.
        self.old_note = (progress.get("note") or "").removeprefix(f"{SUSPECT_NOTE}.").strip()
        self.is_suspect = False  # The fleet must learn that before its outcome is written.
        self.process: Process | None = None
        self.number = 0  # What it is called in messages to its process.
        self.claimed_at = self.started_at = self.reported_at = now
        self.deadline_at = math.inf if claim.get("deadline_ms") is None else now + claim["deadline_ms"] / 1000
        self.timeout_at = self.stopped_at = math.inf
        self.reason: Reason | None = None  # Why it must stop.
        self.grace_ends_at = 0.0  # Until then, a step with an undo can delay that.
        self.pending: Outcome | None = None  # That of a handler whose threads or tasks still run. It counts after a kill.
        self.is_hung = False
        self.is_held_up = False  # The database has turned its outcome away, so the worker needs another slot.
        self.progress: dict[str, Any] = {}
        self.sent_progress = self.progress
        self.lines: list[dict[str, Any]] = []  # The last lines of its log, which the fleet does not have yet.
        self.lines_logged = 0

    def start_clock(self, now: float) -> None:
        self.started_at, self.timeout_at = now, now + self.rules.timeout_seconds

    def unsent_lines(self) -> dict[str, Any]:
        """The members `log` and `log_offset`. With the offset, a line that is sent twice is stored once."""
        return {"log": self.lines, "log_offset": self.lines_logged - len(self.lines)} if self.lines else {}

    def forget_lines(self, stored: int) -> None:
        self.lines = self.lines[max(len(self.lines) - (self.lines_logged - stored), 0) :]


@dataclass(eq=False)
class Process:
    channel: system.Channel  # It gets a few orders for each job.
    tickets: system.Tickets
    kill_at: float
    created_at: float = field(default_factory=time.monotonic)
    slots: dict[int, Slot] = field(default_factory=dict)  # In the order in which they begin.
    pid: int = 0  # Until the fork server has answered.
    jobs: int = 0  # How many it has been given.
    heard_at: float = 0  # When its last message came, once it is ready.
    notices: int = 0  # How often the log has said that it is still starting.
    blocker: int | None = None  # The number of the slot that blocks its event loop.
    bytes_at_start: int = 0
    is_measured: bool = True  # No job has ended since its memory was checked.
    has_imported: bool = False
    is_retiring: bool = False
    is_killed: bool = False
    was_silent: bool = False

    @property
    def first(self) -> Slot | None:
        return next(iter(self.slots.values()), None)

    @property
    def is_shared(self) -> bool:
        """Whether it has jobs that can have neighbours."""
        return (first := self.first) is not None and not first.runs_alone

    @property
    def queued(self) -> int:
        """How many jobs wait for its main thread."""
        return len(self.slots) - 1 if self.slots and not self.is_shared else 0

    @property
    def job_names(self) -> str:
        return ", ".join(slot.id for slot in self.slots.values()) or "no job"

    def is_blocked_for(self, slot: Slot) -> bool:
        return slot.rules.is_async and self.blocker not in (None, slot.number)

    def blocker_of(self, slot: Slot) -> Slot | None:
        return self.slots.get(self.blocker) if self.blocker is not None and self.is_blocked_for(slot) else None

    def describe_hang(self, slot: Slot) -> str:
        if blocker := self.blocker_of(slot):
            return f"the handler of {blocker.id} blocks the event loop, so {slot.id} cannot stop"
        return f"the handler of {slot.id} does not stop ({slot.reason})"

    def outcome_after_death(self, slot: Slot, end: str, is_alone: bool) -> Outcome:
        """For a job that had begun. The server adds the rules for cancelled jobs and for at-most-once steps."""
        code, message = "crash", f"its process {end}"
        if self.is_killed and slot.reason == "timeout":
            limit = timedelta(seconds=slot.rules.timeout_seconds)
            code, message = "timeout", f"the attempt took longer than {limit}, and {message}"
        if not slot.rules.description["repeatable"]:
            return failed("unsafe", code, f"{message}, and the job must not be repeated")
        if slot.reason == "deadline":
            return failed("permanent", "deadline", "the job did not finish before its deadline")
        if self.is_killed and slot.reason != "timeout":
            return Outcome("release", {})
        # If the fault can be that of another job, this one uses no attempt. Next time it runs alone, and then we know.
        has_hung_itself = self.is_killed and not self.is_blocked_for(slot) and (is_alone or not self.was_silent)
        return failed("transient" if slot.runs_alone or has_hung_itself else "throttled", code, message)
