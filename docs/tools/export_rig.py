"""What the long tests of the export need: machines that share no file system, and a bucket."""

import os
import re
import secrets
import subprocess
from pathlib import Path
from urllib.parse import quote, urlsplit

import demo

# Each file system is read-only, except for a new /tmp and /dev/shm. The programs can be under /tmp, so they are mounted again.
BOOT = r"""
hostname "$1"
cd "$2"
findmnt --list --noheadings --output TARGET | grep -vE '^/(proc|sys|dev)(/|$)' | while read -r place; do
    ! mountpoint --quiet "$place" || mount -o remount,bind,ro "$place"
done
mount -t tmpfs tmpfs /tmp
mount -t tmpfs tmpfs /dev/shm
mkdir /tmp/bin
mount --no-canonicalize --bind . /tmp/bin
cd /tmp
[[ ! -w / && ! -w /var/tmp && ! -w /tmp/bin ]]
printf '%s' "$3" >worker.yaml
export TMPDIR=/tmp
bin/gaia worker --config worker.yaml &
bin/export-service &
wait -n
"""
UNSHARE = ["unshare", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child"]


def can_unshare() -> bool:
    return subprocess.run([*UNSHARE, "true"], capture_output=True).returncode == 0


class Machine:
    """A worker and the handler, in namespaces of their own. A kill ends all their processes, and loses all their files."""

    def __init__(self, example: demo.Example, label: str) -> None:
        self.example, self.label, self.kills = example, label, 0

    @property
    def name(self) -> str:
        """The host name, which is new after each kill."""
        return f"{self.label}-{self.kills}"

    def __enter__(self) -> "Machine":
        example = self.example
        command = [*UNSHARE, "bash", "-ec", BOOT, "boot", self.name, example.programs, example.worker_yaml]
        example.start(self.name, command, example.settings | example.worker_secrets)
        return self

    def __exit__(self, *_: object) -> None:
        process = self.example.processes.pop(self.name)
        process.kill()
        process.wait()

    def is_serving(self) -> bool:
        return (self.example.folder / f"{self.name}.log").read_text().count(" serves ") >= 2

    def restart(self) -> None:
        self.__exit__()
        self.kills += 1
        self.__enter__()


class Bucket:
    """A new bucket in the store of GAIA_TEST_S3_URL. It is read with curl, so no code of the fleet checks its own writes."""

    def __init__(self) -> None:
        store, name = urlsplit(os.environ["GAIA_TEST_S3_URL"]), f"export-{secrets.token_hex(6)}"
        endpoint = f"{store.scheme}://{store.hostname}:{store.port}"
        self.url, self.user = f"{endpoint}/{name}", f"{store.username}:{store.password}"
        self.settings = {
            "GAIA_FILE_ROOTS": f"data=s3://{name}/data",
            "GAIA_S3_ENDPOINT": endpoint,
            "GAIA_S3_ACCESS_KEY": str(store.username),
            "GAIA_S3_SECRET_KEY": str(store.password),
        }
        self.curl("", "--request", "PUT")

    def curl(self, path: str, *options: str | Path) -> str:
        sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", self.user, "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        return subprocess.check_output(
            ["curl", "--silent", "--show-error", "--fail", *sign, *options, self.url + path], text=True
        )

    def keys(self) -> list[str]:
        return re.findall(r"<Key>(.*?)</Key>", self.curl("?list-type=2"))

    def copy(self, folder: str, to: Path) -> None:
        to.mkdir()
        for key in self.keys():
            if key.startswith(f"data/{folder}/") and not key.endswith("/"):
                self.curl(f"/{quote(key)}", "--output", to / key.rpartition("/")[2])

    def unfinished(self) -> list[str]:
        """The uploads that are still open."""
        return re.findall(r"<Key>(.*?)</Key>", self.curl("?uploads="))

    def close(self) -> None:
        for key in self.keys():
            self.curl(f"/{quote(key)}", "--request", "DELETE")
        self.curl("", "--request", "DELETE")
