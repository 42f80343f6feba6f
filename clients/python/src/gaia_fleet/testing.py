"""Runs handlers without servers, with the worker's own rules for parameters, steps and errors."""

import asyncio
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from datetime import timedelta
from typing import Any, Generic, TypeVar, cast

from . import runner, values
from .attempt import Attempt, Outcome
from .connection import Connection
from .errors import JobError, Stopped
from .fleet import Fleet, JobType
from .job import Upstream

P = TypeVar("P")
R = TypeVar("R")
CLAIMS_MAX = 1000


@dataclass
class Result(Generic[R]):
    """How a job has ended. `state` is `scheduled` if it would wait for ever."""

    id: str
    kind: Any
    state: str = "scheduled"
    attempts: int = 1
    data: Any = None
    error: JobError | None = None
    steps: dict[str, dict[str, Any]] = field(default_factory=dict)
    enqueued: list[dict[str, Any]] = field(default_factory=list)
    """The children from `job.enqueue`, each key once. They do not run."""
    skipped_time: timedelta = timedelta(0)
    """The sleeps, and the timeouts of signals."""

    @property
    def output(self) -> R:
        """Raises JobError if the job has not succeeded."""
        if self.error:
            raise self.error
        return cast(R, values.decode(self.kind, self.data, "output"))


def run(
    job_type: JobType[P, R],
    parameters: P,
    *,
    key: str = "test",
    subject: str | None = None,
    signals: Sequence[tuple[str, object]] = (),
    calls: Mapping[str, object] | None = None,
    upstream: Sequence[Upstream] = (),
    crash_after_each_step: bool = False,
) -> Result[R]:
    """Runs a job until it has ended. Waits and pauses take no time, and locks and limits are always free.

    `signals` has names with payloads. `calls` has an output or an exception for the name of a step; other calls run their child.
    With `crash_after_each_step`, the handler starts again after each new step. That reveals effects outside of steps.
    """
    if not all(isinstance(job, Upstream) for job in upstream):
        raise TypeError("'upstream' must be a list such as [Upstream('shop/fetch-1', 'succeeded', {'id': 1})]")
    ledger = _Ledger(job_type, key, subject, list(signals), calls or {}, upstream, crash_after_each_step)
    return ledger.run(values.encode(parameters))


@contextmanager
def recording(fleet: Fleet) -> Iterator[list[dict[str, Any]]]:
    """Collects the jobs and schedules that your code sends, also in a transaction, each key once. They do not run."""
    recorder, connection = _Recorder(), fleet.connection
    was_recording, fleet.connection, fleet.is_recording = fleet.is_recording, recorder, True
    try:
        yield recorder.jobs
    finally:
        fleet.connection, fleet.is_recording = connection, was_recording


class _Recorder(Connection):
    def __init__(self) -> None:
        super().__init__(None, None)
        self.jobs: list[dict[str, Any]] = []

    def request(self, method: str, path: str, body: Any = None, **_: Any) -> Any:
        if (method, path) != ("POST", "/v1/jobs"):
            raise NotImplementedError(f"a recording takes only jobs, not {method} {path}")
        return {"jobs": [{"status": _add(self.jobs, job)} for job in body.get("jobs", [body])]}


def _add(jobs: list[dict[str, Any]], job: dict[str, Any]) -> str:
    for other in jobs:
        if (other["type"].partition(".")[0], other["key"]) == (job["type"].partition(".")[0], job["key"]):
            if (other["type"], other["payload"]) != (job["type"], job["payload"]):
                raise AssertionError(f"two different jobs have the key '{job['key']}'")
            return "duplicate"
    jobs.append(job)
    return "queued"


@dataclass
class _Ledger:
    """Does for one job what the server does."""

    job_type: JobType[Any, Any]
    key: str
    subject: str | None
    signals: list[tuple[str, object]]
    calls: Mapping[str, object]
    upstream: Sequence[Upstream]
    crashes: bool

    def __post_init__(self) -> None:
        self.result: Result[Any] = Result(f"{self.job_type.name.partition('.')[0]}/{self.key}", self.job_type.output)
        self.started: set[str] = set()
        self.lock = threading.Lock()

    def run(self, payload: Any) -> Result[Any]:
        result, name = self.result, self.job_type.name
        if name not in self.job_type.fleet.definitions:
            raise AssertionError(f"{name} has no handler here; if a job calls it, give its output in `calls`")
        definition, loop = self.job_type.fleet.definitions[name], asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            for token in range(1, CLAIMS_MAX + 1):
                claim = {"id": result.id, "key": self.key, "type": name, "token": token, "attempt": result.attempts}
                claim |= {"payload": payload, "subject": self.subject, "steps": values.encode(result.steps)}
                claim |= {
                    "idempotency_key": result.id,
                    "step_keys": {},
                    "max_attempts": definition.description["max_attempts"] or 10,
                }
                attempt = Attempt(claim, definition, self.request, threading.Event())
                with futures.ThreadPoolExecutor(1) as threads:
                    if definition.is_async:
                        outcome = asyncio.run_coroutine_threadsafe(runner.run(attempt, self.job_type.fleet.hooks), loop)
                    else:
                        outcome = threads.submit(runner.run_plain, attempt, self.job_type.fleet.hooks)
                    while not futures.wait([outcome], 0.01).done:
                        attempt.check_time()
                if self.settle(outcome.result(), attempt):
                    return result
            raise AssertionError(f"{result.id} has not ended after {CLAIMS_MAX} claims")
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    def settle(self, outcome: Outcome, attempt: Attempt) -> bool:
        """Returns whether the job has ended."""
        result, kind = self.result, outcome.members.get("kind")
        code, message = outcome.members.get("code", ""), outcome.members.get("message", "")
        if outcome.verb == "complete":
            result.state, result.data = "succeeded", outcome.members["output"]
            return True
        if self.started:
            result.state, code, message = "indeterminate", "step.indeterminate", f"'{min(self.started)}' has no result"
        elif outcome.verb == "suspend":
            code, message = "waiting", "it waits for a signal that was not given, or for a child that does"
        elif kind == "unsafe":
            result.state = "indeterminate"
        elif kind == "permanent" or (
            kind == "transient" and result.attempts >= (attempt.definition.description["max_attempts"] or 10)
        ):
            result.state = "discarded"
        else:
            result.attempts += kind == "transient"
            return False
        result.error = JobError(result.id, result.state, code, message)
        result.error.__cause__ = attempt.error
        return True

    def request(self, attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        with self.lock:
            if verb == "upstream":
                return {"jobs": values.encode([asdict(job) for job in self.upstream])}
            if verb == "enqueue":
                return [_add(self.result.enqueued, job) for job in body["jobs"]]
            if verb != "step":
                return {"lock_token": body["token"]}
            step = self.step(body["action"], body["name"], body)
            if step["state"] in ("succeeded", "failed", "timed-out"):
                action = body["action"]
                self.result.steps[body["name"]] = step | {"kind": "step" if action in ("record", "fail") else action}
                if action != "fail":
                    self.result.attempts = 1
                if self.crashes and action != "fail":
                    attempt.stop("lost")
                    raise Stopped("a simulated crash")
            return values.encode(step)

    def step(self, action: str, name: str, body: dict[str, Any]) -> dict[str, Any]:
        if action == "start":
            self.started.add(name)
            self.result.steps.pop(name, None)  # A caught error.
            return {"state": "started"}
        if action == "fail":
            error = {member: body[member] for member in ("kind", "code", "message", "class") if member in body}
            return {"state": "unchanged"} if name in self.result.steps else {"state": "failed", "error": error}
        if action in ("record", "forget"):
            self.started.discard(name)
            return {"state": "succeeded", "output": body["output"]} if action == "record" else {"state": "forgotten"}
        if action == "call":
            return self.call(name, body["job"])
        if action == "sleep":
            self.result.skipped_time += timedelta(milliseconds=body["for_ms"])
            return {"state": "succeeded"}
        for index, (signal, _) in enumerate(self.signals):
            if signal == body["signal"]:
                return {"state": "succeeded", "output": values.encode(self.signals.pop(index)[1])}
        if body["within_ms"] is None:
            return {"state": "waiting"}
        self.result.skipped_time += timedelta(milliseconds=body["within_ms"])
        return {"state": "timed-out", "error": {"code": "signal.timed-out", "message": f"no signal came for '{name}'"}}

    def call(self, name: str, job: dict[str, Any]) -> dict[str, Any]:
        if name in self.calls:
            answer = self.calls[name]
        else:
            key = job.get("key", f"call/{self.result.id}/{name}")
            child = run(self.job_type.fleet.type(job["type"]), job["payload"], key=key, subject=job.get("subject", self.subject))
            if child.state in ("scheduled", "indeterminate"):
                return {"state": "waiting"}
            answer = child.error or child.data
        if isinstance(answer, Exception):
            return {"state": "failed", "error": {"code": "call.failed", "message": str(answer)}}
        return {"state": "succeeded", "output": values.encode(answer)}
