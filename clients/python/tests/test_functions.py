"""Jobs and steps as ordinary functions, the threads and the log of an attempt, and the runner for users' tests."""

import asyncio
import inspect
import logging
import pickle
import subprocess
import sys
import threading
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import handlers
import pytest
import sqlalchemy
from handlers import Order
from rig import PATIENCE, Rig, ended, until

from gaia_fleet import Failure, Fleet, Job, PlainJob, Schedule, runner, testing
from gaia_fleet.attempt import Attempt, Outcome
from gaia_fleet.runtimes import THREADS_PER_JOB


async def as_a_worker(handler: Callable[..., Any]) -> Outcome:
    """Runs one attempt with the worker's threads. Each step is recorded."""
    fleet = Fleet()
    fleet.job("shop.test.v1")(handler)
    claim: dict[str, Any] = {"id": "shop/k", "key": "k", "type": "shop.test.v1", "token": 1, "attempt": 1, "max_attempts": 1}
    claim |= {"payload": {}, "steps": {}, "idempotency_key": "shop/k", "step_keys": {}}

    def record(attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        return {"state": "succeeded", "output": body["output"]}

    return await runner.run(Attempt(claim, fleet.definitions["shop.test.v1"], record, threading.Event()), [])


def test_async_jobs_use_no_more_threads_than_run_at_once() -> None:
    used: set[threading.Thread] = set()

    async def handler(job: Job) -> None:
        await job.step("count", lambda: used.add(threading.current_thread()))

    async def slot() -> None:
        for _ in range(10):
            assert (await as_a_worker(handler)).verb == "complete"

    async def main() -> None:
        await asyncio.gather(slot(), slot(), slot())

    asyncio.run(main())
    assert 1 <= len(used) <= 3


def test_a_job_whose_threads_all_block_does_not_hold_up_another() -> None:
    begun, gate = threading.Semaphore(0), threading.Event()

    def block() -> None:
        begun.release()
        assert gate.wait(PATIENCE)

    async def greedy(job: Job) -> None:
        await asyncio.gather(*(job.step(str(number), block) for number in range(THREADS_PER_JOB + 5)))

    async def modest(job: Job) -> None:
        await asyncio.to_thread(lambda: [begun.acquire(timeout=PATIENCE) for _ in range(THREADS_PER_JOB)])
        await job.step("other", int)
        assert not begun.acquire(blocking=False)
        await job.step("open", gate.set)

    async def main() -> list[str]:
        return [outcome.verb for outcome in await asyncio.gather(as_a_worker(greedy), as_a_worker(modest))]

    assert asyncio.run(main()) == ["complete", "complete"]


def misbehave(job: PlainJob, **params: str) -> int:
    match params["how"]:
        case "output":
            return params["how"]  # type: ignore[return-value]
        case "permanent":
            raise Failure("no", kind="permanent")
        case "once":
            job.step_at_most_once("pay", int, "no number")
        case "progress" if job.token == 2:
            job.step("first", int)
        case "timeout":
            while True:
                job.check()
        case "waits":
            job.signal("never")
    raise KeyError("lost")


@pytest.mark.parametrize(
    ("how", "options", "levels"),
    [
        ("error", {}, ["WARNING", "ERROR"]),
        ("error", {"repeatable": False}, ["ERROR"]),
        ("progress", {}, ["WARNING", "WARNING", "ERROR"]),
        ("timeout", {"timeout": timedelta(milliseconds=100)}, ["WARNING", "ERROR"]),
        ("permanent", {}, ["ERROR"]),
        ("once", {}, ["ERROR"]),
        ("output", {}, ["ERROR"]),
        (7, {}, ["ERROR"]),
        ("waits", {}, []),
    ],
)
def test_only_the_end_of_a_job_is_logged_as_an_error(
    caplog: pytest.LogCaptureFixture, how: object, options: dict[str, Any], levels: list[str]
) -> None:
    fleet = Fleet()
    fleet.job("shop.test.v1", attempts=2, **options)(misbehave)
    with caplog.at_level(logging.WARNING):
        result = testing.run(fleet.type("shop.test.v1").new(how=how))
    assert [record.levelname for record in caplog.records] == levels
    assert all(record.exc_info for record in caplog.records)
    end = "has succeeded, but its output cannot be stored" if how == "output" else f"is {result.state}"
    assert not levels or f"shop/test {end}" in caplog.messages[-1]


WATCHED = """
import sentry_sdk
from handlers import fleet, note
from sentry_sdk.integrations.logging import LoggingIntegration

sentry_sdk.init("http://key@127.0.0.1:1/1", before_send=lambda event, hint: note("sentry " + hint["log_record"].getMessage()),
                auto_enabling_integrations=False, auto_session_tracking=False, integrations=[LoggingIntegration(event_level=40)])
"""


@pytest.mark.long
def test_sentry_gets_one_event_for_each_job_that_fails_for_good_or_loses_its_output(rig: Rig) -> None:
    (rig.folder / "app.py").write_text(f"import sys; sys.path.append({str(Path(__file__).parent)!r})" + WATCHED)
    rig.worker("--grace", "100ms", fleet="app:fleet", folder=rig.folder)
    jobs = [
        rig.send("fail", {"how": "error"}, key="retried"),
        rig.send("fail", {"how": "output"}, key="output"),
        rig.send("fail-step", {"how": "error"}, key="step"),
        rig.send("echo", {"bytes": 2_000_000}, key="large"),
        rig.send("hasty", {"how": "deaf"}, key="hung"),
    ]
    expected = sorted([job.id, ended(job)[0]] for job in jobs)

    def reported() -> list[list[str]]:
        return sorted([words[1], words[3].strip(":,")] for words in map(str.split, rig.events()) if words[0] == "sentry")

    until(lambda: len(reported()) >= len(jobs))
    assert reported() == expected


def test_keywords_are_options_of_the_step_and_a_partial_has_those_of_the_body() -> None:
    def label(name: str, attempts: int = 0, body: str = "none") -> str:
        return f"{name} {attempts} {body}"

    def plain(job: PlainJob) -> list[str]:
        return [job.step("a", label, "n", attempts=3), job.step_at_most_once("b", partial(label, attempts=7, body="b"), "n")]

    async def other(job: Job) -> list[str]:
        first = await job.step("a", label, "n", attempts=3)
        return [first, await job.step_at_most_once("b", partial(label, attempts=7, body="b"), "n")]

    def wrong(job: PlainJob) -> str:
        return job.step("a", label, "n", cents=7)  # type: ignore[call-arg]

    assert testing.run(Fleet().job("shop.test.v1")(plain).new()).output == ["n 0 none", "n 7 b"]
    assert testing.run(Fleet().job("shop.test.v1")(other).new()).output == ["n 0 none", "n 7 b"]
    assert "functools.partial(body, cents=...)" in str(testing.run(Fleet().job("shop.test.v1")(wrong).new()).error)


def test_a_step_needs_only_the_return_annotation_of_its_body() -> None:
    def first(rows: "OnlyForMypy") -> "list[Order]":  # type: ignore[name-defined]  # noqa: F821
        return [Order(rows[0])]

    def handler(job: PlainJob) -> int:
        job.progress(0.5, "half")
        return job.step("first", first, [7])[0].id

    result = testing.run(Fleet().job("shop.test.v1")(handler).new())
    assert (result.output, result.progress) == (7, {"fraction": 0.5, "note": "half"})


def test_a_job_is_still_a_function() -> None:
    async def double(job: Job, params: Order) -> int:
        """Doubles."""
        return params.id * 2

    function: Any = Fleet().job("shop.double.v1")(double)
    assert asyncio.run(function(mock.Mock(), params=Order(2))) == 4
    assert (function.__name__, function.__doc__, inspect.signature(function)) == ("double", "Doubles.", inspect.signature(double))
    assert inspect.iscoroutinefunction(function) and not inspect.iscoroutinefunction(handlers.ship)
    assert pickle.loads(pickle.dumps(handlers.ship)) is handlers.ship


def test_a_job_and_its_methods_can_be_patched() -> None:
    with mock.patch.object(handlers.order, "send", autospec=True) as send:
        handlers.order.send(1)
    send.assert_called_once_with(1)
    for autospec in (None, True):
        with mock.patch("handlers.order", autospec=autospec) as order:
            asyncio.run(handlers.order(mock.Mock(), 1))
        order.assert_awaited_once()
    with mock.patch("handlers.ship", autospec=True) as ship:
        ship(1, 2, 3)
        asyncio.run(ship.send_async(1))
        for function in (ship, ship.using):
            with pytest.raises(TypeError):
                function(1)


def test_a_declared_priority_applies_to_every_way_of_sending_unless_it_has_its_own() -> None:
    fleet = Fleet()

    @fleet.job("shop.mail.v1", priority=7, schedule=Schedule("@daily"))
    def mail(job: PlainJob) -> None:
        job.enqueue([mail.using(key="child").new()])

    with testing.recording(fleet) as sent:
        mail.using(key="own", priority=0).send()
        with sqlalchemy.create_engine("sqlite://").begin() as connection:
            mail.using(key="sql", transaction=connection).send()
        asyncio.run(mail.using(key="async").send_async())
        fleet.send([mail.using(key="batch").new()])
        fleet.schedule(mail.new(), name="hourly", every="@hourly")
    jobs = sent + fleet._schedule_documents() + testing.run(mail.new()).enqueued
    assert [job["key"] for job in jobs] == ["own", "sql", "async", "batch", "hourly", "shop.mail", "child"]
    assert [job["priority"] for job in jobs] == [0] + [7] * 6
    with pytest.raises(ValueError, match="two types"):
        fleet.job("shop.mail.v2", schedule=Schedule("@daily"))(mail)


PATIENT = """
import os
from gaia_fleet import Undo, Fleet, PlainJob

fleet = Fleet()

@fleet.job(os.environ["TEST_SUBSYSTEM"] + ".fail.v1", backoff="fixed 10h")
def fail(job: PlainJob) -> None:
    raise KeyError
"""


def test_a_declared_backoff_applies_to_the_jobs_of_any_sender_unless_they_have_their_own(rig: Rig) -> None:
    (rig.folder / "app.py").write_text(PATIENT)
    rig.worker(fleet="app:fleet", folder=rig.folder)
    rig.send("fail", key="declared")
    rig.send("fail", key="own", backoff="fixed 5h")
    hours = "round(extract(epoch from not_before - now()) / 3600)"
    query = f"select key, {hours} from gaia.job where subsystem = %s and state = 'retrying'"
    until(lambda: len(rig.sql(query, rig.subsystem)) == 2)
    assert dict(rig.sql(query, rig.subsystem)) == {"declared": 10, "own": 5}


SCHEDULED = """
import os
from gaia_fleet import Undo, Fleet, PlainJob, Schedule

fleet = Fleet()

@fleet.job(os.environ["TEST_SUBSYSTEM"] + ".report.v1", priority=3, schedule=Schedule("@yearly", {"pages": 2}))
def report(job: PlainJob, **params: int) -> int:
    return params["pages"]
"""


@pytest.mark.long
def test_workers_set_a_declared_schedule_once(rig: Rig) -> None:
    (rig.folder / "app.py").write_text(SCHEDULED)
    for _ in range(2):
        rig.worker(fleet="app:fleet", folder=rig.folder)
    rig.gaia("cron", "run", f"{rig.subsystem}.report", "--id", "1")
    job = rig.fleet.handle(f"{rig.subsystem}/cron/{rig.subsystem}.report/run-1")
    assert (job.result(PATIENCE), (job.record() or {})["priority"]) == (2, 3)
    name = f"{rig.subsystem}.report"
    assert [one["type"] for one in rig.fleet.schedules() if one["name"] == name] == [f"{name}.v1"]
    assert [rig.fleet.remove_schedule(name) for _ in range(2)] == [True, False]


@pytest.mark.long
def test_a_worker_sets_the_schedules_of_its_own_types_even_if_they_are_new(rig: Rig) -> None:
    rig.worker()
    other = 'fleet.job(report.name.replace("report", "other"), schedule=Schedule("@yearly"))(report)'
    (rig.folder / "app.py").write_text(SCHEDULED + other)
    rig.worker("--types", "*.report.v1", fleet="app:fleet", folder=rig.folder)
    assert rig.sql("select name from gaia.cron where name like %s", f"{rig.subsystem}.%") == [(f"{rig.subsystem}.report",)]


@pytest.mark.long
def test_a_worker_whose_schedule_is_refused_names_the_grants_and_leaves(rig: Rig) -> None:
    token = rig.gaia("token", "add", rig.subsystem, f"--grant=work:{rig.subsystem}").strip()
    (rig.folder / "app.py").write_text(SCHEDULED.replace("Fleet()", f"Fleet(token={token!r})"))
    for _ in range(2):  # The name is free again.
        worker = rig.worker("--name", rig.subsystem, fleet="app:fleet", folder=rig.folder)
        assert worker.wait(PATIENCE) == 78
        assert f"operate and enqueue:{rig.subsystem}.report.v1" in rig.processes.log(worker)


def test_a_declaration_needs_valid_attempts_and_a_foreign_type_needs_a_name() -> None:
    mistake: Any = as_a_worker
    with pytest.raises(TypeError, match="give the name"):
        Fleet().type(mistake)
    for attempts in (0, 1001, True):
        with pytest.raises(ValueError, match=r"attempts of shop\.mail\.v1"):
            Fleet().job("shop.mail.v1", attempts=attempts)(lambda: None)


@pytest.mark.long
def test_a_worker_with_a_schedule_waits_for_its_fleet(rig: Rig) -> None:
    (rig.folder / "app.py").write_text(SCHEDULED.replace("Fleet()", "Fleet(retry_for=__import__('datetime').timedelta(0))"))
    web = rig.own_web()
    web.kill()
    web.wait()
    worker = rig.processes.start([sys.executable, "-m", "gaia_fleet", "worker", "app:fleet"], rig.environment)
    until(lambda: "repeating POST" in rig.processes.log(worker))
    rig.own_web()
    until(lambda: " is worker " in rig.processes.log(worker))
    rig.gaia("cron", "show", f"{rig.subsystem}.report")


def test_the_runner_uses_the_thread_and_the_loop_of_its_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "asgiref.sync", raising=False)
    fleet, loops = Fleet(), []

    @fleet.job("shop.child.v1")
    def child(job: PlainJob) -> int:
        return threading.get_ident()

    @fleet.job("shop.parent.v1")
    async def parent(job: Job) -> list[int]:
        loops.append(asyncio.get_running_loop())
        return [threading.get_ident(), await job.step("body", threading.get_ident), await job.call("child", child.new())]

    async def main() -> None:
        assert (await testing.run_async(parent.new())).output == [threading.get_ident()] * 3
        assert set(loops) == {asyncio.get_running_loop()}
        with pytest.raises(RuntimeError, match="run_async"):
            testing.run(parent.new())

    asyncio.run(main())
    assert testing.run(parent.new()).output == [threading.get_ident()] * 3


def test_a_cancelled_runner_stops_its_handler() -> None:
    events: list[str] = []

    async def main() -> None:
        has_ended = asyncio.Event()

        async def handler(job: Job) -> None:
            try:
                task.cancel()
                await asyncio.Event().wait()
            finally:
                events.append("end")
                has_ended.set()

        task = asyncio.create_task(testing.run_async(Fleet().job("shop.test.v1")(handler).new()))
        await asyncio.gather(task, has_ended.wait(), return_exceptions=True)
        assert task.cancelled()

    asyncio.run(main())
    assert events == ["end"]


DJANGO_TEST = """
import django.test, pytest
from django.db import connection, transaction
from django.contrib.contenttypes.models import ContentType
from gaia_fleet import Undo, Fleet, Job, PlainJob, testing

fleet = Fleet()

def count() -> int:
    return ContentType.objects.filter(app_label="mine").count()

@fleet.job("shop.child.v1")
def child(job: PlainJob) -> int:
    return count()

@fleet.job("shop.parent.v1")
async def parent(job: Job) -> list[int]:
    own = await ContentType.objects.filter(app_label="mine").acount()
    return [own, await job.step("count", count), await job.call("child", child.new())]

@pytest.mark.django_db
def test_plain():
    ContentType.objects.create(app_label="mine", model="row")
    assert (testing.run(child.new()).output, testing.run(parent.new()).output) == (1, [1, 1, 1])

@pytest.mark.parametrize("_", [pytest.param(one, marks=pytest.mark.django_db(transaction=one)) for one in (False, True)])
def test_recording(_):
    with testing.recording(fleet) as sent:
        for outer in ("kept", "dropped"):
            with transaction.atomic():
                child.using(key=outer, transaction=connection).send()
                with transaction.atomic():
                    child.using(key="inner", transaction=connection).send()
                    transaction.set_rollback(True)
                transaction.set_rollback(outer == "dropped")
    assert [job["key"] for job in sent] == ["kept"]

class TestAsync(django.test.TestCase):
    async def test_async(self):
        await ContentType.objects.acreate(app_label="mine", model="row")
        assert (await testing.run_async(parent.new())).output == [1, 1, 1]
"""


def test_a_django_test_shares_its_rows_with_the_runner_and_its_rollbacks_with_a_recording(tmp_path: Path) -> None:
    database = {"ENGINE": "django.db.backends.sqlite3", "TEST": {"NAME": str(tmp_path / "db")}}
    (tmp_path / "settings.py").write_text(
        f"INSTALLED_APPS = ['django.contrib.contenttypes']\nDATABASES = {dict(default=database)}"
    )
    (tmp_path / "test_rows.py").write_text(DJANGO_TEST)
    command = [sys.executable, "-m", "pytest", "-p", "pytest_django.plugin", "--ds=settings"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE)
    assert "4 passed" in done.stdout, done.stdout + done.stderr
