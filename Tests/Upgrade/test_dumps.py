"""Migrates the dump of each release, with this build and with the trial release."""

import difflib
import os
import subprocess
from pathlib import Path

import psycopg
import pytest
from rig import PATIENCE, free_port, private_database, private_servers, private_urls

from release import TRIAL, Release, columns, current_columns, name_of, pg_dump, psql
from scenario import Scenario

THIS = os.environ["GAIA_TEST_BINARY"]
each_release = pytest.mark.parametrize("version", Release.versions())
each_program = pytest.mark.parametrize(
    "program", [pytest.param(THIS, id="this"), pytest.param(TRIAL, id="trial", marks=pytest.mark.long)]
)
ADVICE = """If you have changed a table, add a migration that makes the same change: see "A migration" in docs/development.md.
Only while {version} is unpublished, you can instead make its dump again: Tests/Upgrade/test --dump"""


def migrate(program: str, url: str, *options: str, **settings: str) -> None:
    subprocess.run([program, "migrate", *options], env={"GAIA_DATABASE_URL": url} | settings, check=True, timeout=PATIENCE)


def catalog(url: str) -> list[str]:
    """The definitions in a database, without comments and without the partitions for days."""
    options = ("--schema-only", "--exclude-table=usability.event_[0-9]*")
    # A restore changes how PostgreSQL prints some expressions, so we compare only restored definitions.
    with private_database() as copy:
        psql(copy, pg_dump(url, *options))
        lines = [line.strip() for line in pg_dump(copy, *options).splitlines()]
    return [line for line in lines if line and not line.startswith("--")]


@each_release
@each_program
def test_a_migrated_database_equals_a_new_one(version: str, program: str) -> None:
    with private_database() as old, private_database() as new:
        Release(version).restore(old)
        # The schema of a feature must also be migrated while the feature is off.
        migrate(program, old, GAIA_FEATURES_OFF="memory")
        migrate(program, new)
        difference = "\n".join(
            difflib.unified_diff(catalog(old), catalog(new), f"migrated from {version}", "new", lineterm="", n=6)
        )
    if difference:
        pytest.fail(f"{difference}\n\n{ADVICE.format(version=version)}", pytrace=False)


def broken(before: dict[str, list[str]], url: str) -> list[str]:
    """The names of the statements that the database now refuses, or whose columns have moved."""
    assert before, "there is no statement to check"
    after = columns(url, list(before))
    return [name_of(sql) for sql, old in before.items() if sql not in after or after[sql][: len(old)] != old]


@each_release
def test_the_statements_of_a_compatible_release_still_fit(version: str) -> None:
    release = Release(version)
    with private_database() as url:
        migrate(THIS, url)
        with psycopg.connect(url) as connection:
            ((oldest,),) = connection.execute("select distinct oldest_release from gaia.migration").fetchall()
        if Release.numbers(version) < Release.numbers(oldest):
            pytest.skip(f"this build needs {oldest} or later")
        names = broken(release.facts["statements"], url)
    assert not names, (
        f"The processes of {version} would fail during an upgrade. Keep what these statements use for one more release. "
        f"Only while {version} is unpublished, you can instead make its dump again: Tests/Upgrade/test --dump"
    )


def test_each_table_can_get_a_column() -> None:
    """It fails if a view or a function lists all columns of a table, where a row of that table is expected."""
    with private_database() as url, psycopg.connect(url, autocommit=True) as connection:
        migrate(THIS, url)
        before = current_columns(url)
        changes = """
            select format('alter table %s add column later text', oid::regclass) from pg_class
            where relkind in ('r', 'p') and not relispartition
                and relnamespace in (select to_regnamespace(namespace) from gaia.migration)"""
        for (change,) in connection.execute(changes).fetchall():
            connection.execute(change)
        connection.execute("update gaia.migration set functions_hash = 0")
        migrate(THIS, url)
        assert not broken(before, url), "In a view or a result, the `*` of a table must come last."


@pytest.mark.long
@each_release
@each_program
def test_all_jobs_end_as_they_would_have(version: str, program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    release = Release(version)
    monkeypatch.setenv("GAIA_TEST_BINARY", program)
    with private_servers(tmp_path, release.restore) as servers:
        scenario = Scenario(servers, tmp_path / "scenario", release.facts["token"])
        try:
            assert scenario.finish() == release.facts["outcome"]
        finally:
            scenario.processes.kill()


@pytest.mark.long
def test_a_program_that_is_too_old_says_so_and_changes_nothing() -> None:
    with private_urls() as (broker, url):
        migrate(THIS, url)
        psql(url, "update gaia.migration set release = '999.1.0', oldest_release = '999.0.0'")
        before = pg_dump(url)
        for command in (
            "migrate",
            "migrate --revert-functions",
            "topology apply",
            "worker",
            "dispatcher",
            "web",
            "pause all",
            "token add late --grant view",
            "enqueue --type file.stat.v1 --payload {}",
            "doctor",
        ):
            settings = {"GAIA_AMQP_URL": broker, "GAIA_DATABASE_URL": url, "GAIA_HTTP_LISTEN": f"127.0.0.1:{free_port()}"}
            done = subprocess.run([THIS, *command.split()], env=settings, capture_output=True, text=True, timeout=PATIENCE)
            assert done.returncode != 0, command
            assert "install 999.0.0 or later" in " ".join((done.stdout + done.stderr).split()), command
        assert pg_dump(url) == before
