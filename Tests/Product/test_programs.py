"""Commands on a real worker that is not root, as in the systemd units and the chart."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from rig import Rig, ended, record, until
from wire import Client

COMMANDS = """
sort: {run: [/usr/bin/sort, "{source}"], values: {source: input}, read: [data]}
word: {run: [/usr/bin/sort, "{word}"], values: {word: text}}
free: {run: [/usr/bin/sort], free_arguments: true}
"""
NOBODY = 65534


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory of the worker's user, with its password and the root `data`."""
    with tempfile.TemporaryDirectory() as name:
        place = Path(name)
        (place / "data").mkdir()
        for file, text in ("password", "hunter2-and-some-more"), ("data/mine", "b\na\n"), ("data/payroll", "hunter2"):
            (place / file).write_text(text)
        if os.geteuid() == 0:
            for path in place, *place.rglob("*"):
                os.chown(path, NOBODY, NOBODY)
        yield place


def test_a_program_reads_only_what_its_job_names(rig: Rig, place: Path) -> None:
    as_nobody = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"] if os.geteuid() == 0 else []
    settings = {
        "GAIA_PROCESS_COMMANDS": COMMANDS,
        "GAIA_WORKER_SUBSYSTEMS": "process",
        "GAIA_FILE_ROOTS": f"data={place}/data",
        "GAIA_ADMIN_TOKEN_FILE": f"{place}/password",
        "HOME": str(place),
    }
    worker = rig.processes.start([*as_nobody, rig.servers.program, "worker"], rig.servers.environment | settings, place)

    def run(**payload: object) -> tuple[list[str], dict[str, Any]]:
        job = rig.fleet.type("process.run.v1").using(key=os.urandom(8).hex()).send(**payload)
        return ended(job)[2], record(job)

    assert run(command="sort", inputs={"source": "data:mine"})[1]["output"]["stdout"]["text"] == "a\nb\n"
    for text in f"{place}/password", "--compress-program=sh":
        assert run(command="word", values={"word": text})[0] == ["process.value"]
    for path in f"{place}/password", f"{place}/data/payroll", f"/proc/{worker.pid}/environ":
        codes, found = run(command="free", arguments=[path])
        assert codes == ["process.exit-2"] and "Permission denied" in json.dumps(found["errors"])

    def doctor() -> str:
        command = [rig.servers.program, "doctor", "--json"]
        return subprocess.run(command, env=rig.servers.environment, capture_output=True, text=True).stdout

    # The worker reports its commands when it renews its lease, or when `gaia status` asks for that.
    rig.gaia("status")
    until(lambda: "program-arguments-free" in (text := doctor()) and "commands: free." in text)

    client = Client(rig.servers.url, rig.servers.token).having(rig, "enqueue:process", "command:sort", "read-file:data:mine")
    for payload, grant in [
        ({"command": "free"}, "command:free"),
        ({"command": "sort", "inputs": {"source": "data:payroll"}}, "read-file:data:payroll"),
        ({"command": "sort", "outputs": {"a": "data:mine"}}, "write-file:data:mine"),
    ]:
        answer = client.send("POST", "/v1/jobs", {"type": "process.run.v1", "key": "k", "payload": payload})
        assert answer.status == 403 and grant in answer.text
