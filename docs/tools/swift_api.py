"""Checks the public Swift API and the Swift code in the docs, and builds the API's reference with DocC. It needs a build.

    swift_api.py BUILD_DIRECTORY OUTPUT [--write]

It fails if there are too many public declarations, if one has no doc comment, if DocC warns, if a snippet does not compile, or if
docs/reference/swift-api.md is out of date. With --write, as in `./gaia docs`, it writes that page.
"""

import json
import re
import sys
import tempfile
from pathlib import Path
from typing import Any

import signatures
import snippets
from swift_build import CATALOG, Build

DECLARATIONS_MAX = 625


def symbol_graph(build: Build, directory: Path) -> dict[str, Any]:
    """Merges the public symbols of all modules into one, so that users do not see which module defines a symbol."""
    options = ["-skip-synthesized-members", "-skip-inherited-docs", "-emit-extension-block-symbols", "-output-dir", directory]
    for module in build.plan:
        if not any(re.search(r"(?m)^ *(@\w+ )*(public|open class) ", file.read_text()) for file in build.sources(module)):
            continue
        if failure := build.run("swift-symbolgraph-extract", "-module-name", module, *options, *build.search_paths(module)):
            sys.exit(failure)
    symbols, relationships = {}, []
    for file in sorted(directory.iterdir()):
        graph = json.loads(file.read_text())
        file.unlink()
        extended = {one["source"]: one["target"] for one in graph["relationships"] if one["kind"] == "extensionTo"}
        for one in graph["symbols"]:
            # The compiler writes the last two.
            if one["identifier"]["precise"] not in extended and one["names"]["title"] not in ("init(rawValue:)", "$current"):
                symbols[one["identifier"]["precise"]] = one | {"definingModule": graph["module"]["name"]}
        relationships += [
            one | {"target": extended.get(one["target"], one["target"])}
            for one in graph["relationships"]
            if one["source"] not in extended
        ]
    for one in symbols.values():
        # DocC does not check a comment from another module.
        one.get("docComment", {})["module"] = "GAIAFleet"
    return graph | {
        "module": graph["module"] | {"name": "GAIAFleet"},
        "symbols": list(symbols.values()),
        "relationships": [one for one in relationships if one["source"] in symbols],
    }


def check_api(build: Build, directory: Path, output: Path, writes: bool) -> list[str]:
    graph = symbol_graph(build, directory)
    problems = []
    print(f"{len(graph['symbols'])} public declarations")
    if len(graph["symbols"]) > DECLARATIONS_MAX:
        problems.append(f"at most {DECLARATIONS_MAX} public declarations are allowed; make `package` what users do not need")
    if bare := sorted(".".join(one["pathComponents"]) for one in graph["symbols"] if "docComment" not in one):
        problems.append("these public declarations need a doc comment: " + ", ".join(bare))
    page = signatures.page(build, graph)
    if writes:
        signatures.PAGE.write_text(page)
    elif signatures.PAGE.read_text() != page:
        problems.append("docs/reference/swift-api.md is out of date; run `./gaia docs`")
    (directory / "GAIAFleet.symbols.json").write_text(json.dumps(graph))
    options = ["--additional-symbol-graph-dir", directory, "--output-path", output, "--warnings-as-errors"]
    return [*problems, build.run("docc", "convert", CATALOG, *options), *snippets.check_names(graph)]


if __name__ == "__main__":
    last_build = Build(Path(sys.argv[1]))
    with tempfile.TemporaryDirectory() as graphs, tempfile.TemporaryDirectory() as programs:
        found = check_api(last_build, Path(graphs), Path(sys.argv[2]), writes=sys.argv[3:] == ["--write"])
        found += snippets.check(last_build, Path(programs))
    sys.exit("\n".join(filter(None, found)) or None)
