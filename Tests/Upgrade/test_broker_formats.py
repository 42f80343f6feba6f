"""A message, a dead letter or a topology of another format is refused by name, and kept."""

import json

import pytest
from rig import Processes, Servers, until
from wire import Client

from broker_opening import live_events
from broker_rig import keys, message, private_host

NOOP = "gaia.noop.v1"


def marked(format, routing_key, key, body="{}", headers=None, **properties):
    return message(routing_key, body, message_id=key, headers={"x-gaia-format": format} | (headers or {}), **properties)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    processes = Processes(tmp_path_factory.mktemp("fleet"))
    with private_host() as host:
        try:
            servers = Servers(processes, host.amqp_url, host.database_url)
            processes.start([servers.program, "worker"], servers.environment | {"GAIA_WORKER_SUBSYSTEMS": "gaia"})
            host.gaia("subsystem", "add", "shop", "--pull")
            with servers.connection:
                yield host, Client(servers.url, host.gaia("token", "add", "all", "--grant=*").strip())
        finally:
            processes.kill()


def test_each_reader_dead_letters_a_message_of_another_format(fleet):
    host, client = fleet
    request = json.dumps({"jobs": [{"type": NOOP, "key": "inner", "payload": {}}]})
    jobs = [marked(format, NOOP, f"job-{number}") for number, format in enumerate([2, "2", 0, "next", {"major": 1}])]
    jobs += [
        marked(2, NOOP, "no-json", b"\xff", {"x-gaia-new-option": 1}),
        marked(2, "shop.ship.v1", "pulled"),
        marked(2, "ordered.shop.ship.v1", "ordered", headers={"x-gaia-group": "g"}),
        marked(2, "nobody.home.v1", "unroutable"),
        marked(2, "gaia.marker", "marker", "", {"x-gaia-marker": 5}, type="gaia.marker"),
    ]
    requests = [marked(2, "", "request", request), marked(2, "", "request-no-json", "?")]
    host.publish("gaia.jobs", *jobs, marked(1, NOOP, "known"), marked("1", NOOP, "known-as-text"))
    host.publish("gaia.enqueue", *requests)
    sent = dict(zip(keys(jobs + requests), jobs + requests, strict=True))

    until(lambda: host.count("gaia.dead") == len(sent))
    for key in "known", "known-as-text":
        assert client.ok("GET", f"/v1/jobs/gaia/{key}?wait=60")["state"] == "succeeded"
    assert {job["key"] for job in client.ok("GET", "/v1/jobs")["jobs"]} == {"known", "known-as-text"}
    letters = host.take("gaia.dead")
    assert sorted(keys(letters)) == sorted(sent)
    for key, letter in zip(keys(letters), letters, strict=True):
        headers = letter["properties"]["headers"]
        assert (letter["body"], letter["routing_key"]) == (sent[key]["body"], sent[key]["routing_key"])
        assert headers.items() >= sent[key]["properties"]["headers"].items()
        assert headers["x-gaia-reason"] == "unknown-format"
        assert headers["x-gaia-format"] != 2 or "format 2 " in headers["x-gaia-error"]


def test_a_dead_letter_of_another_format_is_shown_and_stays(fleet):
    host, _ = fleet
    letter = marked(3, NOOP, "newer", headers={"x-gaia-reason": "expired", "x-gaia-subject": "ada"})
    host.publish("gaia.dead", letter)

    (item,) = host.json("dead", "show", "newer")
    assert item["cause"] == "unknown-format" and "format 3 " in item["message"]
    assert "format 3 " in host.gaia("dead", "retry", "newer", "--yes", status=65)
    assert "unknown format" in host.gaia("forget", "ada", status=65)
    until(lambda: host.consumers("gaia.dead") == 0)
    assert host.take("gaia.dead") == [letter]


def test_a_note_and_an_event_of_another_format_are_named(fleet):
    host, client = fleet
    headers = {"x-gaia-state": "running", "x-gaia-noted-at": 1, "x-gaia-worker": "w"}
    host.publish("", marked(2, "gaia.long-jobs", "note", "", headers, type=NOOP))
    (gap,) = client.ok("GET", "/v1/lost-jobs")["gaps"]
    assert "format 2 " in gap

    host.publish("gaia.events", marked(2, "lesson.newer", "event", '{"text": "hello"}'))
    (event,) = live_events(client, 1, "lesson.newer")
    assert event["data"] is None and "format 2 " in event["omitted_reason"]


def test_a_newer_topology_is_not_moved_back():
    with private_host() as host:
        for version in 2, 3:
            host.channel.exchange_declare(f"gaia.format.{version}", "fanout", durable=True)
        host.channel.queue_declare("gaia.enqueue", durable=True, arguments={"x-queue-type": "quorum", "x-max-length": 9})
        before = host.definitions()
        assert "topology has format 3" in host.run("topology", "apply", status=65)
        assert host.definitions() == before
