"""The state of one run of a handler: its requests, its log, and the outcome that an error means."""

import logging
import os
import re
import threading
import traceback
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, partial
from typing import Any, ClassVar, Literal, Self, get_args
from weakref import WeakSet

from . import values
from .connection import OwnThread, in_thread, log, to_json
from .definitions import Definition
from .enqueued import EnqueuedJobs
from .errors import Busy, Cancelled, Failure, FleetError, Snooze, StepError, StepFailed, Stopped, Suspended
from .options import milliseconds
from .record import Record

Reason = Literal["cancelled", "timeout", "deadline", "handed-back", "lost"]
REASONS: tuple[Reason, ...] = get_args(Reason)
Request = Callable[["Attempt", str, dict[str, Any], int], Any]
"""Sends a verb with its members for an attempt. The server can wait for the given seconds."""

STEP_GRACE_SECONDS = 5.0  # How long a step with an undo can go on after one of the GRACEFUL reasons. Swift has the same.
GRACEFUL = ("cancelled", "deadline")
PROTECTED = 2  # In the memory that says which jobs have begun: this one is in a step with an undo.
LOG_LINES_MAX = 500
LOG_LINE_BYTES_MAX = 2000
TRACEBACK_MAX = 8000  # The fleet keeps this many characters.
PAUSE_MAX = timedelta(days=1)
current: ContextVar["Attempt | None"] = ContextVar("attempt", default=None)
_in_worker = threading.Event()


def mark_worker_process() -> None:
    _in_worker.set()


def is_in_handler() -> bool:
    """A thread that a handler starts has no context. So all code in a worker's process counts."""
    return _in_worker.is_set() or running() is not None


@dataclass(frozen=True)
class Outcome:
    verb: Literal["complete", "fail", "snooze", "suspend", "release"]
    members: dict[str, Any]
    is_logged: bool = False  # An error in the log says that the job has ended.


def failed(kind: str, code: str, message: str, **members: Any) -> Outcome:
    return Outcome("fail", {"kind": text(kind), "code": text(code), "message": message[:2000], **members})


@dataclass(frozen=True)
class Unstorable:
    """A handler returns this if it has found out itself that its value is not JSON data."""

    reason: str


def result_members(kind: Any, value: Any, place: str) -> tuple[dict[str, Any], BaseException | None]:
    """What a handler or a step has returned, as `output`, or else `output_error` and the exception behind it, for the log.

    Its work is done, so this never fails.
    """
    if isinstance(value, Unstorable):
        return {"output_error": value.reason[:1000]}, None
    try:
        return {"output": values.encode_result(kind, value, place)}, None
    except BaseException as error:  # Serializers can raise anything.
        return {"output_error": text(error)[:1000]}, error


def text(value: object) -> str:
    """The value comes from a handler, so it can have any type, and its `__str__` can fail."""
    try:
        return value if isinstance(value, str) else str(value)
    except BaseException:
        texts = [one for one in value.args if type(one) is str] if isinstance(value, BaseException) else []
        return " ".join([f"<unprintable {type(value).__name__}>", *texts])


def traceback_of(error: BaseException) -> str:
    """The end of the traceback, with the causes of the error. A long message must not crowd out the frames."""
    try:
        parts = traceback.format_exception(error)
    except BaseException:  # It reads attributes of the error, and these can raise anything.
        parts = [*traceback.format_tb(error.__traceback__), f"{type(error).__name__}: {text(error)}\n"]
    return "".join(part if len(part) <= 2000 else part[:2000] + "…\n" for part in parts)[-TRACEBACK_MAX:]


def _keep_loggable(record: logging.LogRecord) -> bool:
    """If `logging` cannot format an error, it raises that of the formatting, and the attempt would have no outcome."""
    if record.exc_info and (error := record.exc_info[1]) is not None:
        try:
            traceback.TracebackException.from_exception(error, lookup_lines=False)
        except BaseException:
            record.exc_info, record.exc_text = None, traceback_of(error)
    return True


log.addFilter(_keep_loggable)


def describe(error: BaseException) -> tuple[str, str, str]:
    """The kind, the code and the message of an error."""
    kind = error.kind if isinstance(error, Failure) else "permanent" if isinstance(error, StepError) else "transient"
    return kind, error.code if isinstance(error, Failure | StepError) else type(error).__name__, text(error) or "no message"


def is_postponement(error: BaseException) -> bool:
    """Whether the error only says that the work must be done later."""
    return isinstance(error, Snooze | Busy) or (isinstance(error, Failure) and error.kind == "throttled")


def cause_of(error: BaseException) -> BaseException:
    """Picks the error that counts from those of a task group: an unsafe one, any other failure, a wait, or the cancellation."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    return min(
        map(cause_of, error.exceptions),
        key=lambda one: (
            not (isinstance(one, Failure) and one.kind == "unsafe"),
            isinstance(one, Cancelled),
            isinstance(one, Suspended),
            isinstance(one, Failure | Snooze),
        ),
    )


class Attempt:
    # Most jobs have no steps, and this state costs as much as a short job. So it is made when the handler needs it.
    steps: Any = None  # A Steps. Its module imports this one.
    _record: Record | None = None
    _tasks: WeakSet[Any] | None = None
    owner: object = None  # The task or thread of the handler, once that has begun.
    job: Any = None  # Its Job or PlainJob, while it runs.
    returned: tuple[Any] | None = None  # What the handler has returned, once it has.
    in_main_thread: ClassVar["Attempt | None"] = None  # The plain handler that has this process to itself.
    earlier_threads: Sequence[threading.Thread] = ()  # For such a handler: those that it has not started.

    def __init__(self, claim: dict[str, Any], definition: Definition, request: Request, draining: threading.Event) -> None:
        self.claim, self.definition, self.draining, self._request = claim, definition, draining, request
        self.identity = {"id": claim["id"], "token": claim["token"]}
        self.stopped: futures.Future[Reason] = futures.Future()
        self.unrecorded_steps: set[str] = set()  # Their bodies have begun, and the ledger does not have their ends.
        self.has_ended = False
        self.process = os.getpid()
        self.sends: dict[bytes, int] = {}  # For keys.py: the jobs that it has made outside of branches and steps.
        self.step_errors: dict[str, BaseException] = {}  # What the steps that have failed for good in this attempt have raised.
        self.grace_seconds = 2.0  # How long a handler that must stop still waits for the record of a step.
        self.step_grace_seconds = STEP_GRACE_SECONDS
        self.deferred: Reason | None = None  # Why it must stop, if steps with an undo have delayed that.
        self.on_protection: Callable[[bool], None] = lambda _: None  # Learns whether such steps are in progress.
        self.is_rehearsal = False  # No real job has this outcome.
        self._protected_steps = 0
        self.error: BaseException | None = None
        self.progress: dict[str, Any] = {}
        self._lock = threading.Lock()
        self._enqueued: EnqueuedJobs | None = None
        self._lines: deque[dict[str, Any]] = deque(maxlen=LOG_LINES_MAX)
        self._lines_logged = 0

    @property
    def record(self) -> Record:
        if self._record is None:
            with self._lock:
                self._record = self._record or Record(self.claim["steps"])
        return self._record

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier attempt has gone further: the code is outside of steps, and recorded ones lie ahead."""
        if not self.claim["steps"] or (self.steps and self.steps.branches.here().step is not None):
            return False
        return self.claim.get("undo_reason") is not None or not self.record.has_caught_up

    @property
    def tasks(self) -> WeakSet[Any]:
        """Those that the handler has started outside branches and steps."""
        if self._tasks is None:
            self._tasks = WeakSet()
        return self._tasks

    def step_key(self, name: str) -> str:
        """The idempotency key of the step that has this name in the ledger."""
        return str(self.claim["step_keys"].get(name, f"{self.claim['id']}/{name}{self.claim.get('step_key_suffix', '')}"))

    def keep(self, steps: Any) -> Any:
        """Several threads can come to their first step at once. They all get the same object."""
        with self._lock:
            self.steps = self.steps or steps
            return self.steps

    def stop(self, reason: Reason) -> None:
        """Asks the handler to stop. The first reason counts.

        After a cancel or a deadline, the steps with an undo first get a grace to end, because an undo needs their results.
        """
        with self._lock:
            if reason not in GRACEFUL or not self._protected_steps or not self.step_grace_seconds:
                self._stop_now(reason)
            elif not self.deferred and not self.stopped.done():
                self.deferred = reason
                try:
                    OwnThread(target=self._end_grace, args=[reason], daemon=True).start()
                except RuntimeError:  # Without a thread, nothing would limit the grace.
                    self._stop_now(reason)

    def _end_grace(self, reason: Reason) -> None:
        futures.wait([self.stopped], self.step_grace_seconds)
        with self._lock:
            self._stop_now(reason)

    def _stop_now(self, reason: Reason) -> None:
        if not self.stopped.done():
            self.stopped.set_result(self.deferred or reason)

    @contextmanager
    def protection(self) -> Iterator[None]:
        """Surrounds a step with an undo."""
        with self._lock:
            self._protected_steps += 1
            self.on_protection(True)
        try:
            yield
        finally:
            with self._lock:
                self._protected_steps -= 1
                self.on_protection(self._protected_steps > 0)
                if self.deferred and not self._protected_steps:
                    self._stop_now(self.deferred)

    def check(self) -> None:
        if self.stopped.done() or self.has_ended:
            raise Stopped(self.stopped.result() if self.stopped.done() else "the attempt has ended")

    def send(self, verb: str, members: dict[str, Any], *, wait: int = 0, has_grace: bool = False) -> Any:
        """Sends a request of the handler. If the handler must stop, this raises Stopped, at once or after a grace period."""
        if not has_grace:
            self.check()
        answer = in_thread(lambda: self._request(self, verb, self.identity | members, wait))
        futures.wait([answer, self.stopped], return_when=futures.FIRST_COMPLETED)
        if not futures.wait([answer], self.grace_seconds if has_grace else 0).done:
            raise Stopped(self.stopped.result())
        try:
            return answer.result()
        except FleetError as error:
            if error.code in ("stale_token", "stale_epoch", "unknown_worker"):
                self.stop("lost")
            self.check()
            if error.status in (413, 422) or error.code == "key_conflict":
                raise StepError(error.code, error.detail) from error
            raise

    def enqueue(self, members: dict[str, Any]) -> None:
        with self._lock:
            enqueued = self._enqueued = self._enqueued or EnqueuedJobs(partial(self.send, "enqueue"))
        enqueued.add(members)

    def end_step(self, members: dict[str, Any]) -> Any:
        """Records a step's result or error. Later attempts skip its body, so the jobs that it has enqueued must be safe."""
        send = partial(self.send, "step", has_grace=True)
        return self._enqueued.rely(send, members) if self._enqueued else send(members)

    @property
    def enqueued_on(self) -> dict[str, str]:
        return self._enqueued.server if self._enqueued else {}

    def confirm_enqueued(self) -> None:
        try:
            if self._enqueued:
                self._enqueued.confirm()
        except (FleetError, StepError, Stopped) as error:  # The fleet checks the server again when it gets the outcome.
            log.info("cannot confirm the jobs that %s has enqueued: %s", self.claim["id"], error)

    def _leaves_no_doubt(self, error: BaseException) -> bool:
        """Whether this error can discard a job that must not be repeated. A retry of many jobs would then run it again."""
        if isinstance(error, Failure | StepFailed):  # A step's failure is recorded only if its outcome is known.
            return True
        # A refused step has had no effect, unless its body has run: for example, its result was too large to record.
        is_refusal = isinstance(error, StepError) and error.code.startswith("step.") and error.code != "step.unstorable"
        return is_refusal and not self.unrecorded_steps

    def outcome_of(self, error: BaseException) -> Outcome:
        """Decides as a Swift worker does. The server adds the rules for cancelled jobs and for at-most-once steps."""
        reason = self.stopped.result() if self.stopped.done() else None
        kind, code, message = describe(error)
        if isinstance(error, Snooze):
            return Outcome("snooze", {"for_ms": _pause_ms(error.duration)})
        if kind == "unsafe" or not (self.definition.repeatable or self._leaves_no_doubt(error)):
            return failed("unsafe", code, message)
        if reason == "deadline":
            return failed("permanent", "deadline", "the job did not finish before its deadline")
        if reason == "timeout":
            return failed("transient", "timeout", f"the attempt took longer than {self.definition.timeout} and was stopped")
        if reason:
            return Outcome("release", {})
        if isinstance(error, Cancelled):
            return failed("permanent", error.code, error.reason, **self.enqueued_on)
        if isinstance(error, Busy):
            return Outcome("snooze", error.snooze)
        if isinstance(error, Failure) and error.retry_after is not None:
            return failed(kind, code, message, retry_after_ms=_pause_ms(error.retry_after))
        return failed(kind, code, message, **({"step": error.step} if isinstance(error, StepError) and error.step else {}))

    def add_line(self, level: str, text: str, at: float) -> None:
        text = text.encode(errors="replace")[:LOG_LINE_BYTES_MAX].decode(errors="ignore")
        if len(to_json(text)) > 3 * LOG_LINE_BYTES_MAX + 2:  # Control characters grow sixfold, and all lines must fit a request.
            text = text[: LOG_LINE_BYTES_MAX // 4]
        with self._lock:
            self._lines.append({"level": level, "text": text, "at_ms": max(int(at * 1000), 0)})
            self._lines_logged += 1

    def take_lines(self) -> dict[str, Any]:
        """The lines since the last call as `log`, and the number of earlier lines as `log_offset`."""
        with self._lock:
            lines = list(self._lines)
            self._lines.clear()
            return {"log": lines, "log_offset": self._lines_logged - len(lines)} if lines else {}


def running() -> Attempt | None:
    """The attempt that this code belongs to. A task or a forked process can outlive its attempt, and keep the context."""
    attempt = current.get()
    # A new thread has no context. If the handler has the process to itself, we know all the same who has started it.
    if attempt is None and (alone := Attempt.in_main_thread) and threading.current_thread() not in alone.earlier_threads:
        attempt = alone
    return attempt if attempt and not attempt.has_ended and attempt.process == os.getpid() else None


class JobFacts:
    """What handlers and hooks know about their job."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self.id: str = attempt.claim["id"]
        """SUBSYSTEM/KEY."""
        self.idempotency_key: str = attempt.claim["idempotency_key"]
        """Pass it to the services that you call, so that they can drop repeats. It is `id`, unless a refused job is corrected."""
        self.type: str = attempt.claim["type"]
        self.key: str = attempt.claim["key"]
        self.token: int = attempt.claim["token"]
        """The fencing token. It rises with each claim of the job."""
        self.attempt: int = attempt.claim["attempt"]
        self.subject: str | None = attempt.claim.get("subject")
        self.run: str | None = attempt.claim.get("run")
        self.headers: Mapping[str, str] = attempt.claim.get("headers") or {}
        """The texts that the sender has put beside the arguments. Children do not inherit them."""

    @classmethod
    def current(cls) -> Self:
        """The job whose handler runs this code. Raises LookupError outside a handler."""
        if (attempt := running()) is None:
            advice = "in a thread of your own, pass the job; in a test, use testing.run"
            raise LookupError(f"there is no current job, because this code does not run in a handler; {advice}")
        if not isinstance(job := attempt.job, cls):
            raise TypeError(
                f"the handler of {attempt.claim['type']} has a {type(job).__name__}; call {type(job).__name__}.current()"
            )
        return job

    @cached_property
    def arguments(self) -> Mapping[str, Any]:
        """The arguments by name, with their declared types. Those that the sender has left out are missing."""
        try:
            return self._attempt.definition.signature.decode(self._attempt.claim["payload"])
        except BaseException as error:  # Validators can raise anything.
            raise Failure(text(error), kind="permanent", code="payload.invalid") from error

    @property
    def output(self) -> Any:
        """For a job hook: what the handler has returned. Raises LookupError if it has not returned."""
        if self._attempt.returned is None:
            raise LookupError(f"the handler of {self.id} has not returned; read `output` after the `yield` of your hook")
        return self._attempt.returned[0]

    @property
    def tick(self) -> datetime | None:
        """The time for which a schedule has created this job or its parent, in UTC. It stays the same if the job starts late.

        None for other jobs, and for those of `gaia cron run`. In a test, use a key such as `cron/nightly/2027-01-31T03:00Z`.
        """
        match = re.fullmatch(r"cron/.+/(\d{4}-\d\d-\d\dT\d\d:\d\d(?::\d\d)?Z)", self.run or self.key)
        try:
            return datetime.fromisoformat(match[1]) if match else None
        except ValueError:
            return None

    def step_key(self, name: str, *, formerly: str | None = None) -> str:
        """The idempotency key of a step, or of its undo as `undo:NAME`.

        It changes if the step is repeated or was undone, or if it was refused for good and a retry changes the payload.
        A renamed step keeps its key. If you ask for that before the step begins, give its former name here too.
        """
        record = self._attempt.record
        if formerly is None:
            record.early_keys.add(name)
        return self._attempt.step_key(record.former_names.get(name) or record.resolve(name, formerly))

    def check(self) -> None:
        """Raises Stopped if the handler must stop. Call it in long computations."""
        self._attempt.check()

    def progress(self, fraction: float | None = None, note: str | None = None) -> None:
        """Reports progress from 0 to 1, and does what `check` does. It does not block: the worker sends it once a second."""
        if fraction is not None and not 0 <= fraction <= 1:
            raise ValueError(f"progress must be from 0 to 1, but is {fraction}")
        if not isinstance(note, str | None):  # It shares a request with the progress of other jobs.
            raise TypeError(f"the note must be a str, but is {type(note).__name__}")
        self.check()
        if self._attempt.is_replaying:  # The report would move the progress backwards.
            return
        self._attempt.progress = {"fraction": None if fraction is None else float(fraction), "note": note and note[:2000]}


class JobLog(logging.Handler):
    """Copies what a handler logs into the log of its job."""

    def emit(self, record: logging.LogRecord) -> None:
        if attempt := current.get():
            try:
                level = ("debug", "debug", "info", "warning", "error")[min(record.levelno // 10, 4)]
                attempt.add_line(level, self.format(record), record.created)
            except Exception:
                self.handleError(record)


def _pause_ms(duration: timedelta) -> int:
    return max(milliseconds(min(duration, PAUSE_MAX)), 1)
