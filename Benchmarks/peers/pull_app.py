"""Pull workers of this project, with Python's own HTTP client. Each request completes the last jobs and claims the next.

gaia-bench runs `gaia web`, publishes the jobs and checks that all results arrive. It sets GAIA_URL and GAIA_TOKEN.
"""

import concurrent.futures
import http.client
import itertools
import json
import os
import secrets
import signal
import sys
import threading
import time

from counters import count_job

SUBSYSTEM = "pulled"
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


def work(stop):
    connection = http.client.HTTPConnection(os.environ["GAIA_URL"].removeprefix("http://"), timeout=60)
    headers = {"Authorization": f"Bearer {os.environ['GAIA_TOKEN']}", "Content-Type": "application/json"}

    def post(path, **body):
        connection.request("POST", path, json.dumps(body).encode(), headers)
        response = connection.getresponse()
        text = response.read()
        if response.status not in (200, 201, 204):
            raise RuntimeError(f"{path}: {response.status} {text[:500]}")
        return json.loads(text or "{}")

    me = post("/v1/workers", name=secrets.token_hex(8), host="bench", subsystems=[SUBSYSTEM], slots=BATCH)

    def send(verb, **body):
        return post(f"/v1/workers/{me['worker']}/{verb}", epoch=me["epoch"], **body)

    done, renewed_at = [], time.monotonic()
    for number in itertools.count():
        if stop.is_set():
            break
        claim = {"request": str(number), "max": BATCH}
        answer = send("complete", jobs=done, claim=claim)["claim"] if done else send("claim?wait=1", **claim)
        done = []
        for job in answer["jobs"]:
            count_job()
            done.append({"id": job["id"], "token": job["token"]})
        if time.monotonic() - renewed_at > me["heartbeat_ms"] / 1000:
            send("renew")
            renewed_at = time.monotonic()
    if done:
        send("complete", jobs=done)
    send("leave")


if __name__ == "__main__":
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    with concurrent.futures.ThreadPoolExecutor(LOOPS) as threads:
        try:
            for loop in concurrent.futures.as_completed([threads.submit(work, stopping) for _ in range(LOOPS)]):
                loop.result()
        finally:
            stopping.set()
