"""Migrates each dump, with this build and with the trial release."""

import difflib
from pathlib import Path

import psycopg
import pytest
from rig import private_database, private_servers

from identities import lock_classes
from release import (
    LEDGERS,
    PRERELEASE,
    SMALL_DUMPS,
    THIS,
    TRIAL,
    Dump,
    catalog,
    columns,
    current_columns,
    migrate,
    name_of,
    numbers,
    statements,
)
from scenario import Scenario

LONG = pytest.mark.long
each_program = pytest.mark.parametrize("program", [pytest.param(THIS, id="this"), pytest.param(TRIAL, id="trial", marks=LONG)])
ADVICE = 'If you have changed a table, add a migration that makes the same change: see "A migration" in docs/development.md.'


@pytest.mark.parametrize("dump", [PRERELEASE, *LEDGERS.values()], ids=lambda dump: dump.name)
@pytest.mark.parametrize("program", [THIS, TRIAL], ids=["this", "trial"])
def test_a_migrated_database_equals_a_new_one(dump: Dump, program: str) -> None:
    with private_database() as old, private_database() as new:
        dump.restore(old)
        # The schema of a feature must also be migrated while the feature is off.
        migrate(program, old, GAIA_FEATURES_OFF="memory")
        migrate(program, new)
        difference = "\n".join(difflib.unified_diff(catalog(old), catalog(new), dump.name, "new", lineterm="", n=6))
    if difference:
        pytest.fail(f"{difference}\n\n{ADVICE}", pytrace=False)


def broken(before: dict[str, list[str]], url: str) -> list[str]:
    """The names of the statements that the database now refuses, or whose columns have moved."""
    assert before, "there is no statement to check"
    after = columns(url, list(before))
    return [name_of(sql) for sql, old in before.items() if sql not in after or after[sql][: len(old)] != old]


@pytest.mark.parametrize("version", LEDGERS)
def test_the_statements_and_locks_of_a_compatible_release_still_fit(version: str) -> None:
    facts = LEDGERS[version].facts
    with private_database() as url:
        migrate(THIS, url)
        with psycopg.connect(url) as connection:
            ((oldest,),) = connection.execute("select distinct oldest_release from gaia.migration").fetchall()
        if numbers(version) < numbers(oldest):
            pytest.skip(f"this build needs {oldest} or later")
        names = broken(facts["statements"], url)
        assert set(facts["lock_classes"]) <= lock_classes(url, statements())
    assert not names, f"The processes of {version} would fail during an upgrade. Keep what these use for one more release."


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


@pytest.mark.parametrize(
    "dump", [pytest.param(dump, id=dump.name, marks=[] if dump is PRERELEASE else LONG) for dump in SMALL_DUMPS]
)
@each_program
def test_all_jobs_end_as_they_would_have(dump: Dump, program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GAIA_TEST_BINARY", program)
    with private_servers(tmp_path, dump.restore) as servers:
        scenario = Scenario(servers, tmp_path / "scenario", dump.facts["token"])
        try:
            assert scenario.finish() == dump.facts["outcome"]
        finally:
            scenario.processes.kill()
