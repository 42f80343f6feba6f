"""Plants one bug at a time in the ledger's functions, and reports how many of them the tests find. `./gaia test bugs` runs it.

A bug replaces its function in the database of a running fleet, so nothing is built or started for it. First the histories of the
short run that reach the function get their turn, and then the ledger's Swift tests. Both stop at the first failure.
"""

import argparse
import contextlib
import os
import re
import subprocess
import sys
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from threading import Timer

import psycopg

from bugs import Bug, Function, all_bugs, read_functions, with_notification, witnesses
from check import FAULT_IN_SQL, Tally, logged, run_case, run_cases, start_lanes
from comparing import PATIENCE
from histories import KINDS, Case
from lane import Lane
from steering import rehearse, short_run

SURVIVORS = Path(__file__).with_name("survivors.txt")
SWIFT_SUITES = (
    r"^FleetStoreTests\.\w*(Step|Undo|Wind|Branch|Deploy|Signal|Call|Child|Correct|Key|Run|Retry|Depend|Cleanup|Plan|"
    r"Deadline|Deferred|Expiry)"
)


@dataclass
class Survey:
    """What the histories do without a bug."""

    functions: list[Function]
    patience: float
    reached: dict[Case, set[str]]
    finds: Counter[tuple[Case, str]] = field(default_factory=Counter)
    """How many bugs of a function a history has found."""

    def cases_for(self, function: Function) -> list[Case]:
        names = witnesses(function, self.functions)
        cases = [case for case, reached in self.reached.items() if names is None or names & reached]
        return sorted(cases, key=lambda case: -self.finds[case, function.name])


def survey(lanes: list[Lane]) -> Survey:
    """Runs one history at a time, so that each notification belongs to one."""
    database, tally, reached = lanes[0].servers.connection, Tally(), {}
    functions = read_functions(database)
    names = {name for one in {bug.function for bug in all_bugs(functions)} for name in witnesses(one, functions) or ()}
    notifying = {one for one in functions if one.is_plpgsql and one.name in names}
    for function in notifying:
        database.execute(with_notification(function))
    with psycopg.connect(lanes[0].servers.database_url, autocommit=True) as listener:
        listener.execute("listen reached")
        for case in sorted(short_run(), key=lambda case: rehearse(case).cost):
            if failure := run_case(lanes[KINDS.index(case.kind)], case, PATIENCE, tally):
                sys.exit(f"{failure.report}\nIt fails without a bug. Correct that first.")
            reached[case] = {notification.payload for notification in listener.notifies(timeout=0.05)}
    for function in notifying:
        database.execute(function.definition.encode())
    return Survey(functions, min(PATIENCE, 3 + 2 * tally.longest_wait), reached)


def try_histories(lanes: list[Lane], bug: Bug, known: Survey) -> tuple[str | None, bool]:
    """Returns what has found the planted bug, and whether the fleet works again after we have taken it out."""
    faults = logged(lanes, FAULT_IN_SQL)
    try:
        failures = run_cases(lanes, known.cases_for(bug.function), known.patience, is_quiet=True).failures
    finally:
        lanes[0].servers.connection.execute(bug.function.definition.encode())
    if not failures:
        is_same = logged(lanes, FAULT_IN_SQL) == faults
        return (None if is_same else "an error in the fleet's log"), is_same
    case = failures[0].case
    known.finds[case, bug.function.name] += 1
    return f"the history '{case.name}'", not run_case(failures[0].lane, case, known.patience, Tally())


def try_swift_tests(statement: str, seconds: float) -> str | None:
    """Returns the first test that fails."""
    program = Path(os.environ["GAIA_TEST_BINARY"]).with_name("gaia-fleetPackageTests.xctest")
    environment = {name: value for name, value in os.environ.items() if name != "GAIA_TEST_LONG"}
    environment |= {"GAIA_TEST_PLANTED_SQL": statement, "NO_COLOR": "1", "SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH": "6"}
    command = [str(program), "--testing-library", "swift-testing", "--filter", SWIFT_SUITES]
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
            server.execute(f"drop database {name} with (force)".encode())
    if issue:
        return "the Swift test at " + "".join(re.findall(r"\w+\.swift:\d+", issue)[:1])
    return f"the Swift tests, which ended with the status {status}" if status else None


def explained_survivors() -> set[str]:
    text = re.sub(r"(?m)^#.*\n", "", SURVIVORS.read_text())
    return set(re.findall(r"(?m)^(\S.*)\n +\S", text))


def hunt(options: argparse.Namespace) -> tuple[dict[str, str | None], set[str]]:
    """Returns what has found each bug that was tried, and the names of all bugs."""
    finders: dict[str, str | None] = {}
    began = time.monotonic()
    if failure := try_swift_tests("select", 1800):
        sys.exit(f"Without a bug, there is a failure in {failure}. Correct that first.")
    swift_seconds = 30 + 3 * (time.monotonic() - began)
    with contextlib.ExitStack() as stack:
        lanes = stack.enter_context(start_lanes(options.lanes))
        known = survey(lanes)
        bugs = all_bugs(known.functions)
        for bug in [bug for bug in bugs if re.search(options.only, bug.name)]:
            if len(finders) == options.bugs:
                break
            try:
                lanes[0].servers.connection.execute(bug.statement)
            except (psycopg.ProgrammingError, psycopg.DataError, psycopg.NotSupportedError):
                continue  # What looked like a condition was none.
            finder, is_healthy = try_histories(lanes, bug, known)
            if not is_healthy:
                # The bug has left damage behind, or the history has failed by chance. A new fleet tells us which.
                stack.close()
                lanes = stack.enter_context(start_lanes(options.lanes))
                lanes[0].servers.connection.execute(bug.statement)
                finder, _ = try_histories(lanes, bug, known)
                stack.close()
                lanes = stack.enter_context(start_lanes(options.lanes))
            finders[bug.name] = finder = finder or try_swift_tests(bug.statement.decode(), swift_seconds)
            print(f"{len(finders):4} {bug.name}\n       {f'found by {finder}' if finder else 'SURVIVES'}", flush=True)
    return finders, {bug.name for bug in bugs}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bugs", type=int, default=100, help="how many to try; their order is always the same")
    parser.add_argument("--only", default="", metavar="REGEX", help="try only the bugs whose name matches")
    parser.add_argument("--lanes", type=int, default=6, choices=range(len(KINDS), 31), metavar="COUNT")
    options = parser.parse_args()
    finders, names = hunt(options)
    if not finders:
        sys.exit(f"No bug matches '{options.only}'. A name begins with that of a function, without `gaia.`.")
    survivors, explained = {name for name, finder in finders.items() if not finder}, explained_survivors()
    found, by_swift = len(finders) - len(survivors), sum("Swift" in (finder or "")[:10] for finder in finders.values())
    print(f"The tests have found {found} of {len(finders)} bugs ({found / len(finders):.0%}), {found - by_swift} by histories.")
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
