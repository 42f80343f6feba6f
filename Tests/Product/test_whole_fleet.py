"""What holds with any defaults of the database, with any leader, and while a queue is unread or missing."""

import contextlib
import json
import os
import secrets
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pika
import pytest
import urllib3
from rig import ROOT, Process, Rig, free_port, is_listening, private_servers, until
from wire import Client

NOOP = "gaia.noop.v1"
QUEUE = "gaia.jobs.gaia"
# With a short time for some type, retention looks every 15 seconds.
OFTEN = {"GAIA_RETENTION_TYPES": "network details=1m"}


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Rig]:
    """A fleet of this test's own."""
    (tmp_path / "servers").mkdir()
    with private_servers(tmp_path / "servers") as servers:
        rig = Rig(servers, tmp_path)
        yield rig
        rig.processes.kill()
        for log in sorted(tmp_path.rglob("*.log")):
            print(f"--- {log.name}\n{log.read_text()[-3000:]}")


def start(rig: Rig, command: str, **settings: str) -> Process:
    environment = rig.servers.environment | {"GAIA_WORKER_SUBSYSTEMS": "gaia"} | settings
    process = rig.processes.start([rig.servers.program, command], environment)
    until(lambda: " serves" in rig.processes.log(process) or process.poll() is not None)
    assert process.poll() is None, rig.processes.log(process)
    return process


def stop(process: Process) -> None:
    process.terminate()
    process.wait()


@contextlib.contextmanager
def channel(rig: Rig) -> Iterator[Any]:
    with pika.BlockingConnection(pika.URLParameters(rig.servers.environment["GAIA_AMQP_URL"] + "?heartbeat=0")) as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened


def publish(rig: Rig, key: str, payload: object = None, **headers: object) -> None:
    with channel(rig) as opened:
        opened.basic_publish("gaia.jobs", NOOP, json.dumps(payload or {}), pika.BasicProperties(message_id=key, headers=headers))


def length(rig: Rig, queue: str) -> int:
    with channel(rig) as opened:
        return opened.queue_declare(queue, passive=True).method.message_count


def states(rig: Rig) -> dict[str, str]:
    return dict(rig.sql("select key, state::text from gaia.job where subsystem = 'gaia'"))


def ended(rig: Rig, *keys: str) -> list[str]:
    until(lambda: all(states(rig).get(key) in ("succeeded", "cancelled", "discarded") for key in keys))
    return [states(rig)[key] for key in keys]


# The defaults of the database

SPY = """
    create table public.seen (settings jsonb);
    create function public.spy() returns trigger language plpgsql as $$ begin
        insert into public.seen select jsonb_object_agg(name, current_setting(name)) from unnest(array[{names}]) name;
        return null;
    end $$;
    create trigger spy after insert or update on gaia.job for each row execute function public.spy();
    alter table gaia.job enable always trigger spy"""
UNUSUAL = {
    "default_transaction_isolation": "serializable",
    "session_replication_role": "replica",
    "standard_conforming_strings": "off",
    "transform_null_equals": "on",
    "timezone": "Asia/Tokyo",
}
NEEDED = {
    "transaction_isolation": "read committed",
    "session_replication_role": "origin",
    "standard_conforming_strings": "on",
    "transform_null_equals": "off",
    "timezone": "UTC",
}


@contextlib.contextmanager
def pooler(rig: Rig) -> Iterator[str]:
    server, port = urlsplit(rig.servers.database_url), free_port()
    with tempfile.TemporaryDirectory() as name:
        (folder := Path(name)).chmod(0o755)
        (folder / "users").write_text(f'"{server.username}" "{server.password or ""}"\n')
        (folder / "pooler.ini").write_text(
            f"[databases]\n* = host={server.hostname} port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
            f"unix_socket_dir =\nauth_file = {folder}/users\npool_mode = transaction\n"
        )
        # PgBouncer refuses to run as root.
        user = ["-u", "postgres"] if os.geteuid() == 0 else []
        rig.processes.start(["/usr/sbin/pgbouncer", *user, str(folder / "pooler.ini")], {}, folder)
        until(lambda: is_listening(port))
        yield server.geturl().replace(f":{server.port}/", f":{port}/")


@pytest.mark.parametrize(
    ("default", "used", "is_pooled"), [("off", "on", False), ("off", "on", True), ("remote_apply", "remote_apply", False)]
)
def test_sessions_set_what_they_need(own: Rig, default: str, used: str, is_pooled: bool) -> None:
    needed, database = NEEDED | {"synchronous_commit": used}, own.servers.connection.info.dbname
    own.servers.connection.execute(SPY.format(names=", ".join(f"'{name}'" for name in needed)).encode())
    for name, value in (UNUSUAL | {"synchronous_commit": default}).items():
        own.servers.connection.execute(f"alter database {database} set {name} = '{value}'".encode())
    with pooler(own) if is_pooled else contextlib.nullcontext(own.servers.database_url) as url:
        start(own, "worker", GAIA_DATABASE_URL=url)
        publish(own, "k")
        assert ended(own, "k") == ["succeeded"]
        assert own.sql("select distinct settings from public.seen") == [(needed,)]
        # A pull worker's report is two transactions in one round trip.
        own.servers.web(own.processes, port := free_port(), GAIA_DATABASE_URL=url)
        own.worker_url = f"http://127.0.0.1:{port}"
        own.worker()
        assert own.send("echo", {"value": 1}).result(timeout=120) == {"value": 1}


# Settings of the whole fleet


@pytest.mark.parametrize("file", [None, ROOT / "configs/gaia.yaml", "all defaults"])
def test_a_leader_without_a_setting_uses_that_of_the_fleet(own: Rig, file: Path | str | None) -> None:
    if file == "all defaults":
        text = own.gaia("settings", "--yaml")
        for setting in json.loads(own.gaia("settings", "--json")):
            line = f"{setting['setting'].split('.')[-1]}: {setting['default']}\n"
            text = text.replace(f"# {line}", line)
        (file := own.folder / "gaia.yaml").write_text(text)
    stop(start(own, "dispatcher", GAIA_RETENTION_SUCCEEDED_HOURS="8760"))
    stop(own.servers.dispatcher)
    for key, age in ("kept", "30 days"), ("old", "400 days"):
        times = f"created_at => '2001-01-01', finished_at => now() - interval '{age}'"
        own.fixture(f"add_job('{key}', 'succeeded', 'gaia', '{NOOP}', {times})")
    start(own, "dispatcher", **{"GAIA_CONFIG": str(file)} if file else {})
    until(lambda: "old" not in states(own))
    assert states(own) == {"kept": "succeeded"}


def test_a_limit_of_one_process_holds_for_all(own: Rig) -> None:
    payload = {"note": "x" * (2 << 20)}
    start(own, "worker")
    own.servers.web(own.processes, free_port(), GAIA_LIMITS_PAYLOAD_BYTES=str(3 << 20))
    publish(own, "amqp", payload)
    own.sql("select gaia.enqueue(%s, %s, 'sql')", NOOP, json.dumps(payload))
    earlier_web = Client(own.servers.url, own.servers.token)
    until(lambda: earlier_web.send("POST", "/v1/jobs", {"type": NOOP, "key": "http", "payload": payload}).status < 300)
    (file := own.folder / "jobs.ndjson").write_text(json.dumps({"type": NOOP, "key": "command", "payload": payload}))
    own.gaia("enqueue", "--file", str(file))
    assert ended(own, "amqp", "sql", "http", "command") == ["succeeded"] * 4


def test_a_worker_without_the_setting_requires_consent(own: Rig) -> None:
    stop(start(own, "worker", GAIA_WORKER_SUBSYSTEMS="usability", GAIA_USABILITY_REQUIRE_CONSENT="true"))
    start(own, "worker", GAIA_WORKER_SUBSYSTEMS="usability")
    rating = {"app": "a", "class": "c", "learner": "ann", "lesson": "l", "rating": 3}
    assert own.fleet.type("usability.rate.v1").send(**rating).result(timeout=120) == {"stored": False}


def test_a_web_without_the_setting_hides_the_same_types(own: Rig) -> None:
    own.servers.web(own.processes, free_port(), GAIA_PAGES_HIDDEN_TYPES="gaia")
    own.sql("select gaia.enqueue(%s, '{\"note\": \"my-diary\"}', 'k')", NOOP)
    own.servers.web(own.processes, port := free_port())
    url = f"http://127.0.0.1:{port}"
    signed_in = urllib3.request(
        "POST", f"{url}/sign-in", body=f"token={own.servers.token}", headers={"Origin": url}, redirect=False
    )
    page = urllib3.request("GET", f"{url}/job?id=gaia/k", headers={"Cookie": signed_in.headers["Set-Cookie"].partition(";")[0]})
    assert (page.status, b"my-diary" in page.data, b"pages.hidden_types" in page.data) == (200, False, True)


def test_a_leader_does_the_duties_of_a_feature_that_others_use(own: Rig) -> None:
    stop(own.servers.dispatcher)
    start(own, "dispatcher", GAIA_FEATURES_OFF="pull-workers,sessions")
    job, first = own.send("plain"), own.worker()
    own.wait_for("start")
    os.killpg(first.pid, signal.SIGKILL)
    own.fixture("shorten_lease('1 second', array(select name from gaia.worker where mode = 'remote'))")
    own.open()
    own.worker()
    job.result(timeout=120)


# A queue that nobody reads


def test_a_cancel_lasts_until_its_queue_is_read(own: Rig) -> None:
    stop(start(own, "worker"))
    publish(own, "noted")
    publish(own, "of-run", **{"x-gaia-run": "r"})
    own.sql("select gaia.enqueue(%s, '{}', 'stored')", NOOP)
    until(lambda: length(own, QUEUE) == 3)
    own.sql("select gaia.cancel('gaia', key) from unnest('{noted, stored, never-sent}'::text[]) key")
    own.gaia("run", "cancel", "r")
    until(lambda: not own.sql("select from gaia.scheduled_job"))
    for timer in "cancel requested", "run cancel requested", "job created", "job finished":
        own.fixture("age(%s, '8 days')", timer)
    own.fixture("show_aged_jobs_to_retention()")
    # Retention deletes old workers in the statement that deletes old requests to cancel.
    own.fixture("age('worker gone', '8 days')")
    stop(own.servers.dispatcher)
    start(own, "dispatcher", **OFTEN)
    until(lambda: not own.sql("select from gaia.worker where state = 'gone'"))

    start(own, "worker")
    publish(own, "last")
    assert ended(own, "last", "noted", "of-run") == ["succeeded", "cancelled", "cancelled"]
    assert states(own).get("stored", "cancelled") == "cancelled"
    until(lambda: "stored" not in states(own) and not own.sql("select from gaia.cancellation where key = 'never-sent'"))


# A queue that is missing


@contextlib.contextmanager
def user_who_cannot_declare(rig: Rig, reads: str = ".*") -> Iterator[str]:
    broker, name = urlsplit(rig.servers.environment["GAIA_AMQP_URL"]), f"user-{secrets.token_hex(4)}"

    def manage(method: str, path: str, body: object = None) -> None:
        headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
        url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path}"
        assert urllib3.request(method, url, json=body, headers=headers, timeout=120).status < 300

    manage("PUT", f"users/{name}", {"password": name, "tags": ""})
    try:
        manage("PUT", f"permissions{broker.path}/{name}", {"configure": "^$", "write": ".*", "read": reads})
        yield broker._replace(netloc=f"{name}:{name}@{broker.hostname}:{broker.port}").geturl()
    finally:
        manage("DELETE", f"users/{name}")


@pytest.mark.parametrize("can_declare", [True, False])
def test_jobs_wait_for_a_deleted_queue(own: Rig, can_declare: bool) -> None:
    keys = [f"{way}-{number}" for number in range(5) for way in ("amqp", "sql")]
    with user_who_cannot_declare(own) as url:
        settings = {} if can_declare else {"GAIA_AMQP_URL": url}
        stop(own.servers.dispatcher)
        dispatcher = start(own, "dispatcher", **settings)
        start(own, "worker", **settings)
        with channel(own) as opened:
            opened.queue_delete(QUEUE)
        for key in keys:
            if key.startswith("amqp"):
                publish(own, key)
            else:
                own.sql("select gaia.enqueue(%s, '{}', %s)", NOOP, key)
        if not can_declare:
            until(lambda: "matched no queue" in own.processes.log(dispatcher))
        own.gaia("topology", "apply")
        until(lambda: len(states(own)) == len(keys) or length(own, "gaia.dead"))
        assert length(own, "gaia.dead") == 0
        assert ended(own, *keys) == ["succeeded"] * len(keys)


def test_a_job_that_sql_has_sent_and_the_leader_discards_has_a_result_while_its_queue_is_missing(own: Rig) -> None:
    with user_who_cannot_declare(own) as url, channel(own) as opened:
        stop(start(own, "worker"))
        stop(own.servers.dispatcher)
        opened.queue_delete(QUEUE)
        opened.queue_declare("replies", durable=True)
        own.sql("select gaia.enqueue(%s, %s, 'k', reply_to => 'replies')", NOOP, json.dumps({"note": "x" * 200_000}))
        start(own, "dispatcher", GAIA_AMQP_URL=url, GAIA_LIMITS_PAYLOAD_BYTES="100000")
        assert ended(own, "k") == ["discarded"]
        assert b"too-large" in until(lambda: opened.basic_get("replies", True)[2])


@pytest.mark.long
def test_a_cancel_lasts_until_the_jobs_of_a_missing_queue_have_returned(own: Rig) -> None:
    stop(own.servers.dispatcher)
    with channel(own) as opened:
        opened.queue_delete(QUEUE)
    publish(own, "noted")
    own.sql("select gaia.cancel('gaia', 'noted')")
    own.fixture("age('cancel requested', '8 days')")
    own.gaia("topology", "apply")
    start(own, "worker")
    # With this dispatcher, the job stays in gaia.unroutable.
    with user_who_cannot_declare(own, reads="^(?!gaia.unroutable)") as url:
        dispatcher = start(own, "dispatcher", GAIA_AMQP_URL=url, **OFTEN)
        # Each round of retention deletes the old workers.
        for _ in range(2):
            stop(start(own, "worker"))
            own.fixture("age('worker gone', '8 days')")
            until(lambda: not own.sql("select from gaia.worker where state = 'gone'"))
        stop(dispatcher)
    start(own, "dispatcher")
    assert ended(own, "noted") == ["cancelled"]
