"""Runs the tools of the Swift toolchain against the modules of the last build."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CATALOG = ROOT / "Sources/API/GAIAFleet/GAIAFleet.docc"


class Build:
    def __init__(self, directory: Path) -> None:
        commands = json.loads((directory / "description.json").read_text())["swiftCommands"].values()
        self.plan = {one["moduleName"]: one for one in commands}
        self.tools = Path(self.plan["GAIAFleet"]["executable"]).resolve().parent

    def run(self, tool: str, *arguments: str | Path) -> str:
        """Returns what the tool has printed if it fails, and otherwise nothing."""
        done = subprocess.run([self.tools / tool, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        return f"{done.stdout}{tool} has failed\n" if done.returncode else ""

    def search_paths(self, *modules: str) -> list[str]:
        """The options with which the build finds these modules, and what they import."""

        def options(module: str) -> Iterator[tuple[str, ...]]:
            yield "-I", self.plan[module]["importPath"]
            words = iter(self.plan[module]["otherArguments"])
            for word in words:
                if word in ("-Xcc", "-I", "-target", "-module-cache-path"):
                    value = next(words)
                    # `-Xcc -I -Xcc FOLDER` is one option, and must stay together when repeats are removed.
                    yield (word, value, next(words), next(words)) if value == "-I" else (word, value)
                elif word.startswith("-I"):
                    yield (word,)

        return [word for option in dict.fromkeys(one for module in modules for one in options(module)) for word in option]

    def sources(self, module: str) -> list[Path]:
        """The module's files in `Sources`. A module of another package has none."""
        files = [Path(name).resolve() for name in self.plan[module]["sources"]]
        return [file for file in files if file.is_relative_to(ROOT / "Sources")]

    def package_name(self) -> str:
        """Code that is compiled with this name can use our `package` declarations."""
        words = self.plan["GAIAFleet"]["otherArguments"]
        return str(words[words.index("-package-name") + 1])
