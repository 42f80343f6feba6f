"""Runs the tests of `django.tasks` from Django's source distribution against a real fleet. See django_suite/run_suite.py."""

import os
import subprocess
from pathlib import Path

import pytest
from rig import PATIENCE, ROOT, Processes, private_servers, until

SUITE = Path(__file__).parent / "django_suite"
APPLICABLE_TESTS = 69  # Of 85. run_suite.py lists the others, each with its reason.


@pytest.mark.long
@pytest.mark.skipif("GAIA_TEST_DJANGO" not in os.environ, reason="Django 6 needs Python 3.12, which micromamba installs")
def test_the_tests_of_django_pass_with_our_backend(tmp_path: Path) -> None:
    installed, log = Path(os.environ["GAIA_TEST_DJANGO"]), str(tmp_path / "records")
    python = str(installed / "python/bin/python")
    (folder := tmp_path / "worker").mkdir()
    with private_servers(tmp_path) as servers:
        environment = servers.plain | {"GAIA_URL": servers.url, "GAIA_TOKEN": servers.token}
        environment["DJANGO_SETTINGS_MODULE"] = "suite_settings"
        environment["PYTHONPATH"] = os.pathsep.join(map(str, [ROOT / "clients/python/src", SUITE, installed / "tests"]))
        processes = Processes(folder)
        try:
            command = [python, "-m", "django", "gaia_worker", "--processes=1"]
            worker = processes.start(command, environment | {"TEST_WORKER_LOG": log})
            until(lambda: " is worker " in processes.log(worker) or worker.poll() is not None)
            assert worker.poll() is None, processes.log(worker)
            servers.gaia("subsystem", "set", "default", "--attempts", "1")  # The built-in backends do not retry.
            command = [python, str(SUITE / "run_suite.py"), log]
            done = subprocess.run(command, env=environment, cwd=folder, capture_output=True, text=True, timeout=5 * PATIENCE)
        finally:
            processes.kill()
    assert done.returncode == 0, done.stderr
    assert f"\nRan {APPLICABLE_TESTS} tests in " in done.stderr
