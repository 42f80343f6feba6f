"""Loads a sample of the broker into a new virtual host, and notes what the program in GAIA_TEST_BINARY makes of it.

The release that writes a sample stores these notes with it. So each later release can be compared with that one.
"""

import itertools
import json
import re
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import urllib3
from rig import PATIENCE, Processes, Servers, until
from wire import Client, Worker

from broker_rig import Host, Message, keys, manage, order, private_host

#: A subsystem of pull workers. It has the mode `fair`, which groups and priorities need.
PULLED = "shop"
#: The key of a job that is in the ledger before the sample's signal reaches it.
SIGNALLED = "signalled"
#: The causes of the dead letters that are valid jobs in a new fleet.
CURABLE = {"conflict", "crashes-workers", "expired", "overflow", "poison", "rejected", "too-large"}
#: What a job keeps of its message, and how it has ended.
JOB_MEMBERS = "type state attempt max_attempts payload output subject run headers priority group backoff reply_to correlation_id"
JOB_MEMBERS += " producer expires_at group_failure"


def load(host: Host, sample: Path) -> dict[str, list[Message]]:
    manage("POST", f"definitions/{host.name}", json.loads((sample / "topology.json").read_text()))
    queues = {file.stem: [json.loads(line) for line in file.read_text().splitlines()] for file in sorted(sample.glob("*.ndjson"))}
    for queue, messages in queues.items():
        host.put(queue, messages)
    return queues


def show_dead_letters(host: Host) -> dict[str, list[dict[str, Any]]]:
    return {group["group"]: host.json("dead", "show", group["group"]) for group in host.json("dead", "list")}


def retry_dead_letters(host: Host, groups: list[str]) -> list[Message]:
    """What the retries publish. No process runs yet, so nothing is dead-lettered again."""
    for exchange in "gaia.jobs", "gaia.enqueue":
        host.subscribe("retried", exchange)
    for group in groups:
        host.gaia("dead", "retry", group, "--canary=0", "--yes")
    retried = host.take("retried")
    host.channel.queue_delete("retried")
    assert host.take("gaia.dead") == host.take("gaia.unroutable") == []
    return sorted(retried, key=order)


def live_events(client: Client, count: int, topic: str = "%23") -> list[Any]:
    headers = {"Authorization": f"Bearer {client.token}"}
    url = f"{client.url}/v1/events?topic={topic}&after=-1"
    with urllib3.request("GET", url, headers=headers, timeout=PATIENCE, preload_content=False) as stream:
        lines = (json.loads(line[5:]) for line in stream_lines(stream) if line.startswith(b"data:"))
        return list(itertools.islice((line for line in lines if line["type"] == "event"), count))


def stream_lines(stream: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
    rest = b""
    for chunk in stream.stream(None):
        *lines, rest = (rest + chunk).split(b"\n")
        yield from lines


def finish_jobs(client: Client, names: list[str]) -> tuple[dict[str, Any], list[str]]:
    """The records of the jobs, and the keys of those with a group in the order in which they ran."""
    worker, ran = Worker(client, PULLED), []
    records: dict[str, Any] = {}

    def have_ended() -> bool:
        for job in client.ok("POST", worker.path + "claim?wait=0", {"epoch": worker.epoch, "request": uuid.uuid4().hex})["jobs"]:
            ran.append(job["key"])
            worker.report("complete", job)
        for name in set(names) - set(records):
            answer = client.send("GET", f"/v1/jobs/{name}")
            if answer.status == 200 and answer.json["state"] in ("succeeded", "discarded", "cancelled"):
                records[name] = {member: answer.json[member] for member in JOB_MEMBERS.split() if member in answer.json}
        return len(records) == len(names)

    until(have_ended)
    return records, [key for key in ran if key.startswith("in-order")]


def answers(host: Host, requests: list[Message]) -> list[Any]:
    """The dispatcher's answers to the requests whose sender waits at the queue `answers`."""
    count = sum(one["properties"].get("reply_to") == "answers" for one in requests)
    until(lambda: host.count("answers") == count)
    # The next time of a schedule depends on the day.
    texts = (re.sub(r',"next_at":"[^"]*"', "", one["body"]) for one in host.take("answers"))
    return sorted(map(json.loads, texts), key=order)


def lost_jobs(host: Host, servers: Servers) -> list[Any]:
    """Only a restore at the time of a note can have lost its job. So we move the notes to now, and pretend one."""
    notes = host.take("gaia.long-jobs")
    for note in notes:
        note["properties"]["headers"]["x-gaia-noted-at"] = int(time.time() * 1000)
    host.put("gaia.long-jobs", notes)
    servers.fixture("pretend_restore()")
    return [{name: value for name, value in job.items() if name != "at"} for job in host.json("job", "lost", "--all")]


def open_sample(sample: Path, scratch: Path) -> dict[str, Any]:
    names = json.loads((sample / "jobs.json").read_text())
    processes = Processes(scratch)
    with private_host() as host:
        queues = load(host, sample)
        host.gaia("migrate")
        host.gaia("topology", "apply")
        host.gaia("subsystem", "add", PULLED, "--pull")
        for queue in "results", "replies":
            assert host.take(queue) == queues[queue] != [], f"the upgrade has changed what waits for a subscriber in {queue}"
        groups = show_dead_letters(host)
        notes: dict[str, Any] = {"dead letters": sorted(itertools.chain(*groups.values()), key=order)}
        notes["retried"] = retry_dead_letters(host, list(groups))
        with psycopg.connect(host.database_url) as ledger:
            ledger.execute("select gaia.enqueue(%s, '{}', %s)", [f"{PULLED}.ship.v1", SIGNALLED])
        try:
            servers = Servers(processes, host.amqp_url, host.database_url)
            with servers.connection:
                client = Client(servers.url, servers.gaia("token", "add", "all", "--grant=*").strip())
                notes["live"] = live_events(client, sum(one["routing_key"] != "gaia.live" for one in queues["gaia.live"]))
                notes["answers"] = answers(host, queues["gaia.enqueue"])
                processes.start([servers.program, "worker"], servers.environment | {"GAIA_WORKER_SUBSYSTEMS": "gaia"})
                notes["jobs"], notes["order"] = finish_jobs(client, names)
                # A retry does not repair a message that is wrong. The unroutable ones have gone only to `retried`.
                is_wrong = [one["cause"] not in {*CURABLE, "unroutable"} for one in notes["dead letters"]]
                until(lambda: host.count("gaia.dead") >= sum(is_wrong))
                processes.kill()
                until(lambda: host.consumers("gaia.dead") == 0)
                notes["dead again"] = sorted(map(str, keys(host.take("gaia.dead"))))
                notes["lost"] = lost_jobs(host, servers)
        finally:
            processes.kill()
    return notes
