"""Compiles each Swift snippet of the docs and of the public doc comments against the built modules. Nothing can opt out.

A snippet's text decides how it is compiled:

- A file of a package in docs/examples is compiled with the other files of its target that the docs show.
- A manifest, or a line such as `.package(…)`, is compiled against PackageDescription.
- A snippet that imports one of our modules is a whole program. It has only its own imports, and no prelude.
- Any other snippet is a fragment. It can use the public modules, Testing and prelude/Common.swift, but must import Foundation.

prelude/Pages.txt adds declarations to the snippets of single pages. Most fragments share one run of the compiler.
"""

import re
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import signatures
from swift_build import ROOT, Build

PRELUDE = Path(__file__).with_name("prelude")
EXAMPLES = ROOT / "docs/examples"
# Their readers work on the fleet itself, so their snippets can use `package` declarations.
INTERNAL_PAGES = {"docs/architecture.md", "docs/development.md"}
# Users can write `.sigterm` without UnixSignals, but fragments are compiled with a stricter rule for members.
FRAGMENT_MODULES = [*signatures.PRODUCTS, "Testing", "UnixSignals"]
FRAGMENT_IMPORTS = "".join(f"import {name}\n" for name in FRAGMENT_MODULES) + "@testable import Prelude\n"
MEMBERS_OF_A_JOB = 'private struct Fragment: ExampleJob { struct Output: Codable, Sendable { var text = "" }'

BLOCK = re.compile(r"(?m)^ *```(\w*).*\n((?:.*\n)*?) *```$|(?<=\n\n)((?: {4}.*\n)+)")
IMPORT = re.compile(r"(?m)^(?:@\w+ )?import .*$")
LOOKS_LIKE_SWIFT = re.compile(
    r"(?m)\btry await\b|#expect\(|^ *(?:(?:public|static) )*(?:(?:let|var) \w+(?::.*)? = |func \w+[(<]|struct \w+.*\{)"
    r"|^ *import (?:GAIA|Foundation)|^ *\.(?:package|product)\(|\b(?:context|client|handle)\.\w+\(.*\w: "
)
# These declarations cannot be in a function.
NEEDS_A_FILE = re.compile(r"(?m)^(?:extension|@Test|@Suite)\b|^ *(?:public|package) |^ +@Test\b")


@dataclass(frozen=True)
class Snippet:
    page: str
    line: int
    code: str

    def source(self, before: str = "", after: str = "", imports: str = "", place: str | None = None) -> str:
        """A file for the compiler, with the surroundings of `place` or else of its page. Errors name the line of the page."""
        own = "".join(f"{line}\n" for line in IMPORT.findall(self.code))
        location = f'#sourceLocation(file: "{self.page}", line: {self.line - 1})'
        return f"{imports}{own}{surroundings(place or self.page)}\n{location}\n{before}\n{IMPORT.sub('', self.code)}{after}\n"


def surroundings(page: str) -> str:
    sections = re.findall(r"(?m)^// MARK: (.*)\n((?:(?!// MARK: ).*\n)*)", (PRELUDE / "Pages.txt").read_text())
    return "".join(code for names, code in sections if any(f"/{page}".endswith(f"/{name}") for name in names.split()))


def own_files(folder: Path, pattern: str) -> list[Path]:
    return sorted(file for file in folder.rglob(pattern) if ".build" not in file.relative_to(folder).parts)


def public_comments(source: str) -> str:
    """The doc comments that users can see, each on its own line of the file. All other lines are empty."""
    lines = [""] * (source.count("\n") + 1)
    if re.search(r"(?m)^ *(?:@\w+ )*public ", source):
        for found in re.finditer(r"(?m)((?:^ *///.*\n)+)(?:^ *@\w+(?:\(.*\))?\n)*(.*)", source):
            if not re.match(r" *(?:@\w+ )*(?:package|private|fileprivate) ", found[2]):
                first = source.count("\n", 0, found.start())
                text = re.sub(r"(?m)^ */// ?", "", found[1]).splitlines()
                lines[first : first + len(text)] = text
    return "\n".join(lines) + "\n"


def pages() -> Iterator[tuple[str, str]]:
    """The path and the Markdown of all that users read. The compiler itself has written the signatures of the generated page."""
    for file in [*sorted(ROOT.glob("*.md")), *own_files(ROOT / "docs", "*.md"), *own_files(ROOT / "Sources", "*.md")]:
        if file != signatures.PAGE:
            yield str(file.relative_to(ROOT)), file.read_text()
    for file in own_files(ROOT / "Sources", "*.swift"):
        yield str(file.relative_to(ROOT)), public_comments(file.read_text())


def find(page: str, text: str) -> tuple[list[Snippet], list[str]]:
    """Returns the snippets of a page, and a complaint for each block that has Swift code but does not say so."""
    found, problems = [], []
    for block in BLOCK.finditer(text):
        line = text.count("\n", 0, block.start()) + 1
        if block[1] == "swift":
            found.append(Snippet(page, line + 1, textwrap.dedent(block[2])))
        elif block[1] in (None, "", "text") and LOOKS_LIKE_SWIFT.search(block[0]):
            problems.append(f"{page}:{line}: put Swift code into a block that begins with ```swift, so that it is compiled")
    return found, problems


def check_names(graph: dict[str, Any]) -> list[str]:
    """Code within a sentence cannot be compiled. But in `context.step(…)`, the member must exist, and must have these labels."""
    labels = defaultdict(set)
    for symbol in graph["symbols"]:
        if symbol["pathComponents"][:-1] == ["JobContext"]:
            name, *arguments = re.findall(r"\w+", symbol["pathComponents"][-1])
            labels[name] |= set(arguments)
    problems = []
    for page, text in pages():
        if page not in INTERNAL_PAGES | {"CHANGELOG.md"}:
            for code, name, rest in re.findall(r"`((?:try await )?context\.(\w+)([^`\n]*))`", text):
                # Only the labels of this call, and not those of the calls in its arguments.
                arguments = re.sub(r'"[^"]*"|\([^()]*\)|\[[^\[\]]*\]', "", rest[1:]).partition(")")[0] if rest[:1] == "(" else ""
                if name not in labels or not labels[name] >= set(re.findall(r"(\w+):", arguments)):
                    problems.append(f"{page}: JobContext has no such member or label: `{code}`")
    return problems


class Compiler:
    def __init__(self, build: Build, directory: Path) -> None:
        self.build, self.directory, self.runs = build, directory, 0
        self.options = [*build.search_paths("AllFeatures", *signatures.PRODUCTS), "-I", directory]

    def compile(self, sources: dict[str, str], *options: str | Path, module: Path | None = None) -> str:
        """Returns the errors. It goes as far as SIL, because the compiler finds data races and missing returns only there."""
        self.runs += 1
        folder = self.directory / f"run-{self.runs}"
        folder.mkdir()
        for name, text in sources.items():
            (folder / name).write_text(text)
        output = ["-emit-module", "-enable-testing", "-o", module] if module else ["-emit-sil", "-o", "/dev/null"]
        return self.build.run(
            "swiftc",
            *("-swift-version", "6", "-wmo", "-suppress-warnings", "-diagnostic-style", "llvm"),
            *("-module-name", module.stem if module else "Snippets"),
            *([] if "main.swift" in sources else ["-parse-as-library"]),
            *(*output, *self.options, *options),
            *(folder / name for name in sources),
        )

    def manifests(self, snippets: list[Snippet]) -> str:
        def source(snippet: Snippet) -> str:
            kind = "Package" if snippet.code.startswith(".package(") else "Target"
            before, after = (f"let _: [{kind}.Dependency] = [", "]") if snippet.code.startswith(".") else ("", "")
            return snippet.source(
                f"private func manifest() {{ {before}", f"{after} }}", "import PackageDescription\n", "Package.swift"
            )

        library = self.build.tools.parent / "lib/swift/pm/ManifestAPI"
        sources = {f"{number}.swift": source(one) for number, one in enumerate(snippets)}
        return self.compile(sources, "-I", library, "-package-description-version", "6.2")

    def example(self, name: str, files: dict[Path, Snippet]) -> Iterator[str]:
        """Compiles the libraries of an example first, and then its programs and tests."""
        modules = self.directory / name
        modules.mkdir()
        targets: dict[Path, dict[str, str]] = defaultdict(dict)
        for file, snippet in files.items():
            targets[file.parent][file.name] = snippet.source(place=file.as_posix())
        libraries = [target for target in targets if "main.swift" not in targets[target] and target.parent.name != "Tests"]
        for target in dict.fromkeys([*libraries, *targets]):
            module = modules / f"{target.name}.swiftmodule" if target in libraries else None
            failure = self.compile(targets[target], "-I", modules, module=module)
            yield failure
            if failure and module:
                return

    def others(self, snippets: list[Snippet]) -> Iterator[str]:
        prelude = {"Common.swift": (PRELUDE / "Common.swift").read_text()}
        if failure := self.compile(prelude, module=self.directory / "Prelude.swiftmodule"):
            yield failure
            return
        # Without this feature, a member from Foundation would be found because another snippet imports Foundation.
        strict = ["-enable-upcoming-feature", "MemberImportVisibility"]
        fragments = {}
        for number, one in enumerate(snippets):
            if one.page in INTERNAL_PAGES:
                yield self.compile({"main.swift": one.source()}, "-package-name", self.build.package_name())
            elif re.search(r"(?m)^import GAIAFleet", one.code):
                yield self.compile({"Program.swift" if "@main" in one.code else "main.swift": one.source()})
            elif re.match(r"(?:public )?static ", IMPORT.sub("", one.code).lstrip()):
                fragments[f"{number}.swift"] = one.source(MEMBERS_OF_A_JOB, "}", FRAGMENT_IMPORTS)
            elif NEEDS_A_FILE.search(one.code):
                yield self.compile({"main.swift": one.source(imports=FRAGMENT_IMPORTS)}, *strict)
            else:
                function = "private func fragment() async throws -> Any? {"
                fragments[f"{number}.swift"] = one.source(function, "return nil }", FRAGMENT_IMPORTS)
        yield self.compile(fragments, *strict)


def check(build: Build, directory: Path) -> list[str]:
    examples = {file.read_text(): file for file in own_files(EXAMPLES, "*.swift")}
    problems, manifests, others = [], [], []
    shown: dict[str, dict[Path, Snippet]] = defaultdict(dict)
    count = 0
    for page, text in pages():
        found, complaints = find(page, text)
        problems += complaints
        count += len(found)
        for snippet in found:
            if snippet.code.startswith(("// swift-tools-version", ".package(", ".product(")):
                manifests.append(snippet)
            elif file := examples.get(snippet.code):
                shown[file.relative_to(EXAMPLES).parts[0]][file] = snippet
            else:
                others.append(snippet)
    compiler = Compiler(build, directory)
    problems += [compiler.manifests(manifests), *compiler.others(others)]
    for name, files in shown.items():
        problems += compiler.example(name, files)
    print(f"{count} Swift snippets, in {compiler.runs} runs of the compiler")
    if any(problems):
        problems.append("If a fragment only lacks its surroundings, add them in docs/tools/prelude.")
    return [problem for problem in problems if problem]
