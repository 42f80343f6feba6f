"""The steps of one job in memory. For `testing`, this answers the actions of the verb `step` as the fleet's ledger does."""

import os
from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from .connection import to_json
from .errors import StepError
from .record import DONE, UNDO, Step

STEP_BYTES_MAX = 32 << 20  # The results of all steps of a job.


def excess(output: Any) -> str | None:
    """Says why the output of a job or a step is too large, if it is."""
    size, limit = len(to_json(output)), int(os.environ.get("GAIA_LIMITS_OUTPUT_BYTES") or 1 << 20)
    return f"it has {size} bytes, and the limit is {limit} (limits.output_bytes)" if size > limit else None


@dataclass
class Clock:
    """The time since the start of the test's job. Its children share it."""

    now: timedelta = timedelta(0)
    start: datetime = field(default_factory=lambda: datetime.now(UTC))


@dataclass(eq=False)
class SentSignal:
    name: str
    payload: Any
    at: timedelta
    read_by: str | None = None


@dataclass(eq=False)
class Row:
    name: str
    kind: str
    number: int
    state: str = "again"
    output: Any = None
    error: dict[str, Any] | None = None
    undo: str | None = None
    within: str | None = None
    is_repeatable: bool = True
    is_in_doubt: bool = False
    is_skipped: bool = False
    failures: int = 0
    signal: str | None = None
    until: timedelta | None = None
    ended_at: timedelta | None = None
    call: dict[str, Any] | None = None  # The document of the child.
    child: Any = None  # That job, once it has begun.
    group: str | None = None  # The group that has withdrawn it.
    is_raced: bool = False
    rows_when_awaited: int = 0  # How many rows the job had when an attempt last ended with this wait open.


class Table:
    """`on_end` hears of each step and wait that ends."""

    def __init__(self, clock: Clock, signals: Sequence[SentSignal], attempts_max: int, on_end: Callable[[Row], None]) -> None:
        self.clock, self.signals, self.attempts_max, self.on_end = clock, signals, attempts_max, on_end
        self.rows: dict[str, Row] = {}
        self.must_run_again = False  # `resume` has reopened waits.
        self._bytes = 0

    def having(self, *states: str) -> list[Row]:
        return [row for row in self.rows.values() if row.state in states]

    def is_outstanding(self, row: Row) -> bool:
        undo = self.rows.get(UNDO + row.name)
        return bool(row.undo) and row.state in DONE and not row.is_skipped and not (undo and undo.state in DONE)

    def _is_guarded(self, row: Row) -> bool:
        outer = self.rows.get(row.within or "")
        if (
            row.is_skipped
            or row.state in ("withdrawn", "again")
            or row.name.startswith(UNDO)
            or (outer and outer.ended_at is not None)
        ):
            return False
        if row.kind == "step":
            return (
                (row.is_in_doubt and bool(row.undo)) or self.is_outstanding(row) or (row.state in DONE and not row.is_repeatable)
            )
        is_unanswered = row.kind in ("signal", "call") and row.rows_when_awaited == len(self.rows)
        is_open = row.state == "waiting" or is_unanswered or (row.state == "failed" and row.is_in_doubt)
        return row.kind not in ("all", "first") and (is_open or self.is_outstanding(row))

    def document(self, row: Row) -> Step:
        step: Step = {"state": row.state, "kind": row.kind, "number": row.number}
        if row.state == "succeeded" or row.kind in ("all", "first"):
            step["output"] = deepcopy(row.output)
        elif row.error:
            step["error"] = dict(row.error)
        optional = {"undo": row.undo, "within": row.within, "failures": row.failures, "skipped": row.is_skipped}
        return step | {name: value for name, value in (optional | {"guarded": self._is_guarded(row)}).items() if value}

    def documents(self) -> dict[str, Step]:
        return {name: self.document(row) for name, row in self.rows.items()}

    def end(self, row: Row, state: str, output: Any = None, error: dict[str, Any] | None = None) -> None:
        row.state, row.output, row.error, row.ended_at = state, output, error, self.clock.now
        row.is_in_doubt &= state not in DONE
        self.on_end(row)

    def end_without_result(self, row: Row, reason: str) -> None:
        message = f"the step '{row.name}' is done, but its result was not stored: {reason}"
        self.end(row, "unstorable", error={"code": "step.unstorable", "message": message, "cause": {"message": reason}})

    def withdraw(self, row: Row, group: str | None) -> None:
        """A signal that the wait has read is there for the next one."""
        row.state, row.group, row.ended_at = "withdrawn", group, None
        for signal in self.signals:
            if signal.read_by == row.name:
                signal.read_by = None

    # Waits

    def _signal_for(self, row: Row) -> SentSignal | None:
        return next((one for one in self.signals if one.name == row.signal and one.read_by is None), None)

    def due_at(self, row: Row) -> timedelta | None:
        signal = self._signal_for(row)
        return min((at for at in (signal.at if signal else None, row.until) if at is not None), default=None)

    def end_if_due(self, row: Row) -> bool:
        if (at := self.due_at(row)) is None or at > self.clock.now:
            return False
        if (signal := self._signal_for(row)) and signal.at == at:
            signal.read_by = row.name
            self.end(row, "succeeded", signal.payload)
        elif row.kind == "sleep":
            self.end(row, "succeeded")
        else:
            self.end(row, "timed-out", error={"code": "signal.timed-out", "message": f"no signal came for '{row.name}'"})
        row.ended_at = at
        return True

    # Actions

    def write(self, body: dict[str, Any], is_held: bool) -> Step:
        """A wait that `is_held` does not end."""
        action, name = body["action"], body["name"]
        flaw = self._count(name, body) if action == "record" else None
        until = datetime.fromisoformat(body["until"]) - self.clock.start if "until" in body else None
        if until is not None and until - self.clock.now > timedelta(days=3660):
            raise StepError("step.invalid", f"the step '{name}' needs a time that is at most 10 years from now")
        kind = {"stop": "all", "sleep": "sleep", "signal": "signal", "call": "call", "first": "first"}.get(action, "step")
        row = self.rows.get(name) or Row(name, kind, max((one.number for one in self.rows.values()), default=0) + 1)
        self.rows[name] = row
        row.undo, row.within = body.get("undo", row.undo), body.get("within", row.within)
        match action:
            case "start":
                row.is_repeatable = body.get("repeatable", False)
                row.state = "running" if row.is_repeatable else "started"
            case "record" if flaw is not None:
                self.end_without_result(row, flaw)
            case "record":
                self.end(row, "succeeded", body["output"])
            case "forget":
                row.state = "again"
                return {"state": "forgotten"}
            case "fail":
                self._fail(row, body)
            case "skip":
                row.is_skipped = True
                if row.state == "waiting":
                    self.withdraw(row, None)
            case "sleep" | "signal" | "call" if row.state == "again":
                ms = body.get("for_ms", body.get("within_ms"))
                row.state, row.signal, row.call = "waiting", body.get("signal"), body.get("job")
                row.until = until if ms is None else self.clock.now + timedelta(milliseconds=ms)
                if not is_held:
                    self.end_if_due(row)
            case "stop":
                row.output = {"branch": body["branch"]}
                names = set(body["steps"])
                self._close_group(row, [one for one in self.having("waiting", "retrying") if one.name in names])
            case "resume":
                for one in [one for one in self.rows.values() if one.group == name]:
                    one.state, one.group, one.child = "again", None, None
                del self.rows[name]
                self.must_run_again = True
                return {"state": "waiting"}
            case "first":
                self._pick(row, [self.rows[one] for one in body["steps"]])
        return self.document(row)

    def _count(self, name: str, body: dict[str, Any]) -> str | None:
        """Returns why the result cannot be stored, if that is so."""
        if "output_error" in body:
            return str(body["output_error"])
        if flaw := excess(output := body["output"]):
            return flaw
        total = self._bytes + len(to_json(output))
        has_begun = name in self.rows and self.rows[name].state in ("started", "running")
        if output is not None and total > STEP_BYTES_MAX * (2 if has_begun else 1):  # A step that has begun gets more room.
            return f"it exceeds the limit of {STEP_BYTES_MAX} bytes for the results of a job"
        self._bytes = total
        return None

    def _fail(self, row: Row, body: dict[str, Any]) -> None:
        row.error, row.failures = {name: body[name] for name in ("kind", "code", "message")}, row.failures + 1
        is_permanent, had_no_effect = body["kind"] == "permanent", body["had_no_effect"]
        row.is_in_doubt = not had_no_effect or (row.is_in_doubt and not is_permanent)
        if body["kind"] == "unsafe" or not (had_no_effect or (row.is_repeatable and body["is_job_repeatable"])):
            row.state = "started"
        elif is_permanent or row.failures >= body.get("attempts", self.attempts_max):
            self.end(row, "failed", error=row.error)
        else:
            row.state = "retrying"

    def _pick(self, group: Row, waits: list[Row]) -> None:
        for row in waits:
            row.is_raced = True
        over = [(row.ended_at, index) for index, row in enumerate(waits) if row.ended_at is not None]
        if group.output is None and not over:
            group.state = "waiting"
            return
        group.output = group.output or {"branch": min(over)[1]}
        losers = [row for row in waits if row is not waits[group.output["branch"]]]
        self._close_group(group, [row for row in losers if row.kind != "call" or row.state == "waiting"])

    def _close_group(self, group: Row, waits: list[Row]) -> None:
        """The group ends when the children of its withdrawn calls have ended."""
        for row in waits:
            self.withdraw(row, group.name)
        if any(row.group == group.name and row.child and not row.child.is_finished for row in self.rows.values()):
            group.state = "waiting"
        elif group.state != "succeeded":
            self.end(group, "succeeded", group.output)
