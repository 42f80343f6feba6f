"""Two different jobs are never taken for one, and the ledger knows a job as soon as its sender has the answer."""

import json
import os
import subprocess
import uuid
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
import urllib3
from rig import PATIENCE, Rig, until
from wire import Client, Worker

NOOP = "gaia.noop.v1"
ACME = {"subject": "ann", "headers": {"tenant": "acme", "X-Request-Id": "1"}}
REPEATS = [ACME, ACME | {"headers": {"tenant": "acme", "request_id": "2", "traceparent": "t"}}]
OTHERS = [ACME | {"subject": "bob"}, {"headers": ACME["headers"]}, ACME | {"headers": {"tenant": "evil"}}, {"subject": "ann"}]


@pytest.fixture
def admin(rig: Rig) -> Client:
    return Client(rig.servers.url, rig.servers.token)


def job(type: str, key: str, **members: Any) -> dict[str, Any]:
    return {"type": type, "key": key, "payload": {}} | members


def post(client: Client, body: object) -> int:
    return client.send("POST", "/v1/jobs", body).status


def by_sql(rig: Rig, document: dict[str, Any]) -> str:
    try:
        return rig.sql("select gaia.enqueue_json(%s)", json.dumps(document))[0][0]
    except psycopg.errors.UniqueViolation:
        return "conflict"


def manage(rig: Rig, method: str, path: str, body: object = None) -> Any:
    broker = urlsplit(rig.servers.environment["GAIA_AMQP_URL"])
    url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path.format(host=broker.path[1:])}"
    headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
    response = urllib3.request(method, url, json=body, headers=headers, timeout=PATIENCE)
    assert response.status < 300, response.data
    return response.json() if response.data else None


def take(rig: Rig, queue: str, mode: str = "ack_requeue_false") -> list[Any]:
    return manage(rig, "POST", f"queues/{{host}}/{queue}/get", {"count": 99, "ackmode": mode, "encoding": "auto"})


def by_amqp(rig: Rig, document: dict[str, Any]) -> str:
    """Publishes a plain message, and returns the outcome in its reply, or the code of its error."""
    manage(rig, "PUT", f"queues/{{host}}/{(queue := uuid.uuid4().hex)}", {"durable": True})
    headers = {f"x-gaia-{name}": document[name] for name in ("subject", "headers") if name in document}
    properties = {"type": document["type"], "message_id": document["key"], "reply_to": queue, "headers": headers}
    body = json.dumps(document["payload"])
    message = {"properties": properties, "routing_key": document["type"], "payload": body, "payload_encoding": "string"}
    assert manage(rig, "POST", "exchanges/{host}/gaia.jobs/publish", message)["routed"]
    event = json.loads(until(lambda: take(rig, queue))[0]["payload"])
    return event["data"]["error"]["code"] if event["data"].get("error") else event["type"].rpartition(".")[2]


def swift_worker(rig: Rig) -> None:
    rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | {"GAIA_WORKER_SUBSYSTEMS": "gaia"})


def register(admin: Client, *types: dict[str, Any]) -> None:
    admin.ok("POST", "/v1/workers", {"name": uuid.uuid4().hex, "host": "h", "slots": 1, "types": types})


@pytest.mark.parametrize("is_pulled", [False, True])
def test_another_subject_or_header_is_a_conflict_at_every_entrance(rig: Rig, admin: Client, is_pulled: bool) -> None:
    type, key = f"{rig.subsystem}.a.v1" if is_pulled else NOOP, rig.subsystem
    assert post(admin, job(type, key, **ACME)) == 202
    if is_pulled:
        worker = Worker(admin, type)
        worker.report("complete", worker.claim(), output={})
    else:
        swift_worker(rig)
    place = f"/v1/jobs/{type.partition('.')[0]}/{key}"
    assert admin.ok("GET", f"{place}?wait={PATIENCE // 2}")["state"] == "succeeded"
    for is_removed in False, True:
        if is_removed:
            rig.sql("select gaia.remove_details(%s, array[%s])", type.partition(".")[0], key)
            assert not admin.ok("GET", place).get("headers")
            assert "acme" not in rig.sql("select job::text from gaia.job where key = %s", key)[0][0]
        for cases, answers in (OTHERS, (409, 409, "conflict", "conflict")), (REPEATS, (200, 200, "duplicate", "succeeded")):
            for document in (job(type, key, **case) for case in cases):
                delayed = document | {"delay_ms": 1}
                assert (post(admin, document), post(admin, delayed), by_sql(rig, document), by_amqp(rig, document)) == answers


@pytest.mark.parametrize("is_pulled", [False, True])
def test_a_message_for_another_tenant_does_not_claim_the_stored_job(rig: Rig, admin: Client, is_pulled: bool) -> None:
    type = f"{rig.subsystem}.a.v1" if is_pulled else NOOP
    rig.fixture("add_job(%s, 'queued', type => %s, subsystem => %s)", rig.subsystem, type, type.split(".")[0])
    if not is_pulled:
        swift_worker(rig)
    assert by_amqp(rig, job(type, rig.subsystem, headers={"tenant": "evil"})) == "conflict"


def test_a_type_names_more_free_headers(rig: Rig, admin: Client) -> None:
    @rig.fleet.job(free_headers=["sent-at"])
    def report() -> None: ...

    ((type, definition),) = rig.fleet.definitions.items()
    register(admin, definition.description)
    jobs = [job(type, "k", headers={"sent-at": at, "tenant": tenant}) for at, tenant in ("1a", "2a", "1b")]
    answer = admin.ok("POST", "/v1/jobs", {"jobs": jobs})
    assert [line["status"] for line in answer["jobs"]] == ["queued", "duplicate", "conflict"]
    assert [by_sql(rig, one) for one in jobs] == ["duplicate", "duplicate", "conflict"]


def test_parents_with_other_subjects_share_a_child_unless_they_name_another_party(rig: Rig, admin: Client) -> None:
    type = f"{rig.subsystem}.a.v1"
    worker, parents = Worker(admin, type), []
    for subject in "ann", "bob":
        post(admin, job(type, subject, subject=subject))
        parents.append(worker.claim())

    def enqueue(parent: int, key: str, **members: Any) -> bool:
        return worker.ask("enqueue", parents[parent], jobs=[job(type, key, **members)]).status == 200

    assert [enqueue(0, "rates"), enqueue(1, "rates")] == [True, True]
    assert [enqueue(1, "rates", subject="bob"), enqueue(1, "rates", headers={"tenant": "b"})] == [False, False]
    assert [enqueue(0, "own", subject="eve"), enqueue(1, "own", subject="eve"), enqueue(1, "own")] == [True, True, False]
    assert not enqueue(1, "ann")


def test_a_debounced_job_does_not_replace_that_of_another_tenant(rig: Rig, admin: Client) -> None:
    worker = Worker(admin, type := f"{rig.subsystem}.a.v1")
    tenants = {"a1": "a", "a2": "a", "b1": "b"}
    jobs = [job(type, key, group="g", debounce_ms=1, headers={"tenant": tenant}) for key, tenant in tenants.items()]
    assert post(admin, {"jobs": jobs}) == 202
    for key in "a2", "b1":
        claimed = worker.claim()
        assert claimed["key"] == key
        worker.report("complete", claimed, output={})


def test_the_second_payload_under_a_key_is_refused_while_the_first_waits_in_its_queue(rig: Rig, admin: Client) -> None:
    first, second = (job(NOOP, rig.subsystem, payload={"sleep_ms": number}) for number in (1, 2))
    assert [post(admin, first), post(admin, second), post(admin, first)] == [202, 409, 200]
    waiting = take(rig, "gaia.jobs.gaia", "ack_requeue_true")
    assert [json.loads(one["payload"]) for one in waiting if one["properties"]["message_id"] == rig.subsystem] == [
        first["payload"]
    ]


@pytest.mark.parametrize("way", ["http", "command"])
def test_a_run_goes_on_while_one_of_its_jobs_waits_in_a_queue(rig: Rig, admin: Client, way: str) -> None:
    worker, run = Worker(admin, type := f"{rig.subsystem}.a.v1"), rig.subsystem
    jobs = [job(type, "first", run=run), job(NOOP, run, run=run)]
    if way == "http":
        assert post(admin, {"jobs": jobs}) == 202
    else:
        lines = "\n".join(map(json.dumps, jobs))
        subprocess.run(
            [rig.servers.program, "enqueue", "--file", "-"], input=lines, text=True, env=rig.servers.environment, check=True
        )
    worker.report("complete", worker.claim(), output={})
    assert admin.ok("GET", f"/v1/runs/{run}")["run"]["state"] == "running"
    swift_worker(rig)
    until(lambda: admin.ok("GET", f"/v1/runs/{run}")["run"]["state"] == "succeeded")


@pytest.mark.parametrize("more", [[], ["write-file:*"]])
def test_a_token_without_read_cannot_test_guesses(rig: Rig, admin: Client, more: list[str]) -> None:
    type, own = f"{rig.subsystem}.a.v1", f"{rig.subsystem}-own"
    rig.gaia("subsystem", "add", own, "--pull")
    spy = admin.having(rig, f"enqueue:{rig.subsystem}", f"work:{own}", *more)
    right, wrong = (job(type, "theirs", payload={"pin": pin}) for pin in (1, 2))
    assert by_sql(rig, right | {"key": "sql"}) == "scheduled" and post(admin, right | {"delay_ms": 1}) == 202
    for key in "theirs", "sql":
        answers = [spy.send("POST", "/v1/jobs", guess | {"key": key}) for guess in (right, wrong)]
        assert answers[0] == answers[1] and answers[0].status == 409
    assert [post(spy, guess | {"key": "mine"}) for guess in (right, right, wrong)] == [202, 200, 409]
    assert post(admin.having(rig, f"enqueue:{type}", f"read:{type}"), right) == 200

    worker = Worker(spy, f"{own}.parent.v1")
    assert post(admin, job(f"{own}.parent.v1", rig.subsystem)) == 202
    parent = worker.claim()
    answers = [worker.ask("enqueue", parent, jobs=[guess]) for guess in (right, wrong)]
    assert answers[0] == answers[1] and answers[0].status >= 400
    assert [worker.ask("enqueue", parent, jobs=[right | {"key": "child"}]).status for _ in range(2)] == [200, 200]
    worker.report("complete", parent, output={})


def test_a_token_for_one_type_cannot_take_the_key_of_another(rig: Rig, admin: Client) -> None:
    mail, pay = (f"{rig.subsystem}.{name}.v1" for name in ("mail", "pay"))
    register(admin, {"name": mail}, {"name": pay})
    mailer = admin.having(rig, f"enqueue:{mail}")
    refusal = mailer.send("POST", "/v1/jobs", job(mail, "order-7"))
    assert refusal.status == 403 and f"use the key '{mail}/order-7'" in refusal.text
    assert post(admin, job(pay, "order-7")) == 202
    assert [post(mailer, job(mail, key)) for key in (f"{mail}/order-7", f"{mail}/order-7", uuid.uuid4().hex)] == [202, 200, 202]
    assert post(admin.having(rig, f"enqueue:{mail}", f"enqueue:{pay}"), job(mail, "order-8")) == 202

    rig.gaia("subsystem", "add", own := f"{rig.subsystem}-own", "--pull")
    worker = Worker(admin.having(rig, f"work:{own}", f"enqueue:{mail}"), f"{own}.parent.v1")
    assert post(admin, job(f"{own}.parent.v1", "order-9")) == 202
    parent, keys = worker.claim(), ("order-9", "order-9/0", f"{own}/order-9/0")
    assert [worker.ask("enqueue", parent, jobs=[job(mail, key)]).status for key in keys] == [403, 403, 200]


@pytest.mark.parametrize("subject", ["acme", "eve"])
def test_a_child_with_a_named_subject_is_not_shared_when_its_parent_is_gone(rig: Rig, admin: Client, subject: str) -> None:
    worker = Worker(admin, type := f"{rig.subsystem}.a.v1")
    register(admin, {"name": (child := f"{rig.subsystem}.child.v1")})
    post(admin, job(type, rig.subsystem, subject=subject))
    parent = worker.claim()
    assert worker.ask("enqueue", parent, jobs=[job(child, "named", subject="acme"), job(child, "shared")]).status == 200
    worker.report("complete", parent, output={})
    rig.fixture("lose_jobs(array[%s])", rig.subsystem)
    post(admin, job(type, "second", subject="globex"))
    parent = worker.claim()
    assert [worker.ask("enqueue", parent, jobs=[job(child, key)]).status == 200 for key in ("named", "shared")] == [False, True]


class Calls:
    """Callers and their children, which the test runs by hand."""

    def __init__(self, rig: Rig, admin: Client) -> None:
        self.rig, self.admin, self.type, self.child = rig, admin, f"{rig.subsystem}.a.v1", f"{rig.subsystem}.child.v1"
        self.callers, self.children = Worker(admin, self.type), Worker(admin, self.child)

    def call(self, caller: Any, key: str, **members: Any) -> Any:
        return self.callers.ask("step", caller, name="c", action="call", job=job(self.child, key) | members)

    def begin(self, key: str, child: str, **members: Any) -> Any:
        post(self.admin, job(self.type, key))
        caller = self.callers.claim()
        assert self.call(caller, child, **members).json["state"] == "waiting"
        return caller

    def correct(self, caller: Any) -> Any:
        self.callers.report("fail", caller, kind="permanent", code="wrong", message="wrong")
        until(lambda: self.admin.ok("GET", f"/v1/jobs/{caller['id']}")["state"] == "discarded")
        self.rig.gaia("job", "retry", caller["id"], "--payload", '{"tenant": "b"}', "--yes")
        return self.callers.claim()


def test_a_corrected_call_gives_its_failed_child_the_new_subject_and_headers(rig: Rig, admin: Client) -> None:
    calls = Calls(rig, admin)
    caller = calls.correct(calls.begin("k", "kid", subject="a", headers={"tenant": "a"}))
    assert calls.call(caller, "kid", subject="b", headers={"tenant": "b"}, payload={"n": 2}).json["state"] == "waiting"
    child = calls.children.claim()
    assert (child["subject"], child["headers"], child["payload"]) == ("b", {"tenant": "b"}, {"n": 2})


def test_a_corrected_call_does_not_get_the_result_of_another_job(rig: Rig, admin: Client) -> None:
    calls = Calls(rig, admin)
    register(admin, {"name": (other := f"{rig.subsystem}.other.v1")})
    calls.begin("neighbour", "theirs", payload={"n": 1})
    calls.children.report("complete", calls.children.claim(), output="theirs")
    caller = calls.correct(calls.begin("k", "kid"))
    for answer in calls.call(caller, "theirs", payload={"n": 2}), calls.call(caller, "kid", type=other):
        assert "belongs to another job" in answer.text


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_repeat_matches_a_sorted_payload_of_which_only_the_hash_is_left(rig: Rig, admin: Client, is_removed: bool) -> None:
    type = f"{rig.subsystem}.a.v1"
    # As release 0.1.0 has left the job of a deleted memory.
    rig.fixture("add_job('k', 'succeeded', %s, %s, '{}', sha256(%s), output => '1')", rig.subsystem, type, b'{"a":1,"z":2}')
    if is_removed:
        rig.sql("select gaia.remove_details(%s, '{k}')", rig.subsystem)
    same, other = (job(type, "k", payload={"z": 2, "a": number}) for number in (1, 3))
    assert (post(admin, same), post(admin, other), by_amqp(rig, same)) == (200, 409, "succeeded")
