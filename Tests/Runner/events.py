"""Reads the events that Swift Testing writes, one JSON object in each line (version 0 of its event stream)."""

import json
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def payloads(events: Path) -> Iterator[dict[str, Any]]:
    for line in events.read_bytes().splitlines():
        try:
            yield json.loads(line)["payload"]
        except ValueError:
            continue  # The tests are still writing this line, or were killed while they wrote it.


def count_tests(events: Path) -> str:
    # Suites have events too. Only the id of a test has parentheses.
    kinds = Counter(one["kind"] for one in payloads(events) if one["kind"] == "function" or ")" in one.get("testID", ""))
    planned, ended, skipped = kinds["function"], kinds["testEnded"], kinds["testSkipped"]
    return f"{ended} of {planned - skipped} tests" + (f", and {skipped} skipped" if skipped else "")


def unfinished_tests(events: Path) -> list[str]:
    tests = [one for one in payloads(events) if ")" in one.get("testID", "")]
    ended = {one["testID"] for one in tests if one["kind"] == "testEnded"}
    return [one["testID"] for one in tests if one["kind"] == "testStarted" and one["testID"] not in ended]


def describe_failures(events: Path) -> list[str]:
    lines = []
    for payload in payloads(events):
        issue = payload.get("issue", {})
        if payload["kind"] != "issueRecorded" or issue.get("isKnown"):
            continue
        place = issue.get("sourceLocation") or {"fileID": "an unknown place", "line": 0}
        lines.append(f"gaia: failed: {payload.get('testID', 'outside a test')} at {place['fileID']} line {place['line']}")
        for message in payload["messages"]:
            lines += [f"    {line}" for line in shorten(message["text"]).split("\n")]
    return lines


def shorten(message: str) -> str:
    """A message can quote a whole page, which would push the other failures out of sight. The part's log has all of it."""
    return message if len(message) <= 1000 else f"{message[:600]} … {message[-400:]}"
