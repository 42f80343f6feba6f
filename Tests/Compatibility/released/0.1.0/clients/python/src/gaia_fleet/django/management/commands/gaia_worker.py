import argparse
import os
import site
import sys
import sysconfig
from typing import Any, NoReturn

from django.core.management.base import BaseCommand


class Command(BaseCommand):
    help = "Runs jobs until SIGTERM or SIGINT. It takes the options of `gaia-fleet worker`."

    def run_from_argv(self, argv: list[str]) -> None:
        parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
        parser.add_argument("--settings")  # manage.py has applied these two.
        parser.add_argument("--pythonpath")
        self.handle(*parser.parse_known_args(argv[2:])[1])

    def handle(self, *arguments: str, **_: Any) -> NoReturn:
        """Replaces this process, because the worker's supervisor must not contain code of the application."""
        # The new interpreter finds its own libraries, but not the folder of manage.py, or those that the project has added.
        libraries = (sysconfig.get_path("stdlib"), site.getusersitepackages(), *site.getsitepackages())
        folders = [
            folder for folder in map(os.path.abspath, sys.path) if os.path.isdir(folder) and not folder.startswith(libraries)
        ]
        command = [sys.executable, "-m", "gaia_fleet", "worker", "gaia_fleet.django.worker:fleet", *arguments]
        sys.stdout.flush()
        os.execve(sys.executable, command, os.environ | {"PYTHONPATH": os.pathsep.join(folders)})
