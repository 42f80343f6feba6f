"""Starts the processes of a test, and waits for what they do."""

import contextlib
import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import psycopg
import urllib3
from gaia_fleet import Fleet, Handle

T = TypeVar("T")
Process = subprocess.Popen[bytes]
ROOT = Path(__file__).parents[3]
HANDLERS = ROOT / "clients/python/tests"
PATIENCE = 120
SHORT_LEASE_MS = 24_000
_reservations = contextlib.ExitStack()


def until(condition: Callable[[], T | None]) -> T:
    begin = time.monotonic()
    while not (value := condition()):
        waited = time.monotonic() - begin
        if waited >= PATIENCE:
            raise AssertionError("the condition never became true")
        # Questions cost processor time, which the awaited work needs too.
        time.sleep(min(0.02 + waited / 10, 0.25))
    return value


def free_port() -> int:
    """A port that the kernel gives to nobody. An abstract socket keeps other tests from choosing it until this process ends."""
    reservation = _reservations.enter_context(socket.socket(socket.AF_UNIX))
    while True:
        if not is_listening(port := 10_000 + secrets.randbelow(10_000)):
            with contextlib.suppress(OSError):
                reservation.bind(f"\0gaia-test-port-{port}")
                return port


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


class Processes:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.started: list[Process] = []

    def start(self, command: list[str], environment: dict[str, str], folder: Path | None = None) -> Process:
        with (self.folder / f"{len(self.started)}.log").open("w") as log:
            process = subprocess.Popen(
                command, env=environment, cwd=folder or self.folder, stdout=log, stderr=log, process_group=0
            )
        self.started.append(process)
        return process

    def log(self, process: Process) -> str:
        return (self.folder / f"{self.started.index(process)}.log").read_text()

    def kill(self) -> None:
        for process in self.started:
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()


class Servers:
    def __init__(self, processes: Processes, amqp_url: str, database_url: str, **settings: str) -> None:
        self.program, self.database_url = os.environ["GAIA_TEST_BINARY"], database_url
        self.plain = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}
        self.environment = self.plain | {"GAIA_AMQP_URL": amqp_url, "GAIA_DATABASE_URL": database_url} | settings
        self.gaia("migrate")
        self.connection = psycopg.connect(database_url, autocommit=True)
        self.has_fixtures = False
        self.gaia("topology", "apply")
        grants = ["work:*", "enqueue:*", "read:*", "cancel:*", "signal:*", "view", "operate"]
        grants += ["write-file:*", "credential:*", "command:*", "key:*", "group:*", "run:*", "lock:*", "limit:*"]
        grants += ["work:hello", "work:nightly"]  # For the examples. `work:*` adds no subsystem to a fleet that has many.
        self.token = self.gaia("token", "add", "python", *(f"--grant={grant}" for grant in grants)).strip()
        self.dispatcher = processes.start([self.program, "dispatcher"], self.environment)
        self.url = f"http://127.0.0.1:{(port := free_port())}"
        self.web(processes, port)

    def gaia(self, *arguments: str, status: int = 0) -> str:
        # Some commands try to connect only once, by default for 5 s. pika refuses this parameter, so only they get it.
        environment = self.environment | {"GAIA_AMQP_URL": self.environment["GAIA_AMQP_URL"] + "?connection_timeout=30000"}
        done = subprocess.run([self.program, *arguments], env=environment, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def install_fixtures(self) -> None:
        if not self.has_fixtures:
            for name in "fixtures.sql", "ledger-views.sql":
                self.connection.execute((ROOT / "Tests/Support" / name).read_bytes())
            self.has_fixtures = True

    def fixture(self, call: str, *values: object) -> None:
        """Calls a function of Tests/Support/fixtures.sql. The first call creates them, so that the dump of a release has none."""
        self.install_fixtures()
        self.connection.execute(f"select fixture.{call}".encode(), values or None)

    def web(self, processes: Processes, port: int, lease_ms: int = 30_000, **settings: str) -> Process:
        settings |= {"GAIA_HTTP_LISTEN": f"127.0.0.1:{port}", "GAIA_PULL_LEASE_MS": str(lease_ms)}
        process = processes.start([self.program, "web"], self.environment | settings)
        until(lambda: is_listening(port) or process.poll() is not None)
        assert process.poll() is None, processes.log(process)
        return process


@contextlib.contextmanager
def private_database(template: str = "template1") -> Iterator[str]:
    """The URL of a new database, which is a copy of `template`."""
    name, server = f"python_{secrets.token_hex(6)}", urlsplit(os.environ["GAIA_TEST_DATABASE_URL"])

    def execute(statement: str) -> None:
        with psycopg.connect(server.geturl(), autocommit=True) as connection:
            connection.execute(statement.encode())

    execute(f"create database {name} template {template}")
    try:
        yield server._replace(path=f"/{name}").geturl()
    finally:
        execute(f"drop database {name} with (force)")


@contextlib.contextmanager
def private_urls() -> Iterator[tuple[str, str]]:
    """The URLs of a new virtual host and a new database, which have the same name."""
    broker = urlsplit(os.environ["GAIA_TEST_AMQP_URL"])

    def manage(method: str, path: str, body: object = None) -> None:
        headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
        url = f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path}"
        assert urllib3.request(method, url, json=body, headers=headers, timeout=120).status < 300

    with private_database() as database_url:
        name = urlsplit(database_url).path.removeprefix("/")
        manage("PUT", f"vhosts/{name}", {})
        try:
            manage("PUT", f"permissions/{name}/{broker.username}", {"configure": ".*", "write": ".*", "read": ".*"})
            yield broker._replace(path=f"/{name}").geturl(), database_url
        finally:
            manage("DELETE", f"vhosts/{name}")


@contextlib.contextmanager
def private_servers(folder: Path, prepare: Callable[[str], object] | None = None, /, **settings: str) -> Iterator[Servers]:
    """A dispatcher and a `gaia web`, with a virtual host and a database of their own. `prepare` gets the new database's URL."""
    processes = Processes(folder)
    with private_urls() as urls:
        try:
            if prepare:
                prepare(urls[1])
            servers = Servers(processes, *urls, **settings)
            with servers.connection:
                yield servers
        finally:
            processes.kill()


class Rig:
    """Sends jobs to the handlers of handlers.py. They note events in a file, and wait at gates that the test opens."""

    def __init__(self, servers: Servers, folder: Path) -> None:
        self.servers, self.folder, self.processes, self.gaia = servers, folder, Processes(folder), servers.gaia
        self.fixture = servers.fixture
        self.subsystem, self.worker_url = f"t{secrets.token_hex(4)}", servers.url
        self.fleet = Fleet(servers.url, servers.token)
        self.gaia("subsystem", "add", self.subsystem, "--pull")
        (folder / "events").touch()

    def own_web(self, lease_ms: int = SHORT_LEASE_MS) -> Process:
        """Starts a `gaia web` for the next workers, on the port of the last one."""
        if self.worker_url == self.servers.url:
            self.worker_url = f"http://127.0.0.1:{free_port()}"
        return self.servers.web(self.processes, int(self.worker_url.rpartition(":")[2]), lease_ms)

    @property
    def environment(self) -> dict[str, str]:
        own = {"GAIA_URL": self.worker_url, "GAIA_TOKEN": self.servers.token}
        return self.servers.plain | own | {"TEST_SUBSYSTEM": self.subsystem, "TEST_FOLDER": str(self.folder)}

    def worker(self, *options: str, fleet: str = "handlers:fleet", folder: Path = HANDLERS) -> Process:
        """It has one process, unless the options say otherwise."""
        command = [sys.executable, "-m", "gaia_fleet", "worker", fleet, "--processes=1", *options]
        process = self.processes.start(command, self.environment, folder)
        until(lambda: " is worker " in self.processes.log(process) or process.poll() is not None)
        return process

    def send(self, name: str, parameters: dict[str, Any] | None = None, key: str = "k", **options: Any) -> Handle[Any]:
        return self.fleet.type(f"{self.subsystem}.{name}.v1").using(key=key, **options).send(**parameters or {})

    def events(self) -> list[str]:
        return (self.folder / "events").read_text().splitlines()

    def wait_for(self, event: str, count: int = 1) -> None:
        until(lambda: self.events().count(event) >= count)

    def open(self, gate: str = "gate") -> None:
        (self.folder / gate).touch()

    def sql(self, statement: str, *values: object) -> list[Any]:
        return self.servers.connection.execute(statement.encode(), values).fetchall()


def record(job: Handle[Any]) -> dict[str, Any]:
    return job.record() or {"state": None}


def ended(job: Handle[Any]) -> tuple[str, int, list[str]]:
    """The final state, the attempt and the error codes."""
    until(lambda: record(job)["state"] in ("succeeded", "discarded", "cancelled", "indeterminate"))
    found = record(job)
    return found["state"], found["attempt"], [error["code"] for error in found.get("errors", [])]
