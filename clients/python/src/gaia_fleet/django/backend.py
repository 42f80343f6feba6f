"""A backend for `django.tasks`. Each queue is a subsystem, and its tasks are jobs of the type QUEUE.django-task.v1."""

import re
import socket
import sys
import uuid
from dataclasses import replace
from datetime import datetime, timedelta
from importlib import import_module
from typing import Any

import django
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from django.utils.module_loading import import_string

from ..attempt import Unstorable
from ..errors import Failure, Snooze
from ..job import PlainJob
from . import fleet

_API = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"  # Older versions need the package django-tasks.
base, signals, exceptions = (import_module(f"{_API}.{name}") for name in ("base", "signals", "exceptions"))
BaseTaskBackend: Any = import_string(f"{_API}.backends.base.BaseTaskBackend")
TaskResult: Any = base.TaskResult
Status = base.TaskResultStatus

_TYPE = "{queue}.django-task.v1"
_RAISED = "raised:"  # An error code with this prefix names the class of the task's exception.
_STATUSES = {
    "running": Status.RUNNING,
    "succeeded": Status.SUCCESSFUL,
    "discarded": Status.FAILED,
    "cancelled": Status.FAILED,
    "indeterminate": Status.FAILED,
}


class _Result(TaskResult):
    """A task can succeed although its value cannot be stored. That must not look as if it had returned None."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        if isinstance(value := super().return_value, Unstorable):
            raise ValueError(f"the task has succeeded, but its value was not stored: {value.reason}")
        return value


class FleetBackend(BaseTaskBackend):
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        if not self.queues or not all(re.fullmatch(r"[a-z][a-z0-9-]{0,39}", queue) for queue in self.queues):
            raise ImproperlyConfigured(f"the QUEUES of '{alias}' must name subsystems, in lower-case letters, digits and hyphens")
        if not self.options.keys() <= {"ATTEMPTS", "TIMEOUT"}:
            raise ImproperlyConfigured(f"the OPTIONS of '{alias}' can have only the keys ATTEMPTS and TIMEOUT")

    def enqueue(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        self.validate_task(task)
        if _find(task.module_path).func is not task.func:
            raise ValueError(f"{task.module_path} is the name of another task; rename one of them")
        key, now = uuid.uuid4().hex, timezone.now()
        result = self._result(task, f"{task.queue_name}/{key}", {"args": args, "kwargs": kwargs}, enqueued_at=now)
        payload = {"task": task.module_path, "args": result.args, "kwargs": result.kwargs}
        # A job with a delay goes to the ledger, and not through the broker. So `get_result` finds it at once.
        delay = max(timedelta(seconds=(task.run_after or now).timestamp() - now.timestamp()), timedelta(milliseconds=1))
        fleet.type(_TYPE.format(queue=task.queue_name)).using(key=key, priority=int(task.priority), delay=delay).send(**payload)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        queue, _, key = result_id.partition("/")
        record = fleet.handle(result_id).record() if queue in self.queues and re.fullmatch(r"[0-9a-f]{32}", key) else None
        if record is None or record["type"] != _TYPE.format(queue=queue) or record.get("details_removed"):
            raise exceptions.TaskResultDoesNotExist(result_id)
        task = _find(record["payload"]["task"]).using(backend=self.alias, queue_name=queue, priority=record["priority"])
        errors = record.get("errors", [])
        # The fleet knows the workers of the failed attempts, and that of the latest one.
        workers = {error["attempt"]: error["worker"] for error in errors}
        attempts = range(1, record["attempt"] + 1) if record.get("claimed_at") else ()
        result = self._result(
            task,
            result_id,
            record["payload"],
            status=_STATUSES.get(record["state"], Status.READY),
            enqueued_at=_time(record["created_at"]),
            started_at=_time(record.get("started_at")),
            last_attempted_at=_time(record.get("claimed_at")),
            finished_at=_time(record.get("finished_at")),
            errors=[_task_error(error["code"], error["message"]) for error in errors],
            worker_ids=[workers.get(attempt, record.get("worker", "")) for attempt in attempts],
        )
        return _with_value(result, Unstorable(record["output_error"]) if "output_error" in record else record.get("output"))

    def declare_handlers(self) -> None:
        options = {name.lower(): value for name, value in self.options.items()}
        for queue in sorted(self.queues):
            fleet.job(_TYPE.format(queue=queue), **options)(self._run)

    def _run(self, job: PlainJob, /, **payload: Any) -> Any:
        """Runs a task of django.tasks."""
        task, now = _find(payload["task"]).using(backend=self.alias, queue_name=job.id.partition("/")[0]), timezone.now()
        workers = [socket.gethostname()] * job.attempt  # Django counts the attempts by this list.
        result = self._result(task, job.id, payload, status=Status.RUNNING, last_attempted_at=now, worker_ids=workers)
        signals.task_started.send(type(self), task_result=result)
        context = [base.TaskContext(task_result=result)] if task.takes_context else []
        try:
            output = task.call(*context, *result.args, **result.kwargs)
        except (Failure, Snooze):
            raise
        except Exception as error:
            code, message = f"{_RAISED}{type(error).__module__}.{type(error).__qualname__}", f"{type(error).__name__}: {error}"
            failed = replace(result, status=Status.FAILED, finished_at=timezone.now(), errors=[_task_error(code, message)])
            if job.attempt >= job._attempt.claim["max_attempts"]:
                signals.task_finished.send_robust(type(self), task_result=failed)
            raise Failure(message, code=code) from error
        try:
            output = base.normalize_json(output)
        except (TypeError, ValueError) as error:  # A retry would only repeat the effect of the task.
            output = Unstorable(f"the result of the task is not JSON data: {error}")
        finished = replace(result, status=Status.SUCCESSFUL, finished_at=timezone.now())
        # The task has had its effect, so the error of a receiver must not cause a retry. Django logs it.
        signals.task_finished.send_robust(type(self), task_result=_with_value(finished, output))
        return output

    def _result(self, task: Any, job: str, payload: dict[str, Any], **known: Any) -> Any:
        members: dict[str, Any] = dict.fromkeys(["enqueued_at", "started_at", "last_attempted_at", "finished_at"])
        members |= {"status": Status.READY, "errors": [], "worker_ids": [], **known}
        return _Result(task=task, id=job, backend=self.alias, args=payload["args"], kwargs=payload["kwargs"], **members)


def _find(path: str) -> Any:
    """The path comes from a payload. So we import only modules of installed apps, and call nothing but a task."""
    module, _, name = path.rpartition(".")
    if apps.get_containing_app_config(module) and not module.endswith("__main__"):
        import_module(module)
    if not isinstance(task := getattr(sys.modules.get(module), name, None), base.Task):
        raise LookupError(f"there is no task {path}; declare it with @task in a module of an installed app")
    return task


def _with_value(result: Any, value: object) -> Any:
    object.__setattr__(result, "_return_value", value)  # Django gives backends no other way.
    return result


def _task_error(code: str, message: str) -> Any:
    path = code.removeprefix(_RAISED) if code.startswith(_RAISED) else "gaia_fleet.JobError"
    return base.TaskError(exception_class_path=path, traceback=message)


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None
