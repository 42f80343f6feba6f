"""The Swift test targets, and the programs that they run. Package.swift knows what else they need."""

import re
from pathlib import Path

from checkout import ROOT

# How a test names a program: by its name, or through the test kit.
PROGRAM = re.compile(r'Program\.path\(\s*"([\w-]+)"')
THROUGH_THE_KIT = {".wholeProduct": "gaia", "Program.lab": "gaia-lab", "Program.having": "gaia-lab"}


def folders() -> dict[str, Path]:
    return {folder.name: folder for folder in sorted(ROOT.glob("Tests/*/*Tests")) if folder.is_dir()}


def in_groups(*groups: str) -> list[str]:
    """The test targets in these folders of Tests."""
    return [name for name, folder in folders().items() if folder.parent.name in groups]


def with_programs(targets: list[str]) -> list[str]:
    """These test targets, and the programs that they run."""
    all_folders = folders()
    text = "".join(file.read_text() for name in targets for file in all_folders[name].rglob("*.swift"))
    programs = {*PROGRAM.findall(text), *(program for words, program in THROUGH_THE_KIT.items() if words in text)}
    return [*targets, *sorted(programs)]


def selected_by(filters: list[str]) -> list[str]:
    """The test targets that these regular expressions can match. That is all of them, unless each begins with a target's name."""
    selected: list[str] = []
    for pattern in filters:
        start = re.fullmatch(r"\^?(\w+Tests)(?:\\?\.[^|]*)?", pattern)
        if not start or start[1] not in folders():
            return list(folders())
        selected += [name for name in folders() if name.endswith(start[1])]
    return selected or list(folders())
