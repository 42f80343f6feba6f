"""Finds what the releases have shown. A release's folder has the same layout as the repository, and the folder `names`."""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

from rig import ROOT

RELEASED = ROOT / "Tests/Compatibility/released"
RELEASES = sorted(path for path in RELEASED.glob("*") if path.is_dir())
# Their readers work on the fleet itself.
INTERNAL_PAGES = {"docs/architecture.md", "docs/development.md"}


def guides(root: Path) -> Iterator[tuple[str, str]]:
    """The path and the text of each page for users, in a checkout or in a release's folder."""
    for file in [root / "README.md", root / "clients/python/README.md", *sorted((root / "docs").rglob("*.md"))]:
        name = file.relative_to(root).as_posix()
        if name not in INTERNAL_PAGES and "/.build/" not in name:
            yield name, file.read_text()


def blocks(page: Path, language: str) -> list[str]:
    return [textwrap.dedent(code) for code in re.findall(rf"(?ms)^ *```{language}\n(.*?)^ *```$", page.read_text())]
