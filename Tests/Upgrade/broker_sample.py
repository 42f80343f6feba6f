"""Writes the sample of the broker with the program in GAIA_TEST_BINARY.

| file | content |
|---|---|
| topology.json | the exchanges, queues and bindings, as RabbitMQ exports them |
| QUEUE.ndjson | the messages that wait in that queue |
| jobs.json | the jobs that must end when a fleet runs on it |
| opened.json | what this release makes of it: see broker_opening.py |
"""

import hashlib
import json
import re
import shutil
import socket
import tempfile
from pathlib import Path
from typing import Any

from rig import Process, Processes, Servers, until
from wire import Client

from broker_opening import CURABLE, PULLED, SIGNALLED, open_sample
from broker_rig import Host, Message, keys, manage, message, private_host

NOOP, SHIP, QUEUE = "gaia.noop.v1", f"{PULLED}.ship.v1", "gaia.jobs.gaia"
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
NEVER = "2099-01-01T00:00:00Z"
OPTIONS = ["--deadline=1h", "--attempts=7", "--backoff=schedule 1s 30s 5m", "--subject=René", "--run=import 7"]
OPTIONS += ["--reply-to=replies", "--correlation-id=order-17", "--header=tenant=acme", "--header=locale=de"]
HEADERS = {"x-gaia-deadline-ms": 3_600_000, "x-gaia-max-attempts": "7", "x-gaia-backoff": "linear 30s 10m"}
HEADERS |= {"x-gaia-subject": "René", "x-gaia-run": "import 7", "x-gaia-headers": {"tenant": "acme"}}
HEADERS |= {"x-gaia-expires-at": NEVER, "traceparent": TRACE, "own": [1, {"deep": True}, b"\xff"]}
PROPERTIES = {"reply_to": "replies", "correlation_id": "order-18", "app_id": "shop", "content_type": "application/json"}


class Writer:
    def __init__(self, host: Host, servers: Servers, processes: Processes) -> None:
        self.host, self.servers, self.processes = host, servers, processes
        self.client = Client(servers.url, servers.token)
        self.queues: dict[str, list[Message]] = {}

    def keep(self, *queues: str) -> None:
        for queue in queues:
            self.queues.setdefault(queue, []).extend(self.host.take(queue))

    def enqueue(self, key: str, *options: str, type: str = NOOP, payload: object = None, status: int = 0) -> None:
        document = json.dumps(payload or {"note": f"für {key}"}, ensure_ascii=False)
        self.host.gaia("enqueue", f"--type={type}", f"--key={key}", f"--payload={document}", *options, status=status)

    def job(self, key: str, routing_key: str = NOOP, body: str | bytes = '{"note": "für dich"}', **properties: Any) -> None:
        """As the producer of the docs sends it."""
        self.host.publish("gaia.jobs", message(routing_key, body, message_id=key, **properties))

    def await_dead(self, key: str | None) -> None:
        def has_it() -> bool:
            while (letter := self.host.channel.basic_get("dead letters", auto_ack=True))[0]:
                if letter[1].message_id == key:
                    return True
            return False

        until(has_it)

    def start_worker(self) -> Process:
        settings = {"GAIA_WORKER_SUBSYSTEMS": "gaia", "GAIA_LIMITS_PAYLOAD_BYTES": "2048"}
        return self.processes.start([self.servers.program, "worker"], self.servers.environment | settings)

    def dead_letters_of_the_broker(self) -> None:
        host = self.host
        self.job("expired", expiration="1", headers=HEADERS, **PROPERTIES)
        self.await_dead("expired")
        self.job("rejected", headers=HEADERS, **PROPERTIES)
        host.channel.basic_reject(until(lambda: host.channel.basic_get(QUEUE)[0]).delivery_tag, requeue=False)
        self.await_dead("rejected")
        policy = {"pattern": f"^{QUEUE}$", "definition": {"delivery-limit": 1}}
        manage("PUT", f"policies/{host.name}/sample", policy)
        self.job("poison", headers=HEADERS, **PROPERTIES)

        def is_poisoned() -> bool:
            if delivery := host.channel.basic_get(QUEUE)[0]:
                host.channel.basic_reject(delivery.delivery_tag)
            return host.count("dead letters") > 0

        until(is_poisoned)
        self.await_dead("poison")
        manage("PUT", f"policies/{host.name}/sample", policy | {"definition": {"max-length": 1, "overflow": "drop-head"}})
        self.job("overflow", headers=HEADERS, **PROPERTIES)
        self.job("pusher")
        self.await_dead("overflow")
        manage("DELETE", f"policies/{host.name}/sample")
        host.take(QUEUE)

    def crashing_job(self) -> None:
        """No built-in type crashes, so the ledger gets the notes that two crashes leave. They count for a redelivered message."""
        name = "".join(hashlib.sha256(part).hexdigest() for part in (b"gaia/crashes-workers", b"{}"))
        self.servers.connection.execute("insert into gaia.decoding (name, worker, tries_alone) values (%s, 0, 2)", [name])
        self.job("crashes-workers", body="{}")
        self.host.channel.basic_reject(until(lambda: self.host.channel.basic_get(QUEUE)[0]).delivery_tag)

    def dead_letters_of_the_fleet(self) -> None:
        self.await_dead("crashes-workers")
        self.enqueue("conflict", "--wait")
        wrong: dict[str, dict[str, Any]] = {
            "conflict": {"headers": HEADERS, **PROPERTIES},
            "too-large": {"body": json.dumps({"note": "x" * 2100})},
            "malformed": {"headers": {"x-gaia-dealy-ms": 5}, "reply_to": "replies"},
            "unknown-type": {"routing_key": "gaia.nope.v1"},
            "invalid-json": {"body": b'{"note": "\xff'},
            "invalid-parameters": {"body": '{"ms": "soon"}'},
            "unroutable": {"routing_key": "nobody.home.v1"},
            "malformed-order": {"routing_key": f"ordered.{SHIP}"},
        }
        for key, members in wrong.items():
            self.job(key, **members)
            self.await_dead(key)
        self.host.publish("gaia.jobs", message(NOOP))
        self.await_dead(None)
        self.host.publish("gaia.enqueue", message("", '{"jobs": 1}', message_id="invalid-request"))
        self.await_dead("invalid-request")

    def results_and_events(self) -> None:
        self.enqueue("long", "--wait", "--timeout=2m", "--subject=René", payload={"ms": 12_000})
        self.enqueue("answered", "--reply-to=replies", "--subject=René")
        self.enqueue("cancelled", "--delay=1h", "--reply-to=replies")
        self.host.gaia("job", "cancel", "gaia/cancelled")
        self.enqueue("discarded", "--wait", "--attempts=1", "--deadline=1s", payload={"ms": 60_000}, status=1)
        publisher = Client(self.client.url, self.host.gaia("token", "add", "teacher", "--grant=*").strip())
        publisher.ok("POST", "/v1/events?topic=lesson.7.chat", {"text": "Grüß dich"})
        self.host.publish("gaia.events", message("lesson.7.raw", "no JSON"))
        until(lambda: self.host.count("gaia.long-jobs") == 2)

    def jobs_of_the_leader(self) -> None:
        """The leader publishes a marker if a consumer is there, and does not get on."""
        with self.host.connection.channel() as slow:
            slow.basic_qos(prefetch_count=1)
            slow.basic_consume(QUEUE, lambda *_: None)
            self.enqueue("leader-plain", "--delay=1s")
            self.enqueue("leader-options", "--delay=1s", f"--expires-at={NEVER}", *OPTIONS)
            until(lambda: self.host.count(QUEUE) >= 2)

    def waiting_messages(self) -> None:
        """No process runs."""
        self.enqueue("swift-plain")
        self.enqueue("swift-options", *OPTIONS)
        self.job("amqp-plain")
        self.job("amqp-options", type=NOOP, headers=HEADERS, timestamp=1_700_000_000, **PROPERTIES)
        self.job("amqp-delay", headers={"x-gaia-delay-ms": 1, "x-gaia-headers": '{"tenant": "acme"}'})
        self.job("amqp-plugin-delay", headers={"x-delay": 1}, expiration="3000000000")
        self.job("ends-by-expiry", headers={"x-gaia-expires-at": 1_700_000_000_000})
        self.enqueue("ends-by-deadline", "--deadline=1s", payload={"ms": 600_000})
        self.job("amqp-priority", SHIP, headers={"x-gaia-priority": -5})
        for number in range(4):
            self.job(f"in-order-{number}", f"ordered.{SHIP}", headers={"x-gaia-group": "cart", "x-gaia-group-failure": "skip"})
        debounce = {"x-gaia-group": "page", "x-gaia-debounce-ms": 1, "x-gaia-debounce-max-ms": 2}
        self.job("debounced", f"ordered.{SHIP}", priority=3, headers=debounce)
        self.job("waits-unrouted", "nobody.home.v1")
        # Each of these leaves its request, and gives up waiting for the answer.
        late = ["--timeout=5s", f"--expires-at={NEVER}", *OPTIONS]
        self.enqueue("request-delay", "--delay=1s", *late, status=69)
        self.enqueue("request-group", "--group=cart-2", "--group-failure=skip", "--priority=9", *late, type=SHIP, status=69)
        jobs = [{"type": NOOP, "key": "request-first", "payload": {}}]
        jobs.append({"type": NOOP, "key": "request-second", "payload": {}, "after": ["gaia/request-first"]})
        jobs.append({"type": NOOP, "key": "yearly", "payload": {}, "cron": {"every": "@yearly"}})
        signal = {"job": f"{PULLED}/{SIGNALLED}", "name": "approved", "payload": {"by": "ada"}, "key": "approval-1"}
        for request in {"jobs": jobs}, {"signal": signal}:
            self.host.publish("gaia.enqueue", message("", json.dumps(request), reply_to="answers"))

    def run(self) -> None:
        host = self.host
        host.gaia("subsystem", "add", PULLED, "--pull")
        host.subscribe("results", "gaia.results")
        host.subscribe("dead letters", "gaia.dead")
        for queue in "replies", "answers":
            host.channel.queue_declare(queue, durable=True)
        self.dead_letters_of_the_broker()
        self.crashing_job()
        worker = self.start_worker()
        self.dead_letters_of_the_fleet()
        self.results_and_events()
        worker.terminate()
        worker.wait()
        self.jobs_of_the_leader()
        self.processes.kill()
        host.channel.queue_delete("dead letters")
        self.waiting_messages()
        names = ["gaia.dead", "gaia.unroutable", "gaia.enqueue", "gaia.ordered", "gaia.long-jobs", QUEUE, f"gaia.jobs.{PULLED}"]
        self.keep(*names, "results", "replies")
        self.queues["gaia.live"] = host.take("gaia.live", **{"x-stream-offset": "first"})

    def jobs(self) -> list[str]:
        queued = [*self.queues[QUEUE], *self.queues[f"gaia.jobs.{PULLED}"], *self.queues["gaia.ordered"]]
        jobs = [one for one in queued if one["properties"].get("type") != "gaia.marker"]
        assert len(jobs) < len(queued), "there is no marker"
        names = [f"{PULLED if SHIP in one['routing_key'] else 'gaia'}/{key}" for one, key in zip(jobs, keys(jobs), strict=True)]
        names += [f"gaia/{key}" for key in ("request-delay", "request-first", "request-second", *CURABLE)]
        return sorted({*names, f"{PULLED}/request-group"})


def anonymous(text: str) -> str:
    """Processes are named after their machine."""
    return re.sub(rf"(?<![A-Za-z0-9]){re.escape(socket.gethostname())}(?![A-Za-z0-9])", "somewhere", text)


def write(folder: Path) -> None:
    """Writes `broker` in the folder of a release, unless it exists."""
    target = folder if folder.name == "broker" else folder / "broker"
    if target.exists():
        raise FileExistsError(f"{target} exists, and a sample is never written again")
    with tempfile.TemporaryDirectory() as temporary:
        sample, writing, opening = (Path(temporary, name) for name in ("sample", "writing", "opening"))
        for part in sample, writing, opening:
            part.mkdir()
        processes = Processes(writing)
        with private_host() as host:
            try:
                servers = Servers(processes, host.amqp_url, host.database_url)
                with servers.connection:
                    writer = Writer(host, servers, processes)
                    writer.run()
            finally:
                processes.kill()
            files = {"topology.json": json.dumps(host.definitions(), indent=1), "jobs.json": json.dumps(writer.jobs(), indent=1)}
        for queue, messages in writer.queues.items():
            files[f"{queue}.ndjson"] = "\n".join(json.dumps(one, ensure_ascii=False) for one in messages)
        for name, text in files.items():
            (sample / name).write_text(anonymous(text) + "\n")
        opened = json.dumps(open_sample(sample, opening), indent=1, ensure_ascii=False)
        (sample / "opened.json").write_text(anonymous(opened) + "\n")
        shutil.copytree(sample, target)
