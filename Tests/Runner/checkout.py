"""The paths in this checkout, and the calls to `./gaia`, which does all installing and building."""

from pathlib import Path

from processes import run_in_foreground

RUNNER = Path(__file__).resolve().parent
ROOT = RUNNER.parent.parent
BUILD = ROOT / ".build"
PROGRAMS = BUILD / "debug"
LAB = PROGRAMS / "gaia-lab"
SERVERS = PROGRAMS / "test-servers"
# It has the packages for the Python clients, and for requests that are generated from the OpenAPI document.
PYTHON = BUILD / "python/bin/python"


def step(*arguments: str | Path) -> list[str | Path]:
    """The command line of a step. `run_step` in `./gaia` lists them."""
    return [ROOT / "gaia", "--step", *arguments]


def run_step(*arguments: str | Path) -> None:
    """The step shows its own progress and errors. If it fails, this program ends."""
    run_in_foreground(step(*arguments))
