"""The script of a new child. It imports the application first, and only then this package.

So the application finds a fresh interpreter. For example, gevent must patch `ssl` before urllib3 is imported.
"""

import faulthandler
import importlib
import json
import os
import re
import signal
import sys
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from gaia_fleet import Fleet

PATH_VARIABLE = "GAIA_FLEET_SYS_PATH"


def main() -> None:
    path, descriptors = sys.argv[1], list(map(int, sys.argv[2:]))
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    sys.path[:] = json.loads(os.environ.pop(PATH_VARIABLE))
    fleet = load_for_worker(path)
    importlib.import_module("gaia_fleet.child").run(fleet, *descriptors)


def load_for_worker(path: str) -> "Fleet":
    faulthandler.enable()
    ignore_stop_signals()
    fleet = load(path)
    ignore_stop_signals()  # The import may have set its own handlers.
    return fleet


def ignore_stop_signals() -> None:
    """A service manager can signal all processes, but only the supervisor must react. Programs would inherit SIG_IGN."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)


def load(path: str) -> "Fleet":
    module, _, name = path.partition(":")
    if not name or not all(re.fullmatch(r"[\w-]+", part) for part in module.split(".")):
        _refuse(f"'{path}' does not name a module and its Fleet")
    sys.path.insert(0, os.getcwd())
    try:
        loaded = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):  # The module exists, and one of its own imports has failed.
            raise
        _refuse(f"there is no module '{module}' in {os.getcwd()} or on Python's path")
    from gaia_fleet import Fleet

    if not hasattr(loaded, name):
        _refuse(f"the module '{module}' has no '{name}'")
    if not isinstance(fleet := getattr(loaded, name), Fleet) or not fleet.definitions:
        _refuse(f"{path} is not a Fleet with handlers")
    return fleet


def _refuse(reason: str) -> NoReturn:
    print(f"gaia-fleet: {reason}. Give MODULE:NAME, such as app:fleet for `fleet` in app.py.", file=sys.stderr)
    sys.exit(os.EX_USAGE)


if __name__ == "__main__":
    main()
