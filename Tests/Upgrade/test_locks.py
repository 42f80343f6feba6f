"""A migration and roles.sql lock tables. Neither they nor another process may keep locks for long."""

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest
from rig import PATIENCE, private_database, until

from release import THIS, TRIAL, migrate, psql

ROLES = Path(__file__).parents[2] / "configs/postgresql/roles.sql"
WAITS = "select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'"
TRANSACTIONS = """
    select from pg_stat_activity
    where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid() and xact_start is not null
"""
pytestmark = pytest.mark.long


def exists(url: str, query: str) -> bool:
    with psycopg.connect(url) as connection:
        return connection.execute(query.encode()).rowcount > 0


@contextlib.contextmanager
def started(url: str, *command: str) -> Iterator[subprocess.Popen[str]]:
    settings = os.environ | {"GAIA_DATABASE_URL": url}
    with subprocess.Popen(command, env=settings, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def ended(process: subprocess.Popen[str]) -> tuple[int, str]:
    output = process.communicate(timeout=PATIENCE)[0]
    return process.returncode, output


def succeed(url: str, *command: str) -> None:
    with started(url, *command) as process:
        status, output = ended(process)
        assert status == 0, output


def roles(url: str) -> list[str]:
    """The command for roles.sql. Its roles are named after the database."""
    return ["psql", "-Xq", url, "--set", f"prefix={urlsplit(url).path[1:]}", "--file", str(ROLES)]


@pytest.fixture
def url() -> Iterator[str]:
    with private_database() as url:
        migrate(THIS, url)
        yield url


@pytest.mark.parametrize("name", ["migrate", "roles.sql", "roles.sql again", "token"])
def test_a_frozen_process_loses_its_locks(url: str, name: str) -> None:
    succeed(url, THIS, "token", "add", "shop", "--grant", "view")
    command = {"migrate": [TRIAL, "migrate"], "token": [THIS, "token", "rotate", "shop"]}.get(name) or roles(url)
    lock = "lock table gaia.token_secret in share mode"
    if name == "roles.sql again":
        # The second run changes no owners, so it locks only the server's catalog.
        succeed(url, *command)
        lock = "lock table pg_default_acl in share mode"
    with psycopg.connect(url) as holder:
        holder.execute(lock.encode())
        with started(url, *command) as process:
            until(lambda: exists(url, WAITS))
            process.send_signal(signal.SIGSTOP)
            holder.commit()
            until(lambda: not exists(url, TRANSACTIONS))
            process.send_signal(signal.SIGCONT)
            ended(process)
    succeed(url, *command)


@pytest.mark.parametrize("is_repeat", [False, True])
def test_roles_are_refused_during_a_migration(url: str, is_repeat: bool) -> None:
    if is_repeat:
        succeed(url, *roles(url))
    with psycopg.connect(url) as holder:
        holder.execute("select from gaia.job")
        with started(url, TRIAL, "migrate") as migration:
            until(lambda: exists(url, WAITS))
            with started(url, *roles(url)) as process:
                assert "run this file again when it has ended" in ended(process)[1]
            holder.commit()
            assert ended(migration)[0] == 0


def test_roles_finish_while_the_tables_are_never_free_at_the_same_time(url: str) -> None:
    """As in a busy fleet, each transaction locks its tables in an order of its own, and none may fail."""
    role, done = urlsplit(url).path[1:] + "_fleet", threading.Event()
    tables = ["worker", "scheduled_job", "job", "backlog", "dependency", "history_entry"]
    psql(url, f"drop schema gaia, usability cascade; create role {role}; grant create on database {role[:-6]} to {role}")
    url_of_fleet = f"{url}?options=-crole%3D{role}"
    migrate(THIS, url_of_fleet)

    def work(names: list[str]) -> None:
        with psycopg.connect(url_of_fleet) as connection:
            while not done.is_set():
                for name in names:
                    connection.execute(f"select pg_sleep(0.15), (select count(*) from gaia.{name})".encode())
                connection.commit()

    with ThreadPoolExecutor(len(tables)) as pool:
        fleet = [pool.submit(work, (tables * 2)[start : start + 3]) for start in range(len(tables))]
        try:
            succeed(url, *roles(url))
        finally:
            done.set()
        for transactions in fleet:
            transactions.result()
    assert not exists(url, f"select from pg_class where relowner = '{role}'::regrole")
    # It is still the role of the running processes.
    assert exists(url_of_fleet, "select count(*) from gaia.job")


def test_a_migration_waits_for_the_roles(url: str) -> None:
    with psycopg.connect(url) as holder:
        holder.execute("select from gaia.job")
        with started(url, *roles(url)) as process:
            until(lambda: exists(url, WAITS))
            with started(url, TRIAL, "migrate") as migration:
                assert migration.stdout
                assert "waiting for another migration" in migration.stdout.readline()
                holder.commit()
                assert (ended(process)[0], ended(migration)[0]) == (0, 0)


def test_a_migration_needs_no_right_to_create_what_an_administrator_has_created(url: str) -> None:
    role = urlsplit(url).path[1:] + "_customer"
    psql(
        url,
        f"""drop schema gaia, usability cascade; create role {role}; create schema tools;
        create schema gaia authorization {role}; create schema usability authorization {role};
        create function refuse() returns event_trigger language plpgsql as $$ begin
            if current_user = '{role}' then raise insufficient_privilege using message = 'only the administrator'; end if;
        end $$;
        create event trigger provider on ddl_command_start when tag in ('CREATE EXTENSION') execute function refuse()""",
    )
    for advice in ("create extension unaccent", f"grant usage on schema tools to {role}"):
        with started(f"{url}?options=-crole%3D{role}", THIS, "migrate") as process:
            status, output = ended(process)
        assert status != 0 and "ask the administrator to run" in output and advice in output, output
        psql(url, f"set search_path = tools; {advice}")
    migrate(THIS, f"{url}?options=-crole%3D{role}")


def test_a_migration_waits_for_the_index_of_a_killed_one(url: str) -> None:
    migrate(TRIAL, url)
    last = "(select max(version) from gaia.migration where name = 'engine')"
    psql(url, f"drop index gaia.job_trial; delete from gaia.migration where name = 'engine' and version = {last}")
    with psycopg.connect(url) as holder:
        # The server keeps the statement of the killed program, although that has not begun to build the index.
        holder.execute("lock table gaia.job in share update exclusive mode")
        with started(url, TRIAL, "migrate"):
            until(lambda: exists(url, WAITS))
        with started(url, TRIAL, "migrate") as migration:
            assert migration.stdout
            assert "waiting for another migration" in migration.stdout.readline()
            holder.commit()
            assert ended(migration)[0] == 0
    assert exists(url, "select from pg_index where indexrelid = 'gaia.job_trial'::regclass and indisvalid")
