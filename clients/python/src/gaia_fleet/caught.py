"""The error of a step that the handler has caught. The fleet records it, and later attempts get it again."""

import sys
from contextlib import suppress
from typing import Any

from .errors import Busy, Failure, Snooze, StepError


def describe(error: BaseException) -> dict[str, str] | None:
    """The members of the action `fail`. None if the error says only that the step must run later."""
    kind = text(error.kind) if isinstance(error, Failure) else "permanent" if isinstance(error, StepError) else "transient"
    if not isinstance(error, Exception) or isinstance(error, Snooze | Busy) or kind == "throttled":
        return None
    code = error.code if isinstance(error, Failure | StepError) else type(error).__name__
    members = {"kind": kind, "code": text(code), "message": text(error)[:2000]}
    name = f"{type(error).__module__}:{type(error).__qualname__}"
    is_plain_failure = isinstance(error, Failure) and _find(name) in (Failure, None)
    return members if is_plain_failure else members | {"class": name[:500]}


def rebuild(step: str, members: dict[str, Any]) -> Exception:
    code, message = members.get("code", "error"), members.get("message", "")
    if error_class := _find(members["class"]) if "class" in members else Failure:
        with suppress(Exception):  # Its `__new__` can need arguments.
            error = error_class.__new__(error_class)
            error.args = (message,)
            if isinstance(error, Failure):
                error.kind = members.get("kind", "permanent")
            if isinstance(error, Failure | StepError):
                error.code = code
            return error
    cause = f"{code}: {message}"
    return StepError("step.failed", f"the step '{step}' failed in an earlier attempt, and the handler went on ({cause})")


def text(value: object) -> str:
    """The value comes from a handler, so it can have any type, and its `__str__` can fail."""
    try:
        return value if isinstance(value, str) else str(value)
    except Exception:
        return f"<unprintable {type(value).__name__}>"


def _find(name: str) -> type[Exception] | None:
    """The name comes from the ledger, so this imports nothing."""
    module, _, path = name.partition(":")
    found: object = sys.modules.get(module)
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found if isinstance(found, type) and issubclass(found, Exception) else None
