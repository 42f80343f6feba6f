"""What SwiftPM fetches and builds for a user who depends on this package by its git URL."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from rig import ROOT

from git_url import BUILD_PATIENCE, publish

FOR_A_WORKER = {
    "gaia-fleet",
    "swift-async-algorithms",
    "swift-collections",
    "swift-distributed-tracing",
    "swift-log",
    "swift-metrics",
    "swift-service-lifecycle",
    "yams",
}


class User:
    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self.folder, self.environment = folder, dict(environment)

    def copy(self, example: str) -> None:
        ignored = shutil.ignore_patterns(".*", "Package.resolved")
        shutil.copytree(ROOT / "docs/examples" / example, self.folder, ignore=ignored, dirs_exist_ok=True)

    def copy_worker(self, traits: list[str], product: str = "GAIAFleet") -> None:
        """The worker of the README."""
        self.copy("hello")
        manifest = self.folder / "Package.swift"
        dependency = f'url: "https://git.example.org/gaia-fleet", from: "0.1.0", traits: {json.dumps(traits)}'
        text, count = re.subn(r'name: "gaia-fleet", path: "[./]+", traits: \[\]', dependency, manifest.read_text())
        assert count == 1
        manifest.write_text(text.replace('"GAIAFleet"', f'"{product}"'))

    def swift(self, *arguments: str, fails: bool = False) -> str:
        done = subprocess.run(
            ["swift", *arguments], cwd=self.folder, env=self.environment, timeout=BUILD_PATIENCE, capture_output=True, text=True
        )
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return done.stdout + done.stderr

    def fetched(self) -> set[str]:
        return {folder.name.rpartition("-")[0].lower() for folder in (self.folder / ".build/repositories").iterdir()}

    def planned(self) -> set[str]:
        """What `swift build` and `swift build --build-tests` would make with the plan that SwiftPM has kept."""
        goals = re.findall(r'^  "(?:main|test)": (.*)', (self.folder / ".build/debug.yaml").read_text(), re.MULTILINE)
        return {re.sub(r"-(x86_64|aarch64)-.*", "", node[1:]) for goal in goals for node in json.loads(goal)}

    def compiled(self) -> set[str]:
        return {file.stem for file in self.folder.glob(".build/debug/Modules/*.swiftmodule")}


@pytest.fixture(scope="module")
def published(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return publish(tmp_path_factory.mktemp("library"), dict(os.environ))


@pytest.fixture
def user(tmp_path: Path, published: dict[str, str]) -> Iterator[User]:
    yield User(tmp_path, published)
    # pytest keeps the folders of its last runs, and this one is large.
    shutil.rmtree(tmp_path / ".build", ignore_errors=True)


def test_a_worker_fetches_only_the_packages_that_it_uses(user: User) -> None:
    user.copy_worker(traits=[])
    user.swift("package", "resolve")
    assert user.fetched() == FOR_A_WORKER


@pytest.mark.long
@pytest.mark.parametrize(
    ("trait", "needed", "needless"),
    [("Monitoring", "hummingbird", "swift-argument-parser"), ("Subsystems", "swift-nio", "hummingbird")],
)
def test_a_trait_fetches_its_own_packages(user: User, trait: str, needed: str, needless: str) -> None:
    user.copy_worker(traits=[trait])
    user.swift("package", "resolve")
    assert user.fetched() >= FOR_A_WORKER | {needed}
    assert needless not in user.fetched()


@pytest.mark.long
@pytest.mark.parametrize("trait", ["Monitoring", "Subsystems"])
def test_the_only_error_names_a_missing_trait(user: User, trait: str) -> None:
    user.copy_worker(traits=[], product=f"GAIAFleet{trait}")
    errors = re.findall(r"\.swift:\d+:\d+: error: .*", user.swift("build", fails=True))
    assert errors
    assert all(f'traits: ["{trait}"]' in error for error in errors), errors


@pytest.mark.long
@pytest.mark.parametrize("traits", [[], ["Monitoring"]], ids=str)
def test_the_plan_for_one_product_has_none_of_our_programs(user: User, traits: list[str]) -> None:
    user.copy_worker(traits)
    # SwiftPM makes the same plan for any product, also for `swift run hello`. This one is the quickest to build.
    user.swift("build", "--product", "ClockShift")
    assert user.planned() == {"hello", "ClockShift"}


@pytest.mark.long
def test_a_worker_builds_without_traits_in_any_order_and_with_whole_modules(user: User) -> None:
    user.copy_worker(traits=[])
    user.swift("build", "--product", "hello")
    needed = user.compiled()
    for options in ([], ["--build-tests"], ["--product", "hello"], []):
        user.swift("build", *options)
    assert user.compiled() == needed
    commands = json.loads((user.folder / ".build/debug/description.json").read_text())["swiftCommands"].values()
    whole = {one["moduleName"] for one in commands if "-whole-module-optimization" in one["otherArguments"]}
    assert "FleetStore" in whole
    assert "hello" not in whole


@pytest.mark.long
def test_the_tests_of_handlers_need_no_c_library(user: User) -> None:
    user.copy("shop/Orders")
    # SwiftPM also looks for libraries by itself, so the list of modules is the real check.
    user.environment |= {"PKG_CONFIG_LIBDIR": os.devnull, "PKG_CONFIG_PATH": ""}
    user.swift("test")
    ours = {"DurationText", "JSONText", "FleetJobs", "GAIAFleetJobs", "GAIAFleetTesting"}
    assert {name for name in user.compiled() if not name.startswith("Orders")} == ours | {"Logging"}
    assert not list(user.folder.glob(".build/debug/*.build/**/*.c.o"))


def test_a_dependent_package_reuses_the_modules_of_this_one() -> None:
    """`./gaia test docs` builds the program, and then the README's worker. See `swift_build` in `./gaia`."""
    programs = Path(os.environ["GAIA_TEST_BINARY"]).parent
    compiled = programs / "DurationText.build/DurationText.swift.o"
    assert compiled.stat().st_mtime < (programs / "gaia").stat().st_mtime, "the module was compiled again after `gaia` was linked"
