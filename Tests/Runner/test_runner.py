"""Tests of the runner itself. `./gaia test runner` runs them. They need no build and no servers."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import faults
from arguments import parse
from checkout import ROOT, RUNNER
from events import count_tests, describe_failures
from parts import Command, Part
from processes import is_running, process_tree, processes_in, stop_tree
from running import run_part


def names(*arguments: str) -> list[str]:
    return [part.name for part in parse(list(arguments)).parts]


def shell(script: str) -> Command:
    return Command(["sh", "-c", script])


def write_events(file: Path, *payloads: dict[str, Any]) -> Path:
    """The last line is cut off, as after a crash."""
    file.write_text("".join(json.dumps({"payload": payload}) + "\n" for payload in payloads) + '{"payload": {"ki')
    return file


def test_long_parts_run_only_with_long_or_by_name() -> None:
    assert names("--long") == [*names(), "examples", "fuzzing", "benchmarks", "bugs"]
    assert names("fuzzing", "lint") == ["fuzzing", "lint"]


def test_filters_make_one_part() -> None:
    choice = parse(["--filter", "--long", "--skip", "B"])
    (part,) = choice.parts
    assert part.commands[0].arguments[-4:] == ["--filter", "--long", "--skip", "B"]
    assert not choice.is_long


def test_only_long_runs_that_use_pgvector_install_it() -> None:
    for arguments in ("--long", "--long upgrade", "--long --filter MemoryTests"):
        assert parse(arguments.split()).needs_pgvector
    for arguments in ("features", "--long engine", "--long --filter LeaseTests"):
        assert not parse(arguments.split()).needs_pgvector


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["lint api"], "'lint api' is neither --long, --filter or --skip, nor one of these parts: lint "),
        (["--skip"], "--skip needs a regular expression"),
        (["lint", "--filter", "A"], "--filter and --skip choose among all Swift tests"),
    ],
)
def test_the_launcher_refuses_wrong_arguments_first(arguments: list[str], message: str) -> None:
    launcher = subprocess.run([ROOT / "gaia", "test", *arguments], capture_output=True, text=True)
    assert launcher.returncode == 1
    assert launcher.stderr.startswith(f"gaia: {message}")


def test_suites_and_skipped_tests_are_not_counted(tmp_path: Path) -> None:
    events = write_events(
        tmp_path / "events",
        {"kind": "suite", "id": "M.S"},
        *({"kind": "function", "id": f"M.S/{name}()"} for name in "abc"),
        {"kind": "testEnded", "testID": "M.S/a()"},
        {"kind": "testSkipped", "testID": "M.S/b()"},
        {"kind": "testEnded", "testID": "M.S"},
    )
    assert count_tests(events) == "1 of 2 tests, and 1 skipped"


def test_failures_are_shortened_and_known_issues_are_left_out(tmp_path: Path) -> None:
    issue = {"isKnown": False, "sourceLocation": {"fileID": "M/S.swift", "line": 7}}
    events = write_events(
        tmp_path / "events",
        {"kind": "issueRecorded", "testID": "M.S/a()", "issue": issue, "messages": [{"text": "one\ntwo"}, {"text": "x" * 2000}]},
        {"kind": "issueRecorded", "testID": "M.S/b()", "issue": {"isKnown": True}, "messages": []},
    )
    shortened = f"    {'x' * 600} … {'x' * 400}"
    assert describe_failures(events) == ["gaia: failed: M.S/a() at M/S.swift line 7", "    one", "    two", shortened]


def test_a_part_that_passes_shows_only_what_it_skipped(capfd: pytest.CaptureFixture[str]) -> None:
    assert run_part(Part("quiet", [shell("echo noise; echo gaia: skipping this")])) is None
    assert capfd.readouterr().err.startswith("gaia: skipping this\ngaia: quiet: passed after ")


@pytest.mark.parametrize(("command", "status"), [(shell("exit 3"), 3), (shell("kill -KILL $$"), 137), (Command(["/none"]), 127)])
def test_a_part_ends_at_the_first_command_that_fails(command: Command, status: int) -> None:
    failure = run_part(Part("broken", [shell("echo before"), command, shell("echo too late")]))
    assert failure and failure.summary.startswith(f"broken: FAILED with status {status} after ")
    assert "\nbefore" in failure.summary and "too late" not in failure.summary


def test_the_long_run_of_faults_ends_with_the_reports_of_failed_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    lab = tmp_path / "lab"
    lab.write_text('#!/bin/sh\necho "seed $4"\n[ "$4" != 3 ]\n')
    lab.chmod(0o755)
    monkeypatch.setattr(faults, "LAB", lab)
    assert not faults.long_run()
    lines = capfd.readouterr().out.splitlines()
    assert sorted(lines[:3]) == ["cluster| seed 2", "node| seed 1", "recovery| seed 3"]
    assert lines[3:] == ["pgbouncer| seed 4", "recovery| seed 3"]


def test_stopping_reaches_a_descendant_that_has_its_own_session_and_ignores_sigterm(tmp_path: Path) -> None:
    script = """setsid sh -c 'trap "" TERM; echo $$; exec sleep 600' & wait"""
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, cwd=tmp_path) as process:
        assert process.stdout
        descendant = int(process.stdout.readline())
        assert set(process_tree(process.pid)) == set(processes_in(tmp_path)) == {process.pid, descendant}
        stop_tree(process, grace_seconds=0.2)
        # The pipe ends when the last process that has it has ended.
        assert process.stdout.read() == b""


def test_sigterm_stops_the_running_command() -> None:
    program = """
import processes
processes.exit_on_signals()
child = processes.start_in_background(["sleep", "600"], log=None)
processes.wait_for(child, meanwhile=lambda: print(child.pid, flush=True))
"""
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, cwd=RUNNER) as runner:
        assert runner.stdout
        child = int(runner.stdout.readline())
        runner.terminate()
        assert runner.wait() == 128 + signal.SIGTERM
    assert not is_running(child)
