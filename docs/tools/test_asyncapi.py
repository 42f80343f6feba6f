"""Talks to a real fleet with pika, and checks each message in both directions against reference/asyncapi.yaml."""

import contextlib
import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pika
import pytest
import urllib3
import yaml
from jsonschema import Draft7Validator
from rig import PATIENCE, ROOT, Rig, record, until

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def closed(part: Any) -> Any:
    """The document lets messages gain members. Here, a member that it does not name is an error."""
    if not isinstance(part, dict):
        return [closed(item) for item in part] if isinstance(part, list) else part
    default = {"additionalProperties": False} if "properties" in part and part.get("type") == "object" else {}
    return default | {name: closed(value) for name, value in part.items()}


DOCUMENT = closed(yaml.safe_load((ROOT / "docs/reference/asyncapi.yaml").read_text()))
CHANNELS, MESSAGES, SCHEMAS = DOCUMENT["channels"], DOCUMENT["components"]["messages"], DOCUMENT["components"]["schemas"]


def flaws(schema: Any, value: Any) -> list[str]:
    return [f"{e.json_path}: {e.message}" for e in Draft7Validator(DOCUMENT).evolve(schema=schema).iter_errors(value)]


def exchange_of(channel: str) -> str:
    return CHANNELS[channel]["bindings"]["amqp"]["exchange"]["name"] if "bindings" in CHANNELS[channel] else ""


def has_address(channel: str, routing_key: str) -> bool:
    def values(parameter: re.Match[str]) -> str:
        return f"({'|'.join(CHANNELS[channel]['parameters'][parameter[1]].get('enum', ['.+']))})"

    return bool(re.fullmatch(re.sub(r"\{(\w+)\}", values, CHANNELS[channel].get("address", ".*")), routing_key))


def identify(channel: str, properties: pika.BasicProperties, body: Any) -> str:
    """The name of the channel's only message that fits."""
    given = {name: value for name, value in vars(properties).items() if value is not None}
    parts = {"headers": given.pop("headers", {}), "x-amqp-properties": given, "payload": body}
    found = {
        name: [flaw for part, value in parts.items() for flaw in flaws(MESSAGES[name].get(part, True), value)]
        for name in CHANNELS[channel]["messages"]
    }
    fitting = [name for name in found if not found[name]]
    assert len(fitting) == 1, f"{channel}: {parts}\n{json.dumps(found, indent=1)}"
    return fitting[0]


class Service:
    """Publishes, and receives its replies and everything that the fleet publishes."""

    def __init__(self, connection: pika.BlockingConnection) -> None:
        self.connection, self.amqp = connection, connection.channel()
        self.received: list[tuple[str, str, pika.BasicProperties, Any]] = []
        self.amqp.confirm_delivery()
        self.queue = self.amqp.queue_declare("", exclusive=True).method.queue
        for channel in ("results", "events", "deadLetters"):
            self.amqp.queue_bind(self.queue, exchange_of(channel), "#")
        self.amqp.basic_consume(self.queue, self.receive, auto_ack=True)

    def receive(self, _: object, delivery: Any, properties: pika.BasicProperties, body: bytes) -> None:
        sent = [op["channel"]["$ref"].split("/")[-1] for op in DOCUMENT["operations"].values() if op["action"] == "send"]
        is_own = re.match(r"job\.|subject\.|session\.|class\.", delivery.routing_key)
        channel = next(
            name
            for name in ["replies", *sent]
            if exchange_of(name) == delivery.exchange and has_address(name, delivery.routing_key)
            if not (name == "topics" and is_own)
        )
        self.received.append((channel, identify(channel, properties, json.loads(body)), properties, json.loads(body)))

    def send(self, channel: str, key: str, body: Any, type: str = "", headers: Any = None, **more: Any) -> None:
        properties = pika.BasicProperties(
            message_id=key,
            reply_to=self.queue,
            delivery_mode=2,
            headers={"traceparent": TRACEPARENT} | (headers or {}),
            **more,
        )
        identify(channel, properties, body)
        routing_key = CHANNELS[channel].get("address", "").format(type=type)
        self.amqp.basic_publish(exchange_of(channel), routing_key, json.dumps(body), properties, mandatory=True)

    def wait(self, channel: str, message: str, fits: Callable[[pika.BasicProperties, Any], bool]) -> Any:
        def look() -> Any:
            self.connection.process_data_events()
            return [body for *names, properties, body in self.received if names == [channel, message] and fits(properties, body)]

        return until(look)[0]

    def reply(self, message: str, key: str) -> Any:
        return self.wait("replies", message, lambda properties, _: properties.correlation_id == key)

    def result(self, key: str) -> Any:
        reply = self.reply("result", key)
        assert reply == self.wait("results", "result", lambda _, body: body["id"] == reply["id"])
        return reply["data"]

    def event(self, message: str, name: str, key: str) -> Any:
        return self.wait("events", message, lambda _, body: (body["type"], body["subject"]) == (f"gaia.{name}", key))["data"]

    def lossy_event(self, message: str, name: str, key: str, run_another: Callable[[str], None]) -> None:
        """For some seconds after a slow confirm, gaia web drops the events of unfinished jobs. So this tries another job."""
        keys = [key]

        def has_arrived() -> bool:
            self.connection.process_data_events()
            events = [body for *names, _, body in self.received if names == ["events", message]]
            if any(body["type"] == f"gaia.{name}" and body["subject"] in keys for body in events):
                return True
            keys.append(f"{name}-{len(keys)}")
            run_another(keys[-1])
            return False

        until(has_arrived)


@pytest.fixture
def service(rig: Rig) -> Iterator[Service]:
    with contextlib.closing(pika.BlockingConnection(pika.URLParameters(rig.servers.environment["GAIA_AMQP_URL"]))) as connection:
        yield Service(connection)


def start_worker(rig: Rig) -> None:
    settings = {"GAIA_WORKER_SUBSYSTEMS": "gaia,file", "GAIA_WORKER_SLOW_MS": "100", "GAIA_FILE_ROOTS": f"data={rig.folder}"}
    rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | settings)


def test_each_reference_has_a_target_and_each_schema_is_valid() -> None:
    for path in set(re.findall(r'"\$ref": "#/([^"]+)"', json.dumps(DOCUMENT))):
        target = DOCUMENT
        for name in path.split("/"):
            target = target[name]
    for schema in [*SCHEMAS.values(), *(message.get("payload", True) for message in MESSAGES.values())]:
        Draft7Validator.check_schema(schema)


def test_the_example_of_the_page_gets_its_result(rig: Rig) -> None:
    start_worker(rig)
    page = (ROOT / "docs/reference/amqp.md").read_text()
    example, shown = re.findall(r"(?s)```(?:python|json)\n(.*?)```", page)[:2]
    output = subprocess.check_output([sys.executable, "-c", example], env=rig.servers.environment, timeout=PATIENCE)
    assert json.loads(output) | {"time": ""} == json.loads(shown) | {"time": ""}


@pytest.mark.long
def test_built_in_jobs_and_rejections(rig: Rig, service: Service) -> None:
    start_worker(rig)
    service.send("jobs", "slow", {"ms": 200}, "gaia.noop.v1", {"x-gaia-subject": "ada"})
    assert service.result("slow")["state"] == "succeeded"
    service.event("subjectEvent", "subject.done", "slow")
    service.event("subjectEvent", "subject.slow", "slow")

    payload = {"path": "data:events"}
    assert not flaws(SCHEMAS["file.stat.v1"], payload)
    service.send("jobs", "stat", payload, "file.stat.v1")
    assert not flaws(SCHEMAS["file.stat.v1.output"], service.result("stat")["output"])

    assert flaws(SCHEMAS["gaia.noop.v1"], {"ms": -1})
    service.send("jobs", "invalid", {"ms": -1}, "gaia.noop.v1")
    assert "message" in service.reply("rejection", "invalid")["data"]["error"]
    assert service.event("rejection", "job.rejected", "invalid")["error"] == {"code": "invalid-parameters"}
    service.wait("deadLetters", "deadLetter", lambda properties, _: properties.headers["x-gaia-reason"] == "invalid-parameters")


@pytest.mark.long
def test_each_header_and_property_reaches_the_ledger(rig: Rig, service: Service) -> None:
    rig.worker()
    options = {
        "subject": "ada",
        "max_attempts": 7,
        "backoff": "fixed 5s",
        "run": "nightly",
        "priority": 3,
        "group": "ada",
        "group_failure": "skip",
        "debounce_ms": 1,
        "debounce_max_ms": 2,
    }
    headers = {f"x-gaia-{name.replace('_', '-')}": value for name, value in options.items()}
    headers |= {"x-gaia-deadline-ms": 600_000, "traceparent": TRACEPARENT, "timestamp_in_ms": 1}
    headers |= {"x-delay": 1, "x-gaia-delay-ms": 1, "x-gaia-expires-at": "2999-01-01T00:00:00Z"}
    headers |= {"x-gaia-headers": {"tenant": "acme"}, "x-gaia-format": 1}
    assert headers.keys() == SCHEMAS["JobHeaders"]["properties"].keys()
    type = f"{rig.subsystem}.echo.v1"
    # A debounced job cannot be in a run.
    for key, left_out in {"debounced": "run", "in-run": "debounce"}.items():
        sent = {name: value for name, value in headers.items() if left_out not in name}
        service.send(
            "orderedJobs", key, {}, type, sent, correlation_id=f"my-{key}", app_id="shop", content_type="application/json"
        )

        assert service.result(f"my-{key}")["state"] == "succeeded"
        stored = record(rig.fleet.handle(f"{rig.subsystem}/{key}"))
        expected = {name: value for name, value in options.items() if left_out not in name}
        assert stored.items() >= (expected | {"producer": "shop", "headers": {"tenant": "acme"}}).items()
        assert "deadline_at" in stored


@pytest.mark.long
def test_results_and_events_of_jobs_that_do_not_succeed_at_once(rig: Rig, service: Service) -> None:
    rig.worker()
    headers = {"x-gaia-subject": "ada", "x-gaia-backoff": "fixed 1ms"}
    for how, state in {"transient": "discarded", "unsafe": "indeterminate"}.items():
        service.send("jobs", how, {"how": how}, f"{rig.subsystem}.fail.v1", headers)
        assert service.result(how)["state"] == state
        service.event("jobEvent", f"job.{state}", how)
        service.event("subjectEvent", "subject.failed", how)

    def retry(key: str) -> None:
        service.send("jobs", key, {"how": "transient"}, f"{rig.subsystem}.fail.v1", headers)
        service.result(key)

    service.lossy_event("jobEvent", "job.retrying", "transient", retry)
    service.lossy_event("subjectEvent", "subject.retried", "transient", retry)

    service.send("jobs", "talk", {}, f"{rig.subsystem}.talk.v1")
    assert service.event("jobEvent", "job.progress", "talk")["progress"] == {"fraction": 0.5, "note": "half"}
    rig.gaia("job", "cancel", f"{rig.subsystem}/talk")
    assert service.result("talk")["state"] == "cancelled"
    service.event("jobEvent", "job.cancelled", "talk")

    def snooze(key: str) -> None:
        (rig.folder / "gate").unlink(missing_ok=True)
        service.send("jobs", key, {"how": "snooze"}, f"{rig.subsystem}.fail.v1")
        service.result(key)

    snooze("snooze")
    service.lossy_event("jobEvent", "job.snoozed", "snooze", snooze)


@pytest.mark.long
def test_requests_and_their_answers(rig: Rig, service: Service) -> None:
    rig.worker()
    echo = {"type": f"{rig.subsystem}.echo.v1", "payload": {}}
    jobs = [
        ("queued", {"type": f"{rig.subsystem}.order.v1", "key": "order", "payload": {"id": 1}, "reply_to": service.queue}),
        ("scheduled", echo | {"key": "second", "after": [f"{rig.subsystem}/first"]}),
        ("scheduled", echo | {"key": "later", "delay_ms": 3_600_000, "reply_to": service.queue}),
        ("scheduled", echo | {"key": "yearly", "cron": {"every": "@yearly"}}),
        ("invalid", echo | {"key": "typo", "type": "gaia.nop.v1"}),
    ]

    def enqueue(key: str, *jobs: Any) -> list[str]:
        service.send("requests", key, {"jobs": list(jobs)})
        return [job["status"] for job in service.reply("enqueueAnswer", key)["jobs"]]

    def signal(key: str, payload: int) -> str:
        service.send("requests", key, {"signal": {"job": f"{rig.subsystem}/order", "name": "approved", "payload": payload}})
        return service.reply("signalAnswer", key)["status"]

    until(lambda: enqueue(f"try-{len(service.received)}", echo | {"key": "known"}) != ["invalid"])
    assert enqueue("many", *(job for _, job in jobs)) == [status for status, _ in jobs]
    assert enqueue("again", jobs[2][1], jobs[1][1] | {"payload": {"n": 1}}) == ["duplicate", "conflict"]
    service.send("jobs", "first", {"how": "permanent"}, f"{rig.subsystem}.fail.v1")
    service.event("blocked", "job.blocked", "second")
    rig.gaia("job", "cancel", f"{rig.subsystem}/later")
    assert service.result("later")["state"] == "cancelled"

    def await_suspension(key: str) -> None:
        until(lambda: record(rig.fleet.handle(f"{rig.subsystem}/{key}")).get("wait") == "awaiting-signal")

    def suspend(key: str) -> None:
        enqueue(f"enqueue-{key}", jobs[0][1] | {"key": key})
        await_suspension(key)

    await_suspension("order")
    service.lossy_event("jobEvent", "job.suspended", "order", suspend)
    assert [signal("one", 1), signal("same", 1), signal("other", 2)] == ["sent", "duplicate", "refused"]
    assert service.result("order")["state"] == "succeeded"


@pytest.mark.long
def test_an_event_of_an_application(rig: Rig, service: Service) -> None:
    token = rig.gaia("token", "add", rig.subsystem, "--grant=publish:shop.#").strip()
    url = f"{rig.servers.url}/v1/events?topic=shop.open"
    assert urllib3.request("POST", url, json=1, headers={"Authorization": f"Bearer {token}"}, timeout=PATIENCE).status == 204
    assert service.wait("topics", "applicationEvent", lambda *_: True) == 1
