"""Checks the public API, and builds its reference with DocC. `./gaia docs` runs it after a build.

    document.py BUILD_DIRECTORY OUTPUT

It fails if there are too many public declarations, if one has no doc comment, if DocC warns, or if a program of the
landing page does not compile.
"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

DECLARATIONS_MAX = 625

sources = Path(__file__).resolve().parent.parent
catalog = sources / "API/GAIAFleet/GAIAFleet.docc"
build, output = map(Path, sys.argv[1:])
plan = {one["moduleName"]: one for one in json.loads((build / "description.json").read_text())["swiftCommands"].values()}
tools = Path(plan["GAIAFleet"]["executable"]).resolve().parent


def run(tool, *arguments):
    if subprocess.run([tools / tool, *arguments]).returncode != 0:
        sys.exit(f"{tool} has failed")


def search_paths(module):
    """The options with which the build finds what the module imports."""
    options, words = ["-I", plan[module]["importPath"]], iter(plan[module]["otherArguments"])
    for word in words:
        if word in ("-Xcc", "-I", "-target", "-module-cache-path"):
            options += [word, next(words)]
        elif word.startswith("-I"):
            options.append(word)
    return options


def has_public_declarations(module):
    files = [Path(name) for name in plan[module]["sources"] if Path(name).resolve().is_relative_to(sources)]
    return any(re.search(r"^ *(@\w+ )*(public|open class) ", file.read_text(), re.MULTILINE) for file in files)


def symbol_graph(directory):
    """Merges the public symbols of all modules into one, so that users do not see which module defines a symbol."""
    for module in filter(has_public_declarations, plan):
        run("swift-symbolgraph-extract", "-module-name", module, "-output-dir", directory, "-skip-synthesized-members",
            "-skip-inherited-docs", "-emit-extension-block-symbols", *search_paths(module))
    symbols, relationships = {}, []
    for file in sorted(directory.iterdir()):
        graph = json.loads(file.read_text())
        file.unlink()
        extended = {one["source"]: one["target"] for one in graph["relationships"] if one["kind"] == "extensionTo"}
        symbols |= {one["identifier"]["precise"]: one for one in graph["symbols"] if one["identifier"]["precise"] not in extended}
        relationships += [one | {"target": extended.get(one["target"], one["target"])}
                          for one in graph["relationships"] if one["source"] not in extended]
    # The compiler writes these.
    declared = {name: one for name, one in symbols.items() if one["names"]["title"] not in ("init(rawValue:)", "$current")}
    for one in declared.values():
        # DocC does not check a comment from another module.
        one.get("docComment", {})["module"] = "GAIAFleet"
    return graph | {"module": graph["module"] | {"name": "GAIAFleet"}, "symbols": list(declared.values()),
                    "relationships": [one for one in relationships if one["source"] in declared]}


with tempfile.TemporaryDirectory() as temporary:
    directory = Path(temporary)
    graph = symbol_graph(directory)
    print(f"{len(graph['symbols'])} public declarations")
    if len(graph["symbols"]) > DECLARATIONS_MAX:
        sys.exit(f"at most {DECLARATIONS_MAX} are allowed; make `package` what users do not need")
    if bare := sorted(".".join(one["pathComponents"]) for one in graph["symbols"] if "docComment" not in one):
        sys.exit("these public declarations need a doc comment: " + ", ".join(bare))
    (directory / "GAIAFleet.symbols.json").write_text(json.dumps(graph))
    run("docc", "convert", catalog, "--additional-symbol-graph-dir", directory, "--output-path", output, "--warnings-as-errors")
    for program in re.findall(r"```swift\n(.*?)```", (catalog / "GAIAFleet.md").read_text(), re.DOTALL):
        (directory / "main.swift").write_text(program)
        run("swiftc", "-typecheck", "-swift-version", "6", directory / "main.swift", *search_paths(program.split()[1]))
