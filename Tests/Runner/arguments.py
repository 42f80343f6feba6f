"""Reads the arguments of `./gaia test`."""

import sys
from dataclasses import dataclass, replace

from console import fail
from parts import PYTEST, Part, all_parts, own_part, selected_part


@dataclass(frozen=True)
class Choice:
    parts: list[Part]
    is_long: bool
    # Each --filter and --skip, followed by its regular expression.
    selection: list[str]
    # Whether no part was named. The build then has all targets, so that each is known to compile.
    is_whole: bool = False

    @property
    def needs_servers(self) -> bool:
        return any(part.needs_servers for part in self.parts)

    @property
    def targets(self) -> list[str]:
        """The targets of Package.swift that its parts need."""
        servers = ["test-servers"] if self.needs_servers else []
        return sorted({*servers, *(target for part in self.parts for target in part.needs)})

    @property
    def needs_pgvector(self) -> bool:
        is_named = any(part.name in ("features", "upgrade") for part in self.parts)
        return self.is_long and (is_named or any("Memory" in word for word in self.selection))

    @property
    def needs_django(self) -> bool:
        return self.is_long and any(part.name == "python" for part in self.parts)


def parse(arguments: list[str]) -> Choice:
    """Ends the program after --list, and at a wrong argument."""
    known = all_parts(is_long=False)
    is_long = False
    names: list[str] = []
    selection: list[str] = []
    for_pytest: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        if argument == "--long":
            is_long = True
        elif argument == "--list":
            print("parts:", *(part.name for part in known.values() if not part.is_long))
            print("only with --long, or by name:", *(part.name for part in known.values() if part.is_long))
            sys.exit(0)
        elif argument in ("--filter", "--skip"):
            pattern = next(rest, None)
            if pattern is None:
                fail(f"{argument} needs a regular expression, such as FleetStoreTests.LeaseTests.")
            selection += [argument, pattern]
        elif argument == "--run":
            if names or selection or for_pytest:
                fail("--run runs only its command, so choose no tests with it.")
            return Choice([own_part(list(rest) or fail("--run needs a command."))], is_long, [])
        elif argument == "-k":
            for_pytest = [argument, next(rest, None) or fail("-k needs a word of the names of Python tests.")]
        elif argument in known:
            names.append(argument)
        else:
            fail(f"'{argument}' is neither --long, --filter, --skip, -k or --run, nor one of these parts: {' '.join(known)}.")

    if for_pytest and not names:
        fail("-k needs a part, as in: ./gaia test python -k pool")
    if selection:
        if names:
            fail("--filter and --skip choose among all Swift tests, so name no part with them.")
        return Choice([selected_part(selection)], is_long, selection)
    parts = all_parts(is_long)
    if not names:
        return Choice([part for part in parts.values() if is_long or not part.is_long], is_long, selection, is_whole=True)
    return Choice([with_options(parts[name], for_pytest) for name in names], is_long, selection)


def with_options(part: Part, options: list[str]) -> Part:
    """Passes options to a part that ends with pytest."""
    if not options:
        return part
    *others, last = part.commands
    if last.arguments[0] != PYTEST:
        fail(f"-k chooses among Python tests, which the part {part.name} does not have. For Swift tests, use --filter.")
    return replace(part, commands=[*others, replace(last, arguments=[*last.arguments, *options])], shows_log=True)
