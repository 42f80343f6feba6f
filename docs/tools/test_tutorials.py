"""Follows the tutorials as a reader does: saves their files, runs their commands, and compares the output with the page."""

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from rig import PATIENCE, ROOT, Process, Rig, free_port, until

from git_url import BUILD_PATIENCE, publish

# A block of code, with the last line of the text before it.
BLOCK = re.compile(r"^([^\n]*)\n\n```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)


def pattern(shown: str) -> str:
    """On a line of its own, `…` stands for any lines. Elsewhere it stands for a part of its line."""
    lines = shown.splitlines(keepends=True)
    return "".join(r"(?:.*\n)*" if line.strip() == "…" else re.escape(line).replace("…", ".*") for line in lines)


class Reader:
    def __init__(self, rig: Rig, worker_command: str = "", worker_program: list[str] | None = None) -> None:
        self.rig, self.worker_command, self.worker_program = rig, worker_command, worker_program or []
        self.background: list[Process] = []
        self.worker: Process | None = None
        path = [str(Path(rig.servers.program).parent), str(Path(sys.executable).parent), os.environ["PATH"]]
        self.environment = rig.servers.environment | rig.environment | {"PATH": os.pathsep.join(path)}

    def follow(self, page: str, root: Path = ROOT) -> None:
        text = (root / "docs/tutorials" / page).read_text()
        for port in set(re.findall(r"GAIA_ADMIN_LISTEN=(\d+) .* &\n", text)):
            text = re.sub(rf"\b{port}\b", str(free_port()), text)
        blocks = BLOCK.findall(text)
        assert len(blocks) == text.count("```") / 2 > 0
        for introduction, language, body in blocks:
            if language == "console":
                for command, shown in COMMAND.findall(body):
                    self.enter(command, shown)
            else:
                self.save(introduction, body)

    def enter(self, command: str, shown: str) -> None:
        if command == self.worker_command:
            self.start_worker(shown)
        elif command.endswith(" &"):
            self.background.append(self.rig.processes.start(["sh", "-c", f"exec env {command[:-2]}"], self.environment))
        elif job := re.fullmatch(r"kill %(\d) && wait %\1", command):
            process = self.background[int(job[1]) - 1]
            process.terminate()
            assert process.wait(PATIENCE) == 0
        else:
            self.run(command, shown)

    def use_git_url(self, folder: Path) -> None:
        self.environment = publish(folder, self.environment)
        # The other packages have the same versions as in our own build.
        (self.rig.folder / "Orders").mkdir()
        for package in (self.rig.folder, self.rig.folder / "Orders"):
            shutil.copy(ROOT / "Package.resolved", package)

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
        limit = BUILD_PATIENCE if command.startswith("swift ") else PATIENCE
        while True:
            done = subprocess.run(
                command, shell=True, cwd=self.rig.folder, env=self.environment, timeout=limit, capture_output=True, text=True
            )
            output = done.stderr + done.stdout
            if done.returncode == 0 and re.fullmatch(pattern(shown), output):
                return
            # The page tells the reader to look again until the jobs have ended.
            only_looks = re.search(r"^grep | (show|steps) ", command)
            assert only_looks and time.monotonic() < end, f"$ {command}\n{output}\nThe page shows:\n{shown}"


@pytest.mark.long
def test_the_python_tutorial_works_as_shown(rig: Rig) -> None:
    Reader(rig, "gaia-fleet worker app:fleet", [sys.executable, "-m", "gaia_fleet", "worker", "app:fleet"]).follow("python.md")


def sources(package: Path) -> dict[Path, str]:
    names = ["Package.swift", "Sources/*/*", "Dockerfile", "Orders/Package.swift", "Orders/Sources/*/*", "Orders/Tests/*/*"]
    return {file.relative_to(package): file.read_text() for name in names for file in package.glob(name)}


@pytest.mark.long
def test_the_swift_pipeline_works_as_shown_and_ends_with_the_example_package(rig: Rig) -> None:
    # The launcher has built the finished package, so the first worker already has all handlers.
    Reader(rig, "swift run", [str(Path(rig.servers.program).with_name("wordcount"))]).follow("swift-pipeline.md")
    assert sources(rig.folder) == sources(ROOT / "docs/examples/tutorial/swift")


def test_the_shop_shows_the_files_of_its_example() -> None:
    blocks = BLOCK.findall((ROOT / "docs/tutorials/swift.md").read_text())
    shown = {Path(introduction.split("`")[-2]): code for introduction, language, code in blocks if language != "console"}
    assert shown == sources(ROOT / "docs/examples/shop")


@pytest.mark.long
def test_the_shop_works_as_shown_from_an_empty_folder_and_a_git_url(rig: Rig, tmp_path_factory: pytest.TempPathFactory) -> None:
    reader = Reader(rig)
    reader.use_git_url(tmp_path_factory.mktemp("library"))
    try:
        reader.follow("swift.md")
    finally:
        # pytest keeps the folders of its last runs, and these are large.
        for package in (rig.folder, rig.folder / "Orders"):
            shutil.rmtree(package / ".build", ignore_errors=True)
