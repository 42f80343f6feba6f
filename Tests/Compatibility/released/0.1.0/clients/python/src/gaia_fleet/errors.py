"""The errors of senders, and the exceptions that end an attempt."""

from datetime import timedelta
from typing import Any, Literal


class _Copyable(BaseException):
    """`pickle` and `copy` would call `__init__` with the message alone. So we make the copy without it."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (type(self), self.args), vars(self)


def _rebuild(kind: type[BaseException], arguments: tuple[Any, ...]) -> BaseException:
    return kind.__new__(kind, *arguments)


class FleetError(_Copyable, Exception):
    """The fleet has refused a request. If `status` is 0 it has not answered, and the request may have had its effect.

    With the code `missing_grant`, `grant` is the grant that the token lacks, if the fleet has named it.
    """

    def __init__(self, status: int, code: str, detail: str, grant: str | None = None) -> None:
        super().__init__(f"{detail} ({code})")
        self.status, self.code, self.detail, self.grant = status, code, detail, grant


class JobError(_Copyable, Exception):
    """The job that you wait for has ended as `discarded`, `cancelled` or `indeterminate`.

    If its handler has raised an exception, `code` is the name of that class, and `traceback` is the text from the worker.
    """

    def __init__(self, job: str, state: str, code: str, message: str, traceback: str | None = None) -> None:
        super().__init__(f"{job} is {state}: {message} ({code})")
        self.job, self.state, self.code, self.message, self.traceback = job, state, code, message, traceback
        if traceback:
            self.add_note(f"In the worker:\n{traceback.rstrip()}")


class Failure(_Copyable, Exception):
    """Raise this to say how an attempt has failed.

    `transient` is retried. `throttled` is retried after `retry_after`, and uses no attempt. `permanent` is discarded.
    `unsafe` waits for an operator. Every kind but `unsafe` promises that a repeat does no harm.
    """

    # For a subclass that does not call this `__init__`.
    kind = "transient"
    code = "error"
    retry_after: timedelta | None = None

    def __init__(
        self,
        message: str,
        *,
        kind: Literal["transient", "throttled", "permanent", "unsafe"] = "transient",
        code: str = "error",
        retry_after: timedelta | None = None,
    ) -> None:
        if retry_after is not None and (kind != "throttled" or not isinstance(retry_after, timedelta)):
            raise ValueError("retry_after must be a timedelta, and needs kind='throttled'")
        super().__init__(message)
        self.kind, self.code, self.retry_after = kind, code, retry_after


class Relabelled(Failure):
    """Gives another error a code. The job's record gets the traceback of that error, which is the `__cause__` of this one."""


class Snooze(_Copyable, Exception):
    """Raise this to run the job again later. It uses no attempt."""

    def __init__(self, duration: timedelta) -> None:
        super().__init__(f"snoozed for {duration.total_seconds():g} s")
        self.duration = duration


class StepError(_Copyable, Exception):
    """A step or another request of a handler cannot succeed. Unless you catch this, the job is discarded."""

    code = "error"  # For a subclass that does not call this `__init__`.
    step: str | None = None
    """The step or wait that has this error as its recorded end."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


class StepFailed(StepError):
    """The body of a step has failed for good. `code` and `message` are those of its error, at first and in each replay."""

    step: str


class SignalTimedOut(StepError):
    """No signal came in time."""


class CallFailed(StepError):
    """The child was discarded or cancelled."""


class Busy(_Copyable, Exception):
    """A lock or a limit was not available in time. Unless you catch this, the job runs again later, and uses no attempt."""

    def __init__(self, message: str, snooze: dict[str, Any]) -> None:
        super().__init__(message)
        self.snooze = snooze


# These are not an Exception, so that `except Exception` in a handler lets them pass.
class Suspended(BaseException):
    """The branch cannot go on now: a wait is not over, a step must run again, or its group has stopped. Let this pass."""


class Cancelled(_Copyable):
    """The job winds down, and the handler is replayed only to find its undos. No new step can run. Let this pass."""

    code = "cancelled"

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Stopped(BaseException):
    """The handler must stop: the job was cancelled, its time is over, or the worker gives it back. Let this pass."""
