"""A program refuses schemas and records of steps that it does not know, and names them."""

import json
import secrets
from collections.abc import Iterator
from typing import Any

import pytest
from rig import Servers, ended, private_database, private_servers, private_urls, until
from wire import Client, Worker

from refusals import refusal, refusals_of_all_programs
from release import THIS, Dump, migrate, pg_dump, psql
from scenario import Scenario

ADD_SCHEMA = "insert into gaia.migration values (100, 'invoices', 'gaia', 1, {release}, {oldest}, 0, '{{}}')"
OWN_RELEASE = "(select max(release) from gaia.migration)"
UNKNOWN = [("kind", "vote"), ("state", "paused"), ("undo", "on-success")]


@pytest.fixture(scope="module")
def template() -> Iterator[str]:
    with private_database() as url:
        migrate(THIS, url)
        yield url.rpartition("/")[2]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        pytest.param(
            "update gaia.migration set release = '999.1.0', oldest_release = '999.0.0'",
            "install 999.0.0 or later",
            marks=pytest.mark.long,
        ),
        ("update gaia.migration set version = 999 where name = 'engine'", "version 999 of the schema 'engine'"),
        (ADD_SCHEMA.format(release="'999.1.0'", oldest="'999.0.0'"), "the schema 'invoices'; install 999.0.0 or later"),
        pytest.param("drop table gaia.migration cascade", "does not say which version", marks=pytest.mark.long),
    ],
    ids=["release", "version", "schema", "no versions"],
)
def test_each_program_refuses_a_schema_and_changes_nothing(template: str, change: str, reason: str) -> None:
    with private_urls() as (broker, _), private_database(template) as url:
        psql(url, f"set client_min_messages = error; {change}")
        before = pg_dump(url)
        more = ("migrate", "migrate --revert-functions", "topology apply", "enqueue --type file.stat.v1 --payload {}")
        for command, output in refusals_of_all_programs(broker, url, *more).items():
            assert reason in output, command
        assert pg_dump(url) == before


def test_an_unknown_schema_is_refused_unless_a_newer_release_allows_this_one(template: str) -> None:
    with private_database(template) as url:
        psql(url, ADD_SCHEMA.format(release=OWN_RELEASE, oldest="'0.1.0'"))
        assert "does not know the schema 'invoices'" in refusal("migrate", url)
        psql(url, "update gaia.migration set release = '999.0.0' where name = 'invoices'")
        migrate(THIS, url)


def test_a_database_that_only_calls_itself_the_first_release_is_refused() -> None:
    with private_database() as url:
        Dump("0.1.0").load(url)
        psql(url, "alter table gaia.backlog_clock rename skip_at to picks_left")
        before = pg_dump(url)
        assert "its table gaia.backlog_clock is not that of the release" in refusal("migrate", url)
        assert pg_dump(url) == before


@pytest.fixture(scope="module")
def scenario(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    """Its table of steps is that of a later release."""
    folder = tmp_path_factory.mktemp("steps")
    with private_servers(folder) as servers:
        for member, _ in UNKNOWN:
            servers.connection.execute(f"alter table gaia.step drop constraint step_{member}_check".encode())
        scenario = Scenario(servers, folder / "scenario", servers.token)
        try:
            scenario.gaia("subsystem", "add", "shop", "--pull")
            scenario.gaia("limit", "set", "noop", "--rate", "1000")
            scenario.python_worker()
            scenario.swift_worker(GAIA_WORKER_SUBSYSTEMS="gaia")
            yield scenario
        finally:
            scenario.processes.kill()


@pytest.fixture
def newer_functions(scenario: Scenario) -> Iterator[None]:
    """The ledger of the later release knows its own records, and so hands the job to a worker."""
    ((original,),) = scenario.sql("select pg_get_functiondef('gaia.unknown_step'::regproc)")
    scenario.servers.connection.execute(
        "create or replace function gaia.unknown_step(the_subsystem text, the_key text) returns text language sql return null"
    )
    yield
    scenario.servers.connection.execute(original.encode())


def change_step(servers: Servers, key: str, name: str, member: str, value: str) -> list[Any]:
    """Returns the job's steps afterwards."""
    waiting = "select from gaia.job natural join gaia.job_steps where key = %s and state <> 'running' and steps > 0"
    until(lambda: servers.connection.execute(waiting, [key]).rowcount)
    servers.connection.execute(f"update gaia.step set {member} = %s where key = %s and name = %s".encode(), [value, key, name])
    return steps_of(servers, key)


def steps_of(servers: Servers, key: str) -> list[Any]:
    query = "select name, kind, state, undo, token from gaia.step where key = %s order by 1"
    return servers.connection.execute(query, [key]).fetchall()


def assert_stopped(scenario: Scenario, job: str, value: str, steps: list[Any]) -> None:
    handle = scenario.fleet.handle(job)
    state, _, codes = ended(handle)
    assert (state, codes[-1]) == ("indeterminate", "step.undecodable")
    assert f"'{value}'" in json.dumps((handle.record() or {})["errors"][-1])
    assert steps_of(scenario.servers, job.partition("/")[2]) == steps


@pytest.mark.parametrize(("member", "value"), UNKNOWN)
def test_the_ledger_hands_out_no_job_with_an_unknown_record(scenario: Scenario, member: str, value: str) -> None:
    key, worker = f"pull-{member}", Worker(Client(scenario.servers.url, scenario.token), "shop.by-hand.v1")
    scenario.send("by-hand", key)
    job = worker.claim()
    assert worker.ask("step", job, action="record", name="charge", output=1).status == 200
    assert worker.ask("step", job, action="sleep", name="rest", for_ms=10**9).status == 200
    worker.report("suspend", job)
    steps = change_step(scenario.servers, key, "charge", member, value)
    scenario.http("POST", f"/v1/jobs/shop/{key}/run-now", {"wake": True})

    def is_stopped() -> bool:
        request = {"epoch": worker.epoch, "request": secrets.token_hex(4)}
        assert worker.client.ok("POST", worker.path + "claim?wait=1", request)["jobs"] == []
        return (scenario.fleet.handle(f"shop/{key}").record() or {})["state"] == "indeterminate"

    until(is_stopped)
    assert_stopped(scenario, f"shop/{key}", value, steps)


def test_a_wait_of_an_unknown_kind_does_not_end_as_a_sleep(scenario: Scenario) -> None:
    scenario.send("order", "voting", {"signal": True})
    steps = change_step(scenario.servers, "voting", "approved", "kind", "vote")
    change_step(scenario.servers, "voting", "approved", "until", "2000-01-01")
    scenario.fleet.handle("shop/voting").signal("other")
    until(lambda: not scenario.sql("select from gaia.wake"))
    assert_stopped(scenario, "shop/voting", "vote", steps)


@pytest.mark.usefixtures("newer_functions")
@pytest.mark.parametrize(("member", "value"), UNKNOWN)
def test_a_python_worker_runs_no_job_with_an_unknown_record(scenario: Scenario, member: str, value: str) -> None:
    scenario.send("order", key := f"python-{member}", {"sleep": True})
    steps = change_step(scenario.servers, key, "charge", member, value)
    scenario.gaia("job", "wake", f"shop/{key}")
    assert_stopped(scenario, f"shop/{key}", value, steps)
    assert scenario.effects.read_text().count(f"{key} ") == 1


@pytest.mark.usefixtures("newer_functions")
@pytest.mark.parametrize(("member", "value"), UNKNOWN)
def test_a_swift_worker_runs_no_job_with_an_unknown_record(scenario: Scenario, member: str, value: str) -> None:
    scenario.gaia("limit", "close", "noop", "--for", "1h")
    scenario.fleet.type("gaia.noop.v1").using(key=(key := f"swift-{member}")).send(steps=2, limit="noop")
    steps = change_step(scenario.servers, key, "step-0", member, value)
    scenario.gaia("limit", "open", "noop")
    assert_stopped(scenario, f"gaia/{key}", value, steps)
