"""Checks the gateway and live events over HTTP."""
import datetime
import json
import time
import urllib.error
import urllib.request
import uuid

from .system import Compose, Failure, say, wait_until

TIMEOUT_SECONDS = 60


def request(url: str, token: str, body: dict | None = None):
    """Returns the response, whatever its status. With a body, the method is POST."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    try:
        return urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=TIMEOUT_SECONDS)
    except urllib.error.HTTPError as response:
        return response
    except OSError as error:
        raise Failure(f"{url}: {error}") from error


def expect(status: int, response):
    if response.status != status:
        raise Failure(f"{response.url} answered {response.status}, not {status}: {response.read().decode()}")
    return response


class Gateway:
    """Adds a route to jobs and a token."""

    def __init__(self, system: Compose):
        self.system, self.url = system, system.url("gateway", 8000)
        system.inside("gateway", "gaia", "route", "add", "/api/run", "--jobs", "usability")
        grants = ["--grant", "route:/api/run", "--grant", "route:/api/status"]
        self.token = system.inside("gateway", "gaia", "token", "add", "gateway-test", "--rate", "50/s", *grants).strip()

    def check(self, database: str) -> None:
        """The job stores a learner's event, so it also tests the worker's permissions in the schema usability."""
        wait_until("the gateway's status", lambda: request(f"{self.url}/api/status", self.token).status == 200)
        learner, now = uuid.uuid4().hex, datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")
        event = {"id": "1", "at": now, "kind": "help", "class": "7b", "learner": learner, "lesson": "fractions"}
        url, payload = f"{self.url}/api/run/usability.record.v1", {"app": "test", "events": [event]}
        expect(401, request(url, "gaia_wrong", payload))
        expect(403, request(f"{self.url}/api/run/gaia.noop.v1", self.token, {}))
        output = expect(200, request(url, self.token, payload)).read().decode().strip()
        if self.system.sql(database, f"select count(*) from usability.event where learner = '{learner}'") != [["1"]]:
            raise Failure(f"the job did not store its event: {output}")
        say(f"the gateway refuses a wrong token and a wrong type, and runs a job: {output}")


def check_live_events(system: Compose) -> None:
    url = system.url("web", 8080) + "/v1/events?topic=broadcast"
    token = system.inside("web", "gaia", "token", "sign", "test", "--grant", "topic:#", "--grant", "publish:#").strip()
    text, deadline = uuid.uuid4().hex, time.monotonic() + TIMEOUT_SECONDS
    with expect(200, request(url, token)) as stream:
        # Heartbeats keep the lines coming.
        for line in stream:
            if line.startswith(b"event: subscribed"):
                expect(204, request(url, token, {"text": text}))
            if text.encode() in line:
                return say("a live event arrives as a server-sent event")
            if time.monotonic() > deadline:
                break
    raise Failure("a live event did not arrive")
