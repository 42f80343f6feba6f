"""Opens the database of each release, which has rows in every table."""

import copy
import hashlib
import subprocess
from pathlib import Path
from typing import Any

import pytest
from rig import private_database

import answers
import ledger_sample
import write_samples
from full_scenario import KINDS, STATES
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
        after = rows(url)
    assert [table for table, found in before.items() if not found] == []
    assert {step["kind"] for step in before["gaia.step"]} >= KINDS
    assert {step["state"] for step in before["gaia.step"]} >= STATES
    assert {step["subsystem"] for step in before["gaia.step"]} >= {"trip", "chaos", "gaia"}
    # The program registers its own job types again.
    assert {place for place in lost_values(before, after) if not place.startswith("gaia.job_type.")} == set()


@each_ledger
def test_commands_and_the_api_show_what_the_release_showed(dump: Dump, tmp_path: Path) -> None:
    found, expected = answers.read(THIS, dump, tmp_path), answers.stable(dump.facts["answers"])
    assert len(expected) > 1000
    assert {place: found.get(place, "is missing") for place in expected} == expected


def expected_outcome(dump: Dump) -> dict[str, Any]:
    """The outcome with the sample's release, after the changes that the changelog lists. They affect only new jobs."""
    outcome: dict[str, Any] = copy.deepcopy(dump.facts["outcome"])
    # Release 0.1.0 sorted the members of a payload, and sent a key outside of ASCII as it is.
    for job, end in outcome["jobs"].items():
        if job not in dump.facts["jobs"] and end[2] == '{"number":1.5,"text":"é"}':
            end[2] = '{"text":"é","number":1.5}'
    key, headers = "é/call".encode(), outcome["identities"]["request"]
    if headers[0] == key.decode("latin-1"):
        headers[0] = f"gaia-sha256-{hashlib.sha256(key).hexdigest()}"
    return outcome


@each_ledger
def test_all_jobs_end_as_they_would_have_and_repeats_are_recognised(dump: Dump, tmp_path: Path) -> None:
    found = ledger_sample.finish(dump, tmp_path)
    for part, expected in expected_outcome(dump).items():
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
