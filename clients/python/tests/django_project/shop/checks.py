"""The project's own tests. test_django.py runs them with pytest-django, while a worker runs."""

from datetime import timedelta
from http import HTTPStatus
from importlib import import_module
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.utils import timezone
from django.utils.safestring import mark_safe
from rig import PATIENCE, record, until

from gaia_fleet import FleetError, testing
from gaia_fleet.django import fleet
from gaia_fleet.django.backend import FleetBackend

from .models import Booking
from .tasks import SUBSYSTEM, audit, book, echo, flaky, measure, report

pytestmark = pytest.mark.django_db


@pytest.fixture(scope="session")
def django_db_setup() -> None:
    """We use the fleet's database, which the worker uses too."""


def finished(result: Any) -> Any:
    def has_finished() -> bool:
        result.refresh()
        return bool(result.is_finished)

    until(has_finished)
    return result


def test_handlers_see_the_rows_of_a_test_and_leave_its_transaction_open() -> None:
    Booking.objects.all().delete()
    Booking.objects.create(cents=700)
    assert testing.run(report.new()).output == [1, 1, 1, 1]
    assert testing.run(audit.new()).output[2:] == [1, 2, 2]
    assert Booking.objects.count() == 1


@pytest.mark.django_db(transaction=True)
def test_a_job_exists_only_after_the_commit() -> None:
    Booking.objects.all().delete()
    with pytest.raises(ValueError, match="atomic"):
        report.using(key="outside", transaction=connection).send()
    for key in ("dropped", "kept"):
        with transaction.atomic():
            Booking.objects.create(cents=700)
            job = report.using(key=key, transaction=connection).send()
            transaction.set_rollback(key == "dropped")
    assert job.result(PATIENCE) == [1, 1, 1, 1]
    assert fleet.handle(f"{SUBSYSTEM}/dropped").record() is None


def test_a_task_has_its_result() -> None:
    result = finished(book.enqueue(7, times=100))
    assert (result.status, result.return_value, result.attempts, result.errors) == ("SUCCESSFUL", [700, 100], 1, [])
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert (book.get_result(result.id).args, book.get_result(result.id).kwargs) == ([7], {"times": 100})


def test_arguments_arrive_as_json_would_give_them() -> None:
    result = echo.enqueue([HTTPStatus.OK, mark_safe("<b>"), {1: (2, b"three")}])
    assert result.args == [finished(result).return_value] == [[200, "<b>", {"1": [2, "three"]}]]


def test_a_value_that_was_not_stored_is_an_error() -> None:
    result = finished(measure.enqueue())
    assert (result.status, result.attempts, [error.exception_class for error in result.errors]) == ("FAILED", 1, [TypeError])
    assert record(fleet.handle(result.id))["state"] == "succeeded"


@pytest.mark.parametrize(
    ("backend", "queue", "subsystem"),
    [("default", f"{SUBSYSTEM}.Bulk Mail", f"{SUBSYSTEM}-bulk-mail"), ("any", "Grüße / 1", SUBSYSTEM), ("any", "api", SUBSYSTEM)],
)
def test_a_queue_can_have_any_name(backend: str, queue: str, subsystem: str) -> None:
    task = book.using(backend=backend, queue_name=queue)
    result = finished(task.enqueue(1))
    assert (result.status, result.id.partition("/")[0], task.get_result(result.id).task) == ("SUCCESSFUL", subsystem, task)


def test_a_queue_that_no_worker_has_served_is_refused_with_advice(settings: Any) -> None:
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": [f"{SUBSYSTEM}-new"]}}
    with pytest.raises(FleetError, match=r"start `manage\.py gaia_worker` first"):
        book.using(queue_name=f"{SUBSYSTEM}-new").enqueue(1)


@pytest.mark.parametrize("options", [{"RETRIES": 1}, {"ENQUEUE": True}, {"ONE_AT_A_TIME": "shop.*"}])
def test_wrong_options_are_refused(options: dict[str, Any]) -> None:
    with pytest.raises(ImproperlyConfigured, match="OPTIONS of 'default'"):
        FleetBackend("default", {"OPTIONS": options})


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("backend", ["on_commit", "in_transaction"])
def test_a_task_can_wait_for_the_commit(backend: str) -> None:
    task = book.using(backend=backend)
    with transaction.atomic():
        kept = task.enqueue(1)
        with transaction.atomic():
            dropped = task.enqueue(2)
            transaction.set_rollback(True)
        assert fleet.handle(kept.id).record() is None
        with pytest.raises(ValueError, match="JSON"):
            echo.using(backend=backend).enqueue(float("nan"))
    enqueued_at = kept.enqueued_at
    assert (finished(kept).status, kept.enqueued_at) == ("SUCCESSFUL", enqueued_at)
    assert fleet.handle(dropped.id).record() is None
    assert finished(task.enqueue(3)).status == "SUCCESSFUL"


def test_tasks_that_run_one_at_a_time_keep_their_order_and_go_on_after_a_failure() -> None:
    task = flaky.using(backend="ordered")
    failed, later = map(finished, [task.enqueue(2), task.enqueue(0)])
    assert (failed.status, later.status) == ("FAILED", "SUCCESSFUL")
    assert failed.finished_at <= later.started_at
    with connection.cursor() as cursor:
        cursor.execute("select backoff from gaia.job where subsystem = %s and key = %s", failed.id.split("/"))
        assert cursor.fetchall() == [("exponential 1s 5s",)]
    with pytest.raises(Exception, match="run_after would hold up"):
        task.using(run_after=timezone.now())


def test_without_time_zones_a_result_has_local_times(settings: Any) -> None:
    settings.USE_TZ = False
    before = timezone.now()
    result = finished(book.using(run_after=before).enqueue(1))
    assert before <= result.enqueued_at <= result.started_at <= result.finished_at <= timezone.now()
    assert book.get_result(result.id).task.run_after == before


def test_a_task_is_retried_and_keeps_its_errors() -> None:
    lucky, unlucky = map(finished, [flaky.enqueue(1), flaky.enqueue(2)])
    assert (lucky.return_value["attempt"], lucky.return_value["id"], lucky.attempts) == (2, lucky.id, 2)
    assert (unlucky.status, [error.exception_class for error in unlucky.errors]) == ("FAILED", [ZeroDivisionError] * 2)
    assert all(error.traceback.endswith("\nZeroDivisionError: not yet\n") for error in unlucky.errors)


def test_a_task_can_be_deferred_and_cancelled() -> None:
    result = book.using(run_after=timezone.now() + timedelta(hours=1), priority=-3).enqueue(1)
    found = book.get_result(result.id)
    assert (found.status, found.attempts, found.task.priority) == ("READY", 0, -3)
    fleet.handle(result.id).cancel()
    assert finished(result).status == "FAILED"


def test_unknown_results_and_paths_that_are_not_tasks_are_refused() -> None:
    missing = import_module(type(book).__module__.replace("base", "exceptions")).TaskResultDoesNotExist
    for wrong in ("", "x", f"{SUBSYSTEM}/kept", f"{SUBSYSTEM}/{'0' * 32}"):
        with pytest.raises(missing):
            book.get_result(wrong)
    payload = {"task": "os.getpid", "args": [], "kwargs": {}}
    with pytest.raises(Exception, match="there is no task os"):
        fleet.type(f"{SUBSYSTEM}.django-task.v1").using(key="attack", attempts=1).send(**payload).result(PATIENCE)
