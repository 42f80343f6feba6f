"""Prints the public names of the Python package that is first on PYTHONPATH, as JSON.

A function has the list of its parameters, and any other name has null.
"""

import importlib
import inspect
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

from django.conf import settings

Entry = tuple[str, dict[str, Any] | None]
# The modules without `__all__` list the names that the guides use.
MODULES = {
    "gaia_fleet": [],
    "gaia_fleet.testing": [],
    "gaia_fleet.django": ["fleet"],
    "gaia_fleet.django.backend": ["FleetBackend"],
}


def signature(function: Any) -> dict[str, Any]:
    parameters = [
        {"name": one.name, "kind": one.kind.name.lower(), "is_optional": one.default is not one.empty}
        for one in inspect.signature(function).parameters.values()
        if one.name not in ("self", "cls")
    ]
    return {"parameters": parameters, "is_async": inspect.iscoroutinefunction(function)}


def members(name: str, owner: type) -> Iterator[Entry]:
    """Methods, fields, and the attributes that an initializer sets."""
    for kind in reversed(owner.__mro__):
        if kind.__module__.startswith("gaia_fleet"):
            targets = " ".join(re.findall(r"(?m)^ *(self\..*?) = ", inspect.getsource(kind)))
            fields = dict.fromkeys([*re.findall(r"self\.(\w+)", targets), *inspect.get_annotations(kind)])
            for member, value in (fields | dict(vars(kind))).items():
                function = getattr(value, "__func__", value)
                if member in ("__init__", "__call__") or not member.startswith("_"):
                    yield f"{name}.{member}", signature(function) if inspect.isfunction(function) else None


def names() -> Iterator[Entry]:
    for path, listed in MODULES.items():
        module = importlib.import_module(path)
        for name in listed or module.__all__:
            if not hasattr(module, name):
                continue
            value, name = getattr(module, name), f"{path}.{name}"
            yield name, signature(value) if inspect.isfunction(value) else None
            if inspect.isclass(value):
                # A program that catches a base class relies on this.
                bases = [base for base in value.__mro__[1:] if issubclass(base, BaseException) and base.__name__[0] != "_"]
                yield from ((f"{name} as a {base.__name__}", None) for base in bases)
                yield from members(name, value)
    # The keywords of `testing.run`.
    yield from members("gaia_fleet.testing.Scenario", importlib.import_module("gaia_fleet.testing").Scenario)
    for command in "worker", "types":
        usage = subprocess.check_output([sys.executable, "-m", "gaia_fleet", command, "--help"], text=True)
        yield from ((f"gaia-fleet {command} {option}", None) for option in re.findall(r"(?m)^  (?:-\w, )?(--[\w-]+)", usage))


if __name__ == "__main__":
    settings.configure()
    json.dump(dict(names()), sys.stdout)
