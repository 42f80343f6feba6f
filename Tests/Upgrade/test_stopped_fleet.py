"""The upgrade from release 0.1.0, which needs a stopped fleet. GAIA_TEST_UPGRADE_JOBS says how many jobs the ledger has."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
from rig import PATIENCE, ROOT, private_database, until

import ledger_sample
from full_scenario import full_scenario
from moved import JOBS, RETENTION_COLUMNS, rows_with_moved_facts, unlisted
from refusals import refusal
from release import LEDGERS, THIS, catalog, lost_values, migrate, pg_dump, psql, rows
from test_locks import TRANSACTIONS, WAITS, exists, roles, started, succeed
from test_rights import drop_roles

SAMPLE = LEDGERS["0.1.0"]
JOB_COUNT = int(os.environ.get("GAIA_TEST_UPGRADE_JOBS", "2000"))
# Every other copy has a time of its own. The others share that of their original, as the jobs of one claim do.
COPIES = """
    set local session_replication_role = replica;
    insert into gaia.job
    select copy.* from gaia.job, generate_series(1, {count} / (select count(*) from gaia.job)) number,
        jsonb_populate_record(job, jsonb_build_object(
            'subsystem', 'copy', 'key', concat(number, '/', job.subsystem, '/', job.key), 'run', job.run || '/' || number,
            'created_at', job.created_at - number % 2 * number * interval '1 ms')) copy"""
# Holds the migration when it has changed all tables, and no function yet.
TRAP = """
    create function public.trap() returns event_trigger language plpgsql as $$ begin perform pg_advisory_xact_lock(1); end $$;
    create event trigger trap on ddl_command_start when tag in ('CREATE FUNCTION') execute function public.trap()"""
# What the sample has in no row. Where we can, we use the functions of its release.
RARE_FACTS = """
    select gaia.enqueue('shop.plain.v1', '{}', 'timed', deadline => '1h', expires_at => now() + '1h', group_name => 'three',
        group_failure => 'skip');
    select gaia.enqueue('shop.plain.v1', '{}', 'many-' || number) from generate_series(1, 1001) number;
    select gaia.cancel('shop', 'not-sent');
    insert into gaia.waiter values ('shop', 'not-stored', 'replies', '');
    update gaia.job set is_replayed = true where key = 'late-cancel';
    update gaia.job set ends_as = 'discarded', ending_drops = true, ending_since = now() where key = 'calling';
    update gaia.cron
    set headers = '{"tenant": "acme"}', reply_to = 'replies', correlation_id = 'c', attempts_max = 3, expires_in = '1h',
        deadline = '2h', backoff = 'exponential 1s 10m', priority = 5, group_name = 'reports', group_skips = true,
        debounce = '1.5s', debounce_max = '1min'
    where name = 'yearly'"""
MY_ORDER = "create table public.my_order (owner text, id text, foreign key (owner, id) references gaia.job (subsystem, key))"
LIVE_WEB = "update gaia.worker set lease_until = now() + interval '1 hour' where mode = 'intake'"
LEASED_LEADER = "update gaia.leader set is_leased = true, renewed_at = now() + interval '1 hour'"


def sql(url: str, statement: str, *values: object) -> list[Any]:
    with psycopg.connect(url) as connection:
        return connection.execute(statement.encode(), values or None).fetchall()


@pytest.fixture(scope="module")
def template() -> Iterator[str]:
    with private_database() as url:
        SAMPLE.restore(url)
        yield url.rpartition("/")[2]


@pytest.fixture
def url(template: str) -> Iterator[str]:
    with private_database(template) as url:
        yield url


def digest(url: str, jobs: str, names: list[str]) -> Any:
    """The number of rows of a query for jobs as JSON, and a hash of these members of theirs."""
    values = ", ".join(f"whole -> '{name}'" for name in names)
    return sql(url, f"select count(*), sum(hashtext(array[{values}]::text)) from ({jobs} offset 0) job (whole)")[0]


class Upgrade:
    """Migrates the sample with many more jobs, while a producer publishes. The first migration is killed."""

    def __init__(self) -> None:
        self.broker, self.published = "", 0

    def run(self, url: str) -> None:
        self.broker = urlsplit(os.environ["GAIA_TEST_AMQP_URL"])._replace(path=urlsplit(url).path).geturl()
        subprocess.run([THIS, "topology", "apply"], env={"GAIA_AMQP_URL": self.broker}, check=True, timeout=PATIENCE)
        ledger_sample.restore(SAMPLE, url)
        psql(url, COPIES.format(count=JOB_COUNT))
        names = sorted(set(sql(url, "select to_jsonb(job) from gaia.job limit 1")[0][0]) - RETENTION_COLUMNS)
        before = digest(url, "select to_jsonb(job) from gaia.job", names)
        assert before[0] >= JOB_COUNT

        self.kill_migration(url)
        begin = time.monotonic()
        with started(url, THIS, "migrate") as migration:
            self.publish_until(lambda: migration.poll() is not None)
            print(f"gaia migrate took {time.monotonic() - begin:.1f} s for {before[0]} jobs")
            assert migration.returncode == 0, migration.communicate()[0]
        assert digest(url, JOBS, names) == before
        assert unlisted(url) == []
        # No worker serves the copies, so those that are unfinished would never end.
        psql(url, "delete from gaia.job where subsystem = 'copy'")

    def kill_migration(self, url: str) -> None:
        psql(url, TRAP)
        before = pg_dump(url, "--exclude-table-data=gaia.job")
        with psycopg.connect(url, autocommit=True) as holder:
            holder.execute("select pg_advisory_lock(1)")
            with started(url, THIS, "migrate") as migration:
                self.publish_until(lambda: exists(url, f"{WAITS} and wait_event = 'advisory'") or migration.poll() is not None)
                assert migration.poll() is None, migration.communicate()[0]
            until(lambda: not exists(url, TRANSACTIONS))
        assert pg_dump(url, "--exclude-table-data=gaia.job") == before
        psql(url, "drop event trigger trap; drop function public.trap")

    def publish_until(self, condition: Callable[[], bool]) -> None:
        with pika.BlockingConnection(pika.URLParameters(self.broker)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()

            def publish() -> bool:
                is_last = condition()
                properties = pika.BasicProperties(message_id=f"published-{self.published}", delivery_mode=2)
                channel.basic_publish("gaia.jobs", "gaia.noop.v1", "{}", properties, mandatory=True)
                self.published += 1
                return is_last

            until(publish)


@pytest.mark.timeout(3600)
def test_a_large_ledger_survives_a_killed_migration_and_its_jobs_end_as_they_would_have(tmp_path: Path) -> None:
    upgrade = Upgrade()
    with full_scenario(tmp_path, SAMPLE.facts["token"], upgrade.run) as scenario:
        found = scenario.finish()
        scenario.swift_worker()
        succeeded = "select from gaia.job where starts_with(key, 'published-') and state = 'succeeded'"
        until(lambda: len(scenario.sql(succeeded)) == upgrade.published)
    found["jobs"] = {job: end for job, end in found["jobs"].items() if not job.startswith("gaia/published-")}
    for part, expected in ledger_sample.expected_outcome(SAMPLE).items():
        assert found[part] == expected, part


def test_the_facts_that_the_sample_lacks_are_moved_too(url: str) -> None:
    psql(url, RARE_FACTS)
    before = {table: found for table, found in rows(url).items() if table in ("gaia.job", "gaia.cron")}
    # To compare each job with each other would take too long.
    before["gaia.job"] = [job for job in before["gaia.job"] if not job["key"].startswith("many-")]
    migrate(THIS, url)
    assert lost_values(before, rows_with_moved_facts(url)) == {f"gaia.job.{name}" for name in RETENTION_COLUMNS}
    assert unlisted(url) == []
    assert sql(url, "select bool_and(is_single) from gaia.job_batch where starts_with(keys[1], 'many-')") == [(True,)]
    assert sql(url, "select count(*) from gaia.job where not is_normalised") == [(1002,)]
    for key, reason in ("not-sent", "cancelled"), ("not-stored", "asked"), ("late", "awaited"):
        assert sql(url, "select reason from gaia.noted_key where hash = gaia.key_hash('shop', %s)", key) == [(reason,)]


@pytest.mark.parametrize(("details", "succeeded", "discarded"), [(1, 9, 9), (1, 1, 9), (9, 9, 1)])
def test_retention_removes_the_same_as_before(template: str, url: str, details: int, succeeded: int, discarded: int) -> None:
    """The jobs are five hours old, and the retention times are in hours."""
    times = [("details", details, succeeded), ("succeeded", succeeded, succeeded), ("discarded", discarded, discarded)]
    ageing = """
        update gaia.job set created_at = created_at - interval '5h', finished_at = finished_at - interval '5h',
            parent_created_at = parent_created_at - interval '5h', kept_from = kept_from - interval '5h';
        delete from gaia.pull_publication"""
    retain = """
        select gaia.retain(type, %s, %s * interval '1h', %s * interval '1h', '-infinity')
        from (select distinct type from gaia.job order by 1) types"""
    jobs = "select subsystem, key, details_removed from gaia.job order by 1, 2"
    with private_database(template) as old:
        for database in old, url:
            psql(database, ageing)
        migrate(THIS, url)
        before = sql(url, jobs)
        for database in old, url:
            # A job can move on to another time, which only the next round applies.
            for part in times * 2:
                sql(database, retain, *part)
        assert sql(url, jobs) == sql(old, jobs) != before


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (LIVE_WEB, "needs a stopped fleet, but 'web-somewhere"),
        (LEASED_LEADER, "needs a stopped fleet, but the dispatcher"),
        ("create view public.my_runs as select run from gaia.job", "gaia.job.run, but your view public.my_runs uses it"),
        ("create index my_index on gaia.job (priority)", "gaia.job.priority, but your index gaia.my_index uses it"),
        ("create publication my_changes for table gaia.job (subsystem, key, steps)", "publication my_changes"),
        ("create view public.my_tasks as select key from gaia.task_stage", "view public.my_tasks"),
    ],
    ids=["web", "leader", "view", "index", "publication", "view on a view"],
)
def test_a_migration_that_would_break_something_is_refused_and_changes_nothing(url: str, change: str, reason: str) -> None:
    psql(url, f"set client_min_messages = error; {change}")
    before = pg_dump(url)
    assert reason in refusal("migrate", url)
    assert pg_dump(url) == before


def test_it_is_refused_while_a_dispatcher_has_the_lock_of_the_leader(url: str) -> None:
    with psycopg.connect(url, autocommit=True) as leader:
        leader.execute("select pg_advisory_lock(x'47414942'::integer, 1)")
        assert "stop all Swift workers, dispatchers and web servers" in refusal("migrate", url)


@pytest.mark.long
def test_a_foreign_key_that_the_owner_cannot_set_again_is_refused(template: str) -> None:
    with contextlib.ExitStack() as afterwards, private_database(template) as url:
        afterwards.callback(drop_roles, urlsplit(url).path[1:])
        succeed(url, *roles(url))
        psql(url, MY_ORDER)
        assert "on table public.my_order; drop yours" in refusal("migrate", url)


def test_the_programs_of_the_first_release_are_shut_out(url: str) -> None:
    """They refuse to start if a row of their schemas needs a later release."""
    migrate(THIS, url)
    needed = sql(url, "select distinct on (name) oldest_release from gaia.migration order by name, id desc")
    assert set(needed) == {("0.2.0",)}


@pytest.mark.long
@pytest.mark.parametrize("version", [2, 9])
def test_a_database_that_a_development_build_has_begun_to_migrate_equals_a_new_one(url: str, version: int) -> None:
    for number in range(2, version + 1):
        (file,) = [file for group in ("Engine", "Capabilities") for file in ROOT.glob(f"Sources/{group}/**/migration-{number}-*")]
        record = f"select max(id) + 1, 'engine', 'gaia', {number}, '0.2.0', '0.1.0', null, '{{}}' from gaia.migration"
        psql(url, f"{file.read_text()} insert into gaia.migration {record}")
    migrate(THIS, url)
    with private_database() as new:
        migrate(THIS, new)
        assert catalog(url) == catalog(new)


@pytest.mark.long
def test_the_roles_get_their_rights_and_what_users_have_added_stays(template: str) -> None:
    additions = f"""
        set client_min_messages = error;
        create index my_index on gaia.job (producer);
        {MY_ORDER};
        alter table public.my_order owner to {{name}}_owner;
        alter table gaia.job replica identity using index job_pkey;
        create trigger my_trigger before update on gaia.job for each row execute function suppress_redundant_updates_trigger();
        create view public.my_jobs as select key, state from gaia.job;
        grant select on gaia.job to pg_monitor;
        grant execute on function gaia.enqueue, gaia.cancel to pg_monitor;
        create publication my_jobs for table gaia.job;
        create publication my_changes for all tables;"""
    catalogs = []
    for start in template, "template1":
        with contextlib.ExitStack() as afterwards, private_database(start) as url:
            afterwards.callback(drop_roles, name := urlsplit(url).path[1:])
            if start != template:
                migrate(THIS, url)
            succeed(url, *roles(url))
            psql(url, additions.format(name=name))
            migrate(THIS, url)
            # The privileges of an object are in the order in which they were granted.
            catalogs.append(sorted(line.replace(name, "") for line in catalog(url)))
    assert catalogs[0] == catalogs[1]
