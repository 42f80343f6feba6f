"""SeaweedFS, an S3-compatible store, for the tests of roots in a bucket. It comes from conda-forge, as Debian lacks it."""

import json
import secrets
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from checkout import BUILD, run_step
from console import fail, lines_of
from processes import exit_if_signalled, start_in_background

PREFIX = BUILD / "seaweedfs"
WEED = PREFIX / "bin/weed"
BUCKET = "gaia-test"
OPTIONS = [
    *("-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=1024"),
    *("-volume.max=100", "-volume.minFreeSpace=0", "-s3", "-s3.port.iceberg=0", "-s3.config=keys.json"),
]
PORT_OPTIONS = [f"{service}.{port}" for service in ("master", "volume", "filer", "s3") for port in ("port", "port.grpc")]


def start_object_store(cleanup: ExitStack) -> str:
    """Returns the URL of the store, with its key."""
    if not WEED.exists():
        run_step("seaweedfs", PREFIX)
    directory = Path(cleanup.enter_context(TemporaryDirectory(prefix="gaia-store-", dir="/var/tmp")))
    secret = secrets.token_hex(16)
    identity = {"name": "test", "credentials": [{"accessKey": "test", "secretKey": secret}], "actions": ["Admin"]}
    (directory / "keys.json").write_text(json.dumps({"identities": [identity]}))
    ports = dict(zip(PORT_OPTIONS, free_ports(len(PORT_OPTIONS)), strict=True))
    options = [f"-{name}={port}" for name, port in ports.items()]
    options += [f"-{service}.localSocket={directory}/{service}.sock" for service in ("filer", "s3")]
    with (directory / "log").open("wb") as log:
        server = start_in_background([WEED, "server", *OPTIONS, *options], log, directory)
    # Its data is deleted, so it need not stop in order. The last callback runs first.
    cleanup.callback(server.wait)
    cleanup.callback(server.kill)

    address = f"127.0.0.1:{ports['s3.port']}"
    if not wait_until_ready(server, f"http://{address}/{BUCKET}", secret, content=directory / "log"):
        print(*lines_of(directory / "log")[-30:], sep="\n", file=sys.stderr)
        fail("SeaweedFS did not start.")
    # As in docker/store/start, which gives the reason.
    tagging = f"http://127.0.0.1:{ports['filer.port']}/buckets/{BUCKET}?tagging"
    put(tagging, "--show-error", "--header", "Seaweed-X-Amz-Allow-Empty-Folders: true")
    return f"http://test:{secret}@{address}"


def free_ports(count: int) -> list[int]:
    # All listeners are open at the same time, so their ports differ.
    with ExitStack() as listeners:
        return [listeners.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def wait_until_ready(server: subprocess.Popen[bytes], bucket_url: str, secret: str, content: Path) -> bool:
    """Creates the bucket. The store is ready when it has taken an object."""
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"test:{secret}"]
    signed += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    for _ in range(600):
        exit_if_signalled()
        if server.poll() is not None:
            break
        put(bucket_url, *signed)
        if put(f"{bucket_url}/ready", *signed, "--data-binary", f"@{content}"):
            return True
        time.sleep(0.2)
    return False


def put(url: str, *options: str) -> bool:
    curl = ["curl", "--silent", "--fail", "--max-time", "30", "--output", "/dev/null", "--request", "PUT"]
    return subprocess.run([*curl, *options, url]).returncode == 0
