"""No counter repeats a number in a copy of the database, and a fleet survives docs/how-to/upgrading-postgresql.md."""

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from rig import PATIENCE, ROOT, Processes, Servers, free_port, private_database, private_urls, until

from release import SMALL_DUMPS, THIS, migrate, psql
from scenario import Scenario

OLD_PROGRAMS = max(Path("/usr/lib/postgresql").glob("*/bin"))
# `./gaia test --long` installs a newer major version if it can.
NEW_PROGRAMS = max(Path(os.environ.get("GAIA_TEST_PGVECTOR", "/usr")).glob("lib/postgresql/*/bin"))
# The servers do not run as root.
AS_SERVER = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] if os.geteuid() == 0 else []
GUIDE = (ROOT / "docs/how-to/upgrading-postgresql.md").read_text()
SEQUENCES = """
    select oid::regclass::text from pg_class
    where relkind = 'S' and relnamespace in (select to_regnamespace(namespace) from gaia.migration)"""
DEFAULTS = """
    select pg_get_expr(adbin, adrelid) from pg_attrdef join pg_class on pg_class.oid = adrelid
    where relnamespace in (select to_regnamespace(namespace) from gaia.migration)"""


def test_no_statement_draws_a_number_past_the_floor() -> None:
    files = [file for file in ROOT.glob("Sources/**/*") if file.suffix in (".sql", ".swift")]
    # In quotes, it is not a call: counters.functions.sql searches the defaults of columns for it.
    assert [file.name for file in files if "nextval(" in file.read_text().replace("'nextval('", "")] == ["timeline.functions.sql"]


def test_every_counter_goes_on_in_a_copy_without_sequences() -> None:
    with private_database() as url, psycopg.connect(url, autocommit=True) as connection:
        migrate(THIS, url)
        sequences = [name for (name,) in connection.execute(SEQUENCES)]
        defaults = [text for (text,) in connection.execute(DEFAULTS) if "::regclass" in text]
        # The other three are drawn by functions.
        assert len(defaults) == len(sequences) - 3
        highest = 0
        for _ in range(2):
            connection.execute("update gaia.timeline set database_oid = 1")
            # First before the leader has noticed the copy, and then after.
            for check in ("select", "select gaia.check_timeline()"):
                connection.execute(check.encode())
                for name in sequences:
                    connection.execute("select setval(%s, 1, false)", [name])
                numbers = connection.execute(f"select {', '.join(defaults)}".encode()).fetchall()[0]
                assert min(numbers) > highest
                highest = max(numbers)
        connection.execute("update gaia.migration set functions_hash = 0")
        migrate(THIS, url)


@pytest.mark.parametrize("column", ["bigint generated always as identity", "serial"])
def test_a_counter_that_cannot_jump_is_refused(column: str) -> None:
    with private_database() as url:
        migrate(THIS, url)
        psql(url, f"create table gaia.later (id {column} primary key)")
        done = subprocess.run([THIS, "migrate"], env={"GAIA_DATABASE_URL": url}, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode != 0 and "gaia.later" in done.stderr and "bigserial" in done.stderr


@contextlib.contextmanager
def server(programs: Path) -> Iterator[str]:
    """The URL of an empty database on a server of its own."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        if AS_SERVER:
            subprocess.run(["chown", "postgres", folder], check=True)

        def run(program: str, *arguments: str) -> None:
            subprocess.run([*AS_SERVER, programs / program, *arguments], cwd=folder, check=True, stdout=subprocess.DEVNULL)

        port = free_port()
        run("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C.UTF-8", "data")
        options = f"-h 127.0.0.1 -p {port} -k {folder} --wal_level=logical --fsync=off --wal_retrieve_retry_interval=100ms"
        run("pg_ctl", "start", "--pgdata=data", "--log=log", f"--timeout={PATIENCE}", "-o", options)
        try:
            run("createdb", "--host=127.0.0.1", f"--port={port}", "--username=postgres", "gaia")
            yield f"postgres://postgres@127.0.0.1:{port}/gaia"
        finally:
            run("pg_ctl", "stop", "--pgdata=data", "--mode=immediate")


def follow(section: str, old: str, new: str) -> None:
    """Runs the commands of a section of the guide."""
    (script,) = re.findall(r"(?s)```sh\n(.*?)```", GUIDE.split(f"## {section}\n")[1].split("\n## ")[0])
    environment = os.environ | {"OLD": old, "NEW": new, "PATH": f"{NEW_PROGRAMS}{os.pathsep}{os.environ['PATH']}"}
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], env=environment, check=True, timeout=PATIENCE * 3)


@pytest.mark.long
def test_all_jobs_end_as_they_would_have_after_a_major_upgrade(tmp_path: Path) -> None:
    for name in ("before", "after"):
        (tmp_path / name).mkdir()
    before, after = Processes(tmp_path / "before"), Processes(tmp_path / "after")
    with server(OLD_PROGRAMS) as old, server(NEW_PROGRAMS) as new, private_urls() as (broker, _), contextlib.ExitStack() as end:
        end.callback(before.kill)
        end.callback(after.kill)
        servers = Servers(before, broker, old)
        token = servers.gaia("token", "add", "old", "--grant=*").strip()
        scenario = Scenario(servers, tmp_path / "begun", token)
        end.callback(scenario.processes.kill)
        psql(old, re.findall(r"(?s)```sql\n(.*?)```", GUIDE)[0])
        follow("Copy", old, new)
        scenario.begin()

        def send(key: int) -> None:
            scenario.sql("select gaia.enqueue('line.do.v1', '{}', %s, group_name => 'in order')", f"line-{key}")

        servers.gaia("subsystem", "add", "line", "--pull")
        servers.gaia("token", "remove", "python")
        for key in range(4):
            send(key)
        until(lambda: len(scenario.sql("select from gaia.backlog where subsystem = 'line'")) == 4)
        before.kill()
        follow("Switch", old, new)
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), psycopg.connect(old) as late:
            late.execute("select gaia.enqueue('shop.plain.v1', '{}', 'too-late')")

        servers = Servers(after, broker, new)
        end.callback(servers.connection.close)
        scenario = Scenario(servers, tmp_path / "finished", token)
        end.callback(scenario.processes.kill)
        for key in range(4, 7):
            send(key)
        line = "select key from gaia.backlog where subsystem = 'line' order by position"
        until(lambda: len(scenario.sql(line)) == 7)
        assert scenario.sql(line) == [(f"line-{key}",) for key in range(7)]
        for key in range(7):
            servers.gaia("job", "cancel", f"line/line-{key}")

        outcome, expected = scenario.finish(), SMALL_DUMPS[-1].facts["outcome"]
        outcome["jobs"] = {name: result for name, result in outcome["jobs"].items() if not name.startswith("line/")}
        assert outcome == expected
