"""What commands and the HTTP API show of a database that nothing changes."""

import json
import re
import subprocess
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

from rig import PATIENCE, Processes, free_port, is_listening, private_urls, until
from wire import Client

from release import Dump, migrate

COMMANDS = [
    "job list --limit 200", "run list", "run show may", "bulk list", "cron list", "cron show skipping", "types list trip.echo.v1",
    "backlog list trip", "limit list", "lock list", "results list", "token list", "subsystem list", "root list", "lesson list",
    "memory model list", "usability class list", "route list", "dead show trip/failed",
]  # fmt: skip
PATHS = ["/memories?user=mina", "/v1/failures"]
# These depend on the moment, or are texts for people, which a release can improve.
UNSTABLE = re.compile(
    r".*_(at|ms|s|seconds|until|today)|at|age|since|until|next|advice|remed(y|ies)|summary|explanation|warnings?|detail|trend"
)
MOMENT = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d")


def stable(answers: dict[str, Any]) -> dict[str, Any]:
    """The sample of 0.1.0 has the failures of each of the last 24 hours, which depend on the hour of the test."""
    return {place: value for place, value in answers.items() if ".trend." not in place}


def leaves(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for name, member in value.items():
            if not UNSTABLE.fullmatch(name):
                yield from leaves(member, f"{path}.{name}")
    elif isinstance(value, list):
        yield f"{path}.length", len(value)
        for index, element in enumerate(value):
            yield from leaves(element, f"{path}.{index}")
    elif not MOMENT.match(str(value)):
        yield path, value


def read(program: str, dump: Dump, folder: Path) -> dict[str, Any]:
    """Restores and migrates a dump. Returns each value of each answer by its place. No dispatcher runs, so no job moves."""
    processes, port = Processes(folder), free_port()
    with private_urls() as (broker, url):
        dump.restore(url, ahead=timedelta(hours=1))  # So that no lease ends while we read.
        migrate(program, url)
        settings = {"GAIA_AMQP_URL": broker, "GAIA_DATABASE_URL": url, "GAIA_HTTP_LISTEN": f"127.0.0.1:{port}"}
        subprocess.run([program, "topology", "apply"], env=settings, check=True, capture_output=True, timeout=PATIENCE)
        try:
            web = processes.start([program, "web"], settings)
            until(lambda: is_listening(port) or web.poll() is not None)
            client, answers = Client(f"http://127.0.0.1:{port}", dump.facts["token"]), {}
            for command in COMMANDS:
                output = subprocess.check_output([program, *command.split(), "--json"], env=settings, timeout=PATIENCE)
                answers[command] = json.loads(output)
            for path in PATHS:
                answers[path] = client.ok("GET", path)
            for job in dump.facts["jobs"]:
                subsystem, _, key = job.partition("/")
                path = f"/v1/jobs/{subsystem}/{quote(key, safe='')}"
                answers |= {job: client.ok("GET", path), f"{job} steps": client.send("GET", f"{path}/steps").json}
        finally:
            processes.kill()
    return {place: value for name, answer in answers.items() for place, value in leaves(answer, name)}
