"""Restores what files_sample.py has written, under today's program."""

import contextlib
import json
import lzma
import os
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from rig import Processes, private_servers

from files_fleet import Document, FileFleet
from files_roots import Directory, Root, new_bucket, unpack
from files_site import Site, running_site
from release import move_times, psql

RELEASES = Path(__file__).parent / "releases"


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
        move_times(url, self.facts["dumped_at"], ahead=timedelta(minutes=-5))
