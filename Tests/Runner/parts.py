"""The parts of `./gaia test`, in their order. A part is a list of commands, and it ends at the first one that fails."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from checkout import BUILD, PROGRAMS, PYTHON, ROOT, RUNNER, step
from processes import Arguments

GREETER = "docs/examples/greeter"  # The package of docs/reference/swift.md.
TUTORIAL = "docs/examples/tutorial/swift"  # The package of docs/tutorials/swift-pipeline.md.
SHOP = "docs/examples/hummingbird-app"  # The package of docs/how-to/hummingbird.md.
HELLO = "docs/examples/hello"  # The package of README.md.
SWIFT_SOURCES = [
    *("Package.swift", "Plugins", "Sources", "Tests"),
    *(GREETER, TUTORIAL, HELLO, SHOP, "docs/examples/export/Sources", "docs/examples/shop", "docs/tools/prelude"),
    *("Benchmarks/Package.swift", "Benchmarks/Sources", "Benchmarks/Tests"),
]

# Browsers, parsers and the simulation keep all threads busy, and other tests would starve. So each has a process of its own.
BROWSER_TESTS = r"^(DevTools|EgressProxy|BrowserPool|BrowserSubsystem)Tests\."
PARSER_TESTS = r"^(FleetModel|FleetConfiguration|FileSubsystem)Tests\."
SIMULATION_TESTS = r"^FleetSimulationTests\.SimulationTests"


@dataclass(frozen=True)
class Command:
    arguments: Arguments
    environment: Mapping[str, str] = field(default_factory=dict)
    directory: Path = ROOT
    # Whether it runs Swift Testing, and gets a file for the events.
    writes_events: bool = False


@dataclass(frozen=True)
class Part:
    name: str
    commands: list[Command]
    # Whether it runs only with --long, or by name.
    is_long: bool = False
    # Whether its log is shown even if it passes.
    shows_log: bool = False


def all_parts(is_long: bool) -> dict[str, Part]:
    # The short run checks the same histories each time. The long run adds new ones.
    histories = variable("GAIA_TEST_HISTORIES", "600") if is_long else "0"
    planting = ["Tests/Model/test", "plant", "--bugs", variable("GAIA_TEST_BUGS", "100"), "--only", variable("GAIA_TEST_BUG", "")]
    guides = [TUTORIAL, HELLO] if is_long else [HELLO]
    fuzzing = {"GAIA_TEST_LONG": "1", "GAIA_FUZZ_SECONDS": variable("GAIA_FUZZ_SECONDS", "60")}
    docs = python_tests("docs/tools", "--numprocesses=3", "--dist=loadfile")
    engine, subsystems, features = ["Drivers", "Engine"], ["Subsystems"], ["Web", "Host", "Features"]
    parts = [
        Part("lint", lint()),
        Part("sql", [python_tests("Tools/sqlgen")]),
        Part("runner", [in_runner("pytest", "-q", "-p", "no:cacheprovider", PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")]),
        # It reads the plan of the last build, so it runs before the parts that build other packages.
        Part("api", [Command(step("document-api"))]),
        Part("python", [python_tests("clients/python/tests", "--numprocesses=3")]),
        Part("product", [python_tests("Tests/Product", "--numprocesses=3")]),
        Part("model", [Command(["Tests/Model/test", "--histories", histories])]),
        Part("upgrade", [Command(["Tests/Upgrade/test"])]),
        Part("docs", [*(Command(step("build-dependent", package)) for package in guides), docs]),
        Part("browser", [swift_tests(5, "--filter", BROWSER_TESTS)]),
        Part("parsers", [swift_tests(4, "--filter", PARSER_TESTS)]),
        Part("simulation", [swift_tests(2, "--filter", SIMULATION_TESTS)]),
        Part("engine", [other_tests("--filter", targets_in(engine))]),
        Part("subsystems", [other_tests("--filter", targets_in(subsystems))]),
        Part("features", [other_tests("--filter", targets_in(features))]),
        # All the rest, so that a new folder is not left out.
        Part("programs", [other_tests("--skip", targets_in(engine + subsystems + features))]),
        Part("faults", [Command([PYTHON, RUNNER / "faults.py"])]),
        Part("examples", examples(), is_long=True),
        Part("fuzzing", [swift_tests(2, "--filter", "Fuzz", **fuzzing)], is_long=True),
        # It runs each benchmark with a very small load.
        Part("benchmarks", dependent_tests("Benchmarks", name="gaia-bench"), is_long=True),
        Part("bugs", [Command(planting)], is_long=True, shows_log=True),
    ]
    return {part.name: part for part in parts}


def selected_part(selection: list[str]) -> Part:
    # Whoever selects tests wants to see what they print, and which were skipped.
    return Part("selected", [swift_tests(12, *selection)], shows_log=True)


def lint() -> list[Command]:
    sources = (RUNNER, ROOT / "Tools/has_versions.py")
    options = ("--no-cache", "--config", ROOT / "clients/python/pyproject.toml")
    return [
        Command(step("swift", "format", "lint", "--strict", "--recursive", "--parallel", *SWIFT_SOURCES)),
        in_runner("ruff", "check", *options, *sources),
        in_runner("ruff", "format", "--check", *options, *sources),
        in_runner("mypy", "--strict", "--cache-dir", BUILD / "mypy-runner", *sources),
    ]


def examples() -> list[Command]:
    """Builds and tests the examples of the Swift guides as packages that depend on this one."""
    return [
        *dependent_tests(GREETER, name="greeter"),
        swift_tests(4, "--filter", "SwiftGuideTests", GAIA_TEST_GREETER=str(PROGRAMS)),
        Command(step("build-hummingbird")),
        swift_tests(4, "--filter", "HummingbirdGuideTests", GAIA_TEST_SHOP=str(BUILD / "versioned/shop/.build/debug/shop")),
    ]


def python_tests(*arguments: str) -> Command:
    return Command([ROOT / "Tests/pytest", *arguments])


def in_runner(module: str, *arguments: str | Path, **environment: str) -> Command:
    return Command([PYTHON, "-m", module, *arguments], environment, directory=RUNNER)


def tests_of(package_name: str) -> Arguments:
    """This is what `swift test` runs, but that would first plan the build again."""
    return [PROGRAMS / f"{package_name}PackageTests.xctest", "--testing-library", "swift-testing"]


def dependent_tests(directory: str, name: str) -> list[Command]:
    return [Command(step("build-dependent", directory, "--build-tests")), Command(tests_of(name))]


def swift_tests(width: int, *options: str, **environment: str) -> Command:
    """Runs at most `width` tests at a time. With hundreds, they would exceed their time limits."""
    limit = "SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH"
    environment |= {"NO_COLOR": "1", limit: variable(limit, str(width))}
    return Command([*tests_of("gaia-fleet"), *options], environment, writes_events=True)


def other_tests(*options: str) -> Command:
    return swift_tests(12, "--skip", BROWSER_TESTS, "--skip", PARSER_TESTS, "--skip", SIMULATION_TESTS, *options)


def targets_in(folders: list[str]) -> str:
    """A regular expression for the test targets in these folders of Tests."""
    names = [entry.name for folder in folders for entry in sorted((ROOT / "Tests" / folder).iterdir()) if entry.is_dir()]
    return rf"^({'|'.join(names)})\."


def variable(name: str, default: str) -> str:
    return os.environ.get(name) or default
