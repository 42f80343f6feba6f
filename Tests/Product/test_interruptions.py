"""A command that changes several things can be killed at any point, and finishes when it is run again.

A point is the end of a database transaction, or a request that changes something in the broker. The server has done its
part, and the command never learns that. Commands that are one transaction need no test.
"""

import contextlib
import itertools
import json
import os
import re
import secrets
import signal
import socket
import struct
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
import urllib3
from rig import PATIENCE, Process, Processes, Rig, Servers, private_database, private_servers, private_urls, until
from wire import Client, DatabaseProxy, Worker

pytestmark = pytest.mark.long

# The class and the method of exchange.declare, queue.declare, .bind, .delete, .unbind and basic.ack.
CHANGES = {struct.pack(">HH", *method) for method in [(40, 10), (50, 10), (50, 20), (50, 40), (50, 50), (60, 80)]}
METHOD_FRAME, BODY_FRAME = 1, 3
POINTS_MAX = 80


class Killer:
    """Runs commands behind proxies for both servers, and kills them at a point."""

    def __init__(self, folder: Path, amqp_url: str, database_url: str) -> None:
        self.processes, self.lock, self.left = Processes(folder), threading.Lock(), 0
        self.process: Process
        # Each step of a command begins with a check of the schema. A proxy nearer to the server says that this is no point.
        self.checks, self.is_check = DatabaseProxy(database_url), False
        self.checks.texts, self.checks.cuts = ["migration"], self.note_check
        self.database, self.broker = DatabaseProxy(self.checks.url), urlsplit(amqp_url)
        # The message CommandComplete. So logging in is not a point.
        self.database.texts, self.database.cuts = ["C\0\0\0"], self.passes_point
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.accept, daemon=True).start()

    def run(self, line: str, point: int = 0, meanwhile: Callable[[], object] = lambda: None) -> tuple[int, str]:
        """The exit status and the output. The first point is 1."""
        own = f"{self.broker.username}:{self.broker.password}@127.0.0.1:{self.listener.getsockname()[1]}"
        amqp_url = self.broker._replace(netloc=own, query="connection_timeout=30000").geturl()
        plain = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}
        environment = plain | {"GAIA_AMQP_URL": amqp_url, "GAIA_DATABASE_URL": self.database.url}
        with self.lock:
            self.left, self.process = point, self.processes.start([os.environ["GAIA_TEST_BINARY"], *line.split()], environment)

        def has_ended() -> bool:
            meanwhile()
            return self.process.poll() is not None

        try:
            until(has_ended)
        finally:
            self.processes.kill()
        return self.process.returncode, self.processes.log(self.process)

    def note_check(self) -> bool:
        self.is_check = True
        return False

    def passes_point(self) -> bool:
        """Whether it has killed the command."""
        with self.lock:
            if self.is_check:
                self.is_check = False
                return False
            self.left -= 1
            if self.left == 0:
                self.process.kill()
            return self.left == 0

    def accept(self) -> None:
        while True:
            client, server = self.listener.accept()[0], socket.socket()
            server.connect((self.broker.hostname, self.broker.port))
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for copy in self.copy_requests, self.copy_answers:
                threading.Thread(target=copy, args=(client, server), daemon=True).start()

    def copy_requests(self, client: socket.socket, server: socket.socket) -> None:
        """Frame by frame, so that it can stop between two acknowledgements that were sent together."""
        with contextlib.suppress(OSError), client.makefile("rb") as frames:
            server.sendall(frames.read(8))
            while len(head := frames.read(7)) == 7:
                rest = frames.read(int.from_bytes(head[3:], "big") + 1)
                is_point = head[0] == BODY_FRAME or (head[0] == METHOD_FRAME and rest[:4] in CHANGES)
                is_killed = is_point and self.passes_point()
                server.sendall(head + rest)
                if is_killed:
                    # The broker can drop the requests of a connection that breaks. It works them off before connection.close.
                    server.sendall(struct.pack(">BHIHHHBHHB", METHOD_FRAME, 0, 11, 10, 50, 200, 0, 0, 0, 0xCE))
                    return
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_WR)

    def copy_answers(self, client: socket.socket, server: socket.socket) -> None:
        with client, server, contextlib.suppress(OSError):
            while data := server.recv(1 << 16):
                with contextlib.suppress(OSError):
                    client.sendall(data)


@dataclass
class Case:
    line: str
    # Patterns for the exit status and the output of the second run: if something was left to do, and if nothing was.
    finishes: str
    was_finished: str | None
    # Fails unless the work is done.
    check: Callable[[], object]
    meanwhile: Callable[[], object] = lambda: None


def manage(path: str) -> Any:
    broker = urlsplit(os.environ["GAIA_TEST_AMQP_URL"])
    headers = urllib3.make_headers(basic_auth=f"{broker.username}:{broker.password}")
    return urllib3.request(
        "GET", f"{os.environ['GAIA_TEST_MANAGEMENT_URL']}/api/{path}", headers=headers, timeout=PATIENCE
    ).json()


class Cases:
    """One method for each command. It prepares the fleet with new names, and says how to test the command."""

    def __init__(self, rig: Rig, channel: Any, client: Client) -> None:
        self.rig, self.channel, self.client, self.name = rig, channel, client, f"n{secrets.token_hex(4)}"
        self.type, self.keys = f"{rig.subsystem}.a.v1", [self.name + key for key in "abc"]
        self.worker, self.host = Worker(client, self.type), urlsplit(rig.servers.environment["GAIA_AMQP_URL"]).path
        self.runs: list[str] = []

    def _letter(self, key: str, body: object, subject: str = "bo", cause: str = "other") -> None:
        headers = {"x-gaia-subject": subject, "x-gaia-reason": "rejected", "x-gaia-error": cause}
        properties = pika.BasicProperties(type=self.type, message_id=key, headers=headers)
        self.channel.basic_publish("gaia.dead", self.type, json.dumps(body), properties, mandatory=True)

    def _take_letters(self, *awaited: str) -> list[tuple[str, Any]]:
        """Empties gaia.dead. The messages that a command has read return to it a moment after the command's end."""
        letters: list[tuple[str, Any]] = []

        def has_all() -> bool:
            while (letter := self.channel.basic_get("gaia.dead", auto_ack=True))[0]:
                letters.append((letter[1].message_id, json.loads(letter[2])))
            return set(awaited) <= {key for key, _ in letters}

        until(has_all)
        return sorted(letters, key=str)

    def _group(self) -> str:
        return str(self.client.ok("GET", f"/v1/dead?limit=1&target={self.keys[0]}")["items"][0]["group"])

    def _letters(self) -> str:
        for key in self.keys:
            self._letter(key, {}, cause="chosen")
        self._letter("other", {})
        return self._group()

    def _failures(self) -> str:
        for key in self.keys:
            self.rig.send("a", key=key)
            self.worker.report("fail", self.worker.claim(), kind="permanent", code=self.name, message="no")
        # The cause without its subgroup, which the dispatcher assigns to the jobs later.
        return "-".join(self._group().split("-")[:2])

    def _work(self) -> None:
        request = {"epoch": self.worker.epoch, "request": uuid.uuid4().hex}
        for job in self.client.ok("POST", self.worker.path + "claim?wait=0", request)["jobs"]:
            self.runs.append(job["key"])
            self.worker.report("complete", job)

    def _states(self) -> list[str]:
        return [state for (state,) in self.rig.sql("select state::text from gaia.job where key = any(%s)", self.keys)]

    def _each_ran_once(self) -> None:
        def have_run() -> bool:
            self._work()
            return self._states() == ["succeeded"] * 3

        until(have_run)
        assert sorted(self.runs) == self.keys

    def _bindings(self) -> list[str]:
        bindings = manage(f"bindings{self.host}")
        own = [one for one in bindings if one["destination"] == f"gaia.jobs.{self.name}"]
        return sorted(f"{one['source']} {one['routing_key']}".replace(self.name, "NAME") for one in own)

    def _subsystem(self) -> list[tuple[str, str]]:
        subsystems = self.client.ok("GET", "/v1/subsystems")["subsystems"]
        return [(one["workers"], one["mode"]) for one in subsystems if one["name"] == self.name]

    def forget(self) -> Case:
        rig, name = self.rig, self.name
        rig.sql("select gaia.declare_people(%s, 'who', list => 'parcels')", self.type)
        rig.sql("insert into usability.class (id) values ('7b') on conflict do nothing returning 1")
        other = secrets.token_hex(4)
        for person in name, other:
            job = {"type": self.type, "key": uuid.uuid4().hex, "payload": {"secret": person}, "subject": person}
            self.client.ok("POST", "/v1/jobs", job | {"delay_ms": 3_600_000})
            self.client.ok("POST", "/v1/jobs", job | {"key": uuid.uuid4().hex, "cron": {"every": "@yearly"}})
            self.client.ok("POST", "/memories", {"user": person, "content": f"about {person}"})
            rig.sql("insert into usability.member (class, learner) values ('7b', %s) returning 1", person)
            rig.sql("insert into usability.rating values (%s, 'r', now(), '7b', 'l', 'a', 3) returning 1", person)
        self._letter("before", {})
        self._letter("own", {"secret": name}, subject=name)
        self._letter("shared", {"parcels": [{"who": name}, {"who": "bo"}]})
        self._letter("after", {})

        def places(person: str) -> set[str]:
            """The tables that have the id anywhere."""
            tables = rig.sql("select schemaname || '.' || tablename from pg_tables where schemaname in ('gaia', 'usability')")
            query = " union ".join(f"select '{table}' from {table} t where t::text ~ '{person}'" for (table,) in tables)
            return {table for (table,) in rig.sql(query)}

        def check() -> None:
            assert places(name) == set()
            assert places(other) >= {"gaia.job", "gaia.cron", "gaia.memory", "usability.member", "usability.rating"}
            letters, rest = self._take_letters("before", "shared", "after"), ("shared", {"parcels": [{"who": "bo"}]})
            # The broker cannot replace a message in one step. A second copy has the same key, so its job runs only once.
            assert letters in ([("after", {}), ("before", {}), *[rest] * copies] for copies in (1, 2))

        return Case(f"forget {name}", "0 Removed:", None, check)

    def dead_retry_messages(self) -> Case:
        def check() -> None:
            assert self._take_letters("other") == [("other", {})]
            self._each_ran_once()

        line = f"dead retry {self._letters()} --yes"
        return Case(line, "0 .*[123] messages? published again", "66 .*there is no discarded job, message", check, self._work)

    def dead_drop_messages(self) -> Case:
        def check() -> None:
            assert self._take_letters("other") == [("other", {})]
            # It would wait for ever if the ledger had not heard of the drop.
            until(lambda: self.rig.sql("select from gaia.job where key = %s and state = 'cancelled'", self.name))

        self.rig.send("a", key=self.name, after=[f"{self.rig.subsystem}/{self.keys[0]}"])
        line = f"dead drop {self._letters()} --yes"
        return Case(line, "0 [123] messages? deleted", "66 .*there is no discarded job, message", check)

    def dead_retry_jobs(self) -> Case:
        line = f"dead retry {self._failures()} --yes"
        return Case(line, "0 .*[0-3] jobs? retried", "66 .*there is no job to retry", self._each_ran_once, self._work)

    def dead_drop_jobs(self) -> Case:
        def check() -> None:
            assert self.client.send("GET", f"/v1/dead?limit=1&target={group}").status == 404
            assert self._states() == ["discarded"] * 3

        group = self._failures()
        return Case(f"dead drop {group} --yes", "0 .*[0-3] jobs? removed from the list", "66 .*there is no job to drop", check)

    def subsystem_add(self) -> Case:
        def check() -> None:
            assert self._subsystem() == [("swift", "fair")]
            assert self._bindings() == [" gaia.jobs.NAME", "gaia.jobs NAME.#"]

        return Case(f"subsystem add {self.name} --mode fair", "0 Swift workers serve .* has the mode fair", None, check)

    def subsystem_set(self) -> Case:
        def check() -> None:
            assert self._subsystem() == [("swift", "fifo")]

        self.client.ok("PUT", f"/v1/subsystems/{self.name}", {"add": True, "workers": "pull"})
        return Case(f"subsystem set {self.name} --swift --mode fifo", "0 Swift workers serve .* has the mode fifo", None, check)

    def subsystem_remove(self, workers: str = "swift") -> Case:
        def check() -> None:
            # Each queue has a binding to the default exchange.
            assert (self._subsystem(), self._bindings()) == ([], [])

        self.client.ok("PUT", f"/v1/subsystems/{self.name}", {"add": True, "workers": workers})
        return Case(f"subsystem remove {self.name}", r"0 \w+ was removed", "66 .*there is no subsystem", check)

    def subsystem_remove_pull(self) -> Case:
        case = self.subsystem_remove("pull")
        until(lambda: self.channel.queue_declare(f"gaia.jobs.{self.name}", passive=True).method.consumer_count)
        return case


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with private_servers(tmp_path_factory.mktemp("servers")) as servers:
        yield servers


@pytest.fixture
def cases(rig: Rig) -> Iterator[Callable[[], Cases]]:
    client = Client(rig.servers.url, "").having(rig, "*")
    with pika.BlockingConnection(pika.URLParameters(rig.servers.environment["GAIA_AMQP_URL"] + "?heartbeat=0")) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_purge("gaia.dead")
        yield lambda: Cases(rig, channel, client)


@pytest.fixture
def killer(servers: Servers, tmp_path: Path) -> Killer:
    (folder := tmp_path / "commands").mkdir()
    return Killer(folder, servers.environment["GAIA_AMQP_URL"], servers.database_url)


def finish(killer: Killer, case: Case) -> None:
    answer = "{} {}".format(*killer.run(case.line, meanwhile=case.meanwhile))
    assert any(pattern and re.match(pattern, answer, re.DOTALL) for pattern in (case.finishes, case.was_finished)), answer
    case.check()


@pytest.mark.parametrize("name", [name for name in vars(Cases) if not name.startswith("_")])
def test_a_killed_command_finishes_when_it_runs_again(rig: Rig, cases: Callable[[], Cases], killer: Killer, name: str) -> None:
    for point in range(1, POINTS_MAX):
        print(f"point {point}")
        case = getattr(cases(), name)()
        status, output = killer.run(case.line, point, case.meanwhile)
        if status != -signal.SIGKILL:
            assert point > 2 and re.match(case.finishes, f"{status} {output}", re.DOTALL), output
            case.check()
            return
        # This saves the wait for the lease of a killed erasure, which the next test has.
        rig.fixture("expire('lock lease', '{gaia.dead-letters}')")
        finish(killer, case)
    pytest.fail("the command has too many points")


def test_an_erasure_outwaits_the_lock_of_a_killed_one(rig: Rig, cases: Callable[[], Cases], killer: Killer) -> None:
    case, held = cases().forget(), "select from gaia.lock where name = 'gaia.dead-letters' and expires_at > now()"

    def kill_holder() -> bool:
        if is_held := bool(rig.sql(held)):
            killer.process.kill()
        return is_held

    killer.database.cuts = kill_holder
    assert killer.run(case.line)[0] == -signal.SIGKILL
    killer.database.cuts = lambda: False
    finish(killer, case)


def test_a_killed_migration_finishes_when_it_runs_again(tmp_path: Path) -> None:
    """A new ledger gets its schema, the built-in types, and the record of its server, by which a restore is noticed."""
    counted = ["gaia.migration", "gaia.subsystem", "gaia.job_type", "gaia.timeline", "pg_constraint where not convalidated"]
    states: dict[int, dict[str, Any]] = {}
    for point in range(1, POINTS_MAX):
        with private_database() as url:
            killer = Killer(tmp_path, os.environ["GAIA_TEST_AMQP_URL"], url)
            killer.checks.texts = []
            status, output = killer.run("migrate", point)
            if is_killed := status == -signal.SIGKILL:
                status, output = killer.run("migrate")
            assert status == 0 and re.search("applied engine|the schema is up to date", output), output
            with psycopg.connect(url) as ledger:
                states[point] = {rows: ledger.execute(f"select count(*) from {rows}".encode()).fetchone() for rows in counted}
        if not is_killed:
            break
    assert not is_killed and point > 3
    wrong = [f"killed at point {at}: {state}" for at, state in states.items() if state != states[point]]
    assert not wrong, "\n".join([*wrong, f"not killed: {states[point]}"])


def test_a_killed_topology_finishes_when_it_is_applied_again(servers: Servers, tmp_path: Path) -> None:
    states = []
    # It declares dozens of things in the same way, and each try needs a new virtual host.
    for point in itertools.count(4, 17):
        with private_urls() as (amqp_url, _):
            killer = Killer(tmp_path, amqp_url, servers.database_url)
            status, output = killer.run("topology apply", point)
            if is_killed := status == -signal.SIGKILL:
                status, output = killer.run("topology apply")
            assert status == 0 and output.startswith("declared "), output
            found = manage(f"definitions{urlsplit(amqp_url).path}")
            states.append(
                [sorted(json.dumps(one, sort_keys=True) for one in found[kind]) for kind in ("exchanges", "queues", "bindings")]
            )
        if not is_killed:
            break
    assert len(states) > 2 and all(states[-1]) and all(state == states[-1] for state in states)
