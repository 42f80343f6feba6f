"""Tests compose.yaml as a new user runs it: jobs over AMQP on four workers, a Python worker on this machine, and a restart."""
import base64
import json
import re
import sys
import urllib.request

import pika

from .system import DIRECTORY, Compose, Failure, background, say, wait_until
from .web import expect, request

WORKER = [sys.executable, "-m", "gaia_fleet", "worker", "greet:fleet"]
PYTHON_PATH = f"{DIRECTORY.parent / 'clients/python/src'}:{DIRECTORY / 'testing'}"


def printed_variables(system: Compose) -> dict[str, str]:
    wait_until("the dashboard's link", lambda: "/#token=" in system.run("logs", "fleet"))
    log = system.run("logs", "fleet")
    variables = dict(re.findall(r"export (\w+)='(.*)'", log))
    url = system.url("fleet", 8080)
    if variables["GAIA_URL"] != url or f"{url}/#token={variables['GAIA_TOKEN']}" not in log:
        raise Failure(f"the log does not name the published address {url}:\n{log}")
    return variables


def greet(variables: dict[str, str], name: str) -> None:
    job = {"type": "hello.greet.v1", "key": name, "payload": {"name": name}}
    with expect(200, request(f"{variables['GAIA_URL']}/v1/jobs?wait=50", variables["GAIA_TOKEN"], job)) as response:
        if (output := json.load(response).get("output")) != f"Hello, {name}!":
            raise Failure(f"the job {name} has the output {output}")


def run_python_job(system: Compose, variables: dict[str, str], service: str) -> None:
    with background(WORKER, system.environment | variables | {"PYTHONPATH": PYTHON_PATH}):
        wait_until("the worker's type", lambda: "hello.greet.v1" in system.inside(service, "gaia", "types"))
        greet(variables, "Ada")
    say("a Python worker on this machine ran a job")


def run_built_in_jobs(system: Compose, variables: dict[str, str]) -> None:
    page = "http://rabbitmq:15672/"
    jobs = {
        "api.request.v1": {"url": page},
        "network.download.v1": {"url": page, "path": "data:page.html"},
        "file.stat.v1": {"path": "data:page.html"},
        "process.run.v1": {"command": "uname"},
    } | ({"browser.visit.v1": {"url": page}} if system.has_browser else {})
    with pika.BlockingConnection(pika.URLParameters(variables["GAIA_AMQP_URL"])) as connection:
        channel = connection.channel()
        replies = channel.queue_declare("", exclusive=True).method.queue
        for job_type, payload in jobs.items():
            channel.basic_publish("gaia.jobs", job_type, json.dumps(payload), pika.BasicProperties(message_id="k", reply_to=replies))
            _, _, body = next(channel.consume(replies, auto_ack=True, inactivity_timeout=120))
            if body is None or json.loads(body)["data"]["state"] != "succeeded":
                raise Failure(f"{job_type} has the result {body}")
    say(f"jobs of {len(jobs)} subsystems ran over AMQP")


def consumers(system: Compose) -> int | None:
    """The consumers of a job queue, as the management UI shows them."""
    login = {"Authorization": "Basic " + base64.b64encode(b"gaia:gaia").decode()}
    url = system.url("rabbitmq", 15672) + "/api/queues/%2F/gaia.jobs.api"
    with urllib.request.urlopen(urllib.request.Request(url, headers=login), timeout=60) as response:
        return json.load(response).get("consumers")


def development(system: Compose, _jobs: int) -> None:
    system.prepare()
    system.up("--scale", "worker=4")
    variables = printed_variables(system)
    wait_until("four consumers in the management UI", lambda: consumers(system) == 4)
    run_built_in_jobs(system, variables)
    system.inside("fleet", "gaia", "subsystem", "add", "hello", "--pull")
    run_python_job(system, variables, "fleet")
    system.run("down")
    system.up()
    # No worker runs, so the result can only come from the ledger.
    greet(printed_variables(system), "Ada")
    system.inside("fleet", "gaia", "enqueue", "--type", "gaia.noop.v1", "--wait")
    say("after down and up, the result is still there, and the fleet runs jobs")
