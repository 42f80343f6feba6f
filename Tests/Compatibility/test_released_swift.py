"""The Swift programs that a release has shown compile unchanged against today's libraries, and work with today's fleet."""

import contextlib
import importlib.util
import os
import re
import shlex
import subprocess
from pathlib import Path

import psycopg
import pytest
import snippets
import test_export
import test_readme
import urllib3
from psycopg.rows import namedtuple_row
from rig import PATIENCE, Rig, free_port, is_listening, private_servers, private_urls, until
from swift_build import Build

from released_reader import ReleasedReader
from swift_programs import PROGRAMS, Package


@pytest.fixture
def rig(tmp_path_factory):
    """The programs have fixed keys, and two have the same subsystem. So each gets a fleet of its own."""
    with private_servers(tmp_path_factory.mktemp("servers")) as servers:
        rig = Rig(servers, tmp_path_factory.mktemp("reader"))
        yield rig
        rig.processes.kill()
        for log in sorted(rig.folder.glob("*.log")):
            print(f"--- {log.name}\n{log.read_text()[-2000:]}")


class SwiftReader(ReleasedReader):
    """Builds the files that the page has saved so far, where the page calls SwiftPM."""

    def enter(self, command, shown):
        if not command.startswith("swift "):
            return super().enter(command, shown)
        package = Package(self.rig.folder / ".build/debug")
        for library in self.rig.folder.glob("*/Sources/*"):
            package.library(library)
        if command.startswith("swift test"):
            (tests,) = self.rig.folder.glob("*/Tests/*")
            return self.run(str(package.tests(tests)), shown)
        programs = [package.program(folder) for folder in self.rig.folder.glob("Sources/*")]
        if command == "swift run":
            self.worker_program = programs
            self.start_worker(shown)


def test_the_producer_and_the_worker_of_the_readme_work_as_shown(release, rig, tmp_path):
    Package(tmp_path).program(release / "docs/examples/hello/Sources/hello")
    (data := tmp_path / "data").mkdir()
    # `./gaia up` gives its workers these settings.
    settings = {f"GAIA_{name}_ALLOW": "127.0.0.1" for name in ("API", "BROWSER", "NETWORK")} | {
        "GAIA_FILE_ROOTS": f"data={data}",
        "GAIA_PROCESS_COMMANDS": '{echo: {run: [/usr/bin/echo, -n, "{text}"], values: {text: text}}}',
        "GAIA_PROCESS_REQUIRE_LANDLOCK": "false",
        "GAIA_MANAGEMENT_URL": os.environ["GAIA_TEST_MANAGEMENT_URL"],
        "PATH": f"{tmp_path}:{PROGRAMS}:{os.environ['PATH']}",
    }
    settings |= {name: rig.servers.environment[name] for name in ("GAIA_AMQP_URL", "GAIA_DATABASE_URL")}
    rig.processes.start([rig.servers.program, "worker"], rig.servers.plain | settings)
    test_readme.follow(
        release, rig.processes, "".join(f"export {name}={shlex.quote(value)}\n" for name, value in settings.items())
    )
    until(lambda: all(f"worker-{number}" in rig.gaia("worker", "list") for number in (2, 3, 4)))


@pytest.mark.long
@pytest.mark.parametrize("page", ["swift-pipeline.md", "swift.md"])
def test_a_tutorial_works_as_shown(release, rig, page):
    SwiftReader(rig).follow(page, release)


@pytest.mark.long
def test_the_greeter_passes_its_tests_and_greets(release, rig, tmp_path):
    example, package = release / "docs/examples/greeter", Package(tmp_path)
    package.library(example / "Sources/Greetings")
    tests = subprocess.run([package.tests(example / "Tests/GreetingsTests")], capture_output=True, text=True, timeout=PATIENCE)
    assert re.search(r"Test run with [1-9]\d* tests? .*passed", tests.stdout + tests.stderr), tests
    worker = rig.processes.start([package.program(example / "Sources/greeter")], rig.servers.environment)
    sender = package.program(example / "Sources/greet")
    until(lambda: " serves greeter." in rig.processes.log(worker))
    printed = subprocess.check_output([sender], env=rig.servers.environment, text=True, timeout=PATIENCE)
    assert printed == "Hello, Ada!\nHello, Alan!\nHello, Grace!\n"
    until(lambda: all(f"Hello, {name}!" in rig.processes.log(worker) for name in ("Edsger", "Barbara")))


@pytest.mark.long
def test_the_hummingbird_application_answers_with_the_results_of_its_jobs(release, rig, tmp_path):
    package, port = Package(tmp_path), free_port()
    # The fleet does not use this product of its dependency, so no build has compiled it.
    tracing = next(file for file in package.build.plan["Tracing"]["sources"] if "/Sources/Tracing/" in file)
    package.library(Path(tracing.partition("/Sources/Tracing/")[0], "Sources/InMemoryTracing"))
    shop = package.program(release / "docs/examples/hummingbird-app/Sources/shop")
    process = rig.processes.start([shop], rig.servers.environment | {"PORT": str(port)})
    until(lambda: is_listening(port) and " serves shop." in rig.processes.log(process))

    def quote(number, item, count):
        url = f"http://127.0.0.1:{port}/quotes/{number}"
        return urllib3.request("POST", url, json={"item": item, "count": count}, timeout=PATIENCE)

    assert quote(1, "tea", 2).json() == {"cents": 500}
    assert [quote(1, "tea", 3).status, quote(2, "soup", 1).status, quote(3, "tea", 0).status] == [409, 422, 400]


@pytest.mark.long
def test_the_export_runs_against_its_shop(release, tmp_path):
    Package(programs := tmp_path / "programs").program(release / "docs/examples/export/Sources", "export-service")
    (programs / "gaia").symlink_to(os.environ["GAIA_TEST_BINARY"])
    specification = importlib.util.spec_from_file_location("released_demo", release / "docs/examples/export/demo.py")
    specification.loader.exec_module(demo := importlib.util.module_from_spec(specification))
    with (
        private_urls() as urls,
        contextlib.closing(demo.Example(tmp_path, programs, *urls, free_port(), free_port())) as example,
        psycopg.connect(urls[1], autocommit=True, row_factory=namedtuple_row) as ledger,
    ):
        test_export.test_the_task_runs_on_a_directory(example, ledger, tmp_path)
        assert demo.follow(example, print)


@pytest.mark.long
def test_each_snippet_of_the_guides_compiles(release, tmp_path, monkeypatch):
    for name, folder in {"ROOT": "", "EXAMPLES": "docs/examples", "PRELUDE": "docs/tools/prelude"}.items():
        monkeypatch.setattr(snippets, name, release / folder)
    assert sum(len(snippets.find(*page)[0]) for page in snippets.pages()) >= 48
    assert snippets.check(Build(PROGRAMS), tmp_path) == []
