"""Translates between the tasks and results of `django.tasks`, and the payloads and records of jobs."""

import json
import sys
from dataclasses import replace
from datetime import UTC, datetime
from importlib import import_module
from typing import Any

import django
from django.apps import apps
from django.conf import settings
from django.utils import timezone
from django.utils.module_loading import import_string

from ..attempt import Unstorable, text, traceback_of

# Older versions need the package django-tasks. In Django 6, its decorator gets Django's own class of tasks from our backend.
_API = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"
base, signals, exceptions = (import_module(f"{_API}.{name}") for name in ("base", "signals", "exceptions"))
BaseTaskBackend: Any = import_string(f"{_API}.backends.base.BaseTaskBackend")
InvalidTask: Any = getattr(exceptions, "InvalidTask" if django.VERSION >= (6, 0) else "InvalidTaskError")
Status = base.TaskResultStatus

_RAISED = "raised:"  # An error code with this prefix names the class of the task's exception.
_STATUSES = {
    "running": Status.RUNNING,
    "succeeded": Status.SUCCESSFUL,
    "discarded": Status.FAILED,
    "cancelled": Status.FAILED,
    "indeterminate": Status.FAILED,
}


def find_task(path: str) -> Any:
    """The path comes from a payload. So we import only modules of installed apps, and call nothing but a task."""
    module, _, name = path.rpartition(".")
    if module not in sys.modules and apps.get_containing_app_config(module) and not module.endswith("__main__"):
        import_module(module)
    if not isinstance(task := getattr(sys.modules.get(module), name, None), base.Task):
        raise LookupError(f"there is no task {path}; declare it with @task in a module of an installed app")
    return task


def as_json(value: object) -> Any:
    """Django promises a round trip through JSON. So a member of TextChoices becomes a text, and so does each key of a dict."""
    return json.loads(json.dumps(base.normalize_json(value), allow_nan=False))


def to_payload(task: Any, alias: str, args: Any, kwargs: dict[str, Any]) -> dict[str, Any]:
    """`enqueue` can return before the job exists, so the time in its result is ours. The payload keeps it for later results."""
    payload = {"task": task.module_path, "args": as_json(args), "kwargs": as_json(kwargs)}
    payload |= {"backend": alias, "queue": task.queue_name, "priority": int(task.priority)}
    payload |= {"run_after": _text(task.run_after)} if task.run_after else {}
    return payload | {"enqueued_at": _text(timezone.now())}


def task_of(payload: dict[str, Any], alias: str) -> Any:
    """The task with the options that it was enqueued with."""
    options = {"queue_name": payload.get("queue"), "priority": payload.get("priority")}
    return find_task(payload["task"]).using(backend=alias, run_after=_time(payload.get("run_after")), **options)


def from_payload(task: Any, job: str, alias: str, payload: dict[str, Any]) -> Any:
    """The result of a task that has not started."""
    members: dict[str, Any] = dict.fromkeys(["started_at", "last_attempted_at", "finished_at"])
    members |= {"status": Status.READY, "enqueued_at": _time(payload.get("enqueued_at")), "errors": [], "worker_ids": []}
    return base.TaskResult(task=task, id=job, backend=alias, args=payload["args"], kwargs=payload["kwargs"], **members)


def from_record(job: str, alias: str, record: dict[str, Any]) -> Any:
    result = from_payload(task_of(record["payload"], alias), job, alias, record["payload"])
    enqueued_at: Any = result.enqueued_at or _time(record["created_at"])

    def time(name: str) -> datetime | None:
        """The sender's clock can be ahead of the fleet's, but no task starts before it is enqueued."""
        return max(found, enqueued_at) if (found := _time(record.get(name))) else None

    errors = [error for error in record.get("errors", []) if error["code"] != "output.unstorable"]  # See `with_output`.
    # The fleet knows the workers of the failed attempts, and that of the latest one.
    workers = {error["attempt"]: error.get("worker", "") for error in errors}
    attempts = range(1, record["attempt"] + 1) if record.get("claimed_at") else ()
    result = replace(
        result,
        status=_STATUSES.get(record["state"], Status.READY),
        enqueued_at=enqueued_at,
        started_at=time("started_at"),
        last_attempted_at=time("claimed_at"),
        finished_at=time("finished_at"),
        errors=[_task_error(error["code"], error.get("traceback") or error["message"]) for error in errors],
        worker_ids=[workers.get(attempt, record.get("worker", "")) for attempt in attempts],
    )
    return with_output(result, Unstorable(record["output_error"]) if "output_error" in record else record.get("output"))


def with_output(result: Any, output: object) -> Any:
    """If a value cannot be stored, the job has succeeded and is not repeated. But Django calls that a failed task."""
    if isinstance(output, Unstorable):
        error = base.TaskError(exception_class_path="builtins.TypeError", traceback=f"TypeError: {output.reason}\n")
        return replace(result, status=Status.FAILED, errors=[*result.errors, error])
    object.__setattr__(result, "_return_value", output)  # Django gives backends no other way.
    return result


def with_error(result: Any, error: BaseException) -> Any:
    return replace(result, status=Status.FAILED, errors=[_task_error(code_of(error), traceback_of(error))])


def code_of(error: BaseException) -> str:
    return f"{_RAISED}{type(error).__module__}.{type(error).__qualname__}"


def message_of(error: BaseException) -> str:
    return f"{type(error).__name__}: {text(error)}"


def _task_error(code: str, traceback: str) -> Any:
    path = code.removeprefix(_RAISED) if code.startswith(_RAISED) else "gaia_fleet.JobError"
    return base.TaskError(exception_class_path=path, traceback=traceback)


def _text(time: datetime) -> str:
    return time.astimezone(UTC).isoformat()


def _time(text: str | None) -> datetime | None:
    """Without USE_TZ, Django has local times without a zone."""
    if not text:
        return None
    time = datetime.fromisoformat(text)
    return time if settings.USE_TZ else time.astimezone().replace(tzinfo=None)
