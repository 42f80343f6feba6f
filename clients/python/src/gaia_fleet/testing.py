"""Runs handlers without servers, with the worker's own rules for parameters, steps and errors."""

import asyncio
import os
import sys
import threading
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import asdict, dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any, Generic, TypedDict, TypeVar, Unpack, cast

from . import runner, threads, values
from .attempt import Attempt, Outcome, failed
from .connection import to_json
from .errors import FleetError, JobError, StepError, Stopped
from .fleet import JobType
from .job import Upstream
from .recording import Sent, recording

__all__ = ["Result", "Sent", "recording", "run", "run_async"]
P = TypeVar("P")
R = TypeVar("R")
Signal = tuple[str, object] | tuple[str, object, timedelta]
CLAIMS_MAX = 1000
STEP_BYTES_MAX = 32 << 20  # The results of all steps of a job.
_NEVER = object()  # The answer of a child that does not end.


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
    enqueued: Sent = field(default_factory=Sent)
    """The children from `job.enqueue`, each key once. They do not run."""
    skipped_time: timedelta = timedelta(0)
    """The sleeps, and the waits for signals."""
    progress: dict[str, Any] = field(default_factory=dict)
    """The `fraction` and the `note` that the handler has reported last."""

    @property
    def output(self) -> R:
        """Raises JobError if the job has not succeeded."""
        if self.error:
            raise self.error
        return cast(R, values.decode(self.kind, self.data, "output"))


class Scenario(TypedDict, total=False):
    """What a job meets in a test."""

    key: str
    subject: str | None
    signals: Sequence[Signal]
    """Names with payloads. A third value says how long after the job's start the signal arrives."""
    calls: Mapping[str, object]
    """An output or an exception for the name of a step. Other calls run their child."""
    upstream: Sequence[Upstream]
    busy: Sequence[str]
    """Locks and limits. Each entry refuses one request."""
    resolve: Mapping[str, object]
    """The output that an operator gives to a step when it is indeterminate."""
    retry: Sequence[str]
    """Steps that an operator repeats when they are indeterminate, once for each entry."""
    crash_after_each_step: bool
    """The handler starts again after each new step. That reveals effects outside of steps."""


def run(job_type: JobType[P, R], parameters: P, **scenario: Unpack[Scenario]) -> Result[R]:
    """Runs a job until it has ended. Waits and pauses take no time.

    Plain handlers and the plain bodies of steps run in this thread, one at a time. So they see the test's transaction.
    """
    if _has_running_loop():
        raise RuntimeError("testing.run would block the event loop; in async code, write `await testing.run_async(...)`")
    if asgiref := _asgiref():
        return cast(Result[R], asgiref.async_to_sync(run_async)(job_type, parameters, **scenario))
    ledger = _Ledger(job_type, **scenario)
    calls: asyncio.Queue[threads.Call | None] = asyncio.Queue()
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as loop:
        task = loop.get_loop().create_task(ledger.run(ledger.payload(parameters), calls.put_nowait))
        task.add_done_callback(lambda _: calls.put_nowait(None))
        while call := loop.run(calls.get()):
            call.run()  # No loop runs meanwhile, as in the thread of a worker.
        return task.result()


async def run_async(job_type: JobType[P, R], parameters: P, **scenario: Unpack[Scenario]) -> Result[R]:
    """Does what `run` does, in the caller's event loop."""
    ledger, loop = _Ledger(job_type, **scenario), asyncio.get_running_loop()
    asgiref, tasks = _asgiref(), []

    def start(call: threads.Call) -> None:
        if asgiref:
            tasks.append(loop.create_task(asgiref.sync_to_async(call.run)()))
        else:
            loop.call_soon(call.run)

    try:
        return await ledger.run(ledger.payload(parameters), start)
    finally:
        await asyncio.gather(*tasks)


def _asgiref() -> Any:
    """Django refuses queries in a thread with an event loop. Its library asgiref knows which thread has the test's connection."""
    return sys.modules.get("asgiref.sync")


def _has_running_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _excess(output: Any) -> str | None:
    """Says by how much the output of a job or a step is too large, if it is."""
    size, limit = len(to_json(output)), int(os.environ.get("GAIA_LIMITS_OUTPUT_BYTES") or 1 << 20)
    return f"{size} bytes, and the limit is {limit} (limits.output_bytes)" if size > limit else None


@dataclass
class _Ledger:
    """Does for one job what the server does."""

    job_type: JobType[Any, Any]
    key: str = "test"
    subject: str | None = None
    signals: Sequence[Signal] = ()
    calls: Mapping[str, object] = field(default_factory=dict)
    upstream: Sequence[Upstream] = ()
    busy: Sequence[str] = ()
    resolve: Mapping[str, object] = field(default_factory=dict)
    retry: Sequence[str] = ()
    crash_after_each_step: bool = False

    def __post_init__(self) -> None:
        if not all(isinstance(job, Upstream) for job in self.upstream):
            raise TypeError("'upstream' must be a list such as [Upstream('shop/fetch-1', 'succeeded', {'id': 1})]")
        timed = [(one[0], one[1], one[2] if len(one) == 3 else timedelta(0)) for one in self.signals]
        timed.sort(key=lambda signal: signal[2])
        self.unread_signals = [(name, values.encode(values.OWN_CLASS, payload, name), at) for name, payload, at in timed]
        self.refusals, self.retries = list(self.busy), list(self.retry)
        self.answers = dict(self.calls)
        self.children: dict[str, dict[str, Any]] = {}  # The called jobs, by the name of their step.
        self.result: Result[Any] = Result(f"{self.job_type.name.partition('.')[0]}/{self.key}", self.job_type.output)
        self.started: set[str] = set()
        self.step_bytes = 0
        self.lock = threading.Lock()

    def payload(self, parameters: object) -> Any:
        return values.encode(self.job_type.parameters, parameters, "parameters")

    async def run(self, payload: Any, start: threads.Start) -> Result[Any]:
        result, name = self.result, self.job_type.name
        if name not in self.job_type.fleet.definitions:
            raise AssertionError(f"{name} has no handler here; if a job calls it, give its output in `calls`")
        definition = self.job_type.fleet.definitions[name]
        for token in range(1, CLAIMS_MAX + 1):
            claim = {"id": result.id, "key": self.key, "type": name, "token": token, "attempt": result.attempts}
            claim |= {"payload": payload, "subject": self.subject, "steps": deepcopy(result.steps)}
            claim |= {"idempotency_key": result.id, "step_keys": {}}
            claim |= {"max_attempts": definition.description["max_attempts"] or 10}
            attempt = Attempt(claim, definition, self.request, threading.Event())
            outcome = await self.run_attempt(attempt, start)
            result.progress = attempt.progress or result.progress
            if isinstance(attempt.error, KeyboardInterrupt):
                raise attempt.error
            if outcome.verb == "complete" and (excess := _excess(outcome.members["output"])):
                outcome = failed("permanent" if definition.repeatable else "unsafe", "output.too-large", f"it has {excess}")
            can_go_on = outcome.verb == "suspend" and not self.started and await self.run_children(start)
            if not can_go_on and self.settle(outcome, attempt):
                return result
        raise AssertionError(f"{result.id} has not ended after {CLAIMS_MAX} claims")

    async def run_attempt(self, attempt: Attempt, start: threads.Start) -> Outcome:
        hooks = self.job_type.fleet.hooks
        work: asyncio.Future[Outcome]
        if attempt.definition.is_async:
            work = asyncio.create_task(runner.run(attempt, hooks, start))
        else:
            start(call := threads.Call(partial(runner.run_plain, attempt, hooks)))
            work = asyncio.wrap_future(call.answer)
        timer = threading.Timer(min(attempt.definition.timeout.total_seconds(), threading.TIMEOUT_MAX), attempt.stop, ["timeout"])
        timer.start()
        try:
            return await asyncio.shield(work)
        except asyncio.CancelledError:  # The handler would take the caller's cancellation for an error, and be retried.
            attempt.stop("lost")
            raise
        finally:
            timer.cancel()

    async def run_children(self, start: threads.Start) -> bool:
        """As in a fleet, called jobs run while their parent waits. Returns whether one has ended."""
        children, self.children = self.children, {}
        for name, job in children.items():
            key, subject = job.get("key", f"call/{self.result.id}/{name}"), job.get("subject", self.subject)
            child = await _Ledger(self.job_type.fleet.type(job["type"]), key, subject).run(job["payload"], start)
            self.answers[name] = _NEVER if child.state in ("scheduled", "indeterminate") else child.error or child.data
        return any(self.answers[name] is not _NEVER for name in children)

    def settle(self, outcome: Outcome, attempt: Attempt) -> bool:
        """Returns whether the job has ended."""
        result, kind = self.result, outcome.members.get("kind")
        code, message = outcome.members.get("code", ""), outcome.members.get("message", "")
        if outcome.verb == "complete":
            result.state, result.data = "succeeded", outcome.members["output"]
            return True
        if self.started and self.decide():
            return False
        if self.started:
            result.state, code, message = "indeterminate", "step.indeterminate", f"'{min(self.started)}' has no result"
        elif outcome.verb == "suspend":
            code, message = "waiting", "it waits for a signal that was not given, or for a child that does"
        elif kind == "unsafe":
            result.state = "indeterminate"
        elif kind == "permanent" or (kind == "transient" and result.attempts >= attempt.claim["max_attempts"]):
            result.state = "discarded"
        else:
            result.attempts += kind == "transient"
            return False
        result.error = JobError(result.id, result.state, code, message)
        result.error.__cause__ = attempt.error
        return True

    def decide(self) -> bool:
        """Does what the operator does with the indeterminate steps. Returns whether the job can go on."""
        for name in sorted(self.started):
            if name in self.retries:
                self.retries.remove(name)
            elif name in self.resolve:
                output = values.encode(values.OWN_CLASS, self.resolve[name], f"resolve.{name}")
                self.result.steps[name] = {"state": "succeeded", "output": output, "kind": "step"}
            else:
                continue
            self.started.remove(name)
        return not self.started

    def upstream_jobs(self, body: dict[str, Any]) -> list[Upstream]:
        if body.get("failed"):
            failures = [job for job in self.upstream if job.state in ("discarded", "indeterminate", "cancelled")]
            return sorted(failures, key=lambda job: job.state == "cancelled")
        jobs = [job for job in self.upstream if job.id == body.get("job", job.id)]
        if "job" in body and not jobs:
            raise StepError("invalid", f"{self.result.id} has not waited for {body['job']}; add it to 'upstream'")
        return jobs

    def request(self, attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        with self.lock:
            if verb == "upstream":
                return {"jobs": values.encode(Any, [asdict(job) for job in self.upstream_jobs(body)], "upstream")}
            if verb == "enqueue":
                return {"jobs": [self.result.enqueued.add(job) for job in body["jobs"]], "enqueued_on": "test"}
            if verb in ("lock", "permit", "spend") and body["name"] in self.refusals:
                self.refusals.remove(body["name"])
                raise FleetError(409, "lock_busy" if verb == "lock" else "limit_busy", f"'{body['name']}' is busy")
            if verb != "step":
                return {"lock_token": body["token"]}
            step = self.step(body["action"], body["name"], body)
            if step["state"] in ("succeeded", "failed", "timed-out"):
                action = body["action"]
                self.result.steps[body["name"]] = step | {"kind": "step" if action in ("record", "fail") else action}
                if action != "fail":
                    self.result.attempts = 1
                if self.crash_after_each_step and action != "fail":
                    attempt.stop("lost")
                    raise Stopped("a simulated crash")
            return deepcopy(step)

    def step(self, action: str, name: str, body: dict[str, Any]) -> dict[str, Any]:
        if action == "start":
            self.started.add(name)
            self.result.steps.pop(name, None)  # A caught error.
            return {"state": "started"}
        if action == "fail":
            error = {member: body[member] for member in ("kind", "code", "message", "class") if member in body}
            return {"state": "unchanged"} if name in self.result.steps else {"state": "failed", "error": error}
        if action == "record":
            self.count(name, body["output"])
        if action in ("record", "forget"):
            self.started.discard(name)
            return {"state": "succeeded", "output": body["output"]} if action == "record" else {"state": "forgotten"}
        if action == "call":
            return self.call(name, body["job"])
        if action == "sleep":
            self.result.skipped_time += timedelta(milliseconds=body["for_ms"])
            return {"state": "succeeded"}
        for index, (signal, _, at) in enumerate(self.unread_signals):
            wait = max(at - self.result.skipped_time, timedelta(0))
            if signal == body["signal"] and (body["within_ms"] is None or wait <= timedelta(milliseconds=body["within_ms"])):
                self.result.skipped_time += wait
                return {"state": "succeeded", "output": self.unread_signals.pop(index)[1]}
        if body["within_ms"] is None:
            return {"state": "waiting"}
        self.result.skipped_time += timedelta(milliseconds=body["within_ms"])
        return {"state": "timed-out", "error": {"code": "signal.timed-out", "message": f"no signal came for '{name}'"}}

    def count(self, name: str, output: Any) -> None:
        if excess := _excess(output):
            raise StepError("step.invalid", f"the step '{name}' has a result of {excess}")
        total = self.step_bytes + len(to_json(output))
        if total > STEP_BYTES_MAX * (2 if name in self.started else 1):  # A step that has begun must be able to finish.
            raise StepError("step.invalid", f"the step '{name}' exceeds the {STEP_BYTES_MAX} bytes for the results of a job")
        self.step_bytes = total

    def call(self, name: str, job: dict[str, Any]) -> dict[str, Any]:
        if name not in self.answers:
            self.children[name] = job
        if (answer := self.answers.get(name, _NEVER)) is _NEVER:
            return {"state": "waiting"}
        if isinstance(answer, Exception):
            return {"state": "failed", "error": {"code": "call.failed", "message": str(answer)}}
        if name in self.calls:
            child = self.job_type.fleet.definitions.get(job["type"])
            answer = values.encode(child.output if child else values.OWN_CLASS, answer, f"calls.{name}")
        return {"state": "succeeded", "output": answer}
