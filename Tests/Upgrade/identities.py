"""Keys and hashes that are identities. If a release computed another value for one, a repeat would no longer be a repeat.

`prepare` stores them before the dump. `observe` repeats each operation afterwards, and returns what shows the identity.
The keys that Python handlers generate are in the outputs of trip.py. Those of schedules and calls are among the jobs' names.
"""

import base64
import hashlib
import hmac
import json
import re
import subprocess
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import psycopg
from rig import PATIENCE, ended, until
from wire import JWT_SECRET, Client

if TYPE_CHECKING:
    from full_scenario import FullScenario

REQUEST_ID = "pause-of-the-sample"
PAYLOAD = {"text": 'é \U0001f600 "quoted"', "numbers": [1, 1.5, 1e21], "nested": {"b": None, "a": True}}


def worker_settings(url: str) -> dict[str, str]:
    return {
        "GAIA_API_ALLOW": "127.0.0.1",
        "GAIA_WORKER_CREDENTIALS": json.dumps({"hook": {"kind": "webhook", "env": "GAIA_SECRET_HOOK", "hosts": [url]}}),
        "GAIA_SECRET_HOOK": "whsec_" + base64.b64encode(b"the secret of the webhook in a sample").decode(),
        "GAIA_PROCESS_COMMANDS": json.dumps({"key": {"run": ["/usr/bin/printenv", "GAIA_JOB_KEY"]}}),
    }


def user(scenario: "FullScenario", name: str, issued: timedelta = timedelta(0)) -> Client:
    now = int((datetime.now(UTC) - issued).timestamp())
    claims = {"sub": name, "aud": "gaia", "iat": now, "exp": now + 3 * 86400, "scope": "enqueue:trip read:trip"}
    parts = [json.dumps(part).encode() for part in ({"alg": "HS256", "typ": "JWT"}, claims)]
    text = b".".join(base64.urlsafe_b64encode(part).rstrip(b"=") for part in parts)
    signature = base64.urlsafe_b64encode(hmac.digest(JWT_SECRET.encode(), text, hashlib.sha256)).rstrip(b"=")
    return Client(scenario.servers.url, (text + b"." + signature).decode())


def send(client: Client, key: str, payload: object, name: str = "echo", **options: object) -> list[Any]:
    """Waits for the job, and returns how it has ended or why it was refused."""
    answer = client.send("POST", "/v1/jobs?wait=60", {"type": f"trip.{name}.v1", "key": key, "payload": payload} | options)
    found = answer.json.get("data", answer.json)
    return [answer.status, *(found.get(member) for member in ("key", "state", "code", "attempt", "output"))]


def prepare(scenario: "FullScenario") -> None:
    client = Client(scenario.servers.url, scenario.token)
    send(client, "repeated", PAYLOAD)
    scenario.sql("select gaia.enqueue('trip.echo.v1', %s, 'from-sql')", json.dumps(PAYLOAD))
    ended(scenario.fleet.handle("trip/from-sql"))
    send(client, "of-kim", {"secret": "of kim"}, subject="kim")
    send(user(scenario, "ada"), "own", {"number": 1})
    scenario.gaia("token", "revoke", "--user", "eve")
    scenario.gaia("run", "cancel", "cancelled-run")
    assert client.send("PUT", "/v1/pauses/trip.echo.v1", {}, id=REQUEST_ID).status < 300
    scenario.gaia("resume", "trip.echo.v1")
    limited = scenario.gaia("token", "add", "limited", "--grant=enqueue:trip", "--quota=1000/day").strip()
    Client(client.url, limited).ok("POST", "/v1/jobs", {"type": "trip.echo.v1", "key": "counted", "payload": {}})
    until(lambda: "gaia.token_usage" not in scenario.empty_tables())


def observe(scenario: "FullScenario") -> dict[str, Any]:
    found = repeats(scenario)
    found |= people(scenario)
    found |= sent_keys(scenario)
    found |= features(scenario)
    return found | locks(scenario)


def repeats(scenario: "FullScenario") -> dict[str, Any]:
    client = Client(scenario.servers.url, scenario.token)
    reordered = dict(reversed(PAYLOAD.items()))
    pause = client.send("PUT", "/v1/pauses/trip.echo.v1", {}, id=REQUEST_ID)
    ended(scenario.trip("echo", "failed-again", {"fail": True}))
    causes = scenario.gaia("dead", "list").splitlines()
    scenario.gaia("cron", "set", "regular", "--every", "@every 7h", "--type", "trip.echo.v1", "--payload", "{}")
    tick = json.loads(scenario.gaia("cron", "show", "regular", "--json"))["next_at"]
    scenario.gaia("cron", "remove", "regular")
    scenario.gaia("cron", "run", "report", "--id", "first", status=65)
    return {
        "payload": [send(client, key, payload) for key in ("repeated", "from-sql") for payload in (reordered, {"other": 1})],
        "removed payload": [send(client, "forgetful", {"text": text}, "forgetful") for text in ("gone", "other")],
        "used key": send(client, "brief", {}, "brief"),
        "cancelled run": send(client, "in-cancelled-run", {}, run="cancelled-run"),
        "request id": [pause.status, pause.json, send(client, "not-paused", {})],
        "other request": client.send("PUT", "/v1/pauses/trip.brief.v1", {}, id=REQUEST_ID).status,
        "signal": client.send("POST", "/v1/jobs/trip/ended-steps/signals", {"name": "early", "payload": "other"}).status,
        "tick of an interval": datetime.fromisoformat(tick).timestamp() % (7 * 3600),
        "cause": [re.findall(r"\bd-[0-9a-f]{12}\b", line) for line in causes if "always" in line],
    }


def people(scenario: "FullScenario") -> dict[str, Any]:
    client = Client(scenario.servers.url, scenario.token)
    scenario.gaia("forget", "kim")
    return {
        "prefix of a user": send(user(scenario, "ada"), "own", {"number": 1}),
        "revoked user": [
            user(scenario, name, timedelta(days=1)).send("GET", "/v1/jobs/trip/own").status for name in ("eve", "bo")
        ],
        "erased person": send(client, "after-erasure", {"secret": "of noor"}, subject="noor"),
        "jobs of a person": client.ok("GET", "/v1/jobs/trip/of-kim").get("payload"),
    }


def sent_keys(scenario: "FullScenario") -> dict[str, Any]:
    """What Swift workers give to servers and programs."""
    call = {"url": f"{scenario.neighbour.url}/hook", "method": "POST", "multipart": [{"name": "title", "value": "March"}]}
    scenario.fleet.type("api.request.v1").using(key="é/call").send(**call, credentials=["hook"]).result(timeout=PATIENCE)
    (request,) = [request for request in scenario.neighbour.requests if request.path == "/hook"]
    run = scenario.fleet.type("process.run.v1").using(key="é/run").send(command="key").result(timeout=PATIENCE)
    return {
        "request": [request.headers[name] for name in ("Idempotency-Key", "webhook-id", "Content-Type")],
        "program": run["stdout"]["text"],
    }


def features(scenario: "FullScenario") -> dict[str, Any]:
    initialize = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    task = {"name": "add_task", "arguments": {"title": "Write the manual", "capabilities": ["nobody"]}}
    environment = scenario.servers.plain | {"GAIA_URL": scenario.servers.url, "GAIA_TOKEN": scenario.token}
    command = [scenario.servers.program, "mcp", "--name", f"writer-of-{scenario.token[-4:]}"]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
        assert session.stdin
        assert session.stdout
        for number, (method, params) in enumerate([("initialize", initialize), ("tools/call", task)]):
            print(
                json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": params}), file=session.stdin, flush=True
            )
            answer = session.stdout.readline()
    key = re.findall(r"task-[0-9a-f]+", answer)[0]
    until(scenario.fleet.handle(f"session/{key}").record)
    scenario.fleet.handle(f"session/{key}").cancel()

    # A learner's history has hashes of the items, between its times.
    event = {"id": "e2", "at": datetime.now(UTC).isoformat(), "kind": "error", "class": "8a", "learner": "lu"}
    record = scenario.fleet.type("usability.record.v1").using(key="later")
    record.send(app="maths", events=[event | {"lesson": "sums", "item": "1"}]).result(timeout=PATIENCE)
    ((history,),) = scenario.sql("select history from usability.member where learner = 'lu'")
    item = 2_166_136_261
    for part in (b"sums", b"1"):
        item = item * 16_777_619 % 2**32
        for byte in part:
            item = (item ^ byte) * 16_777_619 % 2**32
    stored = scenario.http("POST", "/memories", {"user": "mina", "content": "Likes examples about football"})
    scenario.gaia("usability", "consent", "add", "ada")
    consents = len(scenario.sql("select from usability.consent"))
    # Only its payload names her.
    scenario.gaia("forget", "ada")
    return {
        "task of a session": key,
        "memory": [stored["created"], stored["memory"]["id"]],
        "item of a learner": item.to_bytes(4, "little") in history,
        "consents": consents,
        "people in a payload": scenario.http("GET", "/v1/jobs/usability/rating").get("payload"),
    }


def locks(scenario: "FullScenario") -> dict[str, Any]:
    """Processes of two releases must take the same advisory locks."""
    held = """
        select distinct classid::bigint, objid::bigint from pg_locks
        where locktype = 'advisory' and database = (select oid from pg_database where datname = current_database()) and """
    with psycopg.connect(scenario.servers.database_url) as connection:
        connection.execute("select gaia.lock_try('é/door', 'a test', interval '1 minute')")
        of_name = connection.execute(held + "pid = pg_backend_pid() order by 1, 2").fetchall()
        connection.rollback()
    with psycopg.connect(scenario.servers.database_url, autocommit=True) as connection:
        connection.execute("select pg_advisory_lock(x'4741494100000001'::bigint)")
        migration = scenario.processes.start([scenario.servers.program, "migrate"], scenario.servers.environment)
        until(lambda: scenario.processes.log(migration) or migration.poll() is not None)
        is_waiting = scenario.processes.log(migration).startswith("waiting for another migration")
        migration.kill()
    of_sessions = scenario.sql(held + "pid in (select pid from pg_stat_activity where state = 'idle')")
    return {
        "lock of a name": [list(lock) for lock in of_name],
        "lock of migrations": is_waiting,
        "locks of workers and the leader": sorted({group for group, _ in of_sessions}),
    }


def lock_classes(url: str, statements: list[str]) -> set[int]:
    """The first numbers of the advisory locks that the functions of a database and these statements take."""
    with psycopg.connect(url) as connection:
        sources = [source for (source,) in connection.execute("select prosrc from pg_proc where prosrc ~ 'advisory'")]
    found = re.findall(r"advisory\w*\((?:x'(\w+)'|(\d+))", "\n".join(sources + statements))
    return {int(digits, 16) if digits else int(number) for digits, number in found}
