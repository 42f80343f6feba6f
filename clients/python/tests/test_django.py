"""Runs the Django project in django_project against a real fleet."""

import subprocess
import sys
from pathlib import Path

import pytest
from rig import PATIENCE, Process, Rig, until

PROJECT = Path(__file__).parent / "django_project"


def environment(rig: Rig) -> dict[str, str]:
    """The address of the fleet reaches the project only through its settings."""
    plain = {name: value for name, value in rig.environment.items() if not name.startswith("GAIA_")}
    return plain | {"TEST_URL": rig.servers.url, "TEST_TOKEN": rig.servers.token, "TEST_DATABASE_URL": rig.servers.database_url}


def start_worker(rig: Rig, *options: str, **settings: str) -> Process:
    rig.servers.connection.execute(f"create table {rig.subsystem}_booking (id bigserial primary key, cents integer)".encode())
    command = [sys.executable, str(PROJECT / "manage.py"), "gaia_worker", "--settings", "shop.settings", *options]
    worker = rig.processes.start(command, environment(rig) | settings)
    until(lambda: " is worker " in rig.processes.log(worker) or worker.poll() is not None)
    assert worker.poll() is None
    return worker


def connections(rig: Rig) -> int:
    return len(rig.sql("select from pg_stat_activity where application_name = %s", rig.subsystem))


def test_ten_threads_work_with_a_pool_of_twelve(rig: Rig) -> None:
    worker = start_worker(rig, "--processes", "1", "--threads", "10", TEST_POOL="1")
    rig.sql(f"insert into {rig.subsystem}_booking (cents) values (1), (2) returning id")
    reports = [rig.send("report", {"together": True}, key=f"report {number}") for number in range(30)]
    assert [job.result(PATIENCE) for job in reports] == [[2] * 4] * 30
    assert rig.send("audit").result(PATIENCE) == [2, 2, 2, 2, 3, 3]
    assert connections(rig) <= 12
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


@pytest.mark.long
def test_no_connection_or_transaction_outlives_its_job(rig: Rig) -> None:
    start_worker(rig, "--processes", "1", "--slots", "1")
    until(lambda: connections(rig) == 0)
    for name, output in [("leak", None), ("audit", [0, 0, 1, 1]), ("report", [0] * 4)]:
        assert rig.send(name, key=name).result(PATIENCE) == output
        until(lambda: connections(rig) == 0)


@pytest.mark.long
def test_the_tests_of_the_project_pass(rig: Rig) -> None:
    start_worker(rig)
    plugins = ["-p", "pytest_django.plugin", "-p", "no:cacheprovider", "--noconftest"]
    command = [sys.executable, "-m", "pytest", *plugins, "--ds=shop.settings", "-o", "pythonpath=tests", "shop/checks.py"]
    subprocess.run(command, env=environment(rig), cwd=PROJECT, check=True)
