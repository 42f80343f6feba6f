"""Opens the database of each release, which has rows in every table."""

import subprocess
from pathlib import Path

import pytest
from rig import private_database

import answers
import ledger_sample
import write_samples
from full_scenario import KINDS, STATES
from moved import RETENTION_COLUMNS, rows_with_moved_facts, unlisted
from release import LEDGERS, THIS, Dump, lost_values, migrate, rows

each_ledger = pytest.mark.parametrize("dump", LEDGERS.values(), ids=LEDGERS)


def test_the_first_release_has_its_sample() -> None:
    assert "0.1.0" in LEDGERS


@each_ledger
def test_every_table_has_rows_and_the_migration_keeps_them(dump: Dump) -> None:
    with private_database() as url:
        dump.load(url)
        before = rows(url)
        migrate(THIS, url)
        after = rows_with_moved_facts(url)
        assert unlisted(url) == []
    assert [table for table, found in before.items() if not found] == []
    assert {step["kind"] for step in before["gaia.step"]} >= KINDS
    assert {step["state"] for step in before["gaia.step"]} >= STATES
    assert {step["subsystem"] for step in before["gaia.step"]} >= {"trip", "chaos", "gaia"}
    # The program registers its own job types again.
    lost = {place for place in lost_values(before, after) if not place.startswith("gaia.job_type.")}
    # A note of `gaia web` has become a request to the leader, which needs only the names of the jobs.
    replaced = {"gaia.pull_publication.id", "gaia.pull_publication.at"} | {f"gaia.job.{name}" for name in RETENTION_COLUMNS}
    assert lost == (replaced if dump is LEDGERS["0.1.0"] else set())


@each_ledger
def test_commands_and_the_api_show_what_the_release_showed(dump: Dump, tmp_path: Path) -> None:
    found, expected = answers.read(THIS, dump, tmp_path), answers.stable(dump.facts["answers"])
    assert len(expected) > 1000
    assert {place: found.get(place, "is missing") for place in expected} == expected


@each_ledger
def test_all_jobs_end_as_they_would_have_and_repeats_are_recognised(dump: Dump, tmp_path: Path) -> None:
    found = ledger_sample.finish(dump, tmp_path)
    for part, expected in ledger_sample.expected_outcome(dump).items():
        assert found[part] == expected, part


def test_the_samples_of_a_release_are_never_written_again(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / subprocess.check_output([THIS, "--version"], text=True).strip()).mkdir()
    monkeypatch.setattr(write_samples, "FOLDER", tmp_path)
    with pytest.raises(SystemExit, match="never written again"):
        write_samples.main()


def test_a_sample_is_never_written_again(tmp_path: Path) -> None:
    (tmp_path / "ledger.sql.gz").write_text("released")
    with pytest.raises(FileExistsError):
        ledger_sample.write(tmp_path)
    assert [file.read_text() for file in tmp_path.iterdir()] == ["released"]
