"""Makes the dump of this release, and restores the dumps in the folder `releases`. `Tests/Upgrade/test --dump` runs this file."""

import gzip
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import psycopg
from psycopg import pq
from rig import ROOT, private_servers
from statements import has_statements, read_statements

from scenario import Scenario

FOLDER = Path(__file__).parent / "releases"
TRIAL = os.environ["GAIA_TEST_BINARY"] + "-trial"
# The server of the tests can lack this extension.
NEED_PGVECTOR = {"searchPgvector"}


def pg_dump(url: str, *options: str) -> str:
    text = subprocess.run(["pg_dump", "--no-owner", *options, url], check=True, stdout=subprocess.PIPE, text=True).stdout
    # These lines have a random key, and older versions of psql do not know them.
    return re.sub(r"(?m)^\\(un)?restrict .*\n", "", text)


def psql(url: str, script: str) -> None:
    subprocess.run(
        ["psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-f-", url], input=script.encode(), stdout=subprocess.DEVNULL, check=True
    )


def statements() -> list[str]:
    """The named statements as the program sends them, each after a line with its name. A script cannot be prepared."""
    files = filter(has_statements, sorted(ROOT.glob("Sources/**/*.sql")))
    named = [statement for file in files for statement in read_statements(file) if statement.kind != "script"]
    return [f"-- name: {statement.name}\n{statement.text}" for statement in named]


def name_of(statement: str) -> str:
    return statement.split()[2]


def columns(url: str, statements: list[str]) -> dict[str, list[str]]:
    """The names and types of the columns that each statement returns. Leaves out statements that the database refuses."""
    found = {}
    with psycopg.connect(url, autocommit=True) as connection:
        types: dict[int, str] = dict(connection.execute("select oid, oid::regtype::text from pg_type").fetchall())
        for statement in statements:
            if connection.pgconn.prepare(b"", statement.encode()).status == pq.ExecStatus.COMMAND_OK:
                row = connection.pgconn.describe_prepared(b"")
                found[statement] = [f"{(row.fname(n) or b'').decode()} {types[row.ftype(n)]}" for n in range(row.nfields)]
    return found


def current_columns(url: str) -> dict[str, list[str]]:
    """The columns of this build's statements. A statement that is left out would never be checked, so none may be refused."""
    texts = statements()
    found = columns(url, texts)
    refused = {name_of(text) for text in texts if text not in found} - NEED_PGVECTOR
    assert not refused, f"the database refuses these statements: {sorted(refused)}"
    assert found, "there is no statement under Sources"
    return found


def anonymous(dump: str) -> str:
    """Replaces this machine's name and paths in the rows. Workers and tracebacks have them."""
    paths = "|".join(re.escape(path) for path in (str(ROOT), sys.prefix, sys.base_prefix))
    name = re.compile(rf"{paths}|\b{re.escape(socket.gethostname())}\b")
    return re.sub(r"(?ms)(?<= FROM stdin;\n).*?^\\\.$", lambda rows: name.sub("somewhere", rows[0]), dump)


def make_dump(folder: Path) -> None:
    with private_servers(folder) as servers:
        version = servers.gaia("--version").strip()
        # `Servers` adds a token of this name again when a test restores the dump.
        servers.gaia("token", "remove", "python")
        scenario = Scenario(servers, folder / "scenario", servers.gaia("token", "add", "old", "--grant=*").strip())
        try:
            scenario.begin()
            ((now,),) = scenario.sql("select now()::text")
            dump = anonymous(pg_dump(servers.database_url))
            # The same fleet goes on, which shows how the jobs would have ended without an upgrade.
            outcome = scenario.finish()
        finally:
            scenario.processes.kill()
        known = current_columns(servers.database_url)
    facts = {"dumped_at": now, "token": scenario.token, "outcome": outcome, "statements": known}
    FOLDER.mkdir(exist_ok=True)
    for suffix, text in (("sql", dump), ("json", json.dumps(facts, indent=1))):
        (FOLDER / f"{version}.{suffix}.gz").write_bytes(gzip.compress(text.encode(), mtime=0))
    print(json.dumps(outcome, indent=1), f"Wrote the dump of {version} to {FOLDER}.", sep="\n")


class Release:
    def __init__(self, version: str) -> None:
        self.version = version
        self.facts: dict[str, Any] = json.loads(gzip.decompress((FOLDER / f"{version}.json.gz").read_bytes()))

    @staticmethod
    def versions() -> list[str]:
        names = [file.name.removesuffix(".sql.gz") for file in FOLDER.glob("*.sql.gz")]
        assert names, "there is no dump; make it with Tests/Upgrade/test --dump"
        return sorted(names, key=Release.numbers)

    @staticmethod
    def numbers(version: str) -> list[int]:
        return [int(number) for number in version.partition("-")[0].split(".")]

    def restore(self, url: str) -> None:
        """Makes the database look as if that release had used it until now."""
        psql(url, gzip.decompress((FOLDER / f"{self.version}.sql.gz").read_bytes()).decode())
        with psycopg.connect(url) as connection:
            connection.execute("set local session_replication_role = replica")
            # Otherwise the fleet notices a restore. All tokens then jump, which would hide a token that has fallen.
            connection.execute("delete from gaia.timeline")
            # We move all times by the age of the dump, or retention would delete its jobs. Times in keys stay, as in the history.
            times = """
                select format('update %s set %s', attrelid::regclass,
                    string_agg(format('%I = %1$I + (now() - $1)', attname), ', '))
                from pg_attribute join pg_class on pg_class.oid = attrelid
                where atttypid = 'timestamptz'::regtype and relkind = 'r' and attgenerated = ''
                    and relnamespace in (select to_regnamespace(namespace) from gaia.migration)
                    and not exists (select from pg_index where indrelid = attrelid and indisunique and attnum = any (indkey))
                group by attrelid"""
            for (update,) in connection.execute(times).fetchall():
                psycopg.RawCursor(connection).execute(update, [self.facts["dumped_at"]])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        make_dump(Path(temporary))
