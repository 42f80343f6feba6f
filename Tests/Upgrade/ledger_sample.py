"""Writes the sample of the database with the program in GAIA_TEST_BINARY, and notes what that program does with it."""

import json
import tempfile
from pathlib import Path
from typing import Any

import psycopg

import answers
from full_scenario import full_scenario
from identities import lock_classes
from release import THIS, Dump, anonymous, current_columns, pg_dump

QUICK_RETENTION = "trip.brief.v1 succeeded=1m,trip.forgetful.v1 details=1m"


def finish(dump: Dump, folder: Path) -> dict[str, Any]:
    def restore(url: str) -> None:
        shift = dump.restore(url)
        # The keys that a handler generates depend on when its job was created.
        with psycopg.connect(url) as connection:
            connection.execute("set local session_replication_role = replica")
            for time, name in ("created_at", "key"), ("parent_created_at", "parent_key"):
                connection.execute(f"update gaia.job set {time} = {time} - %s where {name} = 'generating'".encode(), [shift])

    with full_scenario(folder, dump.facts["token"], restore) as scenario:
        return scenario.finish()


def write(folder: Path) -> None:
    target = Dump("ledger", folder)
    if existing := list(folder.glob("ledger.*")):
        raise FileExistsError(f"{existing[0]} exists, and a sample is never written again")
    with tempfile.TemporaryDirectory() as temporary:

        def scratch() -> Path:
            return Path(tempfile.mkdtemp(dir=temporary))

        with full_scenario(scratch(), GAIA_RETENTION_TYPES=QUICK_RETENTION) as scenario:
            scenario.begin()
            url = scenario.servers.database_url
            ((now,),) = scenario.sql("select now()::text")
            text = anonymous(pg_dump(url))
            jobs = [job for (job,) in scenario.sql("select subsystem || '/' || key from gaia.job order by 1")]
            statements = current_columns(url)
            facts = {"dumped_at": now, "token": scenario.token, "jobs": jobs, "statements": statements}
            facts["lock_classes"] = sorted(lock_classes(url, list(statements)))
        draft = Dump("ledger", scratch())
        draft.write("sql", text)
        draft.facts = facts
        # We do both twice, because a test must not expect what happens only by chance.
        first, second = (answers.read(THIS, draft, scratch()) for _ in range(2))
        facts["answers"] = {place: value for place, value in first.items() if second.get(place, ...) == value}
        facts["outcome"], again = (finish(draft, scratch()) for _ in range(2))
        assert facts["outcome"] == again, f"the jobs do not always end alike:\n{facts['outcome']}\n{again}"
    target.write("sql", text)
    target.write("json", json.dumps(facts, indent=1))
