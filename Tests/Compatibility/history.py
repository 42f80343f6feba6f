"""Compares each file that a release has left with its first version in git's history."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

# The first release. Files that it has count as added by it.
FIRST_COMMIT = "9ec8338f"
DATA = "Tests/Upgrade/releases/"
PROGRAMS = "Tests/Compatibility/released/"
DELETED = "deleted"


def git(root: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", "-C", root, "-c", "core.quotePath=false", *arguments], text=True)


def has_commit(root: Path, commit: str) -> bool:
    """Whether `root` is a repository whose history goes back to the commit."""
    command = ["git", "-C", str(root), "merge-base", "--is-ancestor", commit, "HEAD"]
    return (root / ".git").exists() and subprocess.run(command, capture_output=True).returncode == 0


def files_at(root: Path, commit: str, *folders: str) -> dict[str, str]:
    """The id of each file's content, by its path."""
    listing = git(root, "ls-tree", "-r", commit, "--", *folders)
    return {path: content for content, path in re.findall(r"(?m)^\d+ blob (\w+)\t(.*)$", listing)}


def first_versions(root: Path, since: str) -> dict[str, str]:
    """Like `files_at`, for each file that the two folders have ever had. Adding a file again changes nothing."""
    options = ["--reverse", "--topo-order", "--full-history", "-m", "--no-renames", "--diff-filter=A", "--raw", "--no-abbrev"]
    log = git(root, "log", *options, "--format=", f"{since}..HEAD", "--", DATA, PROGRAMS)
    first = files_at(root, since, DATA, PROGRAMS)
    for content, path in re.findall(r"(?m)^:\d+ \d+ \w+ (\w+) A\t(.*)$", log):
        first.setdefault(path, content)
    return first


def edits(root: Path, since: str) -> Iterator[tuple[str, str]]:
    """Yields each file that differs from its first version, with the id of its new content. The last commit counts too."""
    first = first_versions(root, since)
    present = [path for path in first if (root / path).is_file()]
    working = dict(zip(present, git(root, "hash-object", "--no-filters", "--", *present).split(), strict=True))
    committed = files_at(root, "HEAD", DATA, PROGRAMS)
    for path, content in first.items():
        yield from ((path, now) for now in {working.get(path, DELETED), committed.get(path, DELETED)} - {content})


def mark(path: str, content: str) -> str:
    """It names the new content, so it allows one edit and not the next."""
    return f"<!-- edits {path.removeprefix(PROGRAMS)} {content[:8]} -->"


def listed_breaks(changelog: str) -> list[str]:
    """The items of the changelog's lists that have an upgrade step, each on one line."""
    items = [re.sub(r"\s+", " ", item) for item in re.findall(r"(?m)^- .*(?:\n+  .*)*", changelog)]
    return [item for item in items if re.search(r"\bUpgrade:\** *[\w`\[]", re.sub(r"<!--.*?-->", "", item))]


def problems(root: Path, since: str = FIRST_COMMIT) -> Iterator[str]:
    listed = listed_breaks((root / "CHANGELOG.md").read_text())
    for path, content in edits(root, since):
        change = f"{path} was {'deleted' if content == DELETED else 'changed'}."
        if path.startswith(DATA):
            yield f"{change} What a release has stored can never change: restore the file, and add a new one."
        elif not any(mark(path, content) in item for item in listed):
            yield (
                f"{change} Restore it, or list the break in CHANGELOG.md. "
                f"The item needs a sentence that begins with 'Upgrade:', and the mark {mark(path, content)}"
            )
