"""Each promise in capabilities.yaml has a row in docs/reference/capabilities.md, and what that row names exists."""

import re

import pytest
import yaml

from program import HERE, ROOT

PAGE = ROOT / "docs/reference/capabilities.md"
PROMISES: dict[str, list[str]] = yaml.safe_load((HERE / "capabilities.yaml").read_text())


def exists(evidence: str) -> bool:
    if link := re.fullmatch(r"\[[^]]+\]\(([^)]+)\)(?: `(\w+)`)?", evidence):
        file, test = PAGE.parent / link[1], link[2]
        declaration = rf"(?m)^def {test}\(|@Test\((?:(?!@Test|func ).|\n)*func {test}\("
        return file.is_file() and (test is None or bool(re.search(declaration, file.read_text())))
    if benchmark := re.fullmatch(r"`\./gaia bench (\w+)`", evidence):
        return any(f'commandName: "{benchmark[1]}"' in file.read_text() for file in ROOT.glob("Benchmarks/Sources/**/*.swift"))
    if launcher := re.fullmatch(r"`(\./gaia [a-z ]+)`", evidence):
        return launcher[1] in (ROOT / "README.md").read_text()
    command = re.fullmatch(r"`(gaia [a-z ]+)`", evidence)
    return bool(command and re.search(rf"(?m)^#+ `?{command[1]}`?$", (PAGE.parent / "commands.md").read_text()))


def problems(page: str) -> list[str]:
    rows = {
        (area.partition("\n")[0], capability): evidence.split("<br>")
        for area in page.split("\n## ")[1:]
        for capability, evidence in re.findall(r"(?m)^\| (.+) \| (.*) \|$", area)[1:]
    }
    promised = [(area, capability) for area, capabilities in PROMISES.items() for capability in capabilities]
    missing = [f"no row for {row}" for row in promised if row not in rows]
    return missing + [f"{row}: {one} does not exist" for row, evidence in rows.items() for one in evidence if not exists(one)]


def test_each_promise_has_a_command_or_a_test_that_exists() -> None:
    assert problems(PAGE.read_text()) == []


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("| pings |", "| pongs |"),
        ("`status`", "`state`"),
        ("LiveTests.swift", "DeadTests.swift"),
        ("gaia profile leaks", "gaia profile drops"),
        ("bench gateway", "bench door"),
        ("`./gaia bench browsers`", ""),
    ],
)
def test_a_missing_row_test_or_command_is_noticed(right: str, wrong: str) -> None:
    assert problems(PAGE.read_text().replace(right, wrong))
