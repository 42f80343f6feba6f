"""Runs docs/examples/export against its shop, and compares every byte and every effect.

These variables change the long tests: GAIA_TEST_EXPORT_ROWS, GAIA_TEST_EXPORT_MEGABYTES, GAIA_TEST_EXPORT_SEED, and
GAIA_TEST_LARGE_MEGABYTES. With pytest's option -s, they print each kill and the peak of memory.
"""

import collections
import contextlib
import csv
import hashlib
import http.server
import io
import json
import os
import random
import re
import secrets
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import demo
import psycopg
import pytest
import urllib3
from psycopg.rows import namedtuple_row
from rig import PATIENCE, ROOT, Processes, free_port, private_urls, until

from export_rig import Bucket, Machine, can_unshare

PROGRAMS = Path(os.environ["GAIA_TEST_BINARY"]).parent
FOLDER = f"exports/{demo.RUN}"
JOBS = """
    select job.key, job.type, job.state, job.crashes, job.errors, (job.progress ->> 'fraction')::float as fraction, worker.host,
        extract(epoch from now() - job.claimed_at)::float as seconds,
        regexp_replace(job.key, '^.*/|-[0-9]+$', '', 'g') as step
    from gaia.job left join gaia.worker on worker.id = job.worker"""
# Steps, each with the most seconds that it runs before it is killed.
AIMS = {"sign-in": 1.5, "export": 1.5, "read": 0, "remind": 0.03, "draw-cover": 2, "archive": 2}
AIMS |= {"upload-archive": 0.03, "upload-cover": 1.5, "announce": 0.01}


@pytest.fixture
def example(tmp_path: Path) -> Iterator[demo.Example]:
    with private_urls() as urls:
        example = demo.Example(tmp_path, PROGRAMS, *urls, free_port(), free_port())
        yield example
        example.close()
    for log in sorted(tmp_path.glob("*.log")):
        lines = [line for line in log.read_text().splitlines() if " serves " not in line]
        print(f"--- {log.name}", *lines[-10:], sep="\n")


@pytest.fixture
def ledger(example: demo.Example) -> Iterator[psycopg.Connection[Any]]:
    with psycopg.connect(example.settings["GAIA_DATABASE_URL"], autocommit=True, row_factory=namedtuple_row) as connection:
        yield connection


@pytest.fixture
def bucket() -> Iterator[Bucket]:
    if "GAIA_TEST_S3_URL" not in os.environ:
        pytest.skip("there is no object store; the launcher starts one if micromamba is installed")
    with contextlib.closing(Bucket()) as bucket:
        yield bucket


def size(name: str, default: int) -> int:
    return int(os.environ.get(f"GAIA_TEST_{name}", default))


def sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def has_ended(example: demo.Example, jobs: list[Any]) -> bool:
    example.check()
    assert not [job for job in jobs if job.state in ("discarded", "indeterminate", "cancelled")]
    return any(job.key == demo.RUN and job.state == "succeeded" for job in jobs)


def check_files(example: demo.Example, ledger: psycopg.Connection[Any], files: Path) -> None:
    """`files` has what the run has left in the root. Each file is compared with its source at the shop."""
    assert sorted(path.name for path in files.iterdir()) == ["catalogue.pdf", "cover.png", "orders.bundle", "orders.csv"]
    columns, orders = ["id", "customer", "cents", "status"], io.StringIO()
    rows = example.shop_rows(f"select {', '.join(columns)} from shop_order order by id")
    csv.writer(orders).writerows([columns, *rows])
    assert sha256(files / "orders.csv") == hashlib.sha256(orders.getvalue().encode()).hexdigest()

    outputs = ledger.execute("select output from gaia.job where type = 'file.parse-csv.v1' order by created_at")
    read = [tuple(row[name] for name in columns) for (output,) in outputs for row in json.loads(output)["rows"]]
    assert len(read) == len(rows)
    for got, wanted in zip(read, rows, strict=True):
        assert got == tuple(map(str, wanted))

    source = example.folder / "shop/catalogue.pdf"
    assert sha256(files / "catalogue.pdf") == sha256(source)
    cover = subprocess.check_output(["pdftoppm", "-png", "-singlefile", "-scale-to", "600", source])
    assert (files / "cover.png").read_bytes() == cover
    subprocess.run(["git", "clone", "--quiet", files / "orders.bundle", clone := example.folder / "clone"], check=True)
    assert sha256(clone / "orders.csv") == sha256(files / "orders.csv")
    assert (clone / "catalogue.sha256").read_text() == f"{sha256(source)}  -\n"

    uploads = {path.name: sha256(path) for path in (example.folder / "shop/uploads").iterdir()}
    assert uploads == {name: sha256(files / name) for name in ("cover.png", "orders.bundle")}


def check_effects(example: demo.Example, jobs: list[Any], files: Path) -> None:
    """Each effect is applied once. A request can arrive again only with the same key and content, and after a lost attempt."""
    orders = example.shop_rows("select id, cents, status, reminders from shop_order order by id")
    disputed = {order for (order,) in example.shop_rows("select order_id from shop_dispute")}
    due = [order for order, _, status, _ in orders if status == "late" and order not in disputed]
    assert due and {order: count for order, _, _, count in orders if count} == dict.fromkeys(due, 1)
    assert example.shop_rows("select count(*) from shop_document") == [(2,)]

    summary = {"cents": sum(cents for _, cents, _, _ in orders), "orders": len(orders), "reminders": len(due)}
    steps = {("reminder", str(order)): f"remind-{order}" for order in due} | {
        ("sign-in", ""): "sign-in",
        ("export", ""): "export",
        ("form upload", sha256(files / "orders.bundle")): "upload-archive",
        ("page upload", sha256(files / "cover.png")): "upload-cover",
        ("webhook", json.dumps({"data": summary, "type": "export.finished"}, separators=(",", ":"))): "announce",
    }
    arrived = example.shop_rows("select kind, content, count(*) from shop_effect where kind <> 'download' group by 1, key, 2")
    assert sorted((kind, content) for kind, content, _ in arrived) == sorted(steps)
    lost = {job.key.rpartition("/")[2]: len(job.errors) for job in jobs}
    for kind, content, count in arrived:
        assert count <= 1 + lost[steps[kind, content]], (kind, content)
    assert {job.state for job in jobs} == {"succeeded"}
    print(f"{len(jobs)} jobs, {len(arrived)} effects, {sum(count - 1 for _, _, count in arrived)} repeated requests")


def test_the_task_runs_on_a_directory(example: demo.Example, ledger: psycopg.Connection[Any], tmp_path: Path) -> None:
    example.start_shop(rows=2_200, megabytes=2)
    (data := tmp_path / "data").mkdir()
    example.start_fleet({"GAIA_FILE_ROOTS": f"data={data}"})
    example.start_workers()
    example.send()
    until(lambda: has_ended(example, ledger.execute(JOBS).fetchall()))
    check_files(example, ledger, data / FOLDER)
    check_effects(example, ledger.execute(JOBS).fetchall(), data / FOLDER)


def can_kill(machine: Machine, other: Machine, jobs: list[Any]) -> bool:
    """The fleet discards a job that has lost three workers, as the likely cause. So no job must lose a third."""
    for job in jobs:
        runs_on = job.host if job.state == "running" else None
        is_losing = runs_on not in (None, machine.name, other.name)
        if job.state != "succeeded" and job.crashes + is_losing >= 2 and runs_on != other.name:
            return False
    return True


def kill_during_the_download(
    example: demo.Example, ledger: psycopg.Connection[Any], machines: list[Machine], part: float
) -> None:
    """The first kill waits until there is something to resume. The scripts are paused until then, so that they get kills too."""

    def find(least: float) -> Any:
        example.check()
        return ledger.execute(f"select host from ({JOBS}) job where step = 'download' and fraction >= %s", [least]).fetchone()

    # Each wait has its own time limit.
    for share in (0, 0.25, 0.5, 0.75, 1):
        (host,) = until(lambda share=share: find(share * part))
    (victim,) = (machine for machine in machines if machine.name == host)
    print(f"killing {victim.name} after {part:.0%} of the download")
    victim.restart()
    example.gaia("resume", "browser")


def kill_until_the_end(example: demo.Example, ledger: psycopg.Connection[Any], machines: list[Machine], seed: int) -> None:
    """Kills a machine every few seconds. Such kills would miss most short jobs, so it also aims one at each step of AIMS."""
    chance, began = random.Random(seed), time.monotonic()
    delays = {step: chance.uniform(0, most) for step, most in AIMS.items()}
    kill_during_the_download(example, ledger, machines, part=chance.uniform(0.3, 0.6))
    pause, turn = chance.uniform(2, 15), chance.choice(machines)
    due = time.monotonic() + pause
    unfinished = f"{JOBS} where job.state <> 'succeeded' or job.key = '{demo.RUN}'"
    while not has_ended(example, jobs := ledger.execute(unfinished).fetchall()):
        now = time.monotonic()
        assert now - began < 15 * PATIENCE, jobs
        # The time until the next kill begins when both machines serve. Otherwise a slow host would only start workers.
        if not all(machine.is_serving() for machine in machines):
            due = now + pause
        running = [(job, machine) for job in jobs for machine in machines if job.state == "running" and job.host == machine.name]
        aimed = [machine for job, machine in running if job.step in delays and job.seconds >= delays[job.step]]
        for victim in aimed + [turn] * (now >= due):
            other = machines[1 - machines.index(victim)]
            if can_kill(victim, other, jobs):
                steps = collections.Counter(job.step for job, machine in running if machine is victim)
                print(f"{now - began:6.1f} s  killing {victim.name}, which runs {dict(steps)}")
                victim.restart()
                delays = {step: delay for step, delay in delays.items() if step not in steps}
                pause, turn = chance.uniform(2, 15), other
                due = now + pause
                break
        time.sleep(0.03)


@pytest.mark.long
@pytest.mark.skipif(not can_unshare(), reason="this process is not allowed to create namespaces")
def test_the_task_survives_kills_on_two_machines(
    example: demo.Example, ledger: psycopg.Connection[Any], bucket: Bucket, tmp_path: Path
) -> None:
    seed, megabytes = size("EXPORT_SEED", secrets.randbelow(10**6)), size("EXPORT_MEGABYTES", 500)
    print(f"GAIA_TEST_EXPORT_SEED={seed}")
    example.start_shop(size("EXPORT_ROWS", 50_000), megabytes)
    example.start_fleet(bucket.settings)
    # Otherwise the download could end before its first report of progress.
    example.gaia("limit", "set", "network.bytes", "--rate", str(megabytes * 1_000_000 // 15))
    example.gaia("pause", "browser")
    with Machine(example, "a") as first, Machine(example, "b") as second:
        example.send()
        kill_until_the_end(example, ledger, [first, second], seed)
        assert first.kills > 0 and second.kills > 0

    jobs = ledger.execute(JOBS).fetchall()
    bucket.copy(FOLDER, files := tmp_path / "files")
    check_files(example, ledger, files)
    check_effects(example, jobs, files)
    starts = [int(start) for (start,) in example.shop_rows("select content from shop_effect where kind = 'download' order by id")]
    print(f"{first.kills + second.kills} kills, {sum(len(job.errors) for job in jobs)} lost attempts, downloads from {starts}")
    # A bucket keeps only whole parts of a file, and a small file can be less than one.
    assert len(starts) > 1 and starts == sorted(starts) and (starts[1] > 0 or megabytes < 100)
    until(lambda: not bucket.unfinished())


@pytest.mark.long
def test_the_demo_prints_a_link_to_its_run_and_removes_its_files(tmp_path: Path) -> None:
    processes = Processes(tmp_path)
    command = [
        sys.executable,
        str(ROOT / "docs/examples/export/demo.py"),
        f"--programs={PROGRAMS}",
        "--rows=500",
        "--megabytes=1",
    ]
    process = processes.start(command, demo.PLAIN)
    try:
        until(lambda: "enqueued" in processes.log(process) or process.poll() is not None)
        until(lambda: "Ctrl-C" in processes.log(process) or process.poll() is not None)
        assert process.poll() is None, processes.log(process)
        ((web, token),) = re.findall(rf"The run: +(\S+)/run\?name={demo.RUN}#token=(\S+)", processes.log(process))
        run = urllib3.request("GET", f"{web}/v1/runs/{demo.RUN}", headers={"Authorization": f"Bearer {token}"}).json()
        assert run["run"]["state"] == "succeeded"
    finally:
        process.send_signal(signal.SIGINT)
        status = process.wait(PATIENCE)
    assert status == 0, processes.log(process)
    assert not Path(re.findall(r"The files: (\S+)/data/", processes.log(process))[0]).exists()


class LargeFile(http.server.BaseHTTPRequestHandler):
    """Sends a file whose megabytes all differ. Answers a PUT with the SHA-256 of its body."""

    megabytes, block, sent = size("LARGE_MEGABYTES", 2_000), secrets.token_bytes(1_000_000 - 8), hashlib.sha256()

    def answer(self, length: int) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(length))
        self.send_header("Content-Type", "text/plain")
        self.end_headers()

    def do_GET(self) -> None:
        self.answer(self.megabytes * 1_000_000)
        for number in range(self.megabytes):
            self.sent.update(chunk := number.to_bytes(8) + self.block)
            self.wfile.write(chunk)

    def do_PUT(self) -> None:
        digest, left = hashlib.sha256(), int(self.headers["Content-Length"])
        while chunk := self.rfile.read(min(left, 1 << 20)):
            digest.update(chunk)
            left -= len(chunk)
        self.answer(64)
        self.wfile.write(digest.hexdigest().encode())


@pytest.mark.long
def test_two_gigabytes_pass_through_a_worker_below_150_megabytes(
    example: demo.Example, ledger: psycopg.Connection[Any], bucket: Bucket
) -> None:
    def run(job_type: str, **payload: Any) -> Any:
        began = time.monotonic()
        example.gaia("enqueue", "--type", job_type, "--key", job_type, "--attempts", "1", "--payload", json.dumps(payload))
        query = "select state, errors, output from gaia.job where key = %s and finished_at is not null"
        while not (job := ledger.execute(query, [job_type]).fetchone()):
            example.check()
            assert time.monotonic() - began < 10 * PATIENCE
            time.sleep(0.2)
        assert job.state == "succeeded", job.errors
        print(f"{job_type}: {time.monotonic() - began:.0f} s, peak {peak() / 1e6:.0f} MB")
        return json.loads(job.output)

    def peak() -> int:
        status = Path(f"/proc/{example.processes['worker'].pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+) kB", status)[0]) * 1024

    example.start_fleet(bucket.settings)
    example.start_workers()
    with http.server.HTTPServer(("127.0.0.1", 0), LargeFile) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        downloaded = run("network.download.v1", url=url, path="data:large")
        digest = LargeFile.sent.hexdigest()
        assert (downloaded["bytes"], downloaded["sha256"]) == (LargeFile.megabytes * 1_000_000, digest)
        assert run("file.hash.v1", path="data:large", algorithm="sha256")["digest"] == digest
        run("file.copy.v1", **{"from": "data:large", "to": "data:copy"})
        assert run("api.request.v1", url=url, method="PUT", body_file="data:copy", timeout_ms=1_000_000)["body"] == digest
        server.shutdown()
    assert peak() < 150_000_000
