"""Runs the tests. `./gaia test` starts this program, which needs only Python's standard library.

    arguments.py      which parts to run
    parts.py          the commands of each part
    faults.py         the program of the part `faults`
    checkout.py       paths, and the steps of `./gaia` that install and build
    servers.py        the private RabbitMQ and PostgreSQL, and a PostgreSQL with pgvector
    object_store.py   the private SeaweedFS
    processes.py      signals, and starting and stopping processes
    running.py        runs one part, and reports its result
    events.py         counts and failures of Swift tests
    console.py        messages, the progress line and times

Whatever must be stopped or deleted at the end is registered with one `ExitStack`.
"""

import os
import shutil
import sys
from contextlib import ExitStack

from arguments import Choice, parse
from checkout import BUILD, PROGRAMS, PYTHON, ROOT, run_step
from console import Stopwatch, fail, say
from object_store import WEED, start_object_store
from processes import exit_on_signals, ignore_signals
from running import run_part
from servers import Stack, install_pgvector


def provide_tools(choice: Choice, cleanup: ExitStack) -> None:
    """Installs and starts what the tests need besides the stack, and names it in the environment."""
    run_step("python")
    os.environ.update(GAIA_TEST_PYTHON=str(PYTHON), GAIA_TEST_BINARY=str(PROGRAMS / "gaia"))
    can_install = shutil.which("micromamba") is not None
    if choice.needs_pgvector:
        if can_install:
            os.environ["GAIA_TEST_PGVECTOR"] = str(install_pgvector(cleanup))
        else:
            say("skipping the tests with pgvector, because micromamba is not installed")
    if choice.needs_django:
        run_step("wagtail", BUILD / "wagtail")
        os.environ["GAIA_TEST_WAGTAIL"] = str(BUILD / "wagtail")
        if can_install or (BUILD / "django/conda").exists():
            run_step("django", BUILD / "django")
            os.environ["GAIA_TEST_DJANGO"] = str(BUILD / "django")
        else:
            say("skipping the tests with Django 6, because micromamba is not installed")
    if can_install or WEED.exists():
        os.environ["GAIA_TEST_S3_URL"] = start_object_store(cleanup)
    else:
        say("skipping the tests of roots in a bucket, because micromamba is not installed")


def run(choice: Choice, cleanup: ExitStack) -> None:
    run_step("packages")
    stack = Stack(cleanup)
    if choice.selection:
        stack.start_early()
    building = Stopwatch()
    run_step("build")
    say(f"built after {building}")

    testing = Stopwatch()
    provide_tools(choice, cleanup)
    os.environ.update(stack.start())
    failures = [failure for part in choice.parts if (failure := run_part(part))]
    failed = [failure.part for failure in failures]
    if not stack.stop():
        failed.append("stopping the servers")
    if failed:
        # The logs above can have thousands of lines, so the output ends with what matters.
        for failure in failures:
            say(failure.summary)
        fail(f"FAILED: {' '.join(failed)}")
    say(f"all passed after {testing}, without the build")


def main() -> None:
    exit_on_signals()
    choice = parse(sys.argv[1:])
    os.chdir(ROOT)
    # `./gaia` has set this variable only for this program.
    os.environ.pop("PYTHONCOERCECLOCALE", None)
    if choice.is_long:
        os.environ["GAIA_TEST_LONG"] = "1"
    else:
        os.environ.pop("GAIA_TEST_LONG", None)
    with ExitStack() as cleanup:
        try:
            run(choice, cleanup)
        finally:
            ignore_signals()


if __name__ == "__main__":
    main()
