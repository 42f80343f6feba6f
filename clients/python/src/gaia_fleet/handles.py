"""Follows and steers what was sent: one job, or the jobs of a run."""

import asyncio
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Generic, Literal, TypeVar
from urllib.parse import quote

from . import values
from .attempt import is_in_handler
from .client import Client
from .connection import in_thread
from .errors import FleetError, JobError, StepError
from .options import NewJob, milliseconds

R = TypeVar("R")
Arrival = Literal["new", "repeated", "unknown"]


@dataclass(frozen=True)
class Handle(Generic[R]):
    """A job that was sent. `id` is SUBSYSTEM/KEY."""

    fleet: Client = field(repr=False)
    id: str
    output: Any
    sent: NewJob[R] | None = field(default=None, repr=False, compare=False)
    parameters: Any = field(default=values.OWN_CLASS, repr=False, compare=False)
    arrival: Arrival = field(default="unknown", compare=False)
    """A `repeated` job keeps its own options, such as its delay. `unknown`: the same job may be in the broker already."""
    repeated_state: str | None = field(default=None, compare=False)
    """The state that a `repeated` job had when you sent it again. A transaction does not tell it."""
    # When the job was created, once we have seen it as it was sent. If its payload differs later, a retry has corrected it.
    _seen: set[str] = field(default_factory=set, init=False, repr=False, compare=False)

    def result(self, timeout: float | None = None, *, allow_in_handler: bool = False) -> R:
        """Waits for the output. Raises JobError if the job ends without one, or TimeoutError after `timeout` seconds.

        A handler must use `job.call` instead. If other workers run the job, `allow_in_handler` lets it wait here anyway.
        """
        end = self._end_of_wait(timeout, allow_in_handler)
        while not (outputs := self._poll(end, timeout)):
            pass
        return outputs[0]

    async def result_async(self, timeout: float | None = None, *, allow_in_handler: bool = False) -> R:
        """Does what `result` does, without blocking the event loop. If you cancel it, the job goes on."""
        end = self._end_of_wait(timeout, allow_in_handler)
        while not (outputs := await asyncio.wrap_future(in_thread(lambda: self._poll(end, timeout)))):
            pass
        return outputs[0]

    def _end_of_wait(self, timeout: float | None, allow_in_handler: bool) -> float:
        if timeout != 0 and not allow_in_handler and is_in_handler():
            raise StepError(
                "step.invalid",
                f"a handler cannot wait for the result of {self.id}, because that job may need the handler's own slot. Use "
                "job.call, which frees the slot while it waits. If other workers run that job, pass allow_in_handler=True",
            )
        return math.inf if timeout is None else time.monotonic() + timeout

    def _poll(self, end: float, timeout: float | None) -> list[R]:
        """Sends one request. The list has the output, or is empty if the job goes on."""
        found = self.record(wait=math.ceil(min(max(end - time.monotonic(), 0), 30)))
        record = found or {"state": "queued"}
        if self.sent and record.get("created_at") not in self._seen and self.sent.differs_from(record):
            # Another job can have taken the key, if this one was discarded before it ran. If so, a repeat raises `key_conflict`.
            self.fleet.connection.request("POST", "/v1/jobs", self.sent.document)
        if record["state"] == "succeeded":
            if (reason := record.get("output_error")) is not None:
                raise FleetError(410, "output.unstorable", f"{self.id} has succeeded, but its output was not stored: {reason}")
            if record.get("details_removed"):
                raise FleetError(410, "details_removed", f"{self.id} has succeeded, but retention has removed its output")
            if not {"output", "errors"} & record.keys():
                raise FleetError(403, "missing_grant", f"{self.id} has succeeded, but its output needs the grant read:")
            return [values.decode(self.output, record.get("output"), "output")]
        if record["state"] in ("discarded", "cancelled", "indeterminate"):
            error = (record.get("errors") or [{"code": record["state"], "message": "no error was recorded"}])[-1]
            raise JobError(self.id, record["state"], error["code"], error["message"], error.get("traceback"))
        if time.monotonic() >= end:
            if not found and not self.sent:
                raise TimeoutError(
                    f"{self.id} was not found in {timeout} s. If it is still in the broker, it goes on. "
                    "Otherwise check its id, and that its transaction has committed"
                )
            raise TimeoutError(f"{self.id} is still {record['state']} after {timeout} s; it goes on")
        return []

    def record(self, wait: int = 0) -> dict[str, Any] | None:
        """The job's state, progress, steps and errors, or None if the ledger does not have it yet."""
        try:
            record = dict(self.fleet.connection.request("GET", self._path, wait=wait))
        except FleetError as error:
            if error.status != 404:
                raise
            return None
        if self.sent and "created_at" in record and not self.sent.differs_from(record):
            self._seen.add(record["created_at"])
        return record

    def cancel(self, reason: str | None = None) -> None:
        """Cancels the job. A handler that runs can still succeed. Raises FleetError if the job has ended."""
        self.fleet.connection.request("DELETE", self._path + (f"?reason={quote(reason, safe='')}" if reason else ""))

    def reschedule(self, when: datetime | timedelta) -> None:
        """Moves a waiting job to this time, or to this long from now. It needs the grants `cancel:` and `enqueue:`.

        Raises FleetError if the job is due, runs, waits in a step or has ended.
        """
        body: dict[str, Any]
        if isinstance(when, timedelta):
            body = {"delay_ms": milliseconds(when)}
        elif isinstance(when, datetime) and when.utcoffset() is not None:
            body = {"at": when.isoformat()}
        else:
            raise TypeError("the new time must be a timedelta, or a datetime with a time zone")
        self.fleet.connection.request("POST", self._path + "/reschedule", body)

    def retry(
        self, *, payload: object = None, patch: object = None, repeat: Sequence[str] = (), confirm: bool = False
    ) -> dict[str, Any]:
        """Runs a discarded, cancelled or indeterminate job again, and returns its state and the plan.

        `payload` has all arguments by name, and `patch` those that change. Its dicts are merged, and None removes a member.
        Succeeded steps run again only if `repeat` names them. Raises FleetError if it repeats something without `confirm`.
        """
        body = {
            "payload": None if payload is None else values.encode(self.parameters, payload, "payload"),
            "patch": values.encode(values.OWN_CLASS, patch, "patch"),
            "repeat": list(repeat),
            "confirm": confirm,
        }
        if self.sent and not self._seen:
            self.record()  # So that `result` does not take the corrected job for another one.
        return dict(self.fleet.connection.request("POST", self._path + "/retry", body))

    def signal(self, name: str, payload: object = None, kind: Any = values.OWN_CLASS, *, key: str | None = None) -> None:
        """Sends a signal whose payload is a `kind`. Without a `key`, the job gets a signal of this name once."""
        body = {"name": name, "payload": values.encode(kind, payload, "payload"), "key": key}
        self.fleet.connection.request("POST", self._path + "/signals", body)

    @property
    def _path(self) -> str:
        return "/v1/jobs/" + "/".join(quote(part, safe="") for part in self.id.split("/", 1))


def handle_of(fleet: Client, job: NewJob[R], answer: dict[str, Any], in_transaction: bool = False) -> Handle[R]:
    """A handle can send its job again. For a job in a transaction it must not, because that can be rolled back."""
    status, sent = answer.get("status"), None if in_transaction else job
    is_new = status == "scheduled" or (status == "queued" and not job.is_direct)
    arrival: Arrival = "new" if is_new else "repeated" if status == "duplicate" else "unknown"
    return Handle(fleet, job.id, job.job_type.output, sent, job.job_type.parameters.kind, arrival, answer.get("job_state"))


@dataclass(frozen=True)
class Run:
    """The jobs of one pipeline. Each method returns the answer that `GET /openapi.json` describes."""

    fleet: Client = field(repr=False)
    name: str

    def show(self) -> dict[str, Any]:
        return self._request("GET", "", None)

    def cancel(self, reason: str | None = None, *, includes_cleanup: bool = False) -> dict[str, Any]:
        return self._request("POST", "/cancel", {"reason": reason, "all": includes_cleanup})

    def retry(self, *, repeat: Sequence[str] = (), confirm: bool = False) -> dict[str, Any]:
        """`repeat` names ended jobs of the run that run again, as SUBSYSTEM/KEY. That needs `confirm`."""
        return self._request("POST", "/retry", {"repeat": list(repeat), "confirm": confirm})

    def _request(self, method: str, action: str, body: object) -> dict[str, Any]:
        return dict(self.fleet.connection.request(method, f"/v1/runs/{quote(self.name, safe='')}{action}", body))
