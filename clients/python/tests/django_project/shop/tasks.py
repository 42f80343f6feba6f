import asyncio
from typing import TYPE_CHECKING, Any

import django
from django.conf import settings
from django.db import connection, transaction

from gaia_fleet import Job, PlainJob
from gaia_fleet.django import fleet

from .models import Booking

if TYPE_CHECKING or django.VERSION < (6, 0):
    from django_tasks import TaskContext, task
else:
    from django.tasks import TaskContext, task

SUBSYSTEM = settings.SUBSYSTEM
# Many applications query while they are imported. The worker's processes must not inherit this connection.
connection.ensure_connection()
all_slots = asyncio.Barrier(10)


def count() -> int:
    return int(Booking.objects.count())


async def count_async() -> int:
    return int(await Booking.objects.acount())


@fleet.job(f"{SUBSYSTEM}.report.v1", attempts=1)
async def report(job: Job, **params: bool) -> list[int]:
    first = await count_async()
    if params.get("together"):
        await all_slots.wait()
    return [first, *await asyncio.gather(job.step("plain", count), job.step("async", count_async), job.step("again", count))]


@fleet.job(f"{SUBSYSTEM}.audit.v1", attempts=1)
def audit(job: PlainJob) -> list[int]:
    counts = [job.step("first", count), asyncio.run(count_async())]
    counts += [job.step(f"row {row.id}", count) for row in Booking.objects.iterator(chunk_size=1)]
    with transaction.atomic():
        Booking.objects.create(cents=1)
        counts += [job.step("inside", count), count()]
        transaction.set_rollback(True)
    return counts


@fleet.job(f"{SUBSYSTEM}.leak.v1", attempts=1)
def leak(job: PlainJob) -> None:
    transaction.atomic().__enter__()
    Booking.objects.create(cents=1)


@task(queue_name=SUBSYSTEM)
def echo(value: object) -> object:
    return value


@task(queue_name=SUBSYSTEM)
def measure() -> object:
    return object()


@task(queue_name=SUBSYSTEM)
def book(cents: int, *, times: int = 1) -> tuple[int, int]:
    return Booking.objects.create(cents=cents * times).cents, times


@task(queue_name=SUBSYSTEM, takes_context=True, priority=5)
async def flaky(context: TaskContext, failures: int) -> dict[str, Any]:
    if context.attempt <= failures:
        raise ZeroDivisionError("not yet")
    return {"attempt": context.attempt, "id": context.task_result.id, "bookings": await count_async()}
