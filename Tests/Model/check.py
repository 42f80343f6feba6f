"""Checks the fleet against the model. docs/reliability.md explains it, and `./gaia test model` runs it."""

import argparse
import contextlib
import re
import secrets
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from pathlib import Path
from queue import Empty, SimpleQueue

from rig import private_servers

import reach
from comparing import PATIENCE
from histories import FEATURES, KINDS, Case, shrink, without
from lane import Lane
from steering import choose_short_run, new_cases, rehearse, short_run
from trial import Trial

NOT_MODELLED = {
    "/v1/workers/{worker}/lock /v1/workers/{worker}/unlock": "a lock belongs to an attempt, and the simulation checks it",
    "headers": "the fleet only passes them on, and JobHeadersTests checks that",
    "/v1/locks/release": "the model has no locks",
    "/v1/workers/{worker}/progress /v1/workers/{worker}/upstream": "they change nothing in a job's life",
    "/v1/limits /v1/workers/{worker}/permit /v1/workers/{worker}/return-permit /v1/workers/{worker}/spend": "a limit only delays",
    "/v1/backlogs/{subsystem}/weights": "the model has a slot for every job",
    "/v1/bulk-actions/{id}/continue past_failures": "the model follows only the first wave of a retry",
    "/v1/forget": "an erasure ends the life of a job, and test_hidden.py checks it",
    "/v1/unpublished": "the model's broker refuses nothing; ContainmentTests checks them",
    "/v1/subsystems /v1/types /v1/tokens /v1/revocations": "they set the fleet up, and change no job",
    "/v1/files /v1/roots": "the model has no files; test_files.py and test_roots.py check them",
    "/v1/classes /v1/consents /v1/instances /v1/routes /v1/memory-models": "they belong to other features",
    "/v1/lessons /v1/questions /v1/status/sessions": "the model has no sessions",
    "paused": "the model starts each tick by hand",
    "reason": "it is only a text for people",
    "token": "only the dashboard sends it, to refuse an action from an old page",
}
"""What the histories leave out: the starts of paths, and the members of requests."""
OTHER_FEATURES = {"live", "registry", "memories"}
USED_BY_PUPPET = ["", "/claim", "/complete", "/fail", "/snooze", "/suspend", "/release", "/step", "/enqueue", "/renew", "/leave"]

FAULT_IN_SQL = re.compile(r"PostgreSQL: .*\[(21|22|23|42|P0)\w{3}\]")
"""The classes of SQLSTATE that mean a fault in our SQL. The fleet logs it and tries again, so a history may not notice it."""


def missing(lane: Lane) -> Iterator[str]:
    """The options and the operations that the fleet has, and the histories do not."""
    source = "".join(
        Path(__file__).with_name(name).read_text() for name in ("trial.py", "handlers.py", "comparing.py", "lane.py")
    )
    api, excused = lane.request("GET /openapi.json")[1], " ".join(NOT_MODELLED).split()
    for path, methods in api["paths"].items():
        if path.startswith(tuple(excused)) or path.removeprefix("/v1/workers").removeprefix("/{worker}") in USED_BY_PUPPET:
            continue
        for method, about in methods.items():
            if method == "get" or OTHER_FEATURES & set(about["tags"]):
                continue
            route = f"{method.upper()} {path}"
            body = about.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            members = api["components"]["schemas"].get(body.get("$ref", "").rpartition("/")[2], body).get("properties", {})
            wanted = [member for member in members if member not in excused]
            if f'"{route}"' not in source and (wanted or not members):
                yield route
            yield from (f"{member} of {route}" for member in wanted if not re.search(rf'"{member}"|\b{member}=', source))
    # The error lists all members of a job.
    refusal = lane.request("POST /v1/jobs", body={"type": "gaia.noop.v1", "key": "k", "payload": {}, "unknown": 1})[1]
    for member in re.findall(r"\w+", refusal["detail"].partition("allowed are")[2]) or ["the list of options"]:
        if member not in excused and f'"{member}"' not in source and f'"{member.removesuffix("_ms")}"' not in source:
            yield member


@contextlib.contextmanager
def start_lanes(count: int) -> Iterator[list[Lane]]:
    names = [f"m{number}" for number in range(count)]
    # Only `brief` jobs are ever deleted. The short time for no-op jobs makes retention look every 15 seconds.
    rules = ", ".join([f"{name}.brief.v1 succeeded=1h discarded=1h" for name in names] + ["gaia.noop.v1 succeeded=1m"])
    retention = {f"GAIA_RETENTION_{kind}_HOURS": "80000" for kind in ("SUCCEEDED", "DISCARDED", "DETAILS")}
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gaia-model-")))
        servers = stack.enter_context(private_servers(folder, GAIA_RETENTION_TYPES=rules, **retention))
        lanes = []
        for number, name in enumerate(names):
            (folder / name).mkdir()
            lanes.append(stack.enter_context(contextlib.closing(Lane(servers, name, KINDS[number % len(KINDS)], folder / name))))
        yield lanes


def logged(lanes: list[Lane], pattern: re.Pattern[str]) -> list[str]:
    """The first such lines of each process."""
    folder, found = lanes[0].processes.folder.parent, []
    for log in sorted(folder.rglob("*.log")):
        found += [f"{log.relative_to(folder)}: {line}" for line in log.read_text().splitlines() if pattern.search(line)][:5]
    return found


@dataclass
class Failure:
    case: Case
    lane: Lane
    report: str
    longest_wait: float


@dataclass
class Tally:
    histories: int = 0
    actions: int = 0
    longest_wait: float = 0
    failures: list[Failure] = field(default_factory=list)


def run_case(lane: Lane, case: Case, patience: float, tally: Tally) -> Failure | None:
    trial, failure = Trial(case.kind, lane, patience), None
    try:
        trial.run(case.actions)
    except Exception as error:
        text = "".join(traceback.format_exception(error, limit=-2)).replace(trial.prefix, "")
        tally.failures.append(failure := Failure(case, lane, f"The history '{case.name}' fails.\n{text}", trial.longest_wait))
    tally.histories += 1
    tally.actions += trial.actions
    tally.longest_wait = max(tally.longest_wait, trial.longest_wait)
    return failure


def run_cases(
    lanes: list[Lane], cases: list[Case], patience: Callable[[Case], float], keeps_going: bool = False, is_quiet: bool = False
) -> Tally:
    tally, queues = Tally(), {kind: SimpleQueue[Case]() for kind in KINDS}
    for case in cases:
        queues[case.kind].put(case)

    def serve(lane: Lane) -> None:
        with contextlib.suppress(Empty):
            while keeps_going or not tally.failures:
                case = queues[lane.kind].get_nowait()
                if (failure := run_case(lane, case, patience(case), tally)) and not is_quiet:
                    print(failure.report, flush=True)

    with ThreadPoolExecutor(len(lanes)) as pool:
        futures = [pool.submit(serve, lane) for lane in lanes]
        while wait(futures, timeout=60).not_done:
            if not is_quiet:
                print(f"{tally.histories} of {len(cases)} histories, {len(tally.failures)} failures", flush=True)
        for future in futures:
            future.result()
    return tally


def shortest(failure: Failure) -> Failure:
    # Most failures show only when the patience ends. Shrinking needs many of them.
    patience, end, tally = min(PATIENCE, 3 + 2 * failure.longest_wait), time.monotonic() + 300, Tally(failures=[failure])
    shrink(failure.case, lambda case: time.monotonic() < end and bool(run_case(failure.lane, case, patience, tally)))
    return tally.failures[-1]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--histories", type=int, default=0, help="how many new histories follow those of the short run")
    parser.add_argument("--seed", default=secrets.token_hex(4), help="decides which these are")
    parser.add_argument("--lanes", type=int, default=9, help="how many histories run at a time, at least 3")
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the histories whose name or kind of worker matches")
    parser.add_argument("--without", nargs="+", default=[], choices=FEATURES, help="take these features out of all histories")
    parser.add_argument("--keep-going", action="store_true", help="print each failure, and shrink none")
    parser.add_argument("--alone", action="store_true", help="run the model without a fleet")
    parser.add_argument("--counts", action="store_true", help="print how often each branch and pair of features is reached")
    parser.add_argument("--choose", type=int, metavar="TRIES", help="choose the histories of the short run again, and exit")
    options = parser.parse_args()
    if options.lanes < len(KINDS):
        parser.error(f"--lanes must be at least {len(KINDS)}, one for each kind of worker")
    return options


def main() -> int:
    options, began = parse_options(), time.monotonic()
    if options.choose is not None:
        choose_short_run(options.choose, options.seed)
        options.alone = True
    cases = short_run(in_all_lanes=options.histories > 0)
    unreached = reach.BRANCHES.difference(*(rehearse(case).goals for case in cases))
    cases += new_cases(options.histories, options.seed)
    cases = [replace(case, actions=without(case.actions, options.without)) for case in cases]
    cases = [case for case in cases if re.search(options.only, f"{case.name} {case.kind}")]
    rehearsals = [rehearse(case) for case in cases]
    counts = Counter(goal for rehearsal in rehearsals for goal in rehearsal.goals)
    if options.counts:
        print(reach.table(counts))
    print(f"{len(cases)} histories with {sum(one.cost for one in rehearsals)} comparisons reach {reach.summary(counts)}")
    if unreached:
        print("The short run does not reach these branches. Add an example, or run Tests/Model/test --choose 30000.")
        print(*sorted(f"  {goal.text}" for goal in unreached), sep="\n")
    if options.alone:
        if options.only:
            print(*("\n  ".join([case.name, *one.log]) for case, one in zip(cases, rehearsals, strict=True)), sep="\n")
        return int(bool(unreached))

    with start_lanes(options.lanes) as lanes:
        if gaps := list(missing(lanes[0])):
            print(f"the histories lack: {', '.join(gaps)}")
        tally = run_cases(lanes, cases, lambda _: PATIENCE, options.keep_going)
        faults = logged(lanes, FAULT_IN_SQL)
        faults += [text for (text,) in lanes[0].database.execute("select text from fixture.flaw limit 10")]
        errors = logged(lanes, re.compile(r"^\d.{,40}\b(error|critical)\b")) if tally.failures else []
        print(*(f"{line}\n" for line in faults + errors), sep="", end="")
        if tally.failures and not options.keep_going:
            print("The shortest history that fails:", shortest(tally.failures[0]).report, sep="\n")
    totals = f"{tally.histories} histories with {tally.actions} actions in {time.monotonic() - began:.0f} s"
    print(f"{totals}, {len(tally.failures)} failures, seed {options.seed}")
    return int(bool(tally.failures or faults or gaps or unreached))


if __name__ == "__main__":
    sys.exit(main())
