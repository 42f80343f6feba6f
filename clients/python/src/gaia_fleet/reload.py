"""Notices a change of the application's code, for `--reload`."""

import os
import time
from contextlib import suppress

POLL_SECONDS = 0.5


def sources() -> dict[str, int]:
    """The Python files under the current directory, each with the time of its last change."""
    found = {}
    for folder, folders, files in os.walk("."):
        if "pyvenv.cfg" in files:
            folders.clear()
        folders[:] = [name for name in folders if not name.startswith(".") and name not in ("node_modules", "__pycache__")]
        for path in (os.path.join(folder, name) for name in files if name.endswith(".py")):
            with suppress(FileNotFoundError):  # An editor is replacing it.
                found[path] = os.stat(path).st_mtime_ns
    return found


def wait_for_change(before: dict[str, int]) -> str:
    """Returns the path of a file that has changed."""
    while not (changes := before.items() ^ sources().items()):
        time.sleep(POLL_SECONDS)
    return min(changes)[0]
