"""Runs the tasks of `django.tasks` in a worker, and sends Django's signals about them."""

import socket
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from django.core.exceptions import ImproperlyConfigured, ObjectDoesNotExist
from django.utils import timezone

from ..attempt import Unstorable
from ..connection import log
from ..errors import Busy, Cancelled, Failure, Relabelled, Snooze, StepError, Stopped, Suspended
from ..job import PlainJob
from . import fleet
from .backend import FleetBackend
from .results import Status, as_json, base, code_of, from_payload, message_of, signals, task_of, with_error, with_output

_OWN_ERRORS = (Failure, Snooze, Busy, StepError, Stopped, Suspended, Cancelled)  # These tell the fleet what to do.


def declare_handlers(backends: Sequence[FleetBackend]) -> None:
    for name in sorted({name for backend in backends for name in backend.types}):
        first, *others = sharing = [backend for backend in backends if name in backend.types]
        for other in others:
            if other.rules.of_type != first.rules.of_type:
                problem = f"the backends '{first.alias}' and '{other.alias}' share the subsystem {name.partition('.')[0]}"
                raise ImproperlyConfigured(f"{problem}; give them the same ATTEMPTS and TIMEOUT, or different QUEUES")
        fleet.job(name, **first.rules.of_type)(_Handler(sharing).run)


class _Handler:
    def __init__(self, backends: Sequence[FleetBackend]) -> None:
        self._backends = backends

    def run(self, job: PlainJob, /, **payload: Any) -> Any:
        """Runs a task of django.tasks."""
        backend = next((one for one in self._backends if one.alias == payload.get("backend")), self._backends[0])
        task = task_of(payload, backend.alias)
        now, workers = timezone.now(), [socket.gethostname()] * job.attempt  # Django counts the attempts by this list.
        result = from_payload(task, job.id, backend.alias, payload)
        result = replace(result, status=Status.RUNNING, started_at=now, last_attempted_at=now, worker_ids=workers)
        try:
            signals.task_started.send(type(backend), task_result=result)
            output = _call(backend, result)
        except BaseException as error:
            if _is_final(job, error):
                _finish(backend, with_error(replace(result, finished_at=timezone.now()), error))
            if isinstance(error, _OWN_ERRORS):
                raise
            raise Relabelled(message_of(error), code=code_of(error)) from error
        return _succeed(backend, replace(result, status=Status.SUCCESSFUL, finished_at=timezone.now()), output)


def _call(backend: FleetBackend, result: Any) -> Any:
    context = [base.TaskContext(task_result=result)] if result.task.takes_context else []
    try:
        return result.task.call(*context, *result.args, **result.kwargs)
    except ObjectDoesNotExist as error:
        if result.task not in backend.rules.skip_if_deleted:
            raise
        log.info("%s is skipped, because its object was deleted: %s", result.task.module_path, error)
        return None


def _is_final(job: PlainJob, error: BaseException) -> bool:
    outcome = job._attempt.outcome_of(error)
    if outcome.verb != "fail" or outcome.members["kind"] == "throttled" or isinstance(error, Suspended):
        return False
    return bool(outcome.members["kind"] != "transient" or job.attempt >= job._attempt.claim["max_attempts"])


def _succeed(backend: FleetBackend, result: Any, output: Any) -> Any:
    try:
        output = as_json(output)
    except Exception as error:  # A retry would only repeat the effect of the task.
        output = Unstorable(f"the result of the task is not JSON data: {error}")
        _finish(backend, with_output(result, output))  # Django's receiver logs the exception that is being handled.
    else:
        _finish(backend, with_output(result, output))
    return output


def _finish(backend: FleetBackend, result: Any) -> None:
    """The task has had its effect, so the error of a receiver must not cause a retry. Django logs it."""
    signals.task_finished.send_robust(type(backend), task_result=result)
