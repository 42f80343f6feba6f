"""From the cause of an alert to a real Prometheus, with the rules of configs/prometheus."""

import json
import os
import re
import secrets
import signal
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import urllib3
from rig import PATIENCE, ROOT, Process, Rig, ended, free_port, is_listening, private_servers, until


class Prometheus:
    """Scrapes a dispatcher and the broker. Its rules do not wait; alerts-test.yml tests their durations."""

    def __init__(self, rig: Rig, dispatcher_port: int) -> None:
        rules = (ROOT / "configs/prometheus/alerts.yml").read_text()
        (rig.folder / "alerts.yml").write_text(re.sub(r" +for: \w+\n", "", rules).replace("[2m]", "[10s]"))
        broker = {
            "job_name": "rabbitmq",
            "metrics_path": "/metrics/detailed",
            "params": {
                "family": ["queue_coarse_metrics", "queue_consumer_count"],
                "vhost": [urlsplit(rig.servers.environment["GAIA_AMQP_URL"]).path[1:]],
            },
            "static_configs": [{"targets": [urlsplit(os.environ["GAIA_TEST_BROKER_METRICS_URL"]).netloc]}],
        }
        settings = {
            "global": {"scrape_interval": "4s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "gaia", "static_configs": [{"targets": [f"127.0.0.1:{dispatcher_port}"]}]}, broker],
        }
        (rig.folder / "prometheus.yml").write_text(json.dumps(settings))
        self.port = free_port()
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{self.port}"]
        rig.processes.start(["prometheus", *options], rig.servers.plain)
        until(lambda: is_listening(self.port) and self.get("-/ready").status == 200)

    def get(self, path: str, **fields: str) -> urllib3.BaseHTTPResponse:
        return urllib3.request("GET", f"http://127.0.0.1:{self.port}/{path}", fields=fields, timeout=PATIENCE)

    def series(self, query: str) -> list[dict[str, str]]:
        return [found["metric"] for found in self.get("api/v1/query", query=query).json()["data"]["result"]]

    def wait_for(self, *expected: str) -> None:
        """Waits until exactly these alerts fire, each written as its name and what it is about."""

        def firing() -> list[str]:
            about = ("alertname", "subsystem", "schedule", "queue")
            return sorted(" ".join(alert[label] for label in about if label in alert) for alert in self.series("ALERTS"))

        try:
            until(lambda: firing() == sorted(expected) and self.series("gaia_subsystem_indeterminate_jobs"))
        except AssertionError:
            assert firing() == sorted(expected)
            raise


def kill(process: Process) -> None:
    os.killpg(process.pid, signal.SIGKILL)
    process.wait()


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
        commands = {"GAIA_PROCESS_COMMANDS": "{sh: {run: [/bin/sh], free_arguments: true}}"}
        worker = rig.processes.start([servers.program, "worker"], servers.environment | commands)
        until(lambda: rig.sql("select 1 from gaia.worker where process_id = %s", worker.pid))
        return worker

    def script(text: str) -> str:
        return json.dumps({"command": "sh", "arguments": ["-c", text]})

    def enqueue(key: str, name: str, text: str, *options: str) -> None:
        rig.gaia("enqueue", "--type", f"process.{name}.v1", "--key", key, "--payload", script(text), *options)

    rig.gaia("subsystem", "set", "process", "--mode", "fair")
    kill(servers.dispatcher)
    dispatcher, workers = start_dispatcher(), [start_swift_worker(), rig.worker()]
    prometheus = Prometheus(rig, port)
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
    alerts += [
        f"Gaia{name} {place}" for name in ("JobIndeterminate", "GroupsBlocked", "JobErrors") for place in ("process", pull)
    ]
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
