"""The Python programs that a release has shown work with today's `gaia web`: with that release's package, and with today's."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import test_docs
from rig import PATIENCE, ROOT, private_servers
from test_docs import site  # noqa: F401

from released_reader import ReleasedReader

OWN, TODAY = "its own package", "today's package"


def long_with(*slow):
    """Runs a test with both packages. With those in `slow`, it runs only with --long."""
    return pytest.mark.parametrize(
        "package",
        [pytest.param(one, marks=[pytest.mark.long] * (one in slow)) for one in (OWN, TODAY)],
        indirect=True,
        scope="module",
    )


@pytest.fixture(scope="module")
def package(release, request):
    return (release if request.param == OWN else ROOT) / "clients/python/src"


@pytest.fixture(scope="module")
def servers(package, tmp_path_factory):
    """The programs have fixed keys, so each package gets a fleet of its own."""
    with private_servers(tmp_path_factory.mktemp("servers"), PYTHONPATH=str(package)) as servers:
        servers.plain["PYTHONPATH"] = str(package)
        yield servers


@long_with(TODAY)
def test_a_sender_and_a_worker_use_steps_signals_failures_and_results(package, rig):
    (rig.folder / "bookshop.py").write_text(Path(__file__).with_name("bookshop.py").read_text())
    worker = rig.worker(fleet="bookshop:fleet", folder=rig.folder)
    environment = rig.environment | {"DATABASE_URL": rig.servers.database_url}
    sender = [sys.executable, "bookshop.py", package / "gaia_fleet/__init__.py"]
    subprocess.run(sender, env=environment, cwd=rig.folder, check=True, timeout=3 * PATIENCE)
    lines = [line["text"] for line in json.loads(rig.gaia("job", "logs", "books/crash", "--json"))]
    assert [line for line in lines if line.endswith(" for acme")] == ["attempt 1 for acme", "attempt 2 for acme"]
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


@long_with(OWN)
def test_the_tutorial_works_as_shown(release, rig):
    worker = [sys.executable, "-m", "gaia_fleet", "worker", "app:fleet"]
    ReleasedReader(rig, "gaia-fleet worker app:fleet", worker).follow("python.md", release)


@long_with(OWN, TODAY)
def test_the_first_code_of_the_reference_works(release, rig):
    test_docs.test_the_first_code_of_the_guide_works(rig, release)


@long_with(OWN, TODAY)
def test_the_task_file_of_the_guide_for_celery_works(release, rig):
    test_docs.test_the_migrated_task_file_works(rig, release)


@long_with(OWN, TODAY)
def test_the_nightly_example_works(release, rig, site):  # noqa: F811
    test_docs.test_the_nightly_run_reports_a_failed_part_and_can_be_retried_and_cancelled(rig, site, release)
