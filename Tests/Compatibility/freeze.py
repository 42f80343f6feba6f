"""Writes the folder of a release: the programs that its docs show, its Python package, and its names.

It needs the servers of the tests, and GAIA_TEST_BINARY must be the program of that release, with gaia-lab beside it.
"""

import argparse
import io
import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from rig import ROOT, private_servers
from test_libraries import PLUMBING

import history
import interfaces
import json_outputs
from releases import RELEASED, guides

COPIED = ["docs/examples", "docs/tools/prelude", "clients/python/src", "clients/python/pyproject.toml"]
COPIED += ["configs/gaia.yaml", "configs/helm/values.yaml", "configs/postgresql/roles.sql"]
HAS_A_PROGRAM = re.compile(r"```(swift|python|sql|yaml)\n|\bselect .*\b(gaia|usability)\.")
# Its blocks are signatures.
SIGNATURES = "docs/reference/swift-api.md"
# Some members of an output depend on the moment. We keep those that each run has.
RUNS = 3


def export(commit: str, folder: Path) -> None:
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(folder, filter="tar")


def copy_programs(checkout: Path, folder: Path) -> None:
    pages = [name for name, text in guides(checkout) if HAS_A_PROGRAM.search(text) and name != SIGNATURES]
    for name in [*COPIED, *pages]:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if (checkout / name).is_dir():
            shutil.copytree(checkout / name, folder / name)
        else:
            shutil.copy(checkout / name, folder / name)


def documented_sql(document: Any, pages: list[str], relations: list[str]) -> dict[str, Any]:
    """Keeps the functions that a page names, and the columns of the relations that a page queries or lists."""
    text = "\n".join(pages)
    names = set(re.findall(r"\b(?:gaia|usability)\.\w+(?![.\w])", text))
    columns = {}
    for name, kind in document["columns"].items():
        relation, _, column = name.rpartition(".")
        lines = "".join(re.findall(rf"(?m)^.*select .* from {relation}\b.*|^\| `{relation}` \| an? .*", text))
        if {relation, name} & set(relations) or re.search(rf"select \* |\b{column}\b", lines):
            columns[name] = kind
    return {"functions": [one for one in document["functions"] if one["name"] in names], "columns": columns}


def documented_python(document: Any, pages: list[str]) -> dict[str, Any]:
    """Keeps what the package exports, the members that a page names, and the initializers that a page calls."""
    text = "\n".join(page for page in pages if re.search("Python|```python", page))
    code = "\n".join(python or span for python, span in re.findall(r"(?s)```python\n(.*?)```|```.*?```|`([^`\n]+)`", text))
    words = set(re.findall(r"\w+", code)) | {"__call__"}

    def is_documented(name: str) -> bool:
        owner, member = name.split(".")[-2:] if "." in name else ("", name)
        if member == "__init__":
            return f"{owner}(" in code
        is_plumbing = member in PLUMBING.get(owner.replace("JobFunction", "JobType"), ())
        return not owner[:1].isupper() or (member in words and not is_plumbing)

    return {name: value for name, value in document.items() if is_documented(name)}


def common_outputs() -> dict[str, json_outputs.Shape]:
    runs = []
    for _ in range(RUNS):
        with tempfile.TemporaryDirectory() as folder:
            runs.append(json_outputs.outputs(Path(folder)))
    return {
        command: {
            path: sorted({kind for run in runs for kind in run[command][path]})
            for path in members
            if all(path in run[command] for run in runs)
        }
        for command, members in runs[0].items()
    }


def names(checkout: Path, version: str, relations: list[str]) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as logs, private_servers(Path(logs)) as servers:
        if (found := servers.gaia("--version").split()[-1]) != version:
            sys.exit(f"GAIA_TEST_BINARY is of version {found}, and the commit is of version {version}")
        documents = interfaces.describe(checkout, servers)
    pages = [text for name, text in guides(checkout) if name != SIGNATURES]
    return documents | {
        "sql.json": documented_sql(documents["sql.json"], pages, relations),
        "python.json": documented_python(documents["python.json"], pages),
        "outputs.json": common_outputs(),
    }


def main() -> None:
    parser = argparse.ArgumentParser(prog="Tests/Compatibility/freeze", description=__doc__)
    parser.add_argument("commit", nargs="?", default="HEAD")
    parser.add_argument(
        "--relation", action="append", default=[], help="a relation or a column that the guides name only in prose"
    )
    options = parser.parse_args()
    commit = history.git(ROOT, "rev-parse", "--verify", f"{options.commit}^{{commit}}").strip()
    with tempfile.TemporaryDirectory() as scratch:
        checkout, folder = Path(scratch, "checkout"), Path(scratch, "release")
        export(commit, checkout)
        version = re.findall(r'(?m)^version = "(.*)"', (checkout / "clients/python/pyproject.toml").read_text())[0]
        if (RELEASED / version).exists():
            sys.exit(f"{RELEASED / version} exists, and a release is never written again")
        copy_programs(checkout, folder)
        (folder / "names").mkdir()
        (folder / "names/commit.txt").write_text(f"{commit}\n")
        for file, document in names(checkout, version, options.relation).items():
            (folder / "names" / file).write_text(json.dumps(document, indent=1, ensure_ascii=False) + "\n")
        shutil.copytree(folder, RELEASED / version)
    print(f"commit {RELEASED / version}")


if __name__ == "__main__":
    main()
