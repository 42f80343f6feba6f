"""A download goes on in another worker after its own has stopped or died."""

import hashlib
import random
import signal
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from rig import PATIENCE, until

from credential_rig import CredentialRig, Request, Response, credential_rig

pytestmark = pytest.mark.long

MIB = 1 << 20
CONTENT = random.Random(1).randbytes(8 * MIB)
QUICK = {"GAIA_WORKER_DRAIN_MS": "0", "GAIA_WORKER_LEASE_MS": "5000"}


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CredentialRig]:
    with credential_rig(tmp_path_factory.mktemp("downloads")) as rig:
        replace_worker(rig, signal.SIGTERM)
        yield rig


def replace_worker(rig: CredentialRig, how: signal.Signals) -> None:
    rig.worker.send_signal(how)
    rig.worker.wait(PATIENCE)
    rig.worker = rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | rig.settings() | QUICK)


def hidden_files(rig: CredentialRig) -> list[str]:
    files = (str(path) for path in (rig.folder / "data").rglob("*") if path.is_file() and not path.name.startswith(".gaia-root"))
    return [path for path in files if "/.gaia" in path]


def interrupted(rig: CredentialRig, how: signal.Signals, name: str, is_gone: bool = False) -> dict[str, Any]:
    """The record of a download whose worker gets a signal at 7 of 8 MiB."""
    release = threading.Event()

    def respond(request: Request) -> Response:
        version = {"ETag": '"a"'}
        if len(rig.site.requests) == 1:
            return Response(CONTENT[: 7 * MIB], headers=version, length=len(CONTENT), hold=release)
        if is_gone:
            return Response(status=404)
        if "range" not in request.headers:
            return Response(CONTENT, headers=version)
        first = int(request.headers["range"].removeprefix("bytes=").rstrip("-"))
        return Response(CONTENT[first:], 206, version | {"Content-Range": f"bytes {first}-{len(CONTENT) - 1}/{len(CONTENT)}"})

    rig.site.serve(respond)
    job = rig.send("network.download.v1", {"url": rig.site.bound, "path": f"data:{name}"}, attempts=3)
    until(lambda: ((job.record() or {}).get("progress") or {}).get("fraction") == 7 / 8)
    replace_worker(rig, how)
    release.set()
    return rig.ended(job)


@pytest.mark.parametrize(("how", "lost"), [(signal.SIGTERM, 0), (signal.SIGKILL, 2 * MIB)])
def test_the_next_worker_resumes_a_download(rig: CredentialRig, how: signal.Signals, lost: int) -> None:
    output = interrupted(rig, how, how.name)["output"]
    assert 7 * MIB - lost <= output["resumed_bytes"] <= 7 * MIB
    assert [request.headers.get("range") for request in rig.site.requests] == [None, f"bytes={output['resumed_bytes']}-"]
    assert rig.file(how.name) == CONTENT and output["sha256"] == hashlib.sha256(CONTENT).hexdigest()
    assert hidden_files(rig) == []


def test_no_part_stays_if_the_file_is_gone_after_a_kill(rig: CredentialRig) -> None:
    record = interrupted(rig, signal.SIGKILL, "gone", is_gone=True)
    assert (record["state"], record["errors"][-1]["code"]) == ("discarded", "network.http-404")
    assert hidden_files(rig) == []
