"""A job follows a symbolic link only if its sender has the grant for the target. A folder needs a grant for all of it."""

import json
import secrets
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from rig import Rig, ended, private_servers, record, until
from wire import Client, Worker

READ, REFUSED = "file.read.v1", "file.link-refused"
# data:in/own leads to a file in the same folder, and data:in/foreign to data:payroll/may.
NARROW = ("enqueue:file", "read:file", "write-file:data:in/*")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    folder = tmp_path_factory.mktemp("links")
    for name, text in ("in/a", "own"), ("payroll/may", "secret"):
        (file := folder / "data" / name).parent.mkdir(parents=True)
        file.write_text(text)
    for name, target in ("own", "a"), ("foreign", "../payroll/may"), ("folder", "../payroll"), ("missing", "../payroll/june"):
        (folder / "data/in" / name).symlink_to(target)
    with private_servers(folder, GAIA_FILE_ROOTS=f"data={folder}/data", GAIA_WORKER_SUBSYSTEMS="file") as servers:
        (own := folder / "rig").mkdir()
        rig = Rig(servers, own)
        try:
            rig.processes.start([servers.program, "worker"], servers.environment)
            assert outcome(rig, post(Client(servers.url, servers.token), "data:in/a")) == "own"
            yield rig
        finally:
            rig.processes.kill()


def client(rig: Rig, *grants: str) -> Client:
    return Client(rig.servers.url, "").having(rig, *grants)


def job(path: str, **more: object) -> dict[str, Any]:
    return {"type": READ, "key": secrets.token_hex(6), "payload": {"path": path}} | more


def post(sender: Client, path: str, **more: object) -> str:
    return str(sender.ok("POST", "/v1/jobs", job(path, **more))["key"])


def outcome(rig: Rig, key: str) -> str:
    """The text that the job has read, or the code of its last error."""
    state, _, codes = ended(handle := rig.fleet.handle(f"file/{key}"))
    return str(record(handle)["output"].get("content")) if state == "succeeded" else codes[-1]


def by_token(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    return post(client(rig, *grants), path)


def delayed(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    return post(client(rig, *grants), path, delay_ms=1)


def by_role(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    """The role inherits `enqueue:` from another one, which the job names as its producer."""
    role, key = f"r{secrets.token_hex(6)}", secrets.token_hex(6)
    with psycopg.connect(rig.servers.database_url, autocommit=True) as connection:
        connection.execute(f"create role {role}_group; create role {role} in role {role}_group".encode())
        try:
            connection.execute(f"grant usage on schema gaia to {role}; grant execute on function gaia.enqueue to {role}".encode())
            rig.sql("select gaia.set_grants(%s, %s)", f"{role}_group", grants[0])
            rig.sql("select gaia.set_grants(%s, variadic %s::text[])", role, list(grants[1:]))
            connection.execute(f"set role {role}".encode())
            connection.execute("select gaia.enqueue(%s, %s, %s)", [READ, json.dumps({"path": path}), key])
            outcome(rig, key)
        finally:
            connection.execute(f"reset role; drop owned by {role}; drop role {role}, {role}_group".encode())
    return key


def as_child(rig: Rig, grants: tuple[str, ...], path: str, calls: bool = False) -> str:
    """The parent comes from a trusted sender, so only the worker's token limits the child."""
    name = f"a{secrets.token_hex(4)}"
    worker, child = Worker(client(rig, f"work:{rig.subsystem}", *grants), f"{rig.subsystem}.{name}.v1"), job(path)
    rig.send(name, key=name)
    claimed = worker.claim()
    answer = worker.ask("step", claimed, name="s", action="call", job=child) if calls else None
    answer = answer or worker.ask("enqueue", claimed, jobs=[child])
    assert answer.status == 200, answer
    worker.report("suspend" if calls else "complete", claimed)
    return str(child["key"])


def as_call(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    return as_child(rig, grants, path, calls=True)


def by_schedule(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    name = post(client(rig, "operate", *grants), path, cron={"every": "@yearly"})
    rig.fixture("set_time('next tick', date_trunc('year', now(), 'UTC'), array[%s])", name)
    return str(until(lambda: rig.sql("select key from gaia.job where producer = %s", f"cron {name}"))[0][0])


def by_running_a_schedule(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    name = post(Client(rig.servers.url, rig.servers.token), path, cron={"every": "@yearly"})
    return str(client(rig, "operate", *grants).ok("POST", f"/v1/schedules/{name}/run", {})["key"])


def by_retry(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    key = post(Client(rig.servers.url, rig.servers.token), "data:in/none")
    assert outcome(rig, key) == "file.not-found"
    client(rig, "operate", *grants).ok("POST", f"/v1/jobs/file/{key}/retry", {"patch": {"path": path}})
    return key


def by_bulk_retry(rig: Rig, grants: tuple[str, ...], path: str) -> str:
    key = post(Client(rig.servers.url, rig.servers.token), "data:in")
    assert outcome(rig, key) == "file.is-directory"
    ((cause,),) = until(lambda: rig.sql("select cause from gaia.discarded_job where key = %s", key))
    sender = client(rig, "operate", *grants)
    body = {"verb": "retry", "filter": {"cause": cause}, "patch": {"path": path}}
    sender.ok("POST", f"/v1/bulk-actions/{sender.ok('POST', '/v1/bulk-actions', body)['id']}/start", {})
    until(lambda: record(rig.fleet.handle(f"file/{key}"))["payload"]["path"] == path)
    return key


Entrance = Callable[[Rig, tuple[str, ...], str], str]
LONG = [delayed, as_call, by_running_a_schedule, by_retry, by_bulk_retry]


@pytest.mark.parametrize(
    "send", [by_token, by_role, as_child, by_schedule, *(pytest.param(one, marks=pytest.mark.long) for one in LONG)]
)
def test_the_sender_needs_the_grant_for_the_target(site: Rig, send: Entrance) -> None:
    assert outcome(site, send(site, NARROW, "data:in/foreign")) == REFUSED
    assert outcome(site, send(site, (*NARROW, "read-file:data:payroll"), "data:in/foreign")) == "secret"


def test_each_kind_of_link_is_checked(site: Rig) -> None:
    sender = client(site, *NARROW)
    keys = [post(sender, f"data:in/{name}") for name in ("own", "folder/may", "missing", "folder/june")]
    # A refusal does not tell whether the target exists.
    assert [outcome(site, key) for key in keys] == ["own", REFUSED, REFUSED, REFUSED]
    assert "lacks the grant read-file:data:payroll/may" in json.dumps(record(site.fleet.handle(f"file/{keys[1]}"))["errors"])
    assert outcome(site, post(Client(site.servers.url, site.servers.token), "data:in/foreign")) == "secret"
    site.gaia("enqueue", "--type", READ, "--key", "amqp", "--payload", '{"path": "data:in/foreign"}')
    assert outcome(site, "amqp") == "secret"


def test_a_grant_to_read_the_target_does_not_allow_writing_it(site: Rig) -> None:
    sender = client(site, *NARROW, "read-file:data:payroll")
    for path in "data:in/foreign", "data:in/folder/new":
        key = post(sender, path, type="file.write.v1", payload={"path": path, "content": "forged"})
        assert outcome(site, key) == REFUSED
        answer = sender.send("PUT", f"/v1/files/{path}", "forged")
        assert answer.status == 403 and answer.json["grant"].startswith("write-file:data:payroll/"), answer
    assert sender.send("GET", "/v1/files/data:in/foreign").text == "secret"
    assert client(site, *NARROW).send("GET", "/v1/files/data:in/foreign").json["grant"] == "read-file:data:payroll/may"
    assert [file.name for file in Path(site.folder.parent, "data/payroll").iterdir()] == ["may"]


def test_the_jobs_of_a_removed_token_follow_no_link(site: Rig) -> None:
    sender = Client(site.servers.url, site.gaia("token", "add", "gone", *(f"--grant={grant}" for grant in NARROW)).strip())
    keys = [post(sender, f"data:in/{name}", delay_ms=3_600_000) for name in ("a", "own")]
    site.gaia("token", "remove", "gone")
    for key in keys:
        site.gaia("job", "run-now", f"file/{key}")
    assert [outcome(site, key) for key in keys] == ["own", REFUSED]


def test_a_grant_for_a_folder_covers_all_that_is_under_it(site: Rig) -> None:
    """Tokens and database roles have their own code for this rule, so we ask both."""
    # Whether each pattern lets a job read, and write, the whole folder data:in/x.
    patterns = {
        "data:*": (True, True),
        "data:in": (True, True),
        "data:in/x": (True, True),
        "data:in/x*": (True, True),
        "data:in/x/*": (True, False),
        "data:in/x/a*": (False, False),
        "data:in/x/a": (False, False),
        "data:in/xy": (False, False),
        "data:i": (False, False),
    }
    for pattern, expected in patterns.items():
        sender = client(site, "enqueue:file", held := f"write-file:{pattern}")
        for allowed, kind, type in zip(expected, ("read-file", "write-file"), ("file.list.v1", "file.delete.v1"), strict=True):
            for path in ("data:in/x", "data:in/x/", "data:in/x/.", *(["data:in/x/b/c"] if allowed else [])):
                answer = sender.send("POST", "/v1/jobs", job(path, type=type, delay_ms=3_600_000))
                assert answer.status == (202 if allowed else 403), (held, type, path)
                assert site.sql("select gaia.grant_covers(%s, %s, %s)", held, kind, path) == [(allowed,)], (held, kind, path)
