"""Builds a user's Swift package against the modules of the last build. SwiftPM would first compile the whole library again."""

import json
import os
import re
from pathlib import Path

from swift_build import Build

PROGRAMS = Path(os.environ["GAIA_TEST_BINARY"]).parent
TEST_RUNNER = "import Testing\n@main struct Runner { static func main() async { await __swiftPMEntryPoint() as Never } }\n"
SYSTEM_LIBRARIES = {"CPostgres": "-lpq", "CRabbitMQ": "-lrabbitmq", "CCrypto": "-lcrypto", "CCurl": "-lcurl"}


class Package:
    """Puts its modules and programs into the folder `output`. Add each library before the targets that import it."""

    def __init__(self, output: Path) -> None:
        self.build, self.output = Build(PROGRAMS), output
        self.dependencies: dict[str, list[str]] = json.loads((PROGRAMS / "description.json").read_text())["targetDependencyMap"]
        # The modules that the targets import, and the object files of the package's own libraries.
        self.imports: set[str] = set()
        self.objects: list[Path] = []
        output.mkdir(parents=True, exist_ok=True)

    def compile(self, name: str, folder: Path, *options: str | Path) -> set[str]:
        """Returns the modules that the target needs. With a manifest of version 6.2, SwiftPM uses the language mode 6."""
        sources = sorted(folder.glob("*.swift"))
        imports = {module for file in sources for module in re.findall(r"(?m)^(?:@\w+ )?import (\w+)", file.read_text())}
        imports = (imports | self.imports) & self.build.plan.keys()
        common = ["-swift-version", "6", "-wmo", "-module-name", name.replace("-", "_"), "-I", str(self.output), "-c"]
        search = self.build.search_paths(*sorted(imports))
        self.swiftc(*common, *search, *options, *sources, "-o", self.output / f"{name}.o")
        return imports

    def swiftc(self, *arguments: str | Path) -> None:
        failure = self.build.run("swiftc", *arguments)
        assert not failure, failure

    def library(self, folder: Path, *options: str) -> None:
        module = ["-emit-module-path", str(self.output / f"{folder.name}.swiftmodule")]
        self.imports = self.compile(folder.name, folder, "-parse-as-library", "-enable-testing", *module, *options)
        self.objects.append(self.output / f"{folder.name}.o")

    def program(self, folder: Path, name: str = "", *options: str | Path) -> Path:
        name = name or folder.name
        imports = self.compile(name, folder, *options)
        modules = sorted(imports.union(*(self.dependencies[module] for module in imports)))
        objects = [self.output / f"{name}.o", *self.objects, *(file for module in modules for file in self.objects_of(module))]
        libraries = [SYSTEM_LIBRARIES[module] for module in modules if module in SYSTEM_LIBRARIES]
        self.swiftc(*objects, *libraries, "-use-ld=lld", "-Xlinker", "--strip-debug", "-o", self.output / name)
        return self.output / name

    def tests(self, folder: Path) -> Path:
        (runner := self.output / "Runner.swift").write_text(TEST_RUNNER)
        return self.program(folder, "", "-parse-as-library", runner)

    def objects_of(self, module: str) -> list[Path]:
        if self.output / f"{module}.o" in self.objects:
            return []
        if module in self.build.plan:
            return [Path(file) for file in self.build.plan[module]["objects"]]
        return sorted((PROGRAMS / f"{module}.build").rglob("*.o"))
