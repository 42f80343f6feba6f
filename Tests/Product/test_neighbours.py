"""The chaos run for "One fault stays one fault". Its cases are the table "What is shared" of docs/guarantees.md.

In each case one member of a real fleet harms something that all share. While it does:

- its neighbours must finish their jobs: a Swift subsystem in the same worker, by AMQP and by SQL, and a Python worker;
- `gaia status` must name it within a minute;
- a running job that must not be repeated must not be interrupted.

Afterwards every job must have succeeded in one attempt. To run it alone:

    PYTEST_ADDOPTS='-k test_neighbours -rP' ./gaia test --long python
"""

import json
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
import urllib3
from rig import PATIENCE, Process, Rig, private_servers, until

ALARM_SECONDS = 60
# More than a worker prefetches, so that they do not finish if their messages are never acknowledged.
JOBS_BY_AMQP = 300
AUDIT = "create function audit() returns trigger language plpgsql as $$ begin raise 'the audit is broken'; end $$"


class Scene:
    """A fleet whose Swift worker serves `unruly` and `other`. It is started again when it dies, as by systemd."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.sql, self.gate = rig, rig.sql, rig.folder / "over"
        self.environment = rig.servers.environment
        self.broker = urlsplit(self.environment["GAIA_AMQP_URL"])
        self.workers: list[Process] = []
        self.has_ended = threading.Event()

    def supervise(self) -> None:
        program = str(Path(self.rig.servers.program).with_name("unruly-service"))
        settings = {"GAIA_WORKER_SLOTS_DEFAULT": "10", "SWIFT_BACKTRACE": "enable=no"}
        while not self.has_ended.wait(0.2):
            if not self.workers or self.workers[-1].poll() is not None:
                self.workers.append(self.rig.processes.start([program], self.environment | settings))

    @contextmanager
    def channel(self) -> Iterator[Any]:
        with pika.BlockingConnection(pika.URLParameters(self.environment["GAIA_AMQP_URL"] + "?heartbeat=0")) as connection:
            yield connection.channel()

    def publish(self, type: str, keys: list[str], payload: object = None, **properties: Any) -> None:
        with self.channel() as channel:
            channel.confirm_delivery()
            for key in keys:
                sent = pika.BasicProperties(message_id=key, type=type, delivery_mode=2, **properties)
                channel.basic_publish("gaia.jobs", type, json.dumps(payload or {}).encode(), sent, mandatory=True)

    def act(self, way: str, count: int = 1, type: str = "unruly.act.v1") -> None:
        self.publish(type, [f"culprit-{number}" for number in range(count)], {"way": way, "until": str(self.gate)})

    def enqueue(self, type: str, prefix: str, count: int) -> None:
        self.sql("select gaia.enqueue(%s, '{}', %s || n) from generate_series(1, %s) n", type, f"{prefix}-", count)

    def count(self, prefix: str, state: str) -> int:
        return int(self.sql("select count(*) from gaia.job where key like %s and state = %s", f"{prefix}%", state)[0][0])

    def manage(self, method: str, path: str, body: object = None) -> Any:
        headers = urllib3.make_headers(basic_auth=f"{self.broker.username}:{self.broker.password}")
        url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path.replace('/VHOST', self.broker.path)}"
        answer = urllib3.request(method, url, json=body, headers=headers, timeout=PATIENCE)
        assert answer.status < 300, answer.data
        return answer.json() if answer.data else None

    @contextmanager
    def policy(self, queue: str, definition: dict[str, Any]) -> Iterator[None]:
        body = {"pattern": f"^{re.escape(queue)}$", "priority": 9, "apply-to": "queues", "definition": definition}
        self.manage("PUT", "policies/VHOST/foreign", body)
        until(lambda: self.manage("GET", f"queues/VHOST/{queue}").get("policy") == "foreign")
        yield
        self.manage("DELETE", "policies/VHOST/foreign")

    @contextmanager
    def transaction(self, statement: str) -> Iterator[None]:
        """A session of another program, which stays in its transaction."""
        with psycopg.connect(self.rig.servers.database_url, application_name="nightly") as connection:
            connection.execute("set idle_in_transaction_session_timeout = 0")
            connection.execute(statement.encode())
            yield
            connection.rollback()

    def status(self) -> str:
        command = [self.rig.servers.program, "status"]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=PATIENCE)
        return " ".join((done.stdout + done.stderr).split())


@dataclass(frozen=True)
class Case:
    name: str
    harm: Callable[[Scene], AbstractContextManager[None]]
    alarm: str | None
    """A pattern that names the culprit. None if nobody is harmed, or if the fleet repairs it at once."""
    neighbours: Literal["go on", "wait", "crash"]
    """They wait if they need the thing itself. If their process crashes, they run again."""


CASES: list[Case] = []
Harm = Callable[[Scene], Iterator[None]]


def case(alarm: str | None, neighbours: Literal["go on", "wait", "crash"] = "go on", name: str = "") -> Callable[[Harm], Harm]:
    def add(harm: Harm) -> Harm:
        CASES.append(Case(name or harm.__name__, contextmanager(harm), alarm, neighbours))
        return harm

    return add


# The threads and the slots of a worker


@case(None)
def threads_are_blocked(scene: Scene) -> Iterator[None]:
    scene.act("ignores", 200)
    until(lambda: scene.count("culprit", "running") >= 10)
    yield


@case("handler of unruly/culprit-0 does not stop")
def a_handler_ignores_its_timeout(scene: Scene) -> Iterator[None]:
    scene.act("ignores", type="unruly.short.v1")
    yield


@case("decoding.*culprit-0")
def a_validation_never_ends(scene: Scene) -> Iterator[None]:
    scene.act("stalls")
    yield


@case("shared threads compute or block")
def the_shared_threads_are_taken(scene: Scene) -> Iterator[None]:
    scene.publish("unruly.hog.v1", ["hog"], {"way": "detaches"})
    until(lambda: scene.rig.processes.log(scene.workers[-1]).count("hogging") >= len(os.sched_getaffinity(0)))
    yield
    scene.rig.gaia("job", "cancel", "unruly/hog")


@case("unruly.act.v1 was discarded", "crash")
def a_handler_crashes(scene: Scene) -> Iterator[None]:
    scene.act("traps")
    yield


@case("1 message is dead-lettered", "crash")
def a_validation_crashes(scene: Scene) -> Iterator[None]:
    scene.publish("unruly.area.v1", ["poison"], {"width": 1 << 62, "height": 4})
    yield


# Connections and channels


@case(None)
def handlers_flood_the_connections(scene: Scene) -> Iterator[None]:
    scene.act("steps", 5)
    scene.publish("unruly.act.v1", [f"talker-{number}" for number in range(5)], {"way": "logs", "until": str(scene.gate)})
    yield


@case(None)
def the_broker_closes_all_connections(scene: Scene) -> Iterator[None]:
    names = until(lambda: [one["name"] for one in scene.manage("GET", "vhosts/VHOST/connections")])
    for name in names:
        with suppress(AssertionError):  # That of the last publisher has closed by itself.
            scene.manage("DELETE", "connections/" + name.replace(" ", "%20").replace(">", "%3E"))
    yield


@case("gaia.jobs.unruly has a consumer that is no process of the fleet: the user")
def a_stranger_consumes_a_job_queue(scene: Scene) -> Iterator[None]:
    with scene.channel() as channel:
        channel.basic_qos(prefetch_count=100)
        channel.basic_consume("gaia.jobs.unruly", lambda *_: None)
        scene.enqueue("unruly.quiet.v1", "culprit", 50)
        yield


@case("No lease renewal from|stopped sending heartbeats|lease of .* expired")
def a_worker_hangs(scene: Scene) -> Iterator[None]:
    """It has no jobs yet, but the broker gives it messages."""
    program = str(Path(scene.rig.servers.program).with_name("unruly-service"))
    second = scene.rig.processes.start([program], scene.environment | {"GAIA_WORKER_SLOTS_DEFAULT": "2"})
    until(lambda: " serves " in scene.rig.processes.log(second))
    second.send_signal(signal.SIGSTOP)
    yield
    second.kill()


# Queues


@case("gaia.jobs.unruly is full")
def a_job_queue_is_full(scene: Scene) -> Iterator[None]:
    with scene.policy("gaia.jobs.unruly", {"max-length": 5, "overflow": "reject-publish"}):
        scene.rig.gaia("pause", "unruly")
        scene.enqueue("unruly.quiet.v1", "culprit", 3000)
        yield
    scene.rig.gaia("resume", "unruly")


@case("gaia.jobs.unruly has delivery-limit")
def a_job_queue_gives_up_early(scene: Scene) -> Iterator[None]:
    with scene.policy("gaia.jobs.unruly", {"delivery-limit": 1}):
        yield


@case("gaia.dead is full")
def the_dead_letters_are_full(scene: Scene) -> Iterator[None]:
    with scene.policy("gaia.dead", {"max-length": 5, "overflow": "reject-publish"}):
        scene.publish("other.unknown.v0", [f"invalid-{number}" for number in range(JOBS_BY_AMQP)])
        yield


for exchange in "gaia.results", "gaia.events":

    @case("he queue full .*is full", name=f"a_subscriber_of_{exchange}_is_full")
    def _(scene: Scene, exchange: str = exchange) -> Iterator[None]:
        with scene.channel() as channel:
            channel.queue_declare("full", durable=True, arguments={"x-max-length": 5, "x-overflow": "reject-publish"})
            channel.queue_bind("full", exchange, "#")
            scene.publish("unruly.quiet.v1", [f"culprit-{number}" for number in range(20)], headers={"x-gaia-subject": "ada"})
            yield
            channel.queue_delete("full")


@case(None)
def a_reply_queue_has_vanished(scene: Scene) -> Iterator[None]:
    scene.publish("other.quiet.v1", [f"culprit-{number}" for number in range(JOBS_BY_AMQP)], reply_to="gone")
    yield


@case(None)
def direct_replies_have_forged_addresses(scene: Scene) -> Iterator[None]:
    """RabbitMQ 3.10 closes a connection that publishes to such an address. A real one must still get its replies."""
    with scene.channel() as channel:
        replies: list[str] = []
        channel.basic_consume(
            "amq.rabbitmq.reply-to", lambda _, __, sent, ___: replies.append(sent.correlation_id), auto_ack=True
        )
        for number, queue in enumerate([f"amq.rabbitmq.reply-to.forged-{n}.abc" for n in range(10)] + ["amq.rabbitmq.reply-to"]):
            jobs = json.dumps({"jobs": [{"type": "other.quiet.v1", "key": f"culprit-batch-{number}", "payload": {}}]})
            channel.basic_publish("gaia.enqueue", "", jobs, pika.BasicProperties(message_id="request", reply_to=queue))
            channel.basic_publish(
                "gaia.jobs", "other.quiet.v1", "{}", pika.BasicProperties(message_id=f"culprit-{number}", reply_to=queue)
            )
        until(lambda: channel.connection.process_data_events() or {*replies} == {"request", "culprit-10"})
        yield
    assert "INTERNAL_ERROR" not in scene.rig.processes.log(scene.workers[-1])


def deleting(kind: str, name: str) -> Harm:
    def harm(scene: Scene) -> Iterator[None]:
        with scene.channel() as channel:
            getattr(channel, f"{kind}_delete")(name)
        if "dead" in name:
            scene.publish("other.unknown.v0", [f"invalid-{number}" for number in range(JOBS_BY_AMQP)])
        scene.enqueue("unruly.quiet.v1", "culprit", 50)
        yield
        scene.rig.gaia("topology", "apply")

    return harm


for queue in "gaia.jobs.unruly", "gaia.dead", "gaia.enqueue", "gaia.ordered", "gaia.unroutable", "gaia.long-jobs":
    case(f"Missing queue: {queue}|lacks the queue {queue}|the queue {queue} had vanished", name=f"the_queue_{queue}_vanishes")(
        deleting("queue", queue)
    )

# Exchanges

for exchange in "gaia.results", "gaia.events", "gaia.dead", "gaia.unroutable":
    case(f"lacks the exchange {exchange}|the exchange {exchange} had vanished", name=f"the_exchange_{exchange}_vanishes")(
        deleting("exchange", exchange)
    )


@case("the exchange gaia.events had vanished")
def an_exchange_vanishes_before_processes_start(scene: Scene) -> Iterator[None]:
    """No running process needs it, so those that start must not hide the loss."""
    with scene.channel() as channel:
        channel.exchange_delete("gaia.events")
    scene.rig.gaia("enqueue", "--type", "other.quiet.v1", "--key", "culprit")
    scene.rig.processes.start([scene.rig.servers.program, "dispatcher"], scene.environment)
    yield


@case(None)
def a_binding_vanishes(scene: Scene) -> Iterator[None]:
    with scene.channel() as channel:
        channel.queue_unbind("gaia.jobs.unruly", "gaia.jobs", "unruly.#")
    scene.enqueue("unruly.quiet.v1", "culprit", 50)
    until(lambda: scene.count("culprit", "succeeded") == 50)
    yield


# Tables and locks


def locking(table: str, outlasts_lease: bool = False) -> Harm:
    def harm(scene: Scene) -> Iterator[None]:
        scene.act("steps" if table == "step" else "logs", 5)
        until(lambda: scene.count("culprit", "running") == 5)
        with scene.transaction(f"lock table gaia.{table} in access exclusive mode"):
            scene.gate.touch()
            yield
            if outlasts_lease:
                [(locked_at,)] = scene.sql("select now()")
                until(
                    lambda: scene.sql(
                        "select from gaia.worker where state <> 'gone' having min(renewed_at) > %s + interval '30 s'", locked_at
                    )
                )

    return harm


for table in "job_log", "history", "outbox", "cron", "lock", "token_usage", "unpublished":
    case(rf"\(nightly\) has locked gaia.{table}\b", name=f"the_table_{table}_is_locked")(locking(table))
# The statements that claim or end jobs use these. Without the tables of workers, no lease can be renewed.
for table in "job", "step", "scheduled_job", "discarded_job", "worker", "pull_worker":
    case(rf"\(nightly\) has locked gaia.{table}\b", "wait", f"the_table_{table}_is_locked")(locking(table, "worker" not in table))


@case(r"keeps jobs locked, such as culprit-.*\(nightly\)")
def a_running_job_is_locked(scene: Scene) -> Iterator[None]:
    scene.act("logs", 5)
    until(lambda: scene.count("culprit", "running") == 5)
    with scene.transaction("select from gaia.job where key like 'culprit%' for update"):
        scene.gate.touch()
        yield


@case(r"keeps jobs locked, such as culprit-.*\(nightly\)")
def an_open_transaction_has_the_keys(scene: Scene) -> Iterator[None]:
    with scene.transaction("select gaia.enqueue('other.quiet.v1', '{}', 'culprit-' || n) from generate_series(0, 4) n"):
        scene.publish("other.quiet.v1", [f"culprit-{number}" for number in range(5)])
        yield


@case("unruly.*the audit is broken")
def a_trigger_refuses_a_subsystem(scene: Scene) -> Iterator[None]:
    scene.rig.servers.connection.execute(
        f"""{AUDIT}; create trigger audit before insert on gaia.job
        for each row when (new.subsystem = 'unruly') execute function audit()""".encode()
    )
    scene.publish("unruly.quiet.v1", [f"culprit-{number}" for number in range(JOBS_BY_AMQP)])
    yield
    scene.rig.servers.connection.execute("drop trigger audit on gaia.job")


for state in "running", "succeeded":

    @case("refuses jobs, such as culprit: the audit is broken", name=f"a_trigger_refuses_a_pull_job_to_be_{state}")
    def _(scene: Scene, state: str = state) -> Iterator[None]:
        scene.rig.servers.connection.execute(
            f"""{AUDIT}; create trigger audit before update on gaia.job
            for each row when (new.key = 'culprit' and new.state = '{state}') execute function audit()""".encode()
        )
        scene.rig.send("echo", key="culprit")
        yield
        scene.rig.servers.connection.execute("drop trigger audit on gaia.job")


@case(r"keeps jobs locked, such as culprit.*\(nightly\)")
def a_running_pull_job_is_locked(scene: Scene) -> Iterator[None]:
    scene.rig.send("plan", {"jobs": 0}, key="culprit")
    scene.rig.wait_for("enqueued")
    with scene.transaction("select from gaia.job where key = 'culprit' for update"):
        scene.rig.open()
        yield


@case(None)
def a_job_keeps_a_lock(scene: Scene) -> Iterator[None]:
    scene.act("locks", 100)
    yield


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    (folder := tmp_path / "rig").mkdir()
    management, broker = urlsplit(os.environ["GAIA_TEST_MANAGEMENT_URL"]), urlsplit(os.environ["GAIA_TEST_AMQP_URL"])
    url = management._replace(netloc=f"{broker.username}:{broker.password}@{management.hostname}:{management.port}").geturl()
    with private_servers(tmp_path, GAIA_MANAGEMENT_URL=url) as servers, ExitStack() as cleanup:
        scene = Scene(Rig(servers, folder))
        cleanup.callback(lambda: [print(f"--- {log}\n{log.read_text()[-2500:]}") for log in sorted(tmp_path.rglob("*.log"))])
        cleanup.callback(scene.rig.processes.kill)
        for subsystem in "unruly", "other":
            servers.gaia("subsystem", "add", subsystem)
        scene.rig.worker("--processes", "2")
        (supervisor := threading.Thread(target=scene.supervise)).start()
        cleanup.callback(supervisor.join)
        cleanup.callback(scene.has_ended.set)
        until(lambda: scene.workers and " serves " in scene.rig.processes.log(scene.workers[0]))
        yield scene


@pytest.mark.long
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_one_fault_stays_one_fault(scene: Scene, case: Case) -> None:
    def send() -> None:
        scene.publish("other.quiet.v1", [f"neighbour-amqp-{number}" for number in range(JOBS_BY_AMQP)])
        scene.enqueue("other.quiet.v1", "neighbour-sql", 20)
        for number in range(20):
            scene.rig.send("echo", key=f"neighbour-pull-{number}")

    def unfinished() -> list[Any]:
        sent = {"amqp": JOBS_BY_AMQP, "sql": 20, "pull": 20}
        done = {way: scene.count(f"neighbour-{way}", "succeeded") for way in sent}
        return [f"{done[way]} of {count} by {way}" for way, count in sent.items() if done[way] < count]

    running = {"way": "waits", "until": str(scene.rig.folder / "healed")}
    if case.neighbours != "crash":
        scene.publish("other.once.v1", ["once"], running)
        until(lambda: scene.count("once", "running"))

    with case.harm(scene):
        begin, status, alarm_seconds = time.monotonic(), "", None
        if case.neighbours != "wait":
            send()
        while True:
            seconds = time.monotonic() - begin
            if case.alarm and alarm_seconds is None and re.search(case.alarm, status := scene.status()):
                alarm_seconds = round(time.monotonic() - begin)
            waiting = [] if case.neighbours == "wait" else unfinished()
            is_named = not case.alarm or alarm_seconds is not None
            if (is_named and not waiting) or seconds > (PATIENCE if is_named else ALARM_SECONDS):
                break
            time.sleep(0.25)
        print(f"{case.name}: alarm after {alarm_seconds} s, neighbours done after {seconds:.0f} s")
        assert is_named and not waiting, (
            f"unfinished: {waiting}; alarm after {alarm_seconds} s; status: {status.partition('SUBSYSTEM')[0]}"
        )
        scene.gate.touch()

    if case.neighbours == "wait":
        send()
    (scene.rig.folder / "healed").touch()
    until(lambda: not unfinished() and not scene.sql("select from gaia.job where finished_at is null limit 1"))
    others = "select key, state, attempt from gaia.job where key ~ '^(neighbour|once)' and (state, attempt) <> ('succeeded', 1)"
    assert scene.sql(others) == []
    assert case.neighbours == "crash" or len(scene.workers) == 1
