"""A cursor goes on in an identical copy of its file, and in no other file."""

import hashlib
import json
import re
from pathlib import Path

import pytest
from rig import ended

from files_backup import Backup, new_fleet
from files_roots import File
from files_sample import DOCUMENTS, MIB, TABLE

CSV = "file.parse-csv.v1"


def is_refused(fleet, job_type, payload):
    return ended(fleet.send(job_type, payload)) == ("discarded", 1, ["file.changed"])


def digest(texts):
    return hashlib.sha256(json.dumps(texts, separators=(",", ":")).encode()).hexdigest()[:16]


def as_release_0_1_0_writes_it(cursor, path):
    """Checks that the cursor of a CSV file has the parts of that release, and drops the digest of the content."""
    options = [CSV, f"directory:{path.name}", "utf-8", ",", '"', "0", "true"]
    *parts, check = cursor.split("-")
    status = path.stat()
    assert check == digest(parts + options) and all(int(number) < 1 << 53 for number in parts[:4])
    assert parts[4:] == ["", digest([f"{status.st_ino}-{status.st_size}-{status.st_mtime_ns}"])]
    parts[1] = parts[0]
    return "-".join([*parts, digest(parts + options)])


def contents(pages):
    """A store's answer arrives in pieces of varying size, so the XML parser reads ahead by a varying amount."""
    return [page | {"bytes_read": None} if "findings" in page else page for page in pages]


def check_copies(fleet, name, root):
    for file, (job_type, content, options) in DOCUMENTS.items():
        root.put(file, File(content, {}))
        payload = {"path": f"{name}:{file}", "limit": 2} | options
        payload["cursor"] = fleet.output(job_type, payload)["next_cursor"]
        pages = fleet.pages(job_type, payload, 2)
        root.put(file, File(content, {}))
        assert contents(fleet.pages(job_type, payload, 2)) == contents(pages)
        # One digit before the cursor, and one in the last row. Only the first matters to a growing file.
        for digit in (b"1",) if options.get("growing") else (b"1", b"6"):
            root.put(file, File(content.replace(digit, b"7"), {}))
            assert is_refused(fleet, job_type, payload), (name, file, digit)


def check_copy_with_another_etag(fleet):
    directory, bucket = fleet.roots.values()
    directory.put("large", large := File(TABLE.encode() + b"0,nobody\n" * MIB, {}))
    fleet.output("file.copy.v1", {"from": "directory:large", "to": "bucket:large"})
    payload = {"path": "bucket:large", "limit": 2}
    payload["cursor"] = fleet.output(CSV, payload)["next_cursor"]
    before = re.findall(rb"<ETag>.*?<", bucket.send("GET", "?prefix=root%2Flarge"))
    bucket.put("large", large)
    assert re.findall(rb"<ETag>.*?<", bucket.send("GET", "?prefix=root%2Flarge")) != before
    assert [row["id"] for row in fleet.output(CSV, payload)["rows"]] == ["3", "4"]


def check_reading(fleet, worker):
    def files_read():
        return int(Path(f"/proc/{worker.pid}/io").read_text().split()[1]) // len(large.content)

    directory, large = fleet.roots["directory"], File(b"id\n" + b"%08d\n" * 100 % tuple(range(100)) + b"0\n" * 50 * MIB, {})
    directory.put("large", large)
    payload, ids, counts, before = {"path": "directory:large", "limit": 1}, [], [], files_read()
    for number in range(12):
        if number == 4:
            directory.put("large", large)
        if number >= 8:
            payload["cursor"] = as_release_0_1_0_writes_it(payload["cursor"], directory.path / "large")
        page = fleet.output(CSV, payload)
        payload["cursor"] = page["next_cursor"]
        ids += [int(row["id"]) for row in page["rows"]]
        counts.append(files_read() - before)
    assert ids == list(range(12))
    assert counts == [1] * 4 + [2] * 8


def check_released_cursors(fleet):
    """They have no digest of the content. A file with the same rows up to the cursor is still not theirs."""
    backup = Backup("0.1.0")
    for name, root in fleet.roots.items():
        cursor, file = backup.facts["cursors"][f"{name}:people.csv"], backup.roots[name]["documents/people.csv"]
        root.put(
            "documents/people.csv", File(file.content.replace(b"6", b"7"), {"time": "1000000000"} if name == "directory" else {})
        )
        assert is_refused(fleet, CSV, cursor["payload"])


def test_a_cursor_fits_each_copy_of_its_file_and_reads_each_once(tmp_path):
    with new_fleet(tmp_path) as (fleet, _):
        worker = fleet.start_worker("file")
        for name, root in fleet.roots.items():
            check_copies(fleet, name, root)
        check_copy_with_another_etag(fleet)
        check_reading(fleet, worker)
        check_released_cursors(fleet)
        for job_type in (CSV, "file.list.v1"):
            job = {"type": job_type, "key": "newer", "payload": {"path": "directory:a", "cursor": "/v2/abc"}}
            answer = fleet.http.send("POST", "/v1/jobs?wait=60", job)
            assert "'cursor' has format 2, and this program reads only format 1" in answer.text, answer


@pytest.mark.long
def test_a_released_cursor_refuses_a_file_that_was_changed_with_its_time_set(tmp_path):
    backup = Backup("0.1.0")
    file = backup.roots["directory"]["documents/people.csv"]
    with new_fleet(tmp_path) as (fleet, _):
        fleet.start_worker("file")
        later = {"time": str(int(file.attributes["time"]) + 1)}
        fleet.roots["directory"].put("documents/people.csv", File(file.content.replace(b"6", b"7"), later))
        assert is_refused(fleet, CSV, backup.facts["cursors"]["directory:people.csv"]["payload"])
