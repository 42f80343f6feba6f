"""Today's program opens what each release has left in the broker."""

import json
from pathlib import Path
from typing import Any

import pytest

from broker_opening import open_sample
from broker_rig import order

SAMPLES = sorted((Path(__file__).parent / "releases").glob("*/broker"))
REASONS = {"too-large", "malformed", "unknown-type", "missing-key", "invalid-json", "invalid-parameters", "crashes-workers"}
REASONS |= {"conflict", "unroutable", "expired", "rejected", "poison", "overflow"}


def within(now: Any, then: Any) -> Any:
    """`now` without the members that a later release has added."""
    if isinstance(now, dict) and isinstance(then, dict):
        return {name: within(now[name], then[name]) for name in then if name in now}
    if isinstance(now, list) and isinstance(then, list) and len(now) == len(then):
        return [within(*pair) for pair in zip(now, then, strict=True)]
    return now


def lines(file: Path) -> list[Any]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def facts(letters: list[Any]) -> list[Any]:
    """The name of a group can change. So can a text, unless the letter has brought it."""
    kept = [
        {name: value for name, value in one.items() if name != "group" and (name != "message" or one.get("worker"))}
        for one in letters
    ]
    return sorted(kept, key=lambda one: order([one.get("key"), one["cause"]]))


def test_the_first_release_has_a_sample():
    assert "0.1.0" in [sample.parent.name for sample in SAMPLES]


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.parent.name)
def test_the_messages_and_dead_letters_of_a_release_open_whole(sample, tmp_path):
    then, now = json.loads((sample / "opened.json").read_text()), open_sample(sample, tmp_path)
    letters = lines(sample / "gaia.dead.ndjson") + lines(sample / "gaia.unroutable.ndjson")

    assert {one["cause"] for one in now["dead letters"]} >= REASONS
    assert len(now["dead letters"]) == len(letters)
    assert within(facts(now["dead letters"]), facts(then["dead letters"])) == facts(then["dead letters"])
    assert sorted(order(one["body"]) for one in now["retried"]) == sorted(order(one["body"]) for one in letters)
    assert now["retried"] == then["retried"]

    assert all((job["state"] == "succeeded") != ("/ends-by-" in name) for name, job in now["jobs"].items())
    assert now["order"] == sorted(now["order"]) != []
    for part in "jobs", "order", "answers", "live", "lost", "dead again":
        assert then[part] and within(now[part], then[part]) == then[part], part
