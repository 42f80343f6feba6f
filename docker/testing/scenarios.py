"""The tests: each kills or scales parts of the system under load. All end with the same audit."""
import json
import re
import shlex
import tempfile
import time
import uuid

from .audit import audit
from .client import Client
from .development import run_python_job
from .failover import SERVERS, await_primary, lose_primary
from .rights import check_broker, check_database
from .system import DIRECTORY, Compose, Failure, say, wait_until
from .web import Gateway, check_live_events


def up_options(system: Compose) -> list[str]:
    return [] if system.has_browser else ["--scale", "browser=0"]


def begin(system: Compose) -> None:
    arguments = up_options(system)
    say("building and pulling images that are missing")
    system.prepare(*arguments)
    started = time.monotonic()
    system.up(*arguments)
    say(f"up and healthy in {time.monotonic() - started:.0f} s")


def run_name() -> str:
    return f"run-{uuid.uuid4().hex[:8]}"


def scale_under_load(system: Compose, client: Client, share: int) -> None:
    for count in (4, 1, 3):
        system.scale("worker", count)
        client.publish_until(len(client.published) + share)
        say(f"{count} workers; {len(client.published)} jobs published, {len(client.outcomes)} done")


def single(system: Compose, jobs: int) -> None:
    begin(system)
    check_broker(system)
    check_database(system, "postgres")
    check_live_events(system)
    gateway = Gateway(system)
    gateway.check("postgres")
    with Client(system, system.ports[:1], run_name()) as client:
        client.publish_until(jobs // 4)
        scale_under_load(system, client, jobs // 8)
        for service in ["gateway", "worker", "rabbitmq", "postgres", "store", "dispatcher", "web"] + ["browser"] * system.has_browser:
            system.kill(service)
            say(f"{service} killed; {len(client.published)} jobs published, {len(client.outcomes)} done")
            system.bring_back(service)
            client.publish_until(len(client.published) + jobs // 16)
            say(f"{service} is back; {len(client.published)} jobs published, {len(client.outcomes)} done")
        client.publish_until(jobs)
        client.finish()
        audit(system, client, "postgres")
        gateway.check("postgres")
        doctor(system)
    check_python(system)
    restore(system)
    gateway.check("postgres")


def check_python(system: Compose) -> None:
    admin = ["--profile", "admin", "run", "--rm", "-T", "admin"]
    system.run(*admin, "subsystem", "add", "hello", "--pull")
    token = system.run(*admin, "token", "add", "hello", *(f"--grant={verb}:hello" for verb in ("work", "enqueue", "read"))).strip()
    run_python_job(system, {"GAIA_URL": system.url("web", 8080), "GAIA_TOKEN": token}, "web")


def restore(system: Compose) -> None:
    """Runs the commands of the guide. The events are in a hypertable of TimescaleDB."""
    page = (DIRECTORY.parent / "docs/how-to/containers.md").read_text()
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).replace("docker compose", shlex.join(system.command))
    counts = "select (select count(*) from gaia.job where key like 'run-%'), count(*) from usability.event"
    before = system.sql("postgres", counts)
    with tempfile.TemporaryDirectory() as directory:
        system.execute("the backup and the restore", ["sh", "-ec", f"cd {shlex.quote(directory)}\n{script}"])
    if (after := system.sql("postgres", counts)) != before:
        raise Failure(f"the restored database has {after} jobs and events, not {before}")
    system.up(*up_options(system))
    say(f"a backup with {after[0][0]} jobs is restored")


def doctor(system: Compose) -> None:
    """Runs `gaia doctor` and prints its summary."""
    text = system.run("--profile", "doctor", "run", "--rm", "-T", "doctor")
    say("gaia doctor: " + " ".join(text.split())[-200:])


def cluster(system: Compose, jobs: int) -> None:
    begin(system)
    members = json.loads(system.inside(
        "rabbitmq-1", "rabbitmq-queues", "quorum_status", "--vhost", "gaia", "gaia.jobs.gaia", "--formatter", "json"))
    if len(members) != 3:
        raise Failure(f"the queue gaia.jobs.gaia has {len(members)} members, not 3: {members}")
    say("the queues have a member on each of three nodes")
    check_database(system, await_primary(system, SERVERS, standbys=2))
    check_live_events(system)
    with Client(system, system.ports, run_name()) as client:
        client.publish_until(jobs // 4)
        scale_under_load(system, client, jobs // 8)
        lose_nodes(system, client, jobs // 16)
        primary = lose_primary(system, client)
        client.publish_until(jobs)
        client.finish()
        audit(system, client, primary)
        # The gateway must get this token and its route from the new primary.
        Gateway(system).check(primary)
        doctor(system)
    check_python(system)


def lose_nodes(system: Compose, client: Client, share: int) -> None:
    """Kills each node in turn, so the leader of each queue is killed once."""
    for node in ("rabbitmq-2", "rabbitmq-3", "rabbitmq-1"):
        system.kill(node)
        client.publish_until(len(client.published) + share)
        say(f"without {node}: {len(client.published)} jobs published, {len(client.outcomes)} done")
        system.bring_back(node)
        say(f"{node} is back")
