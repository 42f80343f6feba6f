"""Succeeds if the Python that runs it has all packages in its arguments, such as `psycopg[binary]==3.3.11`. `./gaia` runs it."""

import sys
from importlib.metadata import PackageNotFoundError, version


def is_installed(requirement: str) -> bool:
    name, wanted = requirement.split("==")
    try:
        return version(name.partition("[")[0]) == wanted
    except PackageNotFoundError:
        return False


if __name__ == "__main__":
    sys.exit(0 if all(map(is_installed, sys.argv[1:])) else 1)
