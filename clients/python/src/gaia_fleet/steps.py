"""The rules of steps and waits: which are replayed, which run, and what the fleet must record. Each method can block.

    a step:  begin ──▶ its body ──▶ record, or abandon after an error ──▶ result
    a wait:  ask_sleep, ask_signal or ask_call ──▶ finish_wait, which raises Suspended if the wait is not over
"""  # fmt: skip

import inspect
import itertools
import threading
import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from datetime import timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any, get_type_hints

from typing_extensions import Format, get_annotations

from . import caught, values
from .attempt import Attempt, JobFacts
from .errors import CallFailed, Cancelled, Failure, SignalTimedOut, Snooze, StepError, Suspended
from .hooks import Hooks, Scope, around, around_send
from .options import NewJob, milliseconds

Step = dict[str, Any]
"""A step as the fleet describes it: `state`, and `output` or `error`."""

in_body = ContextVar("in_body", default=False)
calling_task: ContextVar[object] = ContextVar("calling_task", default=None)  # It has asked for the step of an async handler.


class Steps:
    """The steps of one attempt."""

    def __init__(self, attempt: Attempt, hooks: Sequence[Hooks]) -> None:
        self._attempt, self._hooks = attempt, hooks
        self.root: object = threading.current_thread()  # The thread or the task of the handler itself.
        self.started: dict[str, int] = {}  # The at-most-once steps that have no result yet, each with its use.
        self.has_progressed = False  # A step has ended, so the fleet counts the attempts from 1 again.
        self.uses = itertools.count(1)  # So that a late copy of a request cannot end a later use of the same name.
        self._names: dict[str, object] = {}  # The names that are used, each with its thread or task.
        self._thrown: dict[str, tuple[object, dict[str, str]]] = {}  # The errors of steps, until the handler goes on.
        self._failed_waits: set[str] = set()  # Their errors count like those of steps, but their names stay used.
        self._rethrown: set[str] = set()  # The steps that have raised their recorded error. Their next use runs the body.

    # Steps

    def run(self, job: JobFacts, name: str, body: Callable[[], Any], repeatable: bool) -> Any:
        """Runs the step of a plain handler."""
        if inspect.iscoroutinefunction(body):
            raise TypeError(f"the body of the step '{name}' is async, so the handler must be async too")
        kind, step = result_type(body), self.begin(name, repeatable)
        if step is None:
            started, previous = time.monotonic(), in_body.set(True)
            try:
                output = self.run_body(job, name, body)
            except BaseException as error:
                self.abandon(name, repeatable, error)
                raise
            finally:
                in_body.reset(previous)
            step = self.record(name, kind, output, started)
        return self.result(name, step, kind)

    def around_body(self, job: JobFacts, name: str) -> Scope:
        return around(self._hooks, lambda hook: hook.step(job, name))

    def run_body(self, job: JobFacts, name: str, body: Callable[[], Any]) -> Any:
        with self.around_body(job, name):
            return body()

    def begin(self, name: str, repeatable: bool) -> Step | None:
        """Returns the recorded step, or None if its body must run."""
        step = self._recorded(name, "step")
        if step or repeatable:
            return step
        if self._attempt.draining.is_set() and self._attempt.definition.repeatable and not self.started:
            self._attempt.stop("handed-back")  # Another worker can run the step without being interrupted.
        use = self.started[name] = next(self.uses)
        self._attempt.check()
        try:
            step = self._ask("start", name, use=use)
        except BaseException:
            self.withdraw(name)  # The fleet may have the intent, although its answer has not come.
            raise
        if step["state"] != "started":
            self.started.pop(name, None)
            return step
        if self._attempt.stopped.done():
            self.withdraw(name)
            self._attempt.check()
        return None

    def withdraw(self, name: str) -> None:
        """An at-most-once step has had no effect."""
        self._ask("forget", name, use=self.started[name])
        del self.started[name], self._names[name]

    def abandon(self, name: str, repeatable: bool, error: BaseException) -> None:
        """The body has raised an error. The handler can try the step again, unless it may have had its one effect."""
        caller = self._names[name]
        self._note_error(name, error)
        if repeatable:
            del self._names[name]
        elif isinstance(error, Snooze) or (isinstance(error, Failure) and error.kind != "unsafe"):
            self.withdraw(name)
        else:
            return
        if members := caught.describe(error):
            self._thrown[name] = caller, members

    def record(self, name: str, kind: Any, output: Any, started: float) -> Step:
        try:
            data = values.encode(kind, output, "result", values.RESULT_DEPTH_MAX)
        except Exception as error:
            raise StepError("step.invalid", f"the result of the step '{name}' cannot be recorded: {error}") from error
        try:
            step = self._ask("record", name, output=data, took_ms=round((time.monotonic() - started) * 1000))
        except StepError as error:
            if error.code != "too_large":  # With that code, the server or a gateway has not even read the request.
                raise
            reason = f"the result of the step '{name}' must fit limits.output_bytes and a request: {error}"
            raise StepError("step.invalid", reason) from error
        self.started.pop(name, None)
        self._thrown.pop(name, None)
        return step

    # Waits

    def ask_sleep(self, name: str, duration: timedelta) -> Step:
        for_ms = milliseconds(duration)
        return self._recorded_wait("sleep", name) or self._ask("sleep", name, for_ms=for_ms)

    def ask_signal(self, name: str, signal: str, kind: Any, within: timedelta | None) -> Step:
        values.check(kind)
        within_ms = None if within is None else milliseconds(within)
        return self._recorded_wait("signal", name) or self._ask("signal", name, signal=signal, within_ms=within_ms)

    def ask_call(self, name: str, document: dict[str, Any], key: str | None) -> Step:
        if step := self._recorded_wait("call", name):
            return step
        child = NewJob(document | {"key": f"call/{self._attempt.claim['id']}/{name}" if key is None else key})
        with around_send(self._hooks, [child]):
            # The hooks see the default key, but only the fleet can give a job that name.
            document = {member: value for member, value in child.document.items() if member != "key" or key is not None}
            return self._ask("call", name, job=document)

    def finish_wait(self, name: str, step: Step, kind: Any) -> Any:
        if step["state"] == "waiting":
            self._attempt.is_suspended = True
            raise Suspended
        if step["state"] in ("failed", "timed-out"):
            self._failed_waits.add(name)
            self._thrown[name] = self._names[name], {"message": step["state"]}
        return self.result(name, step, kind)

    def _recorded_wait(self, action: str, name: str) -> Step | None:
        if in_body.get() or not self._attempt.definition.repeatable:
            raise StepError("step.invalid", f"'{name}' cannot wait in the body of a step, or in a job that is not repeatable")
        return self._recorded(name, action)

    # Both

    def result(self, name: str, step: Step, kind: Any) -> Any:
        """Returns the output of a step that has ended, or raises its error."""
        try:
            return _result(name, step, kind)
        except Exception as error:
            self._note_error(name, error)
            raise

    def _note_error(self, name: str, error: BaseException) -> None:
        """If the handler ends with this error, its outcome names the step."""
        self._attempt.step_errors.pop(name, None)
        self._attempt.step_errors[name] = error

    def _recorded(self, name: str, kind: str) -> Step | None:
        """Takes the name for this caller, and returns what an earlier attempt has recorded under it."""
        self._attempt.check()
        if self._attempt.is_suspended:
            raise Suspended
        if name in self._names:
            raise StepError("step.repeated", f"the step '{name}' was used twice in one attempt; give each step its own name")
        # The server checks this too, but only after the body has run.
        if not 0 < len(name.encode()) <= 200 or "/" in name or not name.isprintable():
            raise StepError("step.invalid", f"the step name {name!r} must be 1 to 200 bytes of printable text without a slash")
        caller = self._names[name] = calling_task.get() or threading.current_thread()
        step: Step | None = self._attempt.claim["steps"].get(name)
        self._record_caught(caller, is_replay=step is not None)
        if step and step["kind"] != kind:
            raise StepError("step.invalid", f"'{name}' was a {step['kind']} in an earlier attempt; choose another name")
        if step and kind == "step" and step["state"] == "failed":
            if name in self._rethrown:
                return None
            self._rethrown.add(name)
            del self._names[name]
        return step

    def _record_caught(self, caller: object, is_replay: bool) -> None:
        """The caller begins a step, so it has caught the errors of its earlier steps. The handler itself counts for all."""
        for name, (thrower, error) in list(self._thrown.items()):
            is_unseen = getattr(thrower, "_log_traceback", False)  # A task has failed, and nobody has awaited it yet.
            is_over = name not in self._names or name in self._failed_waits
            if caller in (thrower, self.root) and is_over and not is_unseen:
                if not (is_replay and name in self._failed_waits):  # Otherwise an earlier attempt has recorded it.
                    self._ask("fail", name, **error)
                self._thrown.pop(name, None)

    def _ask(self, action: str, name: str, **members: Any) -> Step:
        """A handler that must stop asks for no more waits, but it still tells the fleet how its steps have ended."""
        request = {"action": action, "name": name, **members}
        if action in ("record", "fail"):
            step = dict(self._attempt.end_step(request))
        else:
            step = dict(self._attempt.send("step", request, has_grace=action in ("start", "forget")))
        if action != "fail" and step["state"] in ("succeeded", "failed", "timed-out", "cancelled"):
            self.has_progressed = True
        return step


def result_type(body: Callable[..., Any]) -> Any:
    """Reads only the return annotation. The others can name types that are imported only for type checkers."""
    while isinstance(body, partial):
        body = body.func
    kind = function = inspect.unwrap(body)
    if not inspect.isclass(function):
        declared = get_annotations(function, format=Format.FORWARDREF) if inspect.isroutine(function) else {}
        only_result = SimpleNamespace(__annotations__={"return": declared.get("return", Any)})
        variables = {one.__name__: one for one in getattr(function, "__type_params__", ())}
        kind = get_type_hints(only_result, getattr(function, "__globals__", {}), variables, include_extras=True)["return"]
    values.check(kind)  # Refuses an unknown type before the body has its effect.
    return kind


def _result(name: str, step: Step, kind: Any) -> Any:
    if step["state"] == "cancelled":
        raise Cancelled(step["error"]["message"])
    if step["state"] == "failed" and step.get("kind") == "step":
        raise caught.rebuild(name, step["error"])
    if step["state"] != "succeeded":
        error = step.get("error") or {"code": "step.undecodable", "message": f"the result of '{name}' is {step['state']}"}
        raise {"timed-out": SignalTimedOut, "failed": CallFailed}.get(step["state"], StepError)(error["code"], error["message"])
    try:
        return values.decode(kind, step.get("output"), "result")
    except ValueError as error:
        advice = "deploy a handler that accepts it, resolve the step with a valid output, or repeat it if that does no harm"
        raise StepError("step.undecodable", f"the step '{name}' has a result of another type: {error}; {advice}") from error
