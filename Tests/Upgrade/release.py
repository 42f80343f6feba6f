"""Reads and writes the dumps of databases in the folder `releases`."""

import gzip
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from datetime import timedelta
from functools import cached_property
from pathlib import Path
from typing import Any

import gaia_fleet
import psycopg
from psycopg import pq
from rig import PATIENCE, ROOT, private_database
from statements import has_statements, read_statements

FOLDER = Path(__file__).parent / "releases"
THIS = os.environ["GAIA_TEST_BINARY"]
TRIAL = THIS + "-trial"
# The server of the tests can lack this extension.
NEED_PGVECTOR = {"searchPgvector"}
TABLES = """
    select relnamespace::regnamespace::text || '.' || relname from pg_class
    where relkind in ('r', 'p') and not relispartition
        and relnamespace in (select to_regnamespace(namespace) from gaia.migration)
    order by 1"""


def pg_dump(url: str, *options: str) -> str:
    text = subprocess.run(["pg_dump", "--no-owner", *options, url], check=True, stdout=subprocess.PIPE, text=True).stdout
    # These lines have a random key, and older versions of psql do not know them.
    return re.sub(r"(?m)^\\(un)?restrict .*\n", "", text)


def psql(url: str, script: str) -> None:
    subprocess.run(
        ["psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-f-", url], input=script.encode(), stdout=subprocess.DEVNULL, check=True
    )


def migrate(program: str, url: str, *options: str, **settings: str) -> None:
    subprocess.run([program, "migrate", *options], env={"GAIA_DATABASE_URL": url} | settings, check=True, timeout=PATIENCE)


def catalog(url: str) -> list[str]:
    """The definitions in a database, without comments and without the partitions for days."""
    options = ("--schema-only", "--exclude-table=usability.event_[0-9]*")
    # A restore changes how PostgreSQL prints some expressions, so we compare only restored definitions.
    with private_database() as copy:
        psql(copy, pg_dump(url, *options))
        lines = [line.strip() for line in pg_dump(copy, *options).splitlines()]
    return [line for line in lines if line and not line.startswith("--")]


def rows(url: str) -> dict[str, list[dict[str, Any]]]:
    """The rows of each of the fleet's tables."""
    with psycopg.connect(url) as connection:
        return {
            table: [row for (row,) in connection.execute(f"select to_jsonb(whole) from {table} whole".encode())]
            for (table,) in connection.execute(TABLES).fetchall()
        }


def lost_values(before: dict[str, list[dict[str, Any]]], after: dict[str, list[dict[str, Any]]]) -> set[str]:
    """Each TABLE.COLUMN in which a row differs from the most similar row afterwards."""
    lost = set()
    for table, old_rows in before.items():
        for old in old_rows:
            changes = ([name for name in old if new.get(name, ...) != old[name]] for new in after.get(table) or [{}])
            # Of two rows with as many changes, the one with the same name is the more similar.
            lost |= {f"{table}.{name}" for name in min(changes, key=lambda names: (len(names), "name" in names))}
        if len(after.get(table, [])) < len(old_rows):
            lost.add(table)
    return lost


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
    places = (ROOT, Path(gaia_fleet.__file__).parents[1], sys.prefix, sys.base_prefix)
    paths = "|".join([*(re.escape(str(place)) for place in places), rf"{tempfile.gettempdir()}/[\w/.-]*"])
    name = re.compile(rf"{paths}|\b{re.escape(socket.gethostname())}\b")
    return re.sub(r"(?ms)(?<= FROM stdin;\n).*?^\\\.$", lambda rows: name.sub("somewhere", rows[0]), dump)


class Dump:
    """A database in the folder `releases`: NAME.sql.gz, and in NAME.json.gz what the program that wrote it did with it."""

    def __init__(self, name: str, folder: Path = FOLDER) -> None:
        self.name, self.folder = name, folder

    @cached_property
    def facts(self) -> dict[str, Any]:
        return dict(json.loads(gzip.decompress((self.folder / f"{self.name}.json.gz").read_bytes())))

    def write(self, suffix: str, text: str) -> None:
        with (self.folder / f"{self.name}.{suffix}.gz").open("xb") as file:
            file.write(gzip.compress(text.encode(), mtime=0))

    def load(self, url: str) -> None:
        psql(url, gzip.decompress((self.folder / f"{self.name}.sql.gz").read_bytes()).decode())

    def restore(self, url: str, ahead: timedelta = timedelta()) -> timedelta:
        """Makes the database look as if its program had used it until now, or until `ahead` later. Returns that shift."""
        self.load(url)
        # Otherwise the fleet notices a restore. All tokens then jump, which would hide a token that has fallen.
        psql(url, "delete from gaia.timeline")
        shift = move_times(url, self.facts["dumped_at"], ahead)
        # Its `gaia web` has stopped. A migration can refuse while that has a lease.
        psql(url, "update gaia.worker set lease_until = least(lease_until, now()) where mode = 'intake'")
        return shift


def move_times(url: str, dumped_at: str, ahead: timedelta) -> timedelta:
    """Moves all times by the age of a dump and by `ahead`, or retention would delete its jobs. Returns that shift.

    Times in keys stay, as in the history. Only those of gaia.job_batch move, because they must equal those of the jobs.
    """
    times = """
        select format('update %s set %s', attrelid::regclass, string_agg(format('%I = %1$I + $1', attname), ', '))
        from pg_attribute join pg_class on pg_class.oid = attrelid
        where atttypid = 'timestamptz'::regtype and relkind = 'r' and attgenerated = ''
            and relnamespace in (select to_regnamespace(namespace) from gaia.migration)
            and (relname = 'job_batch'
                or not exists (select from pg_index where indrelid = attrelid and indisunique and attnum = any (indkey)))
        group by attrelid"""
    with psycopg.connect(url) as connection:
        connection.execute("set local session_replication_role = replica")
        ((shift,),) = connection.execute("select now() + %s - %s::timestamptz", [ahead, dumped_at]).fetchall()
        for (update,) in connection.execute(times).fetchall():
            psycopg.RawCursor(connection).execute(update, [shift])
    return shift


def numbers(version: str) -> list[int]:
    return [int(number) for number in version.partition("-")[0].split(".")]


#: The database of each release, with rows in every table.
LEDGERS = {path.parent.name: Dump(f"{path.parent.name}/ledger") for path in sorted(FOLDER.glob("*/ledger.sql.gz"))}
#: The database of a development build that calls itself 0.1.0, but has other tables.
PRERELEASE = Dump("prerelease-cd6d4786")
#: Both have only the jobs of scenario.py.
SMALL_DUMPS = [PRERELEASE, Dump("0.1.0")]
