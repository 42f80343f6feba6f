"""A backend for `django.tasks`. A task is a job of the type SUBSYSTEM.django-task.v1, and its payload names the function."""

import re
import secrets
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections
from django.utils import timezone

from ..errors import FleetError
from . import fleet
from .results import BaseTaskBackend, InvalidTask, exceptions, find_task, from_payload, from_record, signals, to_payload
from .task_options import TaskOptions

_KEY_BYTES = 11  # Django promises ids of less than 64 characters, and the name of a subsystem can have 40.
_GROUP_BACKOFF = "exponential 1s 5s"  # While a task waits for its retry, it holds up the later ones of its group.


class FleetBackend(BaseTaskBackend):
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self.rules = TaskOptions.read(alias, self.options)

    def type_of(self, queue: str) -> str:
        """A queue in QUEUES has its own subsystem. A worker cannot know the names of other queues, so these share one."""
        return f"{_subsystem_name(queue) if self.queues else fleet.subsystem}.django-task.v1"

    @property
    def types(self) -> set[str]:
        return {self.type_of(queue) for queue in self.queues or [""]}

    def validate_task(self, task: Any) -> None:
        super().validate_task(task)
        if task.run_after is not None and task in self.rules.one_at_a_time:
            raise InvalidTask(f"{task.module_path} is in ONE_AT_A_TIME, so run_after would hold up its later calls; remove one")

    def enqueue(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        self.validate_task(task)
        if find_task(task.module_path).func is not task.func:
            raise ValueError(f"{task.module_path} is the name of another task; rename one of them")
        # In Django, each call is a new task. So the key is random, also in a task that is retried.
        name, key = self.type_of(task.queue_name), secrets.token_hex(_KEY_BYTES)
        payload = to_payload(task, self.alias, args, kwargs)
        result = from_payload(task, f"{name.partition('.')[0]}/{key}", self.alias, payload)
        job_type = fleet.type(name).using(key=key, priority=int(task.priority))
        if task in self.rules.one_at_a_time:
            job_type = job_type.using(group=_group_name(name, task), group_failure="skip", backoff=_GROUP_BACKOFF)

        def send(transaction: object = None) -> None:
            try:
                job_type.using(delay=_delay(task), transaction=transaction).send(**payload)
            except FleetError as error:
                if error.code == "invalid_job":
                    error.add_note(f"If the queue '{task.queue_name}' is new, start `manage.py gaia_worker` first.")
                raise
            signals.task_enqueued.send(type(self), task_result=result)

        in_transaction = [one for one in connections.all(initialized_only=True) if _is_in_transaction(one)]
        if self.rules.enqueue == "in_transaction" and connections[DEFAULT_DB_ALIAS] in in_transaction:
            send(connections[DEFAULT_DB_ALIAS])
        elif self.rules.enqueue != "at_once" and in_transaction:
            job_type.new(**payload)  # An error in the arguments must come now, while it can still roll the transaction back.
            _after_commits(in_transaction, send)
        else:
            send()
        return result

    def get_result(self, result_id: str) -> Any:
        subsystem, _, key = str(result_id).partition("/")
        name = f"{subsystem}.django-task.v1"
        record = fleet.handle(result_id).record() if name in self.types and re.fullmatch(r"[0-9a-f]{1,200}", key) else None
        if record is None or record["type"] != name or record.get("details_removed"):
            raise exceptions.TaskResultDoesNotExist(result_id)
        if "payload" not in record:
            raise FleetError(403, "missing_grant", f"the result of {result_id} needs the grant read:{subsystem}")
        return from_record(result_id, self.alias, record)


def _subsystem_name(queue: str) -> str:
    """Django allows any name. Two queues can get the same subsystem, which does no harm, because the payload has the queue."""
    name = re.sub(r"[^a-z0-9_-]", "-", queue.lower())
    return (name if name[:1].isalpha() else f"queue-{name}")[:40]


def _group_name(job_type: str, task: Any) -> str:
    """A name that begins with the type needs no grant. It can have 200 bytes."""
    return f"{job_type}/{task.module_path.encode()[-140:].decode(errors='ignore')}"


def _delay(task: Any) -> timedelta:
    """A job with a delay goes to the ledger, and not through the broker. So `get_result` finds it at once."""
    seconds = task.run_after.timestamp() - timezone.now().timestamp() if task.run_after else 0
    return max(timedelta(seconds=seconds), timedelta(milliseconds=1))


def _is_in_transaction(database: Any) -> bool:
    return bool(database.in_atomic_block or (database.connection is not None and not database.get_autocommit()))


def _after_commits(databases: Sequence[Any], action: Callable[[], None]) -> None:
    """We cannot know which of the open transactions has the task's rows, so we wait for each."""
    if databases:
        databases[0].on_commit(partial(_after_commits, databases[1:], action))
    else:
        action()
