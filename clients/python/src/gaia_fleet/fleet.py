"""Declares job types, sends jobs, and waits for their results."""

import asyncio
import hashlib
import inspect
import math
import os
import secrets
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import WRAPPER_ASSIGNMENTS, update_wrapper
from pathlib import Path
from typing import Any, Generic, Literal, ParamSpec, Protocol, TypeVar, Unpack, get_type_hints, overload
from urllib.parse import quote

from . import traces, transaction, values
from .attempt import Definition, JobFacts, is_in_handler
from .connection import Connection, in_thread
from .errors import FleetError, JobError, StepError
from .hooks import Hooks, around_send
from .job import Job, PlainJob
from .options import NewJob, Options, Schedule, members, milliseconds

A = ParamSpec("A")
P = TypeVar("P")
R = TypeVar("R")
T = TypeVar("T")
P_contra = TypeVar("P_contra", contravariant=True)
J_contra = TypeVar("J_contra", contravariant=True)
T_co = TypeVar("T_co", covariant=True)
Arrival = Literal["new", "repeated", "unknown"]

_SCHEDULES_PER_PAGE = 100


class _Handler(Protocol[P_contra, J_contra, A, T_co]):
    """A handler must fit both forms. The first finds the type of its parameters, and the second keeps its argument names."""

    @overload
    def __call__(self, parameters: P_contra, job: J_contra, /) -> T_co: ...
    @overload
    def __call__(self, *arguments: A.args, **keywords: A.kwargs) -> T_co: ...


class _Decorator(Protocol):
    @overload
    def __call__(
        self, handler: _Handler[P, Job, A, Coroutine[Any, Any, R]], /
    ) -> "JobFunction[P, R, A, Coroutine[Any, Any, R]]": ...
    @overload
    def __call__(self, handler: _Handler[P, PlainJob, A, R], /) -> "JobFunction[P, R, A, R]": ...


class Fleet:
    """The fleet at `url` (GAIA_URL), with `token` (GAIA_TOKEN). A request without an answer is repeated for `retry_for`.

    The first of the `hooks` is the outermost.
    """

    def __init__(
        self,
        url: str | None = None,
        token: str | None = None,
        *,
        retry_for: timedelta = timedelta(seconds=30),
        hooks: Sequence[Hooks] = (),
    ) -> None:
        self.hooks = list(hooks)
        if not all(isinstance(hook, Hooks) for hook in self.hooks):
            raise TypeError("'hooks' must be a list of instances of Hooks, such as [MyHooks()]")
        self.connection = Connection(url, token, retry_for.total_seconds())
        self.definitions: dict[str, Definition] = {}
        self._schedules: dict[str, NewJob] = {}
        self._transactions: Any = transaction  # `testing.recording` replaces this module, and the connection.

    def job(
        self,
        name: str,
        *,
        attempts: int | None = None,
        repeatable: bool = True,
        timeout: timedelta = timedelta(minutes=5),
        backoff: str | None = None,
        priority: int | None = None,
        schedule: Schedule | None = None,
        undo_on_failure: bool = False,
    ) -> _Decorator:
        """Makes a function the handler of the type `name`, which is SUBSYSTEM.NAME.vN.

        `attempts` defaults to those of the subsystem. `timeout` limits one attempt. If a job is not `repeatable` and its handler
        is interrupted, it waits for an operator. `backoff` applies to all jobs without their own. `priority` is the
        default for the jobs that you send through the result. A worker sets the `schedule` when it starts.
        With `undo_on_failure`, a job that fails for good undoes its steps at once, and does not keep them for a retry.
        """
        if not isinstance(name, str):
            raise TypeError('give the name of the type, such as @fleet.job("shop.order.v1")')
        if attempts is not None and (type(attempts) is not int or not 1 <= attempts <= 1000):
            raise ValueError(f"the attempts of {name} must be an int from 1 to 1000")
        if not isinstance(timeout, timedelta) or timeout <= timedelta(0):
            raise ValueError(f"the timeout of {name} must be a positive timedelta, such as timedelta(seconds=30)")
        if not isinstance(schedule, Schedule | None):
            raise TypeError(f"the schedule of {name} must be a Schedule, such as Schedule('30 2 * * *')")
        if not isinstance(backoff, str | None):
            raise TypeError(f"the backoff of {name} must be a text, such as 'exponential 1s 10m'")
        if undo_on_failure and not repeatable:
            raise ValueError(f"{name} cannot undo steps, because it is not repeatable; use step_at_most_once in a repeatable job")
        defaults: Options = {}
        if priority is not None:
            if type(priority) is not int or not -100 <= priority <= 100:
                raise ValueError(f"the priority of {name} must be an int from -100 to 100")
            defaults["priority"] = priority

        def declare(handler: Any) -> JobFunction[Any, Any, Any, Any]:
            hints, arguments = get_type_hints(handler, include_extras=True), list(inspect.signature(handler).parameters)
            job = Job if inspect.iscoroutinefunction(handler) else PlainJob
            if len(arguments) != 2 or hints.get(arguments[1], job) not in (job, JobFacts):
                raise TypeError(f"the handler of {name} must take its parameters and a {job.__name__}")
            if name in self.definitions:
                raise ValueError(f"{name} has a handler already")
            parameters, output = hints.get(arguments[0], Any), hints.get("return", Any)
            description: dict[str, Any] = {"name": name, "max_attempts": attempts, "repeatable": repeatable}
            description["timeout_ms"] = min(milliseconds(timeout), 2**53)
            if backoff is not None:
                description["backoff"] = backoff
            description["summary"] = (inspect.getdoc(handler) or "").partition("\n")[0][:500] or None
            description["schema"] = values.schema(parameters) | {"$defs": {"output": values.schema(output)}}
            function: JobFunction[Any, Any, ..., Any] = JobFunction(self, name, output, parameters, defaults)
            function._wrap(handler)
            if schedule is not None:
                self._declare_schedule(function._scheduled(schedule, {}))
            self.definitions[name] = Definition(
                handler, job is Job, parameters, output, repeatable, timeout, description, undo_on_failure
            )
            return function

        return declare

    def _declare_schedule(self, job: NewJob) -> None:
        if (name := job.document["key"]) in self._schedules:
            raise ValueError(f"two types declare the schedule '{name}'; remove one, or give it another name")
        self._schedules[name] = job

    def _schedule_documents(self) -> list[dict[str, Any]]:
        """The declared schedules, as the hooks leave them. The supervisor sends them, and it runs no hooks."""
        jobs = list(self._schedules.values())
        with around_send(self.hooks, jobs):
            return [job.document for job in jobs]

    def type(self, name: str, output: Any = Any, *, parameters: Any = values.OWN_CLASS) -> "JobType[Any, Any]":
        """A type whose handler is in another program, such as `api.request.v1`."""
        if not isinstance(name, str):
            raise TypeError('give the name of the type, such as fleet.type("shop.order.v1"); for a handler, use @fleet.job')
        values.check(output)
        values.check(parameters)
        return JobType(self, name, output, parameters)

    def handle(self, job: str) -> "Handle[Any]":
        """The job with this id, SUBSYSTEM/KEY."""
        return Handle(self, job, Any)

    def run(self, name: str) -> "Run":
        """The jobs of one pipeline."""
        return Run(self, name)

    def schedules(self) -> list[dict[str, Any]]:
        """All schedules, sorted by name, as `gaia cron list --json` prints them. It needs the grant `view`."""
        found: list[dict[str, Any]] = []
        while True:
            after = f"&after={quote(found[-1]['name'], safe='')}" if found else ""
            page = self.connection.request("GET", f"/v1/schedules?limit={_SCHEDULES_PER_PAGE}{after}")["schedules"]
            found += page
            if len(page) < _SCHEDULES_PER_PAGE:
                return found

    def remove_schedule(self, name: str) -> bool:
        """Returns False if there was no such schedule. Its jobs stay. It needs the grant `operate`."""
        try:
            self.connection.request("DELETE", f"/v1/schedules/{quote(name, safe='')}")
        except FleetError as error:
            if error.code != "not_found":
                raise
            return False
        return True

    def close_limit(self, limit: str, duration: timedelta) -> None:
        """Stops all use of a limit for a while, for example because a server asks for a pause. It needs the grant `operate`."""
        self.connection.request("POST", f"/v1/limits/{quote(limit, safe='')}/close", {"for_ms": milliseconds(duration)})

    def get_file(self, path: str, target: str | os.PathLike[str]) -> None:
        """Saves the file ROOT:PATH as `target`, which changes only when all of it has arrived. It needs the grant `read-file`."""
        part = Path(target).with_name(f".gaia-{secrets.token_hex(8)}")
        try:
            with part.open("xb") as file:
                self.connection.transfer(f"/v1/files/{quote(path, safe='')}", target=file)
                file.flush()
                os.fsync(file.fileno())
            part.replace(target)
        finally:
            part.unlink(missing_ok=True)

    def put_file(self, source: str | os.PathLike[str], path: str) -> None:
        """Creates or replaces the file ROOT:PATH. Jobs see all of it or none. It needs the grant `write-file`."""
        with open(source, "rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
            self.connection.transfer(f"/v1/files/{quote(path, safe='')}?sha256={digest}", source=file)

    def send(self, jobs: Sequence[NewJob]) -> "list[Handle[Any]]":
        """Sends up to 1,000 jobs in one request. After a FleetError some can be enqueued; it is safe to send all again."""
        with around_send(self.hooks, jobs):
            results = self._post({"jobs": [job.document for job in jobs]})["jobs"] if jobs else []
            if refused := [result for result in results if result["status"] not in ("queued", "scheduled", "duplicate")]:
                first = refused[0]
                detail = f"{len(refused)} of {len(jobs)} jobs were not accepted, such as '{first['key']}': {first['message']}"
                raise FleetError(207, first["code"], detail)
        return [self._handle(job, result) for job, result in zip(jobs, results, strict=True)]

    def _handle(self, job: NewJob, answer: dict[str, Any], in_transaction: bool = False) -> "Handle[Any]":
        """A handle can send its job again. For a job in a transaction it must not, because that can be rolled back."""
        status, sent = answer.get("status"), None if in_transaction else job
        is_new = status == "scheduled" or (status == "queued" and not job.is_direct)
        arrival: Arrival = "new" if is_new else "repeated" if status == "duplicate" else "unknown"
        return Handle(self, job.id, job.output_type, sent, job.parameters_type, arrival, answer.get("job_state"))

    def _post(self, body: dict[str, Any]) -> Any:
        return self.connection.request("POST", "/v1/jobs", body, traceparent=traces.traceparent())


def set_schedule(connection: Connection, document: dict[str, Any], **options: Any) -> None:
    try:
        connection.request("POST", "/v1/jobs", document, **options)
    except FleetError as error:
        detail = error.detail
        # The server names only one of these two, and not always its scope. It names a grant for the payload exactly.
        if error.grant and error.grant.partition(":")[0] in ("operate", "enqueue"):
            advice = "an admin can replace its grants: gaia token set"
            detail = f"the token needs the grants operate and enqueue:{document['type']}; {advice}"
        detail = f"cannot set the schedule '{document['key']}': {detail}"
        raise FleetError(error.status, error.code, detail, error.grant) from error


@dataclass(eq=False)
class JobType(Generic[P, R]):
    """A type of job, with parameters P and output R."""

    fleet: Fleet = field(repr=False)
    name: str
    output: type[R]
    parameters: Any
    defaults: Options = field(default_factory=lambda: Options())

    def new(self, parameters: P, *, key: str, **options: Unpack[Options]) -> NewJob:
        """A job for `Fleet.send` or `Job.enqueue`."""
        return NewJob(self.document(parameters, options) | {"key": key}, self.parameters, self.output)

    def send(self, parameters: P, *, key: str, transaction: object = None, **options: Unpack[Options]) -> "Handle[R]":
        """Sends a job. A repeat with the same `key` runs nothing. With `transaction`, the job exists only if you commit."""
        job = self.new(parameters, key=key, **options)
        with around_send(self.fleet.hooks, [job]):
            if transaction is None:
                answer = self.fleet._post(job.document)
            else:
                answer = {"status": self.fleet._transactions.enqueue(job, transaction)}
        return self.fleet._handle(job, answer, in_transaction=transaction is not None)

    async def send_async(self, parameters: P, *, key: str, transaction: object = None, **options: Unpack[Options]) -> "Handle[R]":
        """Does what `send` does, without blocking the event loop. If you cancel it, the job can still be sent."""
        job = self.new(parameters, key=key, **options)
        with around_send(self.fleet.hooks, [job]):
            if transaction is None:
                answer = await asyncio.wrap_future(in_thread(lambda: self.fleet._post(job.document)))
            else:
                answer = {"status": await self.fleet._transactions.enqueue_async(job, transaction)}
        return self.fleet._handle(job, answer, in_transaction=transaction is not None)

    def schedule(
        self,
        parameters: P,
        *,
        name: str,
        every: str,
        zone: str = "UTC",
        catch_up: Literal["skip", "last", "all"] = "last",
        overlap: Literal["allow", "skip", "wait"] = "allow",
        **options: Unpack[Options],
    ) -> None:
        """Creates or replaces the schedule `name`. `every` has the five fields of cron."""
        schedule = Schedule(every, parameters, name=name, zone=zone, catch_up=catch_up, overlap=overlap)
        job = self._scheduled(schedule, options)
        with around_send(self.fleet.hooks, [job]):
            set_schedule(self.fleet.connection, job.document)

    def _scheduled(self, schedule: Schedule, options: Options) -> NewJob:
        if not isinstance(schedule.every, str):
            raise TypeError("'every' must be a cron expression, such as '*/5 * * * *'; the shortest interval is a minute")
        name = self.name.rpartition(".")[0] if schedule.name is None else schedule.name
        cron = {"every": schedule.every, "zone": schedule.zone, "catch_up": schedule.catch_up, "overlap": schedule.overlap}
        return NewJob(self.document(schedule.parameters, options) | {"key": name, "cron": cron})

    def document(self, parameters: P, options: Options) -> dict[str, Any]:
        """The job as the HTTP API takes it, without a key."""
        if not isinstance(payload := values.encode(self.parameters, parameters, "parameters"), dict):
            raise TypeError(f"the parameters of {self.name} must be a dataclass, a Pydantic model or a dict")
        return {"type": self.name, "payload": payload, **members(self.defaults | options)}


class JobFunction(JobType[P, R], Generic[P, R, A, T]):
    """What `Fleet.job` makes of a handler. You can send it as a job, and still call it as the function that it was."""

    _handler: Callable[A, T]

    def _wrap(self, handler: Callable[A, T]) -> None:
        # With these attributes, `inspect` and `mock` take the object for a function, and see whether it is async.
        attributes = (*WRAPPER_ASSIGNMENTS, "__annotations__", "__code__", "__defaults__", "__kwdefaults__")
        update_wrapper(self, handler, attributes, updated=())
        self._handler = vars(self)["__call__"] = handler  # `autospec` reads the signature of `__call__`.

    def __call__(self, /, *arguments: A.args, **keywords: A.kwargs) -> T:
        return self._handler(*arguments, **keywords)

    def __reduce__(self) -> str:
        """`pickle` and `copy` take a function by its name."""
        return self._handler.__qualname__


@dataclass(frozen=True)
class Handle(Generic[R]):
    """A job that was sent. `id` is SUBSYSTEM/KEY."""

    fleet: Fleet = field(repr=False)
    id: str
    output: Any
    sent: NewJob | None = field(default=None, repr=False, compare=False)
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
            # Another job may have taken the key while this one was in the broker. If so, a repeat raises `key_conflict`.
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
            raise JobError(self.id, record["state"], error["code"], error["message"])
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


@dataclass(frozen=True)
class Run:
    """The jobs of one pipeline. Each method returns the answer that `GET /openapi.json` describes."""

    fleet: Fleet = field(repr=False)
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
