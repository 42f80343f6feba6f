"""Reads the arguments of `./gaia test`."""

import sys
from dataclasses import dataclass

from console import fail
from parts import Part, all_parts, selected_part


@dataclass(frozen=True)
class Choice:
    parts: list[Part]
    is_long: bool
    # Each --filter and --skip, followed by its regular expression.
    selection: list[str]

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
        elif argument in known:
            names.append(argument)
        else:
            fail(f"'{argument}' is neither --long, --filter or --skip, nor one of these parts: {' '.join(known)}.")

    if selection:
        if names:
            fail("--filter and --skip choose among all Swift tests, so name no part with them.")
        return Choice([selected_part(selection)], is_long, selection)
    parts = all_parts(is_long)
    names = names or [part.name for part in parts.values() if is_long or not part.is_long]
    return Choice([parts[name] for name in names], is_long, selection)
