"""The worker of clients/python as a peer. gaia-bench publishes the jobs and checks that all succeed."""

import os
import sys
import time
from pathlib import Path

from counters import count_job

# The package to measure, here and in the workers.
PACKAGE = os.environ.get("PEER_PACKAGE") or str(Path(__file__).resolve().parents[2] / "clients/python/src")
if not (Path(PACKAGE).is_absolute() and Path(PACKAGE, "gaia_fleet").is_dir()):
    raise ValueError(f"PEER_PACKAGE must be the absolute path of a folder that has gaia_fleet, not {PACKAGE}")
sys.path.insert(0, PACKAGE)
os.environ["PYTHONPATH"] = PACKAGE

from gaia_fleet import Fleet

SUBSYSTEM = "pulled"
PEER = os.environ["PEER_NAME"]
fleet = Fleet()


def no_op():
    count_job()


async def async_no_op():
    count_job()


fleet.job(f"{SUBSYSTEM}.noop.v1")(async_no_op if PEER == "pull-async" else no_op)


def workers_and_options(processes):
    """`pull` is the default pool: one worker with that many processes, as Celery's prefork pool."""
    workers, options = {
        "pull": (1, f"--processes {processes}"),
        "pull-threads": (processes, "--processes 1 --threads 100"),
        "pull-async": (processes, "--processes 1 --slots 100"),
        "pull-single": (10 * processes, "--processes 1 --prefetch 0"),
    }[PEER]
    return workers, [*options.split(), *os.environ.get("PEER_PULL_OPTIONS", "").split()]


def describe(processes):
    from database import describe_server

    workers, options = workers_and_options(processes)
    return {
        "version": os.environ.get("PEER_PACKAGE") or "of this checkout",
        "broker": describe_server(),
        "settings": f"{workers} × gaia-fleet worker {' '.join(options)}",
        "keeps": "at least once, one outcome per job; results stored, published and confirmed",
    }


def publish(jobs):
    """Waits until the jobs of gaia-bench are in the backlog."""
    from database import value

    start = progress_at = time.perf_counter()
    stored = 0
    while stored < jobs:
        time.sleep(0.5)
        before, stored = stored, value(f"select count(*) from gaia.backlog where subsystem = '{SUBSYSTEM}' and state = 'ready'")
        if stored > before:
            progress_at = time.perf_counter()
        if time.perf_counter() - progress_at > 60:
            raise TimeoutError(f"only {stored} of {jobs} jobs have reached the backlog")
    return time.perf_counter() - start


def worker_commands(processes):
    workers, options = workers_and_options(processes)
    return [[sys.executable, "-m", "gaia_fleet", "worker", "pull_app:fleet", *options]] * workers


def clean_up():
    pass
