"""Follows the tutorials as a reader does: saves their files, runs their commands, and compares the output with the page."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from rig import PATIENCE, ROOT, Process, Rig, until

# A block of code, with the last line of the text before it.
BLOCK = re.compile(r"^([^\n]*)\n\n```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)


def pattern(shown: str) -> str:
    """On a line of its own, `…` stands for any lines. Elsewhere it stands for a part of its line."""
    lines = shown.splitlines(keepends=True)
    return "".join(r"(?:.*\n)*" if line.strip() == "…" else re.escape(line).replace("…", ".*") for line in lines)


class Reader:
    def __init__(self, rig: Rig, worker_command: str, worker_program: list[str]) -> None:
        self.rig, self.worker_command, self.worker_program = rig, worker_command, worker_program
        self.worker: Process | None = None
        path = [str(Path(rig.servers.program).parent), str(Path(sys.executable).parent), os.environ["PATH"]]
        self.environment = rig.servers.environment | rig.environment | {"PATH": os.pathsep.join(path)}

    def follow(self, page: str) -> None:
        text = (ROOT / "docs/tutorials" / page).read_text()
        blocks = BLOCK.findall(text)
        assert len(blocks) == text.count("```") / 2 > 0
        for introduction, language, body in blocks:
            if language == "console":
                for command, shown in COMMAND.findall(body):
                    self.start_worker(shown) if command == self.worker_command else self.run(command, shown)
            else:
                self.save(introduction, body)

    def save(self, introduction: str, code: str) -> None:
        ((verb, name),) = re.findall(r"(Save|Add) (?:this|it) (?:as|to) `([^`]+)`", introduction)
        file = self.rig.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(code if verb == "Save" else file.read_text() + code)

    def start_worker(self, shown: str) -> None:
        if self.worker:
            os.killpg(self.worker.pid, signal.SIGINT)
            assert self.worker.wait(PATIENCE) == 0
        worker = self.worker = self.rig.processes.start(self.worker_program, self.environment)
        until(lambda: re.search(pattern(shown), self.rig.processes.log(worker)) or worker.poll() is not None)
        assert worker.poll() is None

    def run(self, command: str, shown: str) -> None:
        end = time.monotonic() + PATIENCE
        while True:
            done = subprocess.run(
                command, shell=True, cwd=self.rig.folder, env=self.environment, timeout=PATIENCE, capture_output=True, text=True
            )
            output = done.stderr + done.stdout
            if done.returncode == 0 and re.fullmatch(pattern(shown), output):
                return
            # The page tells the reader to look again until the jobs have ended.
            assert " show " in command and time.monotonic() < end, f"$ {command}\n{output}\nThe page shows:\n{shown}"


@pytest.mark.long
def test_the_python_tutorial_works_as_shown(rig: Rig) -> None:
    Reader(rig, "gaia-fleet worker app:fleet", [sys.executable, "-m", "gaia_fleet", "worker", "app:fleet"]).follow("python.md")


@pytest.mark.long
def test_the_swift_tutorial_works_as_shown_and_ends_with_the_example_package(rig: Rig) -> None:
    # The launcher has built the finished package, so the first worker already has all handlers.
    Reader(rig, "swift run", [str(Path(rig.servers.program).with_name("wordcount"))]).follow("swift.md")

    def sources(package: Path) -> dict[Path, str]:
        return {file.relative_to(package): file.read_text() for file in [package / "Package.swift", *package.glob("Sources/*/*")]}

    assert sources(rig.folder) == sources(ROOT / "docs/examples/tutorial/swift")
