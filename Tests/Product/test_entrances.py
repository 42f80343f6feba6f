"""A job has the same limits, by whichever way it is enqueued."""

import json
import uuid
from collections.abc import Callable, Iterator
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pika
import psycopg
import pytest
from rig import Rig, until
from wire import Client, Worker

TEN_YEARS, DAY = 3650 * 86_400_000, 86_400_000
Job = dict[str, Any]


def nested(levels: int) -> Job:
    return {"a": nested(levels - 1)} if levels > 1 else {}


# Each member with the last value that is allowed, and the first that is not.
LIMITS: list[tuple[str, Any, Any]] = [
    ("payload", nested(100), nested(101)),
    ("payload", {"a": "x" * ((1 << 20) - 8)}, {"a": "x" * ((1 << 20) - 7)}),
    ("key", "k" * 168, "k" * 169),
    ("delay_ms", TEN_YEARS, TEN_YEARS + 60_000),
    ("delay_ms", 0, -1),
    ("deadline_ms", TEN_YEARS, TEN_YEARS + 1),
    ("deadline_ms", 1, 0),
    ("deadline_ms", 2000.4637, TEN_YEARS + 0.25),
    ("delay_ms", 2000.4637, -1.5),
    ("expires_in_ms", TEN_YEARS, TEN_YEARS + 1),
    ("expires_in_ms", DAY, 0),
    ("expires_at", "9999-12-31T23:59:59Z", "2999-01-01T00:00:00"),
    ("max_attempts", 1000, 1001),
    ("max_attempts", 1, 0),
    ("backoff", "fixed 24h", "fixed 25h"),
    ("backoff", "linear 1s 86400000ms", "linear 1s 2d"),
    ("backoff", "schedule" + " 1s" * 50, "schedule" + " 1s" * 51),
    ("priority", -100, -101),
    ("subject", "s" * 255, "s" * 256),
    ("run", "r" * 200, "r" * 201),
    ("headers", {f"h{number}": "" for number in range(32)}, {f"h{number}": "" for number in range(33)}),
]


class Entrances:
    """Each method sends a job, and says whether it was accepted. None means that the entrance has no such option."""

    def __init__(self, rig: Rig, channel: Any) -> None:
        self.rig, self.channel, self.type = rig, channel, f"{rig.subsystem}.any.v1"
        self.client = Client(rig.servers.url, "").having(rig, "*")
        rig.gaia("subsystem", "set", rig.subsystem, "--mode", "fair")
        self.parent_type = f"{rig.subsystem}.parent.v1"
        types = [{"name": self.type}, {"name": self.parent_type}]
        self.client.ok("POST", "/v1/workers", {"name": f"{rig.subsystem}-all", "host": "h", "types": types})
        self.replies = channel.queue_declare("", exclusive=True).method.queue

    def http(self, job: Job) -> bool:
        return self.client.send("POST", "/v1/jobs", job).status < 300

    def http_batch(self, job: Job) -> bool:
        answer = self.client.send("POST", "/v1/jobs", {"jobs": [job]})
        return answer.status < 300 and answer.json["jobs"][0]["status"] != "invalid"

    def schedule(self, job: Job) -> bool | None:
        if any(job.get(name) is not None for name in ("delay_ms", "expires_at", "run")) or len(job["key"]) > 100:
            return None
        return self.http(job | {"cron": {"every": "0 0 29 2 *"}})

    def child(self, job: Job) -> bool | None:
        if job.get("delay_ms") is not None:
            return None
        profile = {"name": uuid.uuid4().hex, "host": "h", "types": [{"name": self.parent_type}]}
        worker = self.client.ok("POST", "/v1/workers", profile)
        path, epoch = f"/v1/workers/{worker['worker']}", {"epoch": worker["epoch"]}
        assert self.http({"type": self.parent_type, "key": uuid.uuid4().hex, "payload": {}})
        (parent,) = until(
            lambda: self.client.ok("POST", f"{path}/claim?wait=5", epoch | {"request": uuid.uuid4().hex, "max": 1})["jobs"]
        )
        claim = {"id": parent["id"], "token": parent["token"]}
        answer = self.client.send("POST", f"{path}/enqueue", epoch | claim | {"jobs": [job]})
        self.client.ok("POST", f"{path}/complete", epoch | {"jobs": [claim]})
        return answer.status < 300

    def amqp_request(self, job: Job) -> bool:
        self.channel.basic_publish("gaia.enqueue", "", json.dumps({"jobs": [job]}), pika.BasicProperties(reply_to=self.replies))
        return (
            b'"invalid"' not in (reply := until(lambda: self.channel.basic_get(self.replies, True)[2]))
            and b"rejected" not in reply
        )

    def amqp(self, job: Job) -> bool | None:
        if job.get("expires_in_ms") is not None:
            return None
        headers = {f"x-gaia-{name.replace('_', '-')}": job[name] for name in job.keys() - {"type", "key", "payload"}}
        # pika sends a fraction only as a decimal, which has 32 bits.
        for name, value in headers.items():
            if isinstance(value, float):
                headers[name] = Decimal(str(value)) if abs(value) < 10_000 else str(value)
        properties = pika.BasicProperties(message_id=job["key"], headers=headers, reply_to=self.replies)
        self.channel.basic_publish("gaia.jobs", self.type, json.dumps(job["payload"], separators=(",", ":")), properties)
        stored = "select from gaia.job where key = %s and state <> 'discarded'"
        return until(lambda: self.rig.sql(stored, job["key"]) or self.channel.basic_get(self.replies, True)[2]) == [()]

    def sql_json(self, job: Job) -> bool:
        return self.call("select gaia.enqueue_json(%s)", json.dumps(job))

    def sql(self, job: Job, function: str = "enqueue(") -> bool | None:
        # Here 0 attempts are those of the type, and the caller makes the time.
        if job.get("max_attempts") == 0 or job.keys() & {"expires_in_ms", "expires_at"}:
            return None
        values = {
            name.removesuffix("_ms"): timedelta(milliseconds=value) if name.endswith("_ms") else value
            for name, value in job.items()
        }
        names = ", ".join(f"{name} => %s" for name in values)
        return self.call(
            f"select gaia.{function}{names})", *(json.dumps(one) if isinstance(one, dict) else one for one in values.values())
        )

    def sql_after(self, job: Job) -> bool | None:
        return self.sql(job, f"""enqueue_after('["{self.rig.subsystem}/first"]', """)

    def call(self, statement: str, *values: object) -> bool:
        try:
            return self.rig.sql(statement, *values) == [("scheduled",)]
        except psycopg.errors.InvalidParameterValue:
            return False


@pytest.fixture(scope="module")
def entrances(module_rig: Rig) -> Iterator[Entrances]:
    with pika.BlockingConnection(
        pika.URLParameters(module_rig.servers.environment["GAIA_AMQP_URL"] + "?heartbeat=0")
    ) as connection:
        yield Entrances(module_rig, connection.channel())


@pytest.mark.parametrize(
    "name", ["http", "http_batch", "schedule", "child", "amqp_request", "amqp", "sql_json", "sql", "sql_after"]
)
def test_an_entrance_has_the_same_limits(entrances: Entrances, name: str) -> None:
    send: Callable[[Job], bool | None] = getattr(entrances, name)
    wrong = []
    for member, *values in LIMITS:
        for value, is_allowed in zip(values, (True, False), strict=True):
            job = {"type": entrances.type, "key": "", "payload": {}} | {member: value}
            if send(job | {"key": job["key"] + uuid.uuid4().hex}) not in (None, is_allowed):
                wrong.append(f"{'refuses' if is_allowed else 'accepts'} {member} {str(value)[:30]}")
    assert wrong == []


UNSET = dict.fromkeys(
    """delay_ms deadline_ms max_attempts reply_to correlation_id subject backoff priority group group_failure debounce_ms
    debounce_max_ms after run expires_at expires_in_ms headers cron""".split()  # noqa: SIM905
)


@pytest.mark.parametrize("name", ["http", "http_batch", "schedule", "child", "amqp_request", "amqp", "sql_json"])
def test_an_option_that_is_null_counts_as_absent(entrances: Entrances, name: str) -> None:
    send: Callable[[Job], bool | None] = getattr(entrances, name)
    for options in UNSET, {"headers": {"tenant": None}, "max_attempts": 3.0}:
        job = {"type": entrances.type, "key": uuid.uuid4().hex, "payload": {}}
        assert send(job | options)
        repeat = job | {"cron": {"every": "0 0 29 2 *"}, "max_attempts": options["max_attempts"]} if name == "schedule" else job
        assert entrances.client.ok("POST", "/v1/jobs", repeat)["status"] == "duplicate"


@pytest.mark.parametrize("function", ["enqueue(", "enqueue_after(null, ", "enqueue_after('null', "])
def test_a_null_argument_in_sql_counts_as_absent(entrances: Entrances, function: str) -> None:
    job = entrances.type, "{}", uuid.uuid4().hex
    options = "delay => null, max_attempts => null, priority => null, headers => 'null'"
    assert entrances.call(f"select gaia.{function}%s, %s, %s, {options})", *job)
    assert entrances.rig.sql("select gaia.enqueue(%s, %s, %s)", *job) == [("duplicate",)]


def test_sql_takes_null_in_an_upstream_job_and_rounds_a_duration_up(entrances: Entrances) -> None:
    after = [{"job": f"{entrances.rig.subsystem}/first", "always": None, "on_failure": None}]
    job = {"type": entrances.type, "key": uuid.uuid4().hex, "payload": {}, "after": after, "group": "g", "priority": 2.0}
    assert entrances.sql_json(job)
    assert not entrances.sql_json(job | {"key": "fraction", "priority": 1.5})
    assert entrances.sql_json(job | {"key": "rounded", "after": None, "debounce_ms": 2000.4637})
    assert entrances.client.ok("GET", f"/v1/jobs/{entrances.rig.subsystem}/rounded")["debounce_ms"] == 2001


def test_an_operation_takes_a_fraction_of_a_millisecond(entrances: Entrances) -> None:
    assert entrances.http({"type": entrances.type, "key": "moved", "payload": {}, "delay_ms": DAY})
    entrances.client.ok("POST", f"/v1/jobs/{entrances.rig.subsystem}/moved/reschedule", {"at": None, "delay_ms": DAY + 0.5})


def test_a_file_from_pandas_is_enqueued(rig: Rig, tmp_path: Path) -> None:
    job = {"type": "gaia.noop.v1", "payload": {"ms": 0.5}, "delay_ms": 86400000.0, "priority": None, "backoff": None}
    (file := tmp_path / "jobs").write_text("".join(json.dumps(job | {"key": f"{rig.subsystem}-{n}"}) + "\n" for n in (0, 1)))
    rig.gaia("enqueue", "--file", str(file))
    assert rig.sql("select count(*) from gaia.job where starts_with(key, %s)", f"{rig.subsystem}-") == [(2,)]


def test_a_step_that_is_too_large_is_refused_but_a_stored_one_ticks(rig: Rig) -> None:
    job = {"type": "gaia.noop.v1", "key": rig.subsystem, "payload": {}}
    client = Client(rig.servers.url, rig.servers.token)
    rig.servers.fixture("add_schedule(%s, '*/90 * * * *', date_trunc('hour', now()), 'gaia.noop.v1')", rig.subsystem)
    until(lambda: rig.sql("select from gaia.job where starts_with(key, %s)", f"cron/{rig.subsystem}/"))
    assert "'@every 90m'" in client.send("POST", "/v1/jobs", job | {"cron": {"every": "*/90 * * * *"}}).json["detail"]
    for every in "0 0 * * mon-sun", "0 0 L * *", "0 0 ? * MON#1":
        assert client.ok("POST", "/v1/jobs", job | {"cron": {"every": every}})["status"] == "scheduled"
    rig.gaia("cron", "remove", rig.subsystem)


def test_sql_refuses_a_member_that_is_given_twice(entrances: Entrances) -> None:
    document = f'{{"type": "{entrances.type}", "key": "twice", "payload": {{"to": "a:b", "to": "c"}}}}'
    assert not entrances.call("select gaia.enqueue_json(%s)", document)
    assert entrances.call("select gaia.enqueue_json(%s)", document.replace('"to": "c"', r'"cc": "\u003a"'))


def test_sql_runs_a_payload_that_is_too_large_only_with_its_escapes(rig: Rig) -> None:
    worker = Worker(Client(rig.servers.url, rig.servers.token), type := f"{rig.subsystem}.a.v1")
    payload = {"z": [1, 'a "b" \\'], "a": "\u0436" * 200_000}
    rig.sql("select gaia.enqueue_json(%s)", json.dumps({"type": type, "key": "k", "payload": payload}, indent=1))
    normalised = "select state from gaia.job where subsystem = %s and is_normalised"
    assert until(lambda: rig.sql(normalised, rig.subsystem)) != [("discarded",)]
    assert list(worker.claim()["payload"].items()) == list(payload.items())
