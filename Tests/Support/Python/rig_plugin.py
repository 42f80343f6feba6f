"""What `Tests/pytest` gives each test: the marker `long`, a time limit, and a real fleet in which it has its own subsystem."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from rig import Rig, Servers, private_servers

LIMIT_SECONDS = 600
LONG_LIMIT_SECONDS = 3600


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "long: only `./gaia test --long` runs it, which sets GAIA_TEST_LONG")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Gives each test a time limit, so that one that hangs fails with its name and its stack."""
    for item in items:
        if not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(LONG_LIMIT_SECONDS if item.get_closest_marker("long") else LIMIT_SECONDS))


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("long") and "GAIA_TEST_LONG" not in os.environ:
        pytest.skip("runs with --long")


@pytest.fixture(scope="session")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with private_servers(tmp_path_factory.mktemp("servers")) as servers:
        yield servers


@pytest.fixture
def rig(servers: Servers, tmp_path: Path) -> Iterator[Rig]:
    yield from use_rig(servers, tmp_path)


@pytest.fixture(scope="module")
def module_rig(servers: Servers, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    yield from use_rig(servers, tmp_path_factory.mktemp("module"))


def use_rig(servers: Servers, tmp_path: Path) -> Iterator[Rig]:
    rig = Rig(servers, tmp_path)
    yield rig
    rig.processes.kill()
    # The workers of the next test have another directory.
    rig.fixture("lose_roots()")
    for log in sorted(tmp_path.glob("*.log")):
        print(f"--- {log.name}\n{log.read_text()[-4000:]}")
