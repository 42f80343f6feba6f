"""Follows the README as a reader does, in a fleet of its own that `gaia-lab up` starts."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import urllib3
from rig import PATIENCE, ROOT, Processes, until

README = (ROOT / "README.md").read_text()
PROGRAMS = Path(os.environ["GAIA_TEST_BINARY"]).parent
PLAIN = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}


def blocks(language: str, readme: str = README) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", readme)


def follow(root: Path, processes: Processes, exports: str) -> None:
    """Runs the programs and commands of the README in `root`. `exports` names the fleet, and a PATH with `gaia` and `hello`."""
    readme = (root / "README.md").read_text()
    (processes.folder / "send.py").write_text(blocks("python", readme)[0])
    assert blocks("swift", readme)[0] == (root / "docs/examples/hello/Sources/hello/main.swift").read_text()
    hello = processes.start(["bash", "-c", exports + "exec hello"], PLAIN)
    until(lambda: " serves hello.greet.v1" in processes.log(hello))
    commands = re.findall(r"(?m)^\$ (.*)\n((?:(?!\$ |```).*\n)*)", readme)
    assert len(commands) == 4
    for command, shown in commands[1:]:
        script = exports + command.replace(".venv/bin/python", sys.executable)
        if "gaia worker" in command:
            processes.start(["bash", "-c", script + "; wait"], PLAIN)
            continue
        done = subprocess.run(["bash", "-c", script], env=PLAIN, cwd=processes.folder, timeout=PATIENCE, capture_output=True)
        assert done.stdout.decode() == shown, done.stderr


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[Processes]:
    started = Processes(tmp_path)
    yield started
    started.kill()


@pytest.fixture
def directory() -> Iterator[str]:
    # The servers run as other users, who cannot enter the folders of pytest.
    with tempfile.TemporaryDirectory(prefix="gaia-test-readme-", dir="/var/tmp") as path:
        Path(path).chmod(0o755)
        yield path
        subprocess.run([PROGRAMS / "gaia-lab", "stack", "down", "--directory", path], env=PLAIN, check=True, timeout=PATIENCE)


def test_the_examples_work_as_shown(directory: str, processes: Processes) -> None:
    up = processes.start([str(PROGRAMS / "gaia-lab"), "up", "--directory", directory], PLAIN)
    until(lambda: "\nTry: " in processes.log(up) or up.poll() is not None)
    banner = processes.log(up)
    assert up.poll() is None, banner
    exports = "".join(re.findall(r"(?m)^  export .*\n", banner))
    for path in ("health", "metrics"):
        url = re.findall(rf"http://\S+/{path}\b", banner)[0]
        until(lambda url=url: urllib3.request("GET", url, timeout=PATIENCE).status == 200)

    # The launcher has installed pika, and built the example.
    follow(ROOT, processes, exports)

    ((management, user, password),) = re.findall(r"management UI: (\S+) \(user (\w+), password (\S+)\)", banner)
    login = urllib3.make_headers(basic_auth=f"{user}:{password}")

    def consumers() -> list[int | None]:
        queues = urllib3.request("GET", f"{management}/api/queues", headers=login, timeout=PATIENCE).json()
        names = [f"gaia.jobs.{name}" for name in ("api", "browser", "file", "network", "process")]
        return [queue.get("consumers") for queue in queues if queue["name"] in names]

    until(lambda: consumers() == [4] * 5)

    # Nothing that belongs to the start follows the banner. Only the intake can, because its jobs wait in their queues.
    later = processes.log(up).partition("\nTry: ")[2]
    assert not re.search(r"connected to|listens on|(worker|gateway) \S+ serves | leads|HAProxy", later)
    up.send_signal(signal.SIGINT)
    assert up.wait(PATIENCE) == 0, processes.log(up)


def test_the_short_export_has_only_steps_types_and_members_of_the_example() -> None:
    _, short = blocks("swift")
    example = "".join(path.read_text() for path in (ROOT / "docs/examples/export/Sources").iterdir())
    names = re.findall(r'call\(("[\w-]+)', short) + re.findall(r'"[\w.-]+\.v1"|"\w+":|"shop-\w+"', short)
    assert len(names) > 30 and [name for name in names if name not in example] == []


@pytest.mark.long
def test_the_demo_ends_with_a_job_of_each_other_subsystem() -> None:
    demo = [PROGRAMS / "gaia-lab", "demo", "--jobs", "20"]
    done = subprocess.run(demo, env=PLAIN, timeout=5 * PATIENCE, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    browser, network, file, process = done.stdout.splitlines()[-4:]
    assert '"Hello from the demo"' in browser and "data:page.html" in network and "<title>" in file and r"1\n2\n3\n" in process
