"""Checks the fleet against the model, with random histories. docs/reliability.md explains it, and `./gaia test model` runs it."""

import argparse
import contextlib
import re
import secrets
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from hypothesis import HealthCheck, Phase, Verbosity, assume, given, seed, settings
from hypothesis.internal.conjecture.engine import ConjectureRunner
from rig import private_servers

from examples import EXAMPLES
from histories import Action, histories
from lane import KINDS, Lane
from trial import PATIENCE, Trial

NOT_MODELLED = {
    "/v1/workers/{worker}/lock /v1/workers/{worker}/unlock": "a lock belongs to an attempt, and the simulation checks it",
    "/v1/locks/release": "the model has no locks",
    "/v1/workers/{worker}/progress /v1/workers/{worker}/upstream": "they change nothing in a job's life",
    "/v1/limits /v1/workers/{worker}/permit /v1/workers/{worker}/return-permit /v1/workers/{worker}/spend": "a limit only delays",
    "/v1/backlogs/{subsystem}/weights": "the model has a slot for every job",
    "/v1/bulk-actions/{id}/continue past_failures": "the model follows only the first wave of a retry",
    "/v1/forget": "an erasure ends the life of a job, and test_hidden.py checks it",
    "/v1/dead/retry /v1/dead/drop": "the model has no dead letters, and drops jobs in another way",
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

# Hypothesis follows each history with some that differ only a little. A new one finds more in the same time.
ConjectureRunner.generate_mutations_from = lambda *_: None  # type: ignore[method-assign]


def missing(lane: Lane) -> Iterator[str]:
    """The options and the operations that the fleet has, and the histories do not."""
    source = "".join(Path(__file__).with_name(name).read_text() for name in ("trial.py", "lane.py"))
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
        if f'"{member}"' not in source and f'"{member.removesuffix("_ms")}"' not in source:
            yield member


@dataclass
class Tally:
    histories: int = 0
    actions: int = 0
    failures: list[str] = field(default_factory=list)


def describe(error: Exception, trial: Trial) -> str:
    return "".join(traceback.format_exception(error, limit=-2)).replace(trial.prefix, "")


def explore(lane: Lane, number: int, options: Any, tally: Tally) -> None:
    has_failed = False
    patience = PATIENCE
    peers = range(number % len(KINDS), options.lanes, len(KINDS))
    for name, example in list(EXAMPLES.items())[peers.index(number) :: len(peers)]:
        trial = Trial(lane)
        try:
            trial.run([*example, Action("finish")])
        except Exception as error:
            tally.failures.append(f"The example '{name}' fails.\n{describe(error, trial)}")
            print(tally.failures[-1], flush=True)

    @seed(f"{options.seed}/{number}")
    @settings(
        max_examples=-(-options.histories // options.lanes),
        deadline=None,
        database=None,
        verbosity=Verbosity.quiet,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate, Phase.shrink],
    )
    @given(histories())
    def agrees(history: list[Action]) -> None:
        nonlocal has_failed, patience
        assume(any(action.verb in ("send", "tick") for action in history))
        # One lane shrinks its failure, and the others stop.
        if tally.failures and not has_failed and not options.keep_going:
            return
        trial = Trial(lane, patience)
        try:
            trial.run(history)
        except Exception as error:
            report = describe(error, trial)
            if not has_failed:
                print(report, flush=True)
            if not has_failed and not options.keep_going:
                # Most failures show only when the patience ends. Shrinking needs many of them.
                patience = min(patience, 3 + 2 * trial.longest_wait)
            has_failed = not options.keep_going
            tally.failures.append(report)
            if has_failed:
                raise
        tally.histories += 1
        tally.actions += trial.actions

    # The tally has the failures, also if one does not happen again.
    with contextlib.suppress(Exception):
        agrees()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--histories", type=int, default=120)
    parser.add_argument("--lanes", type=int, default=9, help="how many histories run at a time")
    parser.add_argument("--seed", default=secrets.token_hex(4))
    parser.add_argument("--keep-going", action="store_true", help="print each failure, and shrink none")
    options, tally, began = parser.parse_args(), Tally(), time.monotonic()
    names = [f"m{number}" for number in range(options.lanes)]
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
        if gaps := list(missing(lanes[0])):
            print(f"the histories lack: {', '.join(gaps)}")
            return 1
        with ThreadPoolExecutor(len(lanes)) as pool:
            running = {pool.submit(explore, lane, number, options, tally) for number, lane in enumerate(lanes)}
            while running := wait(running, timeout=60).not_done:
                print(f"{tally.histories} of {options.histories} histories, {len(tally.failures)} failures", flush=True)
        shortest = min(tally.failures, key=lambda report: report.count("\n"), default=None)
        for log in sorted(folder.rglob("*.log")):
            lines = log.read_text().splitlines()
            faults = list(filter(FAULT_IN_SQL.search, lines))
            errors = [line for line in lines if re.match(r"\d.{,40}\b(error|critical)\b", line)] if shortest else []
            print(*(f"{log.relative_to(folder)}: {line}\n" for line in (faults + errors)[:5]), sep="", end="")
            tally.failures += faults[:1]

    if shortest and not options.keep_going:
        print("The shortest history that fails:", shortest, sep="\n")
    seconds = time.monotonic() - began
    counts = f"{tally.histories} histories with {tally.actions} actions in {seconds:.0f} s"
    print(f"{counts}, {len(tally.failures)} failures, seed {options.seed}")
    return int(bool(tally.failures) or tally.histories < options.histories)


if __name__ == "__main__":
    sys.exit(main())
