"""Backs up a root and restores it, with the fleet's hidden files and its marks."""

import contextlib
import io
import json
import os
import re
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

MARK = "user.gaia.job"


class File(NamedTuple):
    content: bytes
    #: In a directory, the time in nanoseconds and the mark. In a bucket, the headers with metadata.
    attributes: dict[str, str]


class Directory:
    def __init__(self, path: Path) -> None:
        path.mkdir()
        self.path, self.location = path, str(path)

    def names(self) -> list[str]:
        return sorted(str(file.relative_to(self.path)) for file in self.path.rglob("*") if file.is_file())

    def get(self, name: str) -> File:
        path = self.path / name
        mark = {"mark": os.getxattr(path, MARK).decode()} if MARK in os.listxattr(path) else {}
        return File(path.read_bytes(), mark | {"time": str(path.stat().st_mtime_ns)})

    def put(self, name: str, file: File) -> None:
        """The file gets another inode than the one that it replaces."""
        path, new = self.path / name, self.path.with_name("new-file")
        new.write_bytes(file.content)
        if "mark" in file.attributes:
            os.setxattr(new, MARK, file.attributes["mark"].encode())
        if "time" in file.attributes:
            os.utime(new, ns=(int(file.attributes["time"]),) * 2)
        path.parent.mkdir(parents=True, exist_ok=True)
        new.replace(path)


class Bucket:
    # The identity of a root in a bucket includes its name and prefix.
    location = "s3://upgrade-sample/root"

    def __init__(self) -> None:
        store = urlsplit(os.environ["GAIA_TEST_S3_URL"])
        self.endpoint, self.keys = f"http://{store.hostname}:{store.port}", (str(store.username), str(store.password))
        self.settings = {"GAIA_S3_ENDPOINT": self.endpoint, "GAIA_S3_ACCESS_KEY": self.keys[0]}
        self.settings["GAIA_S3_SECRET_KEY"] = self.keys[1]

    def send(self, method: str, path: str = "", *options: str, body: bytes = b"") -> bytes:
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(self.keys)]
        command = ["curl", "--silent", "--show-error", "--fail", *signing, "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        url = f"{self.endpoint}/upgrade-sample{path}"
        return subprocess.check_output([*command, *options, "--request", method, url], input=body)

    def names(self) -> list[str]:
        return sorted(re.findall(r"<Key>root/([^<]*[^/<])</Key>", self.send("GET").decode()))

    def get(self, name: str) -> File:
        head, _, content = self.send("GET", f"/root/{name}", "--include").partition(b"\r\n\r\n")
        return File(content, dict(re.findall(r"(x-amz-meta-\S+): (\S+)", head.decode().lower())))

    def put(self, name: str, file: File) -> None:
        """It writes one part, so an object that had several gets another ETag."""
        headers = file.attributes | {"Content-Type": "application/octet-stream"}
        options = [text for header, value in headers.items() for text in ("--header", f"{header}: {value}")]
        self.send("PUT", f"/root/{name}", *options, "--data-binary", "@-", body=file.content)


Root = Directory | Bucket


@contextlib.contextmanager
def new_bucket() -> Iterator[Bucket]:
    """Its name is fixed, so use it only inside `running_site`, which keeps other tests out."""
    bucket = Bucket()
    bucket.send("PUT")
    try:
        yield bucket
    finally:
        # SeaweedFS deletes a bucket with its objects.
        bucket.send("DELETE")


def back_up(root: Root) -> bytes:
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:xz", preset=1) as archive:
        for name in root.names():
            file, member = root.get(name), tarfile.TarInfo(name)
            member.size, member.pax_headers = len(file.content), {"comment": json.dumps(file.attributes)}
            archive.addfile(member, io.BytesIO(file.content))
    return packed.getvalue()


def unpack(backup: Path) -> dict[str, File]:
    with tarfile.open(backup) as archive:
        return {
            member.name: File(content.read(), json.loads(member.pax_headers["comment"]))
            for member in archive
            if (content := archive.extractfile(member))
        }
