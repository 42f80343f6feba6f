"""Plants one bug at a time in the ledger's functions, and reports how many of them the tests find. `./gaia test bugs` runs it.

A bug replaces its function in a database, so nothing is built for it. Only tests that reach the function run. They stop at
the first failure. The Swift tests come first, because a history notices most bugs only when its patience ends.
"""

import argparse
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from threading import Timer
from unittest.mock import patch

import psycopg

from bugs import Bug, Function, all_bugs, marking, read_functions, witnesses
from check import FAULT_IN_SQL, Tally, logged, run_case, run_cases, start_lanes
from comparing import PATIENCE
from histories import KINDS, Case
from steering import rehearse, short_run

SURVIVORS = Path(__file__).with_name("survivors.txt")
SWIFT_SUITES = (
    r"FleetStoreTests\.\w*(?:Step|Undo|Wind|Branch|Deploy|Signal|Call|Cancel|Child|Correct|Key|Run|Retry|Depend|Cleanup|"
    r"Deadline|Deferred|Discarded|Expiry|Bulk|Operator|Reschedule)\w*"
)


@dataclass(frozen=True)
class Coverage:
    """What a Swift suite or a history does without a bug."""

    reached: set[str]
    seconds: float
    longest_wait: float = 0

    def covers(self, names: set[str] | None) -> bool:
        return names is None or bool(names & self.reached)


@contextlib.contextmanager
def folder_for_marks() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="gaia-marks-") as name:
        os.chmod(name, 0o777)  # PostgreSQL writes them, and can run as another user.
        yield Path(name)


def take_marks(folder: Path) -> set[str]:
    files = list(folder.iterdir())
    for file in files:
        file.unlink()
    return {file.name for file in files}


def swift_command(*arguments: str) -> list[str]:
    program = Path(os.environ["GAIA_TEST_BINARY"]).with_name("gaia-fleetPackageTests.xctest")
    return [str(program), "--testing-library", "swift-testing", *arguments]


def run_swift_tests(suites: list[str], statement: str, seconds: float) -> str | None:
    """Returns the first test that fails."""
    environment = {name: value for name, value in os.environ.items() if name != "GAIA_TEST_LONG"}
    environment |= {"GAIA_TEST_PLANTED_SQL": statement, "NO_COLOR": "1", "SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH": "6"}
    command = swift_command("--filter", f"^({'|'.join(map(re.escape, suites))})/")
    with subprocess.Popen(
        command, env=environment, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as tests:
        timer = Timer(seconds, tests.kill)
        timer.start()
        issue = next((line for line in tests.stdout or [] if "recorded an issue" in line), None)
        if issue:
            tests.kill()
        status = tests.wait()
        timer.cancel()
    # A process that was killed leaves its databases behind.
    with psycopg.connect(os.environ["GAIA_TEST_DATABASE_URL"], autocommit=True) as server:
        for (name,) in server.execute("select datname from pg_database where datname ~ %s", [f"^test_{tests.pid}_"]).fetchall():
            server.execute(f"drop database if exists {name} with (force)".encode())
    if issue:
        return "the Swift test at " + "".join(re.findall(r"\w+\.swift:\d+", issue)[:1])
    return f"the Swift tests, which ended with the status {status}" if status else None


class SwiftTests:
    def __init__(self, marked: set[str], pattern: str) -> None:
        listed = subprocess.run(swift_command("--list-tests"), capture_output=True, text=True, check=True).stdout
        suites = sorted(suite for suite in set(re.findall(rf"(?m)^({SWIFT_SUITES})/", listed)) if re.search(pattern, suite))

        def survey(suite: str) -> Coverage:
            with folder_for_marks() as folder:
                began = time.monotonic()
                if failure := run_swift_tests([suite], marking(marked, folder), 600):
                    sys.exit(f"Without a bug, {suite} has a failure in {failure}. Correct that first.")
                return Coverage(take_marks(folder), time.monotonic() - began)

        with ThreadPoolExecutor(2) as pool:
            self.suites = dict(zip(suites, pool.map(survey, suites), strict=True))

    def try_bug(self, bug: Bug, names: set[str] | None) -> str | None:
        suites = {suite: one for suite, one in self.suites.items() if one.covers(names)}
        seconds = 30 + 2 * sum(one.seconds for one in suites.values())
        return run_swift_tests(list(suites), bug.statement.decode(), seconds) if suites else None


class Histories(contextlib.ExitStack):
    """The short run, on one fleet. That starts again only if a bug has damaged it."""

    def __init__(self, lanes: int, pattern: str) -> None:
        super().__init__()
        self.lanes = self.enter_context(start_lanes(lanes))
        self.cases = [case for case in short_run() if re.search(pattern, case.name)]
        self.coverage: dict[Case, Coverage] = {}
        self.finds = Counter[tuple[Case, str]]()
        """How many bugs of a function a history has found."""

    @property
    def database(self) -> psycopg.Connection:
        return self.lanes[0].servers.connection

    def survey(self, functions: list[Function], marked: set[str]) -> None:
        """Runs one history at a time, so that each mark belongs to one."""
        with folder_for_marks() as folder:
            self.database.execute(marking(marked, folder).encode())
            for case in sorted(self.cases, key=lambda case: rehearse(case).cost):
                began, tally = time.monotonic(), Tally()
                if failure := run_case(self.lanes[KINDS.index(case.kind)], case, PATIENCE, tally):
                    sys.exit(f"{failure.report}\nIt fails without a bug. Correct that first.")
                self.coverage[case] = Coverage(take_marks(folder), time.monotonic() - began, tally.longest_wait)
            for function in [function for function in functions if function.name in marked]:
                self.database.execute(function.definition.encode())
            self.database.execute("create or replace function gaia.mark(file text) returns void language sql as ''")

    def try_bug(self, bug: Bug, names: set[str] | None) -> str | None:
        covering = {case: one for case, one in self.coverage.items() if one.covers(names)}
        if not covering:
            return None
        # A slow history mostly waits, so it starts early and others run beside it.
        cases = sorted(covering, key=lambda case: (-self.finds[case, bug.function.name], covering[case].seconds < 5))
        patience = {case: min(PATIENCE, 5 + 2 * one.longest_wait) for case, one in covering.items()}
        self.database.execute(bug.statement)
        # That limits the other waits, of which the longest is for retention.
        with patch("rig.PATIENCE", 30):
            failures = run_cases(self.lanes, cases, patience.__getitem__, is_quiet=True).failures
        self.database.execute(bug.function.definition.encode())
        finder = "an error in the fleet's log" if logged(self.lanes, FAULT_IN_SQL) else None
        is_damaged = bool(finder)
        if failures:
            case = failures[0].case
            self.finds[case, bug.function.name] += 1
            finder = f"the history '{case.name}'"
            is_damaged = is_damaged or bool(run_case(failures[0].lane, case, patience[case], Tally()))
        if is_damaged:
            self.close()
            self.lanes = self.enter_context(start_lanes(len(self.lanes)))
        return finder


def explained_survivors() -> set[str]:
    text = re.sub(r"(?m)^#.*\n", "", SURVIVORS.read_text())
    return set(re.findall(r"(?m)^(\S.*)\n +\S", text))


def is_valid(bug: Bug, database: psycopg.Connection) -> bool:
    try:
        with database.transaction(force_rollback=True):
            database.execute(bug.statement)
    except (psycopg.ProgrammingError, psycopg.DataError, psycopg.NotSupportedError):
        return False  # What looked like a condition was none.
    return True


def hunt(options: argparse.Namespace) -> tuple[dict[str, str | None], set[str]]:
    """Returns what has found each bug that was tried, and the names of all bugs."""
    finders: dict[str, str | None] = {}
    began = time.monotonic()
    with Histories(options.lanes, options.tests) as histories:
        functions = read_functions(histories.database)
        bugs = all_bugs(functions)
        valid = (bug for bug in bugs if re.search(options.only, bug.name) and is_valid(bug, histories.database))
        chosen = {bug: witnesses(bug.function, functions) for bug in islice(valid, options.bugs)}
        if not chosen:
            sys.exit(f"No bug matches '{options.only}'. A name begins with that of a function, without `gaia.`.")
        marked = {name for names in chosen.values() for name in names or ()}
        # The histories mostly wait, so the Swift suites can run beside them.
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(SwiftTests, marked, options.tests)
            histories.survey(functions, marked)
            swift = future.result()
        tests = f"{len(swift.suites)} Swift suites and {len(histories.cases)} histories"
        print(f"{tests} pass without a bug, after {time.monotonic() - began:.0f} s", flush=True)
        began = time.monotonic()
        for bug, names in chosen.items():
            planted = time.monotonic()
            finders[bug.name] = finder = swift.try_bug(bug, names) or histories.try_bug(bug, names)
            counts = [sum(one.covers(names) for one in part) for part in (swift.suites.values(), histories.coverage.values())]
            verdict = f"{f'found by {finder}' if finder else 'SURVIVES'}, {time.monotonic() - planted:.0f} s"
            print(f"{len(finders):4} {bug.name}\n       {verdict} ({counts[0]} suites, {counts[1]} histories)", flush=True)
        print(f"A bug has taken {(time.monotonic() - began) / len(chosen):.1f} s on average.")
    return finders, {bug.name for bug in bugs}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bugs", type=int, default=100, help="how many to try; their order is always the same")
    parser.add_argument("--only", default="", metavar="REGEX", help="try only the bugs whose name matches")
    parser.add_argument("--tests", default="", metavar="REGEX", help="run only the Swift suites and histories whose name matches")
    parser.add_argument("--lanes", type=int, default=9, choices=range(len(KINDS), 31), metavar="COUNT")
    options = parser.parse_args()
    finders, names = hunt(options)
    survivors, explained = {name for name, finder in finders.items() if not finder}, explained_survivors()
    found, by_swift = len(finders) - len(survivors), sum("Swift" in (finder or "")[:10] for finder in finders.values())
    print(f"The tests have found {found} of {len(finders)} bugs ({found / len(finders):.0%}), {by_swift} by Swift tests.")
    print(f"There are {len(names)} possible bugs. {SURVIVORS.name} explains {len(survivors & explained)} of the survivors.")
    complaints = {
        f"Add a test for each of these, delete its condition, or explain it in {SURVIVORS.name}": survivors - explained,
        f"Remove these from {SURVIVORS.name}, because their conditions are gone": explained - names,
    }
    for advice, listed in complaints.items():
        if listed:
            print(f"{advice}:", *sorted(listed), sep="\n")
    return int(any(complaints.values()))


if __name__ == "__main__":
    sys.exit(main())
