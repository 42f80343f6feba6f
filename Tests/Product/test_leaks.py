"""`gaia profile leaks` watches a real process that really grows."""

import contextlib
import json
import socket
import subprocess
from pathlib import Path

import pytest
import urllib3
from rig import PATIENCE, Rig, free_port, is_listening, until


def test_the_index_of_the_profiles_links_to_pages_that_exist(rig: Rig) -> None:
    admin = free_port()
    rig.servers.web(rig.processes, free_port(), GAIA_ADMIN_LISTEN=str(admin))
    until(lambda: is_listening(admin))
    index = urllib3.request("GET", f"http://127.0.0.1:{admin}/debug/pprof/", timeout=PATIENCE).data.decode()
    links = [part.partition('"')[0].replace("=30", "=1") for part in index.split('href="')[1:]]
    assert [urllib3.request("GET", f"http://127.0.0.1:{admin}{link}", timeout=PATIENCE).status for link in links] == [200] * 4


@pytest.mark.long
def test_the_report_names_what_grows_and_where(rig: Rig, tmp_path: Path) -> None:
    port, admin = free_port(), free_port()
    rig.servers.web(rig.processes, port, GAIA_ADMIN_LISTEN=str(admin), TCMALLOC_SAMPLE_PARAMETER="65536")
    until(lambda: is_listening(admin))
    command = ["profile", "leaks", f"localhost:{admin}", "--for", "1s"]
    assert "Nothing keeps growing" in rig.gaia(*command)

    def hold_request() -> socket.socket:
        client = socket.create_connection(("127.0.0.1", port))
        head = f"POST /v1/jobs HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {rig.servers.token}\r\nContent-Length: 400000\r\n"
        client.sendall(f"{head}Content-Type: application/json\r\n\r\n".encode() + b" " * 399_000)
        return client

    # After each profile, more clients keep a connection open, with a body that never ends.
    saved = tmp_path / "profiles"
    options = ["--for", "9s", "--json", "--save", str(saved)]
    with (
        subprocess.Popen([rig.servers.program, *command[:3], *options], stdout=subprocess.PIPE) as watch,
        contextlib.ExitStack() as clients,
    ):
        for number in range(1, 18):
            until((saved / f"heap-{number:02}.pb").exists)
            for _ in range(3):
                clients.enter_context(hold_request())
        output = watch.communicate(timeout=PATIENCE)[0]
    report = {resource["name"]: resource for resource in json.loads(output)["resources"]}
    assert watch.returncode == 1
    assert [report[name]["trend"] for name in ("heap", "descriptors", "tasks")] == ["grows", "grows", "level"]
    assert report["descriptors"]["places"][0]["name"] == f"connections from clients of port {port}"
    assert "RequestBounds.read" in report["heap"]["places"][0]["name"], "it reads the bodies"
