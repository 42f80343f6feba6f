"""An application with most of what the guides say about Python. It must run with the package of each release.

Its handlers note their effects in the file `events`. As a program, it sends the jobs and checks what comes back.
"""

import dataclasses
import logging
import os
import sys
import time
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import gaia_fleet
import psycopg
from gaia_fleet import CallFailed, Failure, Fleet, FleetError, Handle, Job, JobError, PlainJob, Schedule, SignalTimedOut

PATIENCE = 120
EVENTS = Path("events")
fleet = Fleet(subsystem="books")


@dataclasses.dataclass
class Receipt:
    payment: str
    approver: str
    parcel: str


def note(event: str) -> str:
    with EVENTS.open("a") as file:
        file.write(f"{event}\n")
    return event


def events(key: str) -> list[str]:
    return [line.removesuffix(f" {key}") for line in EVENTS.read_text().splitlines() if line.endswith(f" {key}")]


def reserve(key: str) -> None:
    note(f"reserve {key}")
    if events(key).count("reserve") == 1:
        raise Failure("the stock is busy", code="stock.busy")


@fleet.job
def package() -> str:
    return gaia_fleet.__file__


@fleet.job
def ship(job: PlainJob, title: str) -> str:
    if title == "unknown":
        raise Failure("there is no such book", kind="permanent", code="book.unknown")
    with job.lock("books/shelf") as token:
        return f"parcel of {title}" if token > 0 else "no token"


@fleet.job
async def order(job: Job, title: str) -> Receipt:
    payment = await job.step_at_most_once("charge", note, f"charge {job.key}", undo=lambda paid: note(f"undo {paid}"))
    await job.step("reserve", reserve, job.key, attempts=2, backoff="fixed 100ms")
    approver = await job.signal("approved", str)
    await job.sleep("cool-off", timedelta(milliseconds=10))
    return Receipt(payment, approver, await job.call("ship", ship.new(title)))


@fleet.job
def cope(job: PlainJob) -> list[str]:
    seen = []
    try:
        job.signal("never", within=timedelta(milliseconds=10))
    except SignalTimedOut:
        seen.append("no signal")
    try:
        job.call("ship", ship.new("unknown"))
    except CallFailed as error:
        seen.append(f"{error.step} failed")
    return [*seen, *job.all("both", lambda: job.call("a", ship.new("a")), lambda: job.call("b", ship.new("b")))]


@fleet.job(attempts=2, backoff="fixed 100ms")
def crash(job: PlainJob) -> None:
    logging.getLogger("books").warning("attempt %d for %s", job.attempt, job.headers["tenant"])
    job.progress(0.5)
    raise KeyError("shelf")


@fleet.job
def ship_all(job: PlainJob, titles: list[str]) -> None:
    parts = job.enqueue([ship.using(key=f"{job.key}/{title}").new(title) for title in titles])
    job.enqueue([count.using(key=f"{job.key}/count").new()], after=parts)


@fleet.job(schedule=Schedule("@yearly"))
def count(job: PlainJob) -> list[str]:
    return sorted(part.output for part in job.upstream())


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, "the condition never became true"
        time.sleep(0.05)


def error_of(job: Handle[Any]) -> JobError:
    try:
        job.result(PATIENCE)
    except JobError as error:
        return error
    raise AssertionError(f"{job.id} has succeeded")


def check_steps_and_signals() -> None:
    job = order.using(key="first", subject="acme").send("Emma")
    job.signal("approved", "ada")
    assert job.result(PATIENCE) == Receipt("charge first", "ada", "parcel of Emma")
    assert order.using(key="first", subject="acme").send("Emma").result(PATIENCE).approver == "ada"
    assert events("first") == ["charge", "reserve", "reserve"]
    assert cope.send().result(PATIENCE) == ["no signal", "ship failed", "parcel of a", "parcel of b"]


def check_cancelling() -> None:
    job = order.using(key="second").send("Emma")
    until(lambda: (job.record() or {}).get("wait") == "awaiting-signal")
    job.cancel()
    assert error_of(job).state == "cancelled"
    assert events("second") == ["charge", "reserve", "reserve", "undo charge"]


def check_failures() -> None:
    error = error_of(ship.send("unknown"))
    assert (error.state, error.code, error.message) == ("discarded", "book.unknown", "there is no such book")
    job = crash.using(key="crash", headers={"tenant": "acme"}).send()
    error = error_of(job)
    assert error.code == "KeyError" and 'raise KeyError("shelf")' in (error.traceback or "")
    assert [one["code"] for one in (job.record() or {})["errors"]] == ["KeyError", "KeyError"]
    try:
        order.using(key="first", subject="acme").send("Ulysses").result(PATIENCE)
    except FleetError as conflict:
        assert conflict.code == "key_conflict"
    else:
        raise AssertionError("a key was accepted with another payload")


def check_runs_and_schedules() -> None:
    ship_all.using(key="all", run="may").send(["a", "b"]).result(PATIENCE)
    assert fleet.handle("books/all/count").result(PATIENCE) == ["parcel of a", "parcel of b"]
    until(lambda: fleet.run("may").show()["run"]["state"] == "succeeded")
    assert [one["name"] for one in fleet.schedules() if one["name"].startswith("books")] == ["books.count"]
    assert fleet.remove_schedule("books.count")


def check_transactions() -> None:
    with psycopg.connect(os.environ["DATABASE_URL"]) as connection:
        lost = ship.using(key="lost", transaction=connection).send("a")
        connection.rollback()
        kept = ship.using(key="kept", transaction=connection).send("b")
    assert kept.result(PATIENCE) == "parcel of b" and lost.record() is None


if __name__ == "__main__":
    assert package.send().result(PATIENCE) == gaia_fleet.__file__ == sys.argv[1]
    check_steps_and_signals()
    check_cancelling()
    check_failures()
    check_runs_and_schedules()
    check_transactions()
