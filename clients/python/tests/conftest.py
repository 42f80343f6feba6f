"""A real fleet with a virtual host and a database of its own. Each test gets its own subsystem."""

import os
import secrets
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest
import urllib3
from rig import Processes, Rig, Servers


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "long: only `./gaia test --long` runs it, which sets GAIA_TEST_LONG")


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("long") and "GAIA_TEST_LONG" not in os.environ:
        pytest.skip("runs with --long")


@pytest.fixture(scope="session")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    name = f"python_{secrets.token_hex(6)}"
    broker, database = urlsplit(os.environ["GAIA_TEST_AMQP_URL"]), urlsplit(os.environ["GAIA_TEST_DATABASE_URL"])

    def manage(method: str, path: str, body: object = None) -> None:
        headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
        url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path}"
        assert urllib3.request(method, url, json=body, headers=headers, timeout=120).status < 300

    def execute(statement: str) -> None:
        with psycopg.connect(database.geturl(), autocommit=True) as connection:
            connection.execute(statement.encode())

    manage("PUT", f"vhosts/{name}", {})
    execute(f"create database {name}")
    processes = Processes(tmp_path_factory.mktemp("servers"))
    try:
        manage("PUT", f"permissions/{name}/{broker.username}", {"configure": ".*", "write": ".*", "read": ".*"})
        servers = Servers(processes, broker._replace(path=f"/{name}").geturl(), database._replace(path=f"/{name}").geturl())
        with servers.connection:
            yield servers
    finally:
        processes.kill()
        manage("DELETE", f"vhosts/{name}")
        execute(f"drop database {name} with (force)")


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
    for log in sorted(tmp_path.glob("*.log")):
        print(f"--- {log.name}\n{log.read_text()[-4000:]}")
