"""Jobs with no-op steps in Python, for `gaia-bench steps`.

    steps_app.py dbos --steps 10 --jobs 200 --at-once 1    calls workflows of DBOS in this process, and prints one line of JSON
    steps_app.py pull --steps 10 --at-once 200             is a pull worker of this project, until it gets SIGTERM

DBOS uses GAIA_DATABASE_URL, in a schema of its own. The pull worker uses GAIA_URL and GAIA_TOKEN.
"""

import argparse
import concurrent.futures
import importlib.metadata
import json
import os
import time

import pull_worker

WARM_UP = 5


def measure_dbos(options):
    from dbos import DBOS

    DBOS(config={"name": "bench", "system_database_url": os.environ["GAIA_DATABASE_URL"], "log_level": "ERROR"})

    @DBOS.step()
    def step(number):
        return number

    @DBOS.workflow()
    def workflow():
        return sum(step(number) for number in range(options.steps))

    def call(_):
        begin = time.perf_counter()
        if workflow() != sum(range(options.steps)):
            raise RuntimeError("a workflow has returned a wrong result")
        return time.perf_counter() - begin

    DBOS.launch()
    try:
        with concurrent.futures.ThreadPoolExecutor(options.at_once) as threads:
            list(threads.map(call, range(WARM_UP)))
            begin = time.perf_counter()
            times = list(threads.map(call, range(options.jobs)))
            seconds = time.perf_counter() - begin
    finally:
        DBOS.destroy()
    print(json.dumps({"version": importlib.metadata.version("dbos"), "seconds": seconds, "times": times}))


def work(options):
    def handle(job, send):
        for number in range(options.steps):
            name = f"step-{number}"
            if name not in job["steps"]:
                send("step", id=job["id"], token=job["token"], name=name, action="record", output=number)

    pull_worker.run(options.at_once, 1, handle)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Runs jobs with no-op steps.")
    parser.add_argument("system", choices=("dbos", "pull"))
    parser.add_argument("--steps", type=int, required=True)
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--at-once", type=int, default=1)
    arguments = parser.parse_args()
    (measure_dbos if arguments.system == "dbos" else work)(arguments)
