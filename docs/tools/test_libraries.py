"""Compares docs/reference/libraries.md with both libraries, so that neither gains an ability unnoticed.

The page writes a member as `Type.member`, its arguments as `Type.member(a, b)`, and those of an initializer as `Type(a, b)`.
"""

import inspect
import re
from pathlib import Path
from typing import Any

import gaia_fleet
from gaia_fleet import testing

ROOT = Path(__file__).parents[2]
SWIFT, PYTHON = 1, 2
Name = tuple[str, str, str]
"""A type, its member, and an argument of that. The member is empty for an initializer, and the argument for the member itself."""

# The page must name all members of these types.
SWIFT_TYPES = {"FleetClient", "JobHandle", "RunHandle", "JobOptions", "JobContext", "JobLimits", "RetryPolicy", "JobMiddleware"}
PYTHON_TYPES = {"Fleet", "JobType", "Handle", "Run", "Options", "Rules", "Job", "Hooks", "Scenario", "StepOptions", "Undo"}
# Public, but no abilities.
PLUMBING = {
    "Fleet": {"connection", "definitions", "hooks", "subsystem"},
    "JobType": {"fleet", "name", "output", "parameters"},
    "Handle": {"fleet", "output", "sent", "parameters"},
    "Run": {"fleet"},
    "Undo": {"body", "policy", "at_most_once", "is_call"},
}


def rows() -> list[list[str]]:
    lines = (ROOT / "docs/reference/libraries.md").read_text().splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("| ")]


def named(column: int) -> set[Name]:
    names = set()
    for row in rows():
        for code in re.findall(r"`(.*?)`", row[column]):
            match = re.fullmatch(r"(\w+)(?:\.(\w+))?(?:\((.+)\))?", code)
            assert match, f"write `{code}` as Type.member or Type.member(argument)"
            owner, member, arguments = match.groups("")
            names |= {(owner, member, argument) for argument in ["", *arguments.split(", ")]}
    return names


def swift_names() -> set[Name]:
    """The sources are formatted, so a type begins in the first column, and its members are indented once."""
    names = set()
    folders = ["API", "Engine/FleetJobs", "Engine/FleetModel"]
    for path in [path for folder in folders for path in ROOT.glob(f"Sources/{folder}/**/*.swift")]:
        text = re.sub(r"(?m)^ *//.*\n", "", path.read_text())
        types = r"(?ms)^(public |)(?:final )?(struct|class|enum|actor|protocol|extension) (\w+)[^{]*\{\n(.*?)^\}"
        for access, kind, owner, body in re.findall(types, text):
            public = "" if access and kind in ("protocol", "extension") else r"public "
            members = rf"(?m)^    (?:@\w+ )*{public}(?:[\w()]+ )*?(?:(?:func|var|let) (\w+)|init\b)(.*(?:\n {{8}}.*)*)"
            for member, rest in re.findall(members, body):
                signature = re.split(r"\{$", rest, maxsplit=1, flags=re.MULTILINE)[0]
                labels = " ".join(re.findall(r"[(,]\s*(\w+(?: \w+)?):", signature)).split()
                names |= {(owner, member, label) for label in ["", *labels]}
    return names


def python_members(owner: Any) -> dict[str, Any]:
    """Methods, fields, and the attributes that an initializer sets. A TypedDict has only fields."""
    members: dict[str, Any] = {}
    for kind in getattr(owner, "__mro__", [owner]):
        if getattr(kind, "__module__", "gaia_fleet").startswith("gaia_fleet"):
            assigned = re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(kind)) if inspect.isclass(kind) else []
            members = dict.fromkeys([*assigned, *inspect.get_annotations(kind)]) | dict(vars(kind)) | members
    initializer = {"": members.get("__init__")} if owner in (gaia_fleet.Fleet, gaia_fleet.Undo) else {}
    return initializer | {name: value for name, value in members.items() if not name.startswith("_")}


def python_names() -> tuple[set[Name], set[Name]]:
    """Returns all names, and those that the page must have: members, and the arguments that are options."""
    names, required = set(), set()
    for owner in [*PYTHON_TYPES, "testing"]:
        for member, value in python_members(getattr(gaia_fleet, owner, None) or getattr(testing, owner)).items():
            arguments = list(inspect.signature(value).parameters.values()) if inspect.isfunction(value) else []
            names |= {(owner, member, name) for name in ["", *(argument.name for argument in arguments)]}
            if owner in PYTHON_TYPES and member not in PLUMBING.get(owner, ()):
                options = [one.name for one in arguments if one.kind is one.KEYWORD_ONLY or one.default is not one.empty]
                required |= {(owner, member, name) for name in ["", *options]}
    return names, required


def test_each_row_has_both_libraries() -> None:
    assert [row for row in rows() if len(row) != 3 or not all(row)] == []


def test_the_swift_column_is_true_and_complete() -> None:
    names = swift_names()
    required = {(owner, member, label) for owner, member, label in names if owner in SWIFT_TYPES and member and not label}
    assert {owner for owner, _, _ in required} == SWIFT_TYPES
    assert not named(SWIFT) - names, "the Swift library does not have these"
    assert not required - named(SWIFT), "give Python these abilities too, and add them to the page"


def test_the_python_column_is_true_and_complete() -> None:
    names, required = python_names()
    assert not named(PYTHON) - names, "the Python package does not have these"
    assert not required - named(PYTHON), "give Swift these abilities too, and add them to the page"


def test_plain_and_async_handlers_have_the_same_abilities() -> None:
    def arguments(owner: type) -> dict[str, list[str]]:
        members = python_members(owner).items()
        return {name: list(inspect.signature(one).parameters) if callable(one) else [] for name, one in members}

    assert arguments(gaia_fleet.PlainJob) == arguments(gaia_fleet.Job)
