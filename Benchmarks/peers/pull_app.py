"""The pull workers of pull_worker.py as a peer. gaia-bench publishes the jobs and checks that all results arrive."""

import os
import sys
import time

from counters import count_job
from pull_worker import SUBSYSTEM, run

IS_SINGLE = os.environ["PEER_NAME"] == "pull-single"
LOOPS, BATCH = (10, 1) if IS_SINGLE else (1, 100)


def describe(processes):
    from database import describe_server

    return {
        "version": "of this checkout",
        "broker": describe_server(),
        "settings": f"{processes} processes × {LOOPS} loops, {BATCH} per request, over HTTP",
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
    return [[sys.executable, __file__]] * processes


def clean_up():
    pass


if __name__ == "__main__":
    run(LOOPS, BATCH, lambda *_: count_job())
