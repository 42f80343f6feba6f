"""From the cause of an alert to a real Prometheus, with configs/prometheus.yml and its rules."""

import contextlib
import fcntl
import json
import os
import resource
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
import urllib3
from rig import PATIENCE, Process, Rig, ended, free_port, private_servers, until

from monitored import Monitored, Prometheus, kill, monitored, small_database

SHELL = {"GAIA_PROCESS_COMMANDS": "{sh: {run: [/bin/sh], free_arguments: true}}"}


def publish(amqp_url: str, queue: str, body: str) -> None:
    broker = urlsplit(amqp_url)
    url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/exchanges{broker.path}/amq.default/publish"
    message = {"routing_key": queue, "properties": {}, "payload": body, "payload_encoding": "string"}
    headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
    assert urllib3.request("POST", url, json=message, headers=headers, timeout=PATIENCE).json()["routed"]


def work_as_session(rig: Rig, name: str, question: str | None = None) -> None:
    """A new session takes a task. Then it asks its question and leaves, or it stays silent."""

    def post(path: str, **body: object) -> Any:
        headers = {"Authorization": f"Bearer {token}"}
        answer = urllib3.request("POST", f"{rig.servers.url}/v1/workers{path}", json=body, headers=headers, timeout=PATIENCE)
        assert answer.status < 300, answer.data
        return answer.json()

    token = rig.gaia("token", "add", name, "--grant=work:session").strip()
    rig.gaia("enqueue", "--type", "session.task.v1", "--key", name, "--payload", '{"title": "Tidy up"}')
    session = post("", name=name, host="test")
    path, epoch = f"/{session['worker']}", session["epoch"]
    [task] = until(lambda: post(f"{path}/claim?wait=10", epoch=epoch, request=secrets.token_hex(8))["jobs"])
    if question:
        post(f"{path}/progress", epoch=epoch, jobs=[{"id": task["id"], "token": task["token"], "question": question}])
        post(f"{path}/leave", epoch=epoch)


@pytest.mark.long
def test_a_single_event_alerts_although_every_process_restarts_and_the_alert_lasts_until_it_is_handled(tmp_path: Path) -> None:
    (tmp_path / "servers").mkdir()
    with private_servers(tmp_path / "servers") as servers:
        rig = Rig(servers, tmp_path)
        try:
            check_alerts(rig)
        finally:
            rig.processes.kill()


def check_alerts(rig: Rig) -> None:
    servers, pull, port = rig.servers, rig.subsystem, free_port()

    def start_dispatcher() -> Process:
        return rig.processes.start([servers.program, "dispatcher"], servers.environment | {"GAIA_ADMIN_LISTEN": str(port)})

    def start_swift_worker() -> Process:
        worker = rig.processes.start([servers.program, "worker"], servers.environment | SHELL)
        until(lambda: rig.sql("select 1 from gaia.worker where process_id = %s", worker.pid))
        return worker

    def script(text: str) -> str:
        return json.dumps({"command": "sh", "arguments": ["-c", text]})

    def enqueue(key: str, name: str, text: str, *options: str) -> None:
        rig.gaia("enqueue", "--type", f"process.{name}.v1", "--key", key, "--payload", script(text), *options)

    rig.gaia("subsystem", "set", "process", "--mode", "fair")
    kill(servers.dispatcher)
    dispatcher, workers = start_dispatcher(), [start_swift_worker(), rig.worker()]
    prometheus = Prometheus(rig, {"dispatcher": port}, pending="0s")
    prometheus.wait_for()

    # Prometheus scrapes no worker, and each job is the first of its type. The Swift job loses its worker.
    enqueue("pay", "run-once", "sleep 600")
    until(lambda: rig.sql("select 1 from gaia.job where key = 'pay' and state = 'running'"))
    kill(workers[0])
    workers[0] = start_swift_worker()
    enqueue("first", "run", "exit 1", "--group", "g")
    assert ended(rig.send("fail-once", {"how": "error"}, key="charge"))[0] == "indeterminate"
    first = rig.send("fail", {"how": "permanent"}, key="first", group="g")
    rig.send("echo", key="later", after=[first.id])
    for name, job_type, payload in [
        ("swift", "process.run.v1", script("exit 1")),
        ("python", f"{pull}.fail.v1", '{"how": "permanent"}'),
    ]:
        rig.gaia("cron", "set", name, "--every", "@yearly", "--type", job_type, "--payload", payload)
        rig.gaia("cron", "run", name)
    work_as_session(rig, "asking", "Drop the tables?")
    alerts = ["GaiaJobsBlocked", "GaiaQuestionOpen", "GaiaScheduleFailed swift", "GaiaScheduleFailed python"]
    alerts += [f"Gaia{name} {place}" for name in ("JobIndeterminate", "GroupsBlocked") for place in ("process", pull)]
    prometheus.wait_for(*alerts)

    # A new leader finds all of it again.
    kill(dispatcher)
    until(lambda: not prometheus.series('ALERTS{alertname="GaiaJobIndeterminate"}'))
    assert prometheus.series('ALERTS{alertname="GaiaNoLeader"}')
    start_dispatcher()
    prometheus.wait_for(*alerts)

    # The operator decides.
    rig.open()
    for job in ("process/pay", f"{pull}/charge"):
        rig.gaia("job", "resolve", job, "--as", "succeeded")
    first.retry()
    [(question,)] = rig.sql("select number from gaia.task_question")
    rig.gaia("session", "answer", str(question), "No")
    for (cause,) in rig.sql("select distinct cause from gaia.discarded_job"):
        rig.gaia("dead", "drop", f"d-{cause}", "--yes")
    prometheus.wait_for()

    # With the first one, four Swift workers have died. Jobs wait for a worker, except those that are paused.
    for worker in (*workers, start_swift_worker(), start_swift_worker()):
        kill(worker)
    rig.gaia("pause", "gaia")
    rig.gaia("enqueue", "--type", "gaia.noop.v1", "--key", "paused")
    rig.gaia("enqueue", "--type", "network.resolve.v1", "--key", "waits", "--payload", '{"name": "localhost"}')
    rig.send("echo", key="waits")
    publish(servers.environment["GAIA_AMQP_URL"], "gaia.enqueue", "no request")
    prometheus.wait_for("GaiaWorkersDying", "GaiaNoWorker network", f"GaiaNoWorker {pull}", "GaiaDeadLetters gaia.dead")
    until(lambda: prometheus.series(f'gaia_subsystem_lost_workers{{subsystem="{pull}"}} == 1'))

    # The leader counts an attempt whose claim it ends.
    rig.gaia("subsystem", "set", "session", "--claim-limit", "1s")
    work_as_session(rig, "silent")
    until(lambda: prometheus.series('gaia_jobs_total{subsystem="session"} > 0'))


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Monitored]:
    with monitored(tmp_path) as fleet:
        yield fleet


@contextlib.contextmanager
def repeating(action: Callable[[], object], pause_s: float = 1, threads: int = 1) -> Iterator[None]:
    """Produces load: repeats the action in the background."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.is_set():
            action()
            stop.wait(pause_s)

    with ThreadPoolExecutor(threads) as pool:
        loops = [pool.submit(repeat) for _ in range(threads)]
        try:
            yield
        finally:
            stop.set()
        for loop in loops:
            loop.result()


@pytest.fixture
def site() -> Iterator[str]:
    """The URL of a server that answers /N after N seconds."""
    stop = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            stop.wait(int(self.path[1:]) if self.path[1:].isdigit() else 0)
            with contextlib.suppress(ConnectionError):
                self.send_response(200)
                self.send_header("Content-Length", "0")
                self.end_headers()

        do_POST = do_GET

        def log_message(self, format: str, *args: object) -> None:
            pass

    class Server(ThreadingHTTPServer):
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        stop.set()
        server.shutdown()


def shell(text: str) -> dict[str, object]:
    return {"command": "sh", "arguments": ["-c", text]}


@pytest.mark.long
def test_a_healthy_fleet_has_no_alert_and_jobs_that_become_slow_cause_warnings(fleet: Monitored, site: str) -> None:
    (data := fleet.rig.folder / "data").mkdir()
    fleet.start("worker", GAIA_API_ALLOW="127.0.0.1", GAIA_FILE_ROOTS=f"data={data}", **SHELL)
    fleet.start_web()
    fleet.start_gateway()
    fleet.rig.worker()
    prometheus = fleet.watch()

    def append() -> None:
        for number in range(10):
            fleet.send("file.append.v1", {"path": f"data:{number}", "content": "a"})

    def work_normally() -> None:
        fleet.send("api.request.v1", {"url": f"{site}/0"}, 3)
        fleet.send("process.run.v1", shell("true"), 3)
        fleet.send(f"{fleet.rig.subsystem}.echo.v1", {}, 3)
        append()

    with repeating(work_normally), prometheus.staying_silent():
        until(lambda: len(prometheus.series(f"type:gaia_run_seconds:mean10m offset {prometheus.HOUR_AGO_S + 20}s")) == 4)

    def work_slowly() -> None:
        """The server and the program are slow, and another process holds the locks for appending."""
        with contextlib.ExitStack() as locks:
            for journal in data.glob(".gaia-append-*"):
                fcntl.flock(locks.enter_context(journal.open()), fcntl.LOCK_EX)
            fleet.send("api.request.v1", {"url": f"{site}/6"}, 10)
            fleet.send("process.run.v1", shell("sleep 3"), 10)
            append()
            time.sleep(4)

    with repeating(work_slowly):
        prometheus.wait_for_each("GaiaApiSlow api.request.v1", "GaiaFileSlow file.append.v1", "GaiaJobsSlow process.run.v1")


@pytest.mark.long
def test_throughput_alerts_when_work_stops_but_not_when_producers_send_less_or_an_operator_pauses(fleet: Monitored) -> None:
    rig = fleet.rig
    job_type, succeeded = f"{rig.subsystem}.plain.v1", f'subsystem:gaia_succeeded_jobs:increase10m{{subsystem="{rig.subsystem}"}}'
    fleet.start_web()
    rig.worker("--threads", "4")
    rig.open()
    prometheus = fleet.watch()

    def send(count: int) -> None:
        fleet.send(job_type, {"how": "checks"}, count)

    def work_normally() -> None:
        with repeating(lambda: send(15)):
            until(lambda: prometheus.series(f"min_over_time({succeeded}[25s]) > 200 and {succeeded} offset 25s"))

    def stay_low() -> None:
        """Waits for longer than the alert needs when work stops."""
        until(lambda: prometheus.series(f"max_over_time({succeeded}[50s]) < 50"))
        assert prometheus.series(f"avg_over_time({succeeded}[3m] offset 24s) > 2 * {succeeded} >= 50")

    with prometheus.staying_silent("GaiaThroughputFalling|GaiaSlotsExhausted"):
        work_normally()
        with repeating(lambda: send(1)):
            stay_low()
        work_normally()
        rig.gaia("pause", job_type)
        send(20)
        stay_low()
        rig.gaia("resume", job_type)
        work_normally()

    # All handlers now hang.
    (rig.folder / "gate").unlink()
    send(20)
    prometheus.wait_for_each(f"GaiaThroughputFalling {rig.subsystem}", f"GaiaSlotsExhausted {rig.subsystem}")
    rig.open()
    prometheus.wait_for()


@pytest.mark.long
def test_full_pools_of_connections_and_tabs_cause_warnings(fleet: Monitored, site: str) -> None:
    limits = {"GAIA_API_CONNECTIONS": "4", "GAIA_BROWSER_TABS": "1", "GAIA_BROWSER_INSTANCES": "1", "GAIA_BROWSER_WARM_TABS": "1"}
    fleet.start("worker", GAIA_API_ALLOW="127.0.0.1", GAIA_BROWSER_ALLOW="127.0.0.1", **limits)
    fleet.start_web(GAIA_HTTP_WAITS="10")
    gateway_port = fleet.start_gateway(GAIA_GATEWAY_CONNECTIONS="20", GAIA_GATEWAY_REQUEST_MS="60000")
    prometheus = fleet.watch()

    fleet.send("api.request.v1", {"url": f"{site}/20"}, 40)
    fleet.send("browser.visit.v1", {"url": f"{site}/10"}, 20)
    prometheus.wait_for_each("GaiaApiPoolFull worker", "GaiaBrowserStarved")

    # One token can have only half of the waits.
    fleet.rig.gaia("enqueue", "--type", "gaia.noop.v1", "--key", "later", "--delay", "1h")
    tokens = [fleet.rig.gaia("token", "add", name, "--grant=read:*").strip() for name in ("one", "two")]
    with contextlib.ExitStack() as clients:
        for token in tokens * 5:
            client = clients.enter_context(socket.create_connection(("127.0.0.1", fleet.web_port)))
            client.sendall(
                f"GET /v1/jobs/gaia/later?wait=60 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n\r\n".encode()
            )
        for _ in range(19):
            clients.enter_context(socket.create_connection(("127.0.0.1", gateway_port))).sendall(b"GET /")
        prometheus.wait_for_each("GaiaWebFull web waits", "GaiaGatewayFull haproxy")


@pytest.mark.long
def test_much_memory_and_few_free_descriptors_cause_warnings(fleet: Monitored, site: str) -> None:
    fleet.start("worker", GAIA_WORKER_SUBSYSTEMS="api", GAIA_API_ALLOW="127.0.0.1")
    fleet.start("worker", "programs", GAIA_WORKER_SUBSYSTEMS="process", **SHELL)
    fleet.start_web()
    prometheus = fleet.watch()

    # The worker holds the payloads of the running jobs. `tail` holds its whole input, because that has no line break.
    call = {"url": f"{site}/600", "method": "POST", "body": "x" * 1_000_000, "timeout_ms": 600_000}
    for _ in range(100):
        if prometheus.series(f'process_resident_memory_bytes{{instance="127.0.0.1:{fleet.ports["worker"]}"}} > 230e6'):
            break
        fleet.send("api.request.v1", call, 2)
    fleet.send("process.run.v1", shell("(head -c 400000000 /dev/zero; sleep 600) | tail"))
    prometheus.wait_for_each("GaiaMemoryHigh worker", "GaiaMemoryHigh programs")

    web = fleet.processes["web"]
    limit = len(os.listdir(f"/proc/{web.pid}/fd")) + 8
    resource.prlimit(web.pid, resource.RLIMIT_NOFILE, (limit, limit))
    prometheus.wait_for_each("GaiaDescriptorsHigh web")


@pytest.mark.long
def test_a_slow_database_with_few_free_connections_causes_warnings(tmp_path: Path) -> None:
    with small_database(tmp_path, connections=100) as url, monitored(tmp_path, url) as fleet:
        fleet.start_web()
        prometheus = fleet.watch()
        fleet.rig.gaia("enqueue", "--type", "gaia.noop.v1", "--key", "later", "--delay", "1h")

        def lock_jobs() -> None:
            with psycopg.connect(url) as connection:
                connection.execute("lock table gaia.job; select pg_sleep(3.5)")

        with repeating(lock_jobs, pause_s=0.3), repeating(lambda: fleet.client.handle("gaia/later").record(), threads=30):
            prometheus.wait_for_each("GaiaDatabaseSlow web", "GaiaDatabaseWaiting web", "GaiaWebSlow GET")

        with contextlib.ExitStack() as connections:

            def fill() -> bool:
                """The pools of the fleet shrink when they are idle, so this may have to open more later."""
                while fleet.rig.sql("select count(*) from pg_stat_activity where datname = current_database()")[0][0] < 85:
                    connections.enter_context(psycopg.connect(url))
                return "GaiaSessionsHigh" in prometheus.firing()

            until(fill)


@pytest.mark.long
def test_a_rare_type_that_always_fails_alerts_in_a_busy_subsystem_but_one_failure_in_an_idle_one_does_not(
    fleet: Monitored,
) -> None:
    rig = fleet.rig
    fleet.start("worker", **SHELL)
    fleet.start_web()
    rig.worker()
    prometheus = fleet.watch()

    with prometheus.staying_silent("GaiaJobErrors"):
        fleet.send("process.run.v1", shell("exit 1"))
        fleet.send(f"{rig.subsystem}.echo.v1", {}, 500)
        until(lambda: prometheus.series('gaia_subsystem_discarded_ratio{subsystem="process"} offset 20s == 1'))
        until(lambda: len(rig.events()) >= 500)

    fleet.send(f"{rig.subsystem}.fail.v1", {"how": "permanent"}, 3)
    prometheus.wait_for(f"GaiaJobErrors {rig.subsystem}.fail.v1")
    until(lambda: prometheus.series(f'0 < gaia_subsystem_discarded_ratio{{subsystem="{rig.subsystem}"}} < 0.01'))

    for (cause,) in rig.sql("select distinct cause from gaia.discarded_job"):
        rig.gaia("dead", "drop", f"d-{cause}", "--yes")
    prometheus.wait_for()
