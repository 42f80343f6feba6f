"""The program of the part `lint`. It lints all code, and type-checks the source. With --fix, it formats and fixes what it can.

It finds the files through git, so a new file is checked wherever it is.
"""

import re
import subprocess
import sys
from itertools import groupby
from pathlib import Path

from checkout import BUILD, PYTHON, ROOT, RUNNER, step
from processes import Arguments

PACKAGE = ROOT / "clients/python"
RUFF_OPTIONS = ["--quiet", "--no-cache", "--config", str(PACKAGE / "pyproject.toml")]
# What a release has shown or written never changes.
RELEASED = re.compile(r"Tests/.*/release[ds]/")
TEST = re.compile(r"^Tests/|/tests/|/testing/|/test_[^/]*$")


def older(check: str) -> set[str]:
    """The files that are older than this check, and do not pass it."""
    lines = (line.split() for line in (RUNNER / "older-than-lint.txt").read_text().splitlines() if not line.startswith("#"))
    return {words[0] for words in lines if check in words[1:]}


def all_files() -> list[str]:
    listing = subprocess.check_output(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True
    )
    return [name for name in listing.split("\0") if (ROOT / name).is_file() and not RELEASED.match(name)]


def language(name: str) -> str:
    if suffix := Path(name).suffix:
        return suffix
    interpreter = re.match(rb"#!.*(python3|sh)\b", (ROOT / name).read_bytes())
    return {b"python3": ".py", b"sh": ".sh"}[interpreter[1]] if interpreter else ""


def project_of(name: str) -> Path:
    """The folder whose modules ruff sorts last among a file's imports."""
    return PACKAGE if (ROOT / name).is_relative_to(PACKAGE) else (ROOT / name).parent


def commands(files: list[str], fixes: bool) -> list[tuple[Arguments, Path]]:
    """Each command, and where it runs."""
    skipped = older("lint")

    def written_in(*suffixes: str) -> list[str]:
        return [name for name in files if language(name) in suffixes and name not in skipped]

    found: list[tuple[Arguments, Path]] = []
    for folder, names in groupby(sorted(written_in(".py"), key=project_of), project_of):
        paths = [ROOT / name for name in names]
        for verb in (["check", "--fix"], ["format"]) if fixes else (["check"], ["format", "--check"]):
            found.append(([PYTHON.with_name("ruff"), *verb, *RUFF_OPTIONS, *paths], folder))
    swift = ["--in-place"] if fixes else ["lint", "--strict"]
    found.append((step("swift", "format", *swift, "--parallel", *written_in(".swift")), ROOT))
    found.append(([PYTHON.with_name("shellcheck"), *written_in(".sh")], ROOT))
    found += [(["node", "--check", name], ROOT) for name in written_in(".js", ".mjs")]
    untyped = older("types")
    source = [ROOT / name for name in written_in(".py") if not TEST.search(name) and name not in untyped]
    found.append(
        ([PYTHON.with_name("mypy"), "--strict", "--scripts-are-modules", "--cache-dir", BUILD / "mypy", *source], PACKAGE)
    )
    return found


if __name__ == "__main__":
    statuses = [subprocess.run(command, cwd=folder).returncode for command, folder in commands(all_files(), "--fix" in sys.argv)]
    sys.exit(any(statuses))
