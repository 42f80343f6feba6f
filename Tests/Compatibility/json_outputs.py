"""Runs each command that has `--json` in a fleet that has one of everything, and notes the members of what it prints."""

import json
import shlex
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pika
from rig import PATIENCE, Rig, ended, free_port, is_listening, private_servers, until
from wire import Client, Worker

# The types of each member, by its path, such as `[].workers[].name`.
Shape = dict[str, list[str]]
TYPES = {type(None): "null", bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
# The keys of these objects are data, such as states and subsystems.
MAPS = (".counts", ".states", ".load", ".unserved", ".subsystems")

SETUP = """
cron set bell --every @yearly --type shop.a.v1 --payload {} --zone Europe/Berlin --subject acme
cron run bell --id 1
limit set mail --rate 1 --concurrency 2
limit close mail --for 1h --reason repairs
token add kim --role viewer --expires 1d --rate 5/s
token device add kim
lesson set parser --title Parsers
usability class set 7b --teacher Kim --title Maths
route add /chat --service chat --host chat.example --health-path /health
"""
# In this order. A command is repeated until its output has the text after the bar.
# A release's names refer to these lines, so keep them.
SCRIPT = """
enqueue --type gaia.noop.v1 --key noop --wait
enqueue --type shop.a.v1 --key later --delay 1h
job list --run r
job show shop/done
job show shop/failed
job show shop/next
job steps shop/done
job logs shop/done
job explain shop/next
job tree shop/next
job signal shop/later go
job lost
run list
run show r
dead list | "m-
dead show shop/failed
dead show letter
cron list
cron show bell
types list
types check OLD_TYPES
file put OLD_TYPES data:types.json
backlog set shop acme --weight 2
backlog list
backlog list shop
limit list
lock list
results list | full
token list
token device list kim
subsystem list
root list | data
settings
worker list | gaia
profile tasks ADMIN
profile leaks ADMIN --for 1s
session list
session show SESSION
session questions
session questions task
lesson list
lesson show parser
memory model list | small
usability class list
service list | gaia-
route list
pause shop --reason repairs
pause list
status | paused
doctor
doctor --list
backlog skip shop/first
bulk add retry --key missing
bulk start ACTION --wait
bulk show ACTION
bulk list
bulk continue ACTION
bulk add retry --key failed
bulk start ACTION
bulk stop ACTION
run cancel r
run retry r
forget ada
"""


def shape(output: Any) -> Shape:
    def members(value: Any, path: str) -> Iterator[tuple[str, str]]:
        yield path, TYPES[type(value)]
        for name, member in value.items() if isinstance(value, dict) else []:
            yield from members(member, f"{path}.{'*' if path.endswith(MAPS) else name}")
        for item in value if isinstance(value, list) else []:
            yield from members(item, f"{path}[]")

    found: Shape = defaultdict(list)
    for path, kind in sorted(set(members(output, ""))):
        found[path].append(kind)
    return dict(found)


def add_jobs(rig: Rig, client: Client) -> None:
    """Adds a run with a job that has succeeded, one that is discarded and one that waits for both, and a blocked group."""
    rig.gaia("subsystem", "add", "shop", "--pull")
    worker, job_type = Worker(client, "shop.a.v1"), rig.fleet.type("shop.a.v1")
    done = job_type.using(key="done", run="r", subject="acme", headers={"tenant": "acme"}, deadline=timedelta(days=1)).send(n=1)
    claim = worker.claim()
    done.signal("approved", "ada")
    assert worker.ask("step", claim, action="record", name="charge", output=7).status == 200
    worker.report("progress", claim, fraction=0.5, note="half", log=["charged"], log_offset=0)
    worker.report("complete", claim, output={"n": 1})
    for key, options in ("failed", {"run": "r"}), ("first", {"group": "g"}):
        job = job_type.using(key=key, subject="acme", **options).send()
        worker.report("fail", worker.claim(), kind="permanent", code="shop.no", message="no")
        ended(job)
    for job in job_type.using(key="next", run="r", after=["shop/done", "shop/failed"]), job_type.using(key="second", group="g"):
        until(job.send().record)
    # These fail again in a retry.
    for job in [rig.fleet.type("file.read.v1").using(key=f"missing-{number}").send(path="data:missing") for number in range(3)]:
        ended(job)


def add_messages(rig: Rig) -> None:
    """Adds a dead letter, and a result that its queue refuses."""
    with pika.BlockingConnection(pika.URLParameters(rig.servers.environment["GAIA_AMQP_URL"])) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("full", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
        channel.basic_publish("gaia.jobs", "gaia.noop.v1", "no JSON", pika.BasicProperties(message_id="letter"))
        channel.basic_publish("gaia.jobs", "gaia.noop.v1", "{}", pika.BasicProperties(message_id="refused", reply_to="full"))


def add_session(client: Client) -> None:
    """Adds a session that runs a task, and has asked a question."""
    payload = {"title": "Write the lexer", "lesson": "parser", "paths": ["src"]}
    client.ok("POST", "/v1/jobs", {"type": "session.task.v1", "key": "task", "payload": payload})
    session = Worker(client, "session")
    session.report("progress", session.claim(), fraction=0.5, note="half", question="Tabs or spaces?")


def prepare(rig: Rig) -> dict[str, str]:
    """Returns the values that replace words of SCRIPT."""
    servers, admin = rig.servers, free_port()
    settings = {"GAIA_ADMIN_LISTEN": str(admin), "GAIA_WORKER_SUBSYSTEMS": "gaia,file,memory"}
    rig.processes.start([servers.program, "worker"], servers.environment | settings)
    client = Client.of_new_web(rig)
    add_jobs(rig, client)
    add_messages(rig)
    add_session(client)
    for line in SETUP.strip().splitlines():
        rig.gaia(*shlex.split(line))
    rig.sql("select gaia.lock_try('door', 'a test', interval '1 hour')")
    (types := rig.folder / "types.json").write_text(json.dumps({"gaia.noop.v1": {"type": "object"}, "gone.a.v1": {}}))
    until(lambda: is_listening(admin))
    sessions = client.ok("GET", "/v1/sessions")["sessions"]
    name = next(session["name"] for session in sessions if "session" in session["subsystems"])
    # The line with `missing` means a prefix, which needed no star in release 0.1.0.
    return {"OLD_TYPES": str(types), "ADMIN": f"127.0.0.1:{admin}", "SESSION": name, "missing": "missing*"}


def printed(rig: Rig, arguments: list[str], awaited: str) -> Any:
    command, end = [rig.servers.program, *arguments, "--json"], time.monotonic() + PATIENCE

    def run() -> str | None:
        done = subprocess.run(command, env=rig.servers.environment, capture_output=True, text=True, timeout=PATIENCE)
        if done.stdout and awaited in done.stdout:
            return done.stdout
        # We give up before `until` does, so that the error names the command.
        assert awaited and time.monotonic() < end - 5, f"{shlex.join(command)} has printed: {done.stdout}{done.stderr}"
        return None

    return json.loads(until(run))


def outputs(folder: Path) -> dict[str, Shape]:
    (data := folder / "data").mkdir()
    settings = {"GAIA_FILE_ROOTS": f"data={data}", "GAIA_REGISTRY_ALLOW": "127.0.0.1"}
    settings |= {
        "GAIA_MEMORY_URL": f"http://127.0.0.1:{free_port()}/",
        "GAIA_MEMORY_MODEL": "small",
        "GAIA_MEMORY_DIMENSIONS": "3",
    }
    with private_servers(folder, **settings) as servers:
        (own := folder / "rig").mkdir()
        rig, found = Rig(servers, own), {}
        try:
            values = prepare(rig)
            for line in SCRIPT.strip().splitlines():
                command, _, awaited = line.partition(" | ")
                output = printed(rig, [values.get(word, word) for word in shlex.split(command)], awaited)
                if command.startswith("bulk add"):
                    values["ACTION"] = str(output["id"])
                # The names of the job types have a file of their own.
                found[command] = shape({} if command == "types list" else output)
            return found
        finally:
            rig.processes.kill()
