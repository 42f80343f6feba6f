"""The project's own tests. test_django.py runs them with pytest-django, while a worker runs."""

from datetime import timedelta
from importlib import import_module
from typing import Any

import pytest
from django.db import connection, transaction
from django.utils import timezone
from rig import PATIENCE, until

from gaia_fleet import testing
from gaia_fleet.django import fleet

from .models import Booking
from .tasks import SUBSYSTEM, audit, book, flaky, measure, report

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


def test_a_value_that_was_not_stored_is_an_error() -> None:
    result = finished(measure.enqueue())
    assert (result.status, result.attempts) == ("SUCCESSFUL", 1)
    with pytest.raises(ValueError, match="its value was not stored"):
        _ = result.return_value


def test_a_task_is_retried_and_keeps_its_errors() -> None:
    lucky, unlucky = map(finished, [flaky.enqueue(1), flaky.enqueue(2)])
    assert (lucky.return_value["attempt"], lucky.return_value["id"], lucky.attempts) == (2, lucky.id, 2)
    assert (unlucky.status, [error.exception_class for error in unlucky.errors]) == ("FAILED", [ZeroDivisionError] * 2)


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
