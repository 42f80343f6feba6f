"""No name of a release is gone or has changed. test_comparing.py shows that the comparison would notice."""

import json

import pytest
from rig import ROOT

import interfaces
import json_outputs
from comparing import FILES, compare

ADVICE = "Keep these, or list the break as docs/development.md says:"


@pytest.fixture(scope="module")
def today(servers):
    return interfaces.describe(ROOT, servers)


def check(release, file, document):
    found = compare(file, json.loads((release / "names" / file).read_text()), document)
    assert not found, "\n".join([ADVICE, *found])


@pytest.mark.parametrize("file", [file for file in FILES if file != "outputs.json"])
def test_the_names_are_kept(release, today, file):
    check(release, file, today[file])


@pytest.fixture(scope="module")
def outputs(tmp_path_factory):
    return json_outputs.outputs(tmp_path_factory.mktemp("outputs"))


def test_the_commands_print_the_same_members(release, outputs):
    check(release, "outputs.json", outputs)


def test_the_script_runs_each_command_that_has_json(today):
    with_json = [name for name, arguments in today["commands.json"].items() if any("--json" in one["names"] for one in arguments)]
    lines = [f"gaia {line} " for line in json_outputs.SCRIPT.splitlines()]
    # `gaia-lab stack up` starts the servers of these tests.
    assert [name for name in with_json if not any(line.startswith(f"{name} ") for line in lines)] == ["gaia-lab stack up"]
