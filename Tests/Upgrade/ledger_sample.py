"""Writes the sample of the database with the program in GAIA_TEST_BINARY, and notes what that program does with it."""

import copy
import hashlib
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


def restore(dump: Dump, url: str) -> None:
    shift = dump.restore(url)
    # The keys that a handler generates depend on when its job was created.
    with psycopg.connect(url) as connection:
        connection.execute("set local session_replication_role = replica")
        if dump.name == "0.1.0/ledger":
            places = [("job", "created_at", "key"), ("job", "parent_created_at", "parent_key")]
        else:
            places = [("job", "created_at", "key"), ("job_batch", "created_at", "any (keys)")]
            places += [("job_family", "created_at", "key"), ("job_family", "parent_created_at", "parent_key")]
        for table, time, name in places:
            connection.execute(f"update gaia.{table} set {time} = {time} - %s where 'generating' = {name}".encode(), [shift])


def finish(dump: Dump, folder: Path) -> dict[str, Any]:
    with full_scenario(folder, dump.facts["token"], lambda url: restore(dump, url)) as scenario:
        return scenario.finish()


def expected_outcome(dump: Dump) -> dict[str, Any]:
    """The outcome with the sample's release, after the changes that the changelog lists. They affect only new jobs."""
    outcome: dict[str, Any] = copy.deepcopy(dump.facts["outcome"])
    # Release 0.1.0 sorted the members of a payload, and sent a key outside of ASCII as it is.
    for job, end in outcome["jobs"].items():
        if job not in dump.facts["jobs"] and end[2] == '{"number":1.5,"text":"é"}':
            end[2] = '{"text":"é","number":1.5}'
    key, headers = "é/call".encode(), outcome["identities"]["request"]
    if headers[0] == key.decode("latin-1"):
        headers[0] = f"gaia-sha256-{hashlib.sha256(key).hexdigest()}"
    return outcome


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
