"""Runs one part. Shows its progress and its result, and its log only if it fails."""

import signal
import sys
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TextIO

from console import Progress, Stopwatch, lines_of, say
from events import count_tests, describe_failures
from limits import TimeLimit
from parts import Command, Part
from processes import start_in_background, wait_for


@dataclass(frozen=True)
class Failure:
    part: str
    # The verdict, followed by the tests that failed or by the end of the log.
    summary: str


def run_part(part: Part, place: str = "") -> Failure | None:
    with TemporaryDirectory(prefix="gaia-test-log-") as directory:
        log, events = Path(directory, "log"), Path(directory, "events")
        stopwatch = Stopwatch()
        progress = Progress(f"testing {part.name}{place}", lambda: count_tests(events) if events.exists() else lines_of(log)[-1])
        status = 0
        for command in part.commands:
            if status := run_command(command, log, events, progress):
                break
        progress.clear()
        if status != 0:
            return report_failure(part, f"{part.name}: FAILED with status {status} after {stopwatch}", log, events, status)
        report_success(part, f"{part.name}: passed after {stopwatch}", log, events)
        return None


def run_command(command: Command, log: Path, events: Path, progress: Progress) -> int:
    arguments = list(command.arguments)
    if command.writes_events:
        arguments += ["--event-stream-output-path", events, "--event-stream-version", "0"]
    with log.open("ab") as output:
        try:
            process = start_in_background(arguments, output, command.directory, command.environment)
        except OSError as error:
            output.write(f"gaia: cannot run {arguments[0]}: {error.strerror}\n".encode())
            return 127
        limit = TimeLimit(command.limit_seconds, events if command.writes_events else None)

        def meanwhile() -> None:
            progress.show_if_due()
            limit.check()

        try:
            status = wait_for(process, meanwhile)
        except TimeoutError as error:
            output.write(f"gaia: stopped {' '.join(map(str, command.arguments))[:200]}, because {error}\n".encode())
            return 124
        if process.returncode < 0:
            output.write(f"gaia: {arguments[0]} ended with a signal: {signal.strsignal(-process.returncode)}\n".encode())
        return status


def report_success(part: Part, verdict: str, log: Path, events: Path) -> None:
    if part.shows_log:
        show(log, sys.stdout)
    else:
        for line in lines_of(log):
            if line.startswith("gaia: skipping"):
                print(line, file=sys.stderr)
    say(f"{verdict}: {count_tests(events)}" if events.exists() else verdict)


def report_failure(part: Part, verdict: str, log: Path, events: Path, status: int) -> Failure:
    show(log, sys.stderr)
    say(verdict)
    recorded = describe_failures(events) if events.exists() else []
    # A process that crashed or hung has recorded no failure for that.
    details = recorded if recorded and status == 1 else recorded + [line[:600] for line in lines_of(log)[-50:]]
    return Failure(part.name, "\n".join([verdict, *details]))


def show(log: Path, stream: TextIO) -> None:
    stream.buffer.write(log.read_bytes())
    stream.flush()
