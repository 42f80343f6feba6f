"""The options of a job, and the document that the fleet gets."""

import math
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict

from .values import OWN_CLASS

Dependency = str | dict[str, Any]
"""The id of a job that must succeed first, or the result of `always` or `on_failure`."""


class Options(TypedDict, total=False):
    """The fleet refuses an option that does not apply, such as `delay` for a child or a schedule."""

    subject: str
    run: str
    priority: int
    group: str
    group_failure: Literal["block", "skip"]
    debounce: timedelta
    debounce_max: timedelta
    delay: timedelta
    expires_at: datetime
    expires_in: timedelta
    deadline: timedelta
    attempts: int
    backoff: str
    after: Sequence[Dependency]
    reply_to: str
    correlation_id: str


def always(job: str) -> Dependency:
    """For `after`: run when this job has ended in any way, or cannot go on without an operator."""
    return {"job": job, "always": True}


def on_failure(job: str) -> Dependency:
    """For `after`: wait as with `always`, and run only if one of these jobs has not succeeded."""
    return {"job": job, "on_failure": True}


@dataclass(frozen=True)
class NewJob:
    """A job that is not sent yet. `JobType.new` makes one."""

    document: dict[str, Any]
    parameters_type: Any = field(default=OWN_CLASS, repr=False, compare=False)
    output_type: Any = field(default=Any, repr=False, compare=False)

    @property
    def id(self) -> str:
        """SUBSYSTEM/KEY."""
        return f"{self.document['type'].partition('.')[0]}/{self.document['key']}"

    @property
    def is_direct(self) -> bool:
        """Whether the fleet publishes it without storing it first. The same job can then be in the queue already."""
        names = ("delay_ms", "after", "priority", "group", "expires_at", "expires_in_ms")
        return not any(self.document.get(name) for name in names)

    def differs_from(self, record: dict[str, Any]) -> bool:
        return any(name in record and record[name] != self.document[name] for name in ("type", "payload"))


@dataclass(frozen=True)
class Schedule:
    """For `Fleet.job`, with the arguments of `JobType.schedule`. `name` defaults to the type without its version."""

    every: str
    parameters: Any = field(default_factory=dict)
    _: KW_ONLY
    name: str | None = None
    zone: str = "UTC"
    catch_up: Literal["skip", "last", "all"] = "last"
    overlap: Literal["allow", "skip", "wait"] = "allow"


def milliseconds(duration: timedelta) -> int:
    return math.ceil(duration / timedelta(milliseconds=1))


def members(options: Options) -> dict[str, Any]:
    """Returns the options as members of a job document."""
    found: dict[str, Any] = {}
    for name, value in options.items():
        if name not in Options.__annotations__:
            raise TypeError(f"'{name}' is not an option of a job; use one of {', '.join(Options.__annotations__)}")
        if name == "after" and not (isinstance(value, list | tuple) and all(isinstance(one, str | dict) for one in value)):
            raise TypeError("'after' must be a list of job ids, such as [first.id, always(second.id)]")
        if name == "expires_at":
            if not isinstance(value, datetime) or value.utcoffset() is None:
                raise TypeError("'expires_at' must be a datetime with a time zone")
            found[name] = value.isoformat()
        elif Options.__annotations__[name] is not timedelta:
            found["max_attempts" if name == "attempts" else name] = value
        elif isinstance(value, timedelta):
            found[f"{name}_ms"] = milliseconds(value)
        else:
            raise TypeError(f"'{name}' must be a timedelta")
    return found
