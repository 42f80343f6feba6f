"""Restores what files_sample.py has written, under today's program."""

import contextlib
import json
import lzma
import os
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import psycopg
import pytest
from rig import Processes, private_servers

from files_fleet import Document, FileFleet
from files_roots import Directory, Root, new_bucket, unpack
from files_site import Site, running_site
from release import psql

RELEASES = Path(__file__).parent / "releases"
MOVE_TIMES = """
    select format('update %s set %s', attrelid::regclass, string_agg(format('%I = %1$I + (now() - $1)', attname), ', '))
    from pg_attribute join pg_class on pg_class.oid = attrelid
    where atttypid = 'timestamptz'::regtype and relkind = 'r' and attgenerated = '' and relnamespace = 'gaia'::regnamespace
        and not exists (select from pg_index where indrelid = attrelid and indisunique and attnum = any (indkey))
    group by attrelid"""


def versions() -> list[str]:
    found = sorted(folder.parent.name for folder in RELEASES.glob("*/files"))
    assert found, "no release has a sample of files"
    return found


@contextlib.contextmanager
def new_fleet(folder: Path, backup: "Backup | None" = None) -> Iterator[tuple[FileFleet, Site]]:
    """It has no worker yet."""
    if "GAIA_TEST_S3_URL" not in os.environ:
        pytest.skip("needs GAIA_TEST_S3_URL")
    (folder / "servers").mkdir()
    processes = Processes(folder)
    prepare = backup.restore_ledger_as_recent if backup else None
    with running_site() as site, new_bucket() as bucket, private_servers(folder / "servers", prepare) as servers:
        roots: dict[str, Root] = {"directory": Directory(folder / "root"), "bucket": bucket}
        for root, files in backup.roots.items() if backup else ():
            for name, file in files.items():
                roots[root].put(name, file)
        try:
            yield FileFleet(servers, processes, roots), site
        finally:
            processes.kill()
            for log in sorted(folder.rglob("*.log")):
                print(f"--- {log.name}\n{log.read_text()[-4000:]}")


class Backup:
    """A test can change it before it is restored."""

    def __init__(self, version: str) -> None:
        folder = RELEASES / version / "files"
        self.facts: Document = json.loads((folder / "facts.json").read_bytes())
        self.ledger = lzma.decompress((folder / "ledger.sql.xz").read_bytes()).decode()
        self.roots = {name: unpack(folder / f"{name}.tar.xz") for name in ("directory", "bucket")}

    def restore_ledger_as_recent(self, url: str) -> None:
        """Makes it five minutes old. Then its workers' leases have ended, and its sign-in has not expired."""
        psql(url, self.ledger)
        restored_at = datetime.fromisoformat(self.facts["dumped_at"]) + timedelta(minutes=5)
        with psycopg.connect(url) as connection:
            connection.execute("set local session_replication_role = replica")
            for (update,) in connection.execute(MOVE_TIMES).fetchall():
                psycopg.RawCursor(connection).execute(update, [restored_at])
