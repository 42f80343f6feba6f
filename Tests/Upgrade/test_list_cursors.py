"""The cursors of lists and of live events that each release has issued."""

import contextlib
import os
import subprocess

import pytest
from rig import PATIENCE, Processes, free_port, is_listening, private_urls, until
from wire import Client

from files_backup import Backup, versions
from files_fleet import events_after, publish_events
from release import psql


@contextlib.contextmanager
def web_of(backup, folder):
    """Cursors have times, so the ledger keeps its own. There is no dispatcher, whose retention would delete the jobs."""
    program, processes, port = os.environ["GAIA_TEST_BINARY"], Processes(folder), free_port()
    with private_urls() as (amqp_url, database_url):
        psql(database_url, backup.ledger)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}
        environment |= {"GAIA_AMQP_URL": amqp_url, "GAIA_DATABASE_URL": database_url, "GAIA_HTTP_LISTEN": f"127.0.0.1:{port}"}
        for command in (["migrate"], ["topology", "apply"]):
            subprocess.run([program, *command], env=environment, check=True, timeout=PATIENCE)
        try:
            processes.start([program, "web"], environment)
            until(lambda: is_listening(port))
            yield Client(f"http://127.0.0.1:{port}", backup.facts["token"])
        finally:
            processes.kill()


@pytest.mark.parametrize("version", versions())
def test_each_cursor_goes_on_to_the_same_entries_and_a_newer_one_is_refused(version, tmp_path):
    backup = Backup(version)
    with web_of(backup, tmp_path) as http:
        for cursor in backup.facts["lists"]:
            entries = http.ok("GET", cursor["path"])[cursor["member"]]
            assert [entry[cursor["name"]] for entry in entries] == cursor["entries"], cursor["path"]
            first = cursor["path"].rpartition("=")[0]
            unknown, newer = (http.send("GET", f"{first}={text}") for text in ("unknown", "/v2/abc"))
            assert (unknown.status, newer.status) == (400, 400) and "after" in unknown.text, (unknown, newer)
            # The other cursors are plain numbers.
            assert ("'after' has format 2" in newer.text) == (cursor["member"] in ("jobs", "runs"))

        # A stream is in no backup, so we fill it again.
        publish_events(http)
        live = backup.facts["live"]
        assert events_after(http, live["after"], 2) == [tuple(event) for event in live["events"]]
        assert http.send("GET", "/v1/events?topic=sample&after=/v2/abc").status == 400
