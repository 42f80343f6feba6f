"""Converts the database of commit cd6d4786, which calls itself 0.1.0. test_dumps.py compares its catalog and its jobs' ends.

The tests first bring it into further states. Where they can, they use the functions that the dump has.
"""

import hashlib
import secrets
from collections.abc import Iterator

import psycopg
import pytest
from rig import ended, private_database, private_servers, private_urls, until
from wire import Client, Worker

from moved import rows_with_moved_facts, unlisted
from refusals import refusal, refusals_of_all_programs
from release import PRERELEASE, THIS, catalog, lost_values, migrate, pg_dump, psql, rows
from scenario import Scenario

TOKENS = {
    "producer": ["enqueue:shop"],
    "reader": ["enqueue:file.read.v1"],
    "writer": ["enqueue:file"],
    "worker": ["work:shop"],
    "viewer": ["view"],
}
# One job has only been cancelled. The other has also recorded its refund, the way its handler did then.
UNDOING = """
    select gaia.cancel('shop', 'sleeping', 'too late'), gaia.cancel('shop', 'group-1', 'too late');
    update gaia.job set state = 'running', token = token + 1, waits_for = null, not_before = null where key = 'group-1';
    select gaia.write_step('shop', key, token, 'record', 'refund', '"refund"', 0, false) from gaia.job where key = 'group-1';"""
CANCEL_REQUEST = "01a2d927-33c8-7062-9695-3822d137739a"
NOTICE = """
    update gaia.worker set state = 'live', gone_at = null, lease_until = now() + interval '1 hour', reported_at = now(),
        load = '{"api": {"name": "api", "busy": 0, "slots": 1, "waiting": 0, "notices": ["an old notice"]}}'
    where mode = 'push';"""
DROPPING = "delete from gaia.discarded_job where key = 'discarded';"


def add_token(name: str, grants: list[str]) -> str:
    return f"""
        insert into gaia.token (name, principal, grants) values ('{name}', 'token:{name}:0', '{{{",".join(grants)}}}');
        insert into gaia.token_secret (hash, token_id)
        select '{hashlib.sha256(secret_of(name).encode()).hexdigest()}', id from gaia.token where name = '{name}';"""


def secret_of(name: str) -> str:
    return PRERELEASE.facts["token"][:-8] + name[:8].ljust(8, "0")


def prepare(url: str) -> None:
    PRERELEASE.restore(url)
    psql(url, UNDOING + NOTICE + DROPPING + "".join(add_token(name, grants) for name, grants in TOKENS.items()))


@pytest.fixture(scope="module")
def template() -> Iterator[str]:
    with private_database() as url:
        PRERELEASE.load(url)
        yield url.rpartition("/")[2]


@pytest.fixture
def url(template: str) -> Iterator[str]:
    with private_database(template) as url:
        yield url


@pytest.fixture(scope="module")
def scenario(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    """One more job is cancelled before any handler has declared an undo."""
    folder = tmp_path_factory.mktemp("prerelease")
    with private_servers(folder, prepare) as servers:
        scenario = Scenario(servers, folder / "scenario", PRERELEASE.facts["token"])
        try:
            scenario.effects.touch()
            scenario.fleet.handle("shop/calling").cancel()
            scenario.python_worker()
            yield scenario
        finally:
            scenario.processes.kill()


def effects(scenario: Scenario, key: str) -> list[str]:
    return [line.split()[1] for line in scenario.effects.read_text().splitlines() if line.split()[0] == key]


def test_no_value_is_lost(url: str) -> None:
    before = rows(url)
    migrate(THIS, url)
    after = rows_with_moved_facts(url)
    assert unlisted(url) == []
    assert {place for place in lost_values(before, after) if not place.startswith("gaia.job_type.")} == {
        "gaia.backlog_clock.picks_left",
        "gaia.bulk_action.filter",
        "gaia.job.kept_as",
        "gaia.job.kept_from",
        "gaia.job.reviews",
        "gaia.migration.signatures",
        "gaia.request.id",
        "gaia.step.steps_before",
        "gaia.subsystem.mode",
    }
    assert {row["id"] for row in after["gaia.request"]} == {
        hashlib.sha256(row["id"].encode()).hexdigest() for row in before["gaia.request"]
    }
    (child,) = [job for job in after["gaia.job"] if job["is_child"]]
    assert (child["parent_subsystem"], child["parent_key"]) == ("shop", "calling")


@pytest.mark.parametrize("key", ["sleeping", "calling", "call/shop/calling/child"])
def test_a_job_that_is_cancelled_before_its_first_replay_is_undone(scenario: Scenario, key: str) -> None:
    assert ended(scenario.fleet.handle(f"shop/{key}"))[0] == "cancelled"
    assert effects(scenario, key) == ["refund"]


def test_a_job_that_has_begun_to_undo_waits_for_an_operator_and_does_not_refund_twice(scenario: Scenario) -> None:
    job = scenario.fleet.handle("shop/group-1")
    state, _, codes = ended(job)
    assert (state, codes[-1]) == ("indeterminate", "undo.missed")
    scenario.gaia("job", "resolve", "shop/group-1", "--step", "undo:charge", "--as", "succeeded")
    until(lambda: (job.record() or {})["state"] == "cancelled")
    assert effects(scenario, "group-1") == []


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("worker list", "somewhere"),
        ("cron list", "yearly"),
        ("token list", "run:*"),
        ("job steps shop/signal", "approved"),
        ("run show may", "shop/after"),
        ("lock list", "a service"),
        ("route list", "/api/chat"),
        ("usability class list", "7b"),
    ],
)
def test_commands_read_what_it_has(scenario: Scenario, command: str, text: str) -> None:
    assert text in scenario.gaia(*command.split(), "--json")


def test_a_dropped_job_stays_dropped(scenario: Scenario) -> None:
    assert "shop/discarded" not in scenario.gaia("job", "list", "--state", "discarded", "--json")


def test_a_repeated_request_gets_its_first_answer(scenario: Scenario) -> None:
    client = Client(scenario.servers.url, scenario.token)
    answer = client.send("DELETE", "/v1/jobs/shop/cancelled", id=CANCEL_REQUEST)
    assert (answer.status, answer.json.get("outcome")) == (200, "cancelled")
    assert client.send("DELETE", "/v1/jobs/shop/cancelled").json.get("outcome") != "cancelled"


def test_tokens_can_do_what_they_could_and_no_more(scenario: Scenario) -> None:
    clients = {name: Client(scenario.servers.url, secret_of(name)) for name in TOKENS}

    def is_allowed(name: str, job_type: str, payload: object, **options: str) -> bool:
        job = {"type": job_type, "key": f"other/{secrets.token_hex(4)}", "payload": payload, "delay_ms": 10**9} | options
        status = clients[name].send("POST", "/v1/jobs", job).status
        assert status != 401
        return status != 403

    assert is_allowed("producer", "shop.plain.v1", {}, run="nightly", group="one")
    assert is_allowed("reader", "file.read.v1", {"path": "data:a"})
    assert is_allowed("writer", "file.write.v1", {"path": "data:a", "text": "a"})
    assert not is_allowed("viewer", "shop.plain.v1", {})
    assert clients["viewer"].send("GET", "/v1/jobs?limit=1").status == 200
    for name in ("producer", "reader", "worker", "viewer"):
        assert clients[name].send("PUT", "/v1/files/data%3Aa", "a").status == 403
    worker = Worker(clients["worker"], "shop.by-hand.v1")
    scenario.send("by-hand", "by-hand")
    assert worker.ask("lock", worker.claim(), name="door", use=1).status == 200


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("update gaia.migration set functions_hash = 1 where name = 'engine'", "its table gaia."),
        ("update gaia.migration set functions_hash = 1 where name = 'memory'", "the schema 'memory' calls itself 0.1.0"),
        ("alter table gaia.job add release text", "its table gaia.job is not"),
        ("alter table usability.rating drop comment", "its table usability.rating is not"),
        ("alter table gaia.migration drop oldest_release", "before commit cd6d4786"),
        ("create view public.my_jobs as select key from gaia.job", "view public.my_jobs"),
    ],
)
def test_a_database_that_cannot_be_converted_is_refused_and_unchanged(url: str, change: str, reason: str) -> None:
    psql(url, change)
    before = pg_dump(url)
    assert reason in refusal("migrate", url)
    assert pg_dump(url) == before


@pytest.mark.long
def test_it_is_not_converted_while_its_dispatcher_runs(url: str) -> None:
    with psycopg.connect(url, autocommit=True) as leader:
        leader.execute("select pg_advisory_lock(x'47414942'::integer, 1)")
        assert "stop all its workers" in refusal("migrate", url)


def test_a_failure_after_the_conversion_takes_it_back(url: str) -> None:
    psql(url, "create function gaia.key_hash(text, text) returns boolean language sql return true")
    before = pg_dump(url)
    assert "key_hash" in refusal("migrate", url)
    assert pg_dump(url) == before


@pytest.mark.long
def test_what_users_have_added_to_a_table_stays(url: str) -> None:
    additions = """
        create index my_index on gaia.job (producer);
        create table my_order (subsystem text, key text, foreign key (subsystem, key) references gaia.job (subsystem, key));
        create trigger my_trigger before update on gaia.step for each row execute function suppress_redundant_updates_trigger();
        grant select on gaia.job to pg_monitor;
        grant select (name) on gaia.cron to pg_monitor;
        create publication my_changes for table gaia.job (subsystem, key, state);"""
    psql(url, f"set client_min_messages = error; {additions}")
    migrate(THIS, url)
    with private_database() as new:
        migrate(THIS, new)
        psql(new, f"set client_min_messages = error; {additions}")
        assert catalog(url) == catalog(new)


def test_features_that_were_never_on_stay_absent(url: str) -> None:
    psql(
        url,
        """set client_min_messages = error;
        drop schema usability cascade;
        drop table gaia.memory_user, gaia.memory, gaia.memory_model, gaia.memory_pending, gaia.memory_vector,
            gaia.memory_job cascade;
        delete from gaia.migration where name in ('usability', 'memory')""",
    )
    migrate(THIS, url, GAIA_FEATURES_OFF="memory,usability")
    assert not [table for table in rows(url) if table.startswith(("usability.", "gaia.memory_model"))]


def test_other_programs_say_to_migrate_and_change_nothing() -> None:
    with private_urls() as (broker, url):
        PRERELEASE.load(url)
        before = pg_dump(url)
        for command, output in refusals_of_all_programs(broker, url).items():
            assert "gaia migrate" in output, command
        assert pg_dump(url) == before
