"""The examples of a release that need none of our libraries work with today's fleet."""

import json
import subprocess
import sys

import pika
import pytest
from rig import PATIENCE, Rig, ended, private_servers, record, until
from wire import JWT_SECRET, Client


@pytest.fixture(scope="module")
def servers(release, tmp_path_factory):
    with private_servers(tmp_path_factory.mktemp("servers"), GAIA_JWT_SECRET=JWT_SECRET) as servers:
        servers.gaia("subsystem", "add", "demo", "--pull")
        yield servers


def command(release, name):
    return ["bash" if name.endswith(".sh") else sys.executable, str(release / "docs/examples" / name)]


def pull_workers(rig: Rig):
    workers = json.loads(rig.gaia("worker", "list", "--json"))
    return [one["name"] for one in workers if one["mode"] == "remote" and one["state"] != "gone"]


def start_worker(release, rig: Rig, name):
    token = rig.gaia("token", "add", rig.subsystem, "--grant", "work:demo").strip()
    worker = rig.processes.start(command(release, name), rig.environment | {"GAIA_TOKEN": token})
    until(lambda: pull_workers(rig))
    return worker


def drain(rig: Rig, worker):
    (name,) = pull_workers(rig)
    rig.gaia("session", "drain", name)
    assert worker.wait(PATIENCE) == 0


@pytest.mark.parametrize("name", ["pull-worker.sh", "pull_worker.py"])
def test_a_pull_worker_fails_a_job_completes_another_and_leaves(release, rig, name):
    worker = start_worker(release, rig, name)
    assert rig.fleet.type("demo.greet.v1").send(name="Ada").result(PATIENCE) == {"greeting": "Hello, Ada!"}
    # A message is not checked against the schema of its type, so this payload reaches the handler.
    with pika.BlockingConnection(pika.URLParameters(rig.servers.environment["GAIA_AMQP_URL"])) as connection:
        connection.channel().basic_publish("gaia.jobs", "demo.greet.v1", "[]", pika.BasicProperties(message_id=name))
    assert ended(rig.fleet.handle(f"demo/{name}"))[:2] == ("discarded", 1)
    drain(rig, worker)


def test_the_pull_worker_with_steps_ships_one_order_and_refunds_another(release, rig):
    worker = start_worker(release, rig, "pull_steps.py")
    kept, cancelled = (rig.fleet.type("demo.order.v1").using(key=key).send(cents=7, cool_off_ms=10) for key in ("kept", "gone"))
    until(lambda: record(kept).get("wait") == record(cancelled).get("wait") == "awaiting-signal")
    kept.signal("approved", "ada")
    cancelled.cancel()
    assert kept.result(PATIENCE) == {"shipped": {"payment": {"cents": 7}, "approval": "ada"}}
    assert ended(cancelled)[0] == "cancelled"
    drain(rig, worker)
    effects = ["charging demo/gone/charge", "charging demo/kept/charge", "refunding demo/gone/undo:charge"]
    assert sorted(rig.processes.log(worker).splitlines()) == effects


def test_a_producer_gets_its_result_from_a_fleet_with_the_released_settings_file(release, rig):
    fleet = [rig.servers.program, "up", "--config", str(release / "configs/gaia.yaml")]
    process = rig.processes.start(fleet, rig.servers.environment | {"GAIA_HTTP_LISTEN": "127.0.0.1:0"})
    # The example waits only for 30 s.
    rig.gaia("enqueue", "--type", "gaia.noop.v1", "--wait", "--timeout", f"{PATIENCE}s")
    producer = [*command(release, "enqueue.py"), "gaia.noop.v1", "hello", '{"note": "from Python"}']
    event = json.loads(subprocess.check_output(producer, env=rig.servers.environment, timeout=PATIENCE))
    assert (event["type"], event["subject"]) == ("gaia.job.succeeded", "hello")
    process.terminate()
    assert process.wait(PATIENCE) == 0


def test_a_command_runs_under_a_lock(release, rig):
    def token():
        script = [*command(release, "with-lock.sh"), "report", "sh", "-c", 'echo "$GAIA_LOCK_TOKEN"; exit 7']
        done = subprocess.run(script, env=rig.servers.environment, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 7, done.stderr
        return int(done.stdout)

    assert 0 < token() < token()


def test_three_sessions_do_a_lesson(release, rig):
    token = rig.gaia("token", "add", rig.subsystem, "--grant", "work:session", "--grant", "enqueue:session").strip()
    environment = rig.environment | {"GAIA_TOKEN": token}
    printed = subprocess.check_output(command(release, "lesson.py"), env=environment, text=True, timeout=PATIENCE)
    assert printed.count(" finishes ") == 10 and "10 of 10 tasks are done" in printed


def test_a_client_prints_live_events(release, rig):
    client = Client(rig.servers.url, "").having(rig, "publish:broadcast")
    token = rig.gaia("token", "sign", "ada", "--grant", "topic:broadcast").strip()
    example = rig.processes.start([*command(release, "live.py"), client.url, "broadcast"], rig.environment | {"TOKEN": token})
    until(lambda: "subscribed" in rig.processes.log(example))
    client.ok("POST", "/v1/events?topic=broadcast", {"text": "hello"})
    until(lambda: 'broadcast {"text": "hello"}' in rig.processes.log(example))
