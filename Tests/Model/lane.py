"""The real fleet, through its public interfaces. A lane is a subsystem with one worker, and runs one history after another."""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pika  # type: ignore[import-untyped]
import psycopg
import urllib3
from psycopg import sql
from rig import PATIENCE, Processes, Servers, until

Document = dict[str, Any]


class Connection:
    """One attempt of a puppet, or one undo: see puppet.py."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(PATIENCE)
        self.socket, self.lines = connection, connection.makefile("rb")
        self.hello = self.read()

    def read(self) -> dict[str, str]:
        """Empty if the attempt has ended."""
        with contextlib.suppress(ConnectionError):
            return dict(json.loads(self.lines.readline() or "{}"))
        return {}

    def ask(self, verb: str, **members: object) -> dict[str, str]:
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(json.dumps({"verb": verb} | {k: v for k, v in members.items() if v is not None}).encode() + b"\n")
        return self.read()

    @property
    def has_ended(self) -> bool:
        return is_readable(self.socket, 0)

    def close(self) -> None:
        self.lines.close()
        self.socket.close()


class NoConnection(Connection):
    """Stands in while the model runs alone."""

    def __init__(self) -> None:
        self.hello = {}

    def ask(self, verb: str, **members: object) -> dict[str, str]:
        return {}

    def close(self) -> None:
        pass


def is_readable(one: socket.socket, seconds: float) -> bool:
    poll = select.poll()
    poll.register(one, select.POLLIN)
    return bool(poll.poll(seconds * 1000))


class Lane:
    def __init__(self, servers: Servers, name: str, kind: str, folder: Path) -> None:
        self.servers, self.name, self.kind, self.processes = servers, name, kind, Processes(folder)
        self.histories = 0
        # The fleet limits what one token can do at a time.
        self.token = servers.gaia("token", "add", name, "--grant=*").strip()
        self.http = urllib3.PoolManager(headers={"Authorization": f"Bearer {self.token}"}, timeout=PATIENCE, retries=False)
        self.database = psycopg.connect(servers.database_url, autocommit=True)
        servers.install_fixtures()
        # For `pass_time`: the tables whose rows belong to jobs, each with its times.
        self.tables = self.database.execute("""
            select relname::text, array_agg(attname::text) filter (where atttypid = 'timestamptz'::regtype and attgenerated = '')
            from pg_class c join pg_attribute on attrelid = c.oid
            where relnamespace = 'gaia'::regnamespace and relkind = 'r'
            group by relname having count(*) filter (where attname in ('subsystem', 'key')) = 2
            order by relname <> 'job', relname""").fetchall()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=200)
        servers.gaia("subsystem", "add", name, *(["--pull"] if kind == "python" else []))
        if kind == "swift-fair":
            assert self.set_mode("fair")
        self.start_worker()

        self.broker = pika.BlockingConnection(pika.URLParameters(servers.environment["GAIA_AMQP_URL"] + "?heartbeat=0"))
        self.channel = self.broker.channel()
        self.channel.confirm_delivery()
        reply_queue = self.channel.queue_declare(f"results-{name}", exclusive=True).method.queue
        self.replies: set[str] = set()
        self.channel.basic_consume(reply_queue, lambda _, __, about, ___: self.replies.add(about.correlation_id), auto_ack=True)

    def start_worker(self) -> None:
        environment = self.servers.environment | {
            "PUPPET_SUBSYSTEM": self.name,
            "PUPPET_PORT": str(self.listener.getsockname()[1]),
        }
        if self.kind == "python":
            command = [sys.executable, "-m", "gaia_fleet", "worker", "puppet:fleet", "--slots=100", f"--name={self.name}"]
            command.append("--grace=1h")  # In the model, a handler that does not stop keeps its job.
            environment |= {"GAIA_URL": self.servers.url, "GAIA_TOKEN": self.token}
        else:
            command = [str(Path(self.servers.program).with_name("puppet-worker"))]
            environment |= {"GAIA_WORKER_SLOTS_DEFAULT": "100", "GAIA_DATABASE_POOL_SIZE": "3"}
        self.worker = self.processes.start(command, environment, Path(__file__).parent)
        until(lambda: f"{self.name}.once.v1" in self.servers.gaia("types") or self.worker.poll() is not None)
        assert self.worker.poll() is None, self.processes.log(self.worker)

    def crash(self) -> None:
        os.killpg(self.worker.pid, signal.SIGKILL)
        self.worker.wait()
        self.start_worker()

    def close(self) -> None:
        self.processes.kill()
        self.broker.close()
        self.database.close()
        self.listener.close()

    def accept(self, seconds: float) -> list[Connection]:
        """The attempts that have started. Waits for the first one for at most this time."""
        started: list[Connection] = []
        while is_readable(self.listener, 0 if started else seconds):
            started.append(Connection(self.listener.accept()[0]))
        return started

    def request(self, route: str, *parts: str, body: object = None, **query: object) -> tuple[int, Any]:
        """`route` is written as in /openapi.json, and `parts` fill its braces."""
        method, path = route.split()
        values = iter(parts)
        path = "/".join(quote(next(values), safe="") if part.startswith("{") else part for part in path.split("/"))
        path += "?" * bool(query) + "&".join(f"{name}={quote(str(value), safe='')}" for name, value in query.items())
        response = self.http.request(method, self.servers.url + path, json=body)
        assert response.status < 500 and response.status not in (400, 401, 403, 429), (route, response.data)
        return response.status, json.loads(response.data or "null")

    def command(self, words: list[str]) -> "subprocess.CompletedProcess[str]":
        environment = self.servers.environment | {"GAIA_URL": self.servers.url, "GAIA_TOKEN": self.token}
        arguments = [self.servers.program, *words]
        return subprocess.run(
            arguments, env=environment, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=PATIENCE
        )

    def set_mode(self, mode: str) -> bool:
        return self.request("PUT /v1/subsystems/{subsystem}/mode", self.name, body={"mode": mode})[0] == 200

    def jobs(self, prefix: str) -> list[Document]:
        found: list[Document] = []
        position: dict[str, str] = {}
        while True:
            page = self.request("GET /v1/jobs", type=self.name, key=f"{prefix}*", limit=100, **position)[1]
            found += page["jobs"]
            if not page.get("next"):
                return found
            position = {"after": page["next"]}

    def send(self, way: str, job: Document, is_broken: bool = False) -> bool:
        """Returns whether the job was accepted. The body of a broken message is no JSON."""
        if way == "http":
            return self.request("POST /v1/jobs", body=job)[0] < 300
        if way == "sql":
            return self._send_by_sql(job)
        options = {
            name: value for name, value in job.items() if name not in ("type", "key", "payload", "reply_to", "correlation_id")
        }
        about = pika.BasicProperties(
            message_id=job["key"],
            reply_to=job.get("reply_to"),
            correlation_id=job.get("correlation_id"),
            headers={f"x-gaia-{name.replace('_', '-')}": value for name, value in options.items()},
            delivery_mode=2,
        )
        body = json.dumps(job["payload"]) + "{" * is_broken
        self.channel.basic_publish("gaia.jobs", "ordered." * ("group" in job) + job["type"], body, about)
        return True

    def _send_by_sql(self, job: Document) -> bool:
        arguments = []
        for name, value in (job | {"after": job.get("after", [])}).items():
            text = sql.Literal(
                json.dumps(value) if name in ("payload", "after") else f"{value} ms" if name.endswith("_ms") else value
            )
            if name == "expires_in_ms":
                arguments.append(sql.SQL("expires_at => now() + {}::interval").format(text))
            else:
                arguments.append(
                    sql.SQL("{} => {}").format(
                        sql.Identifier(name.removesuffix("_ms").replace("group", "group_name", name == "group")), text
                    )
                )
        try:
            self.database.execute(sql.SQL("select gaia.enqueue_after({})").format(sql.SQL(", ").join(arguments)))
        except (psycopg.errors.InvalidParameterValue, psycopg.errors.UniqueViolation):
            return False
        return True

    def cancel_all(self, keys: list[str]) -> None:
        for key in keys:
            self.database.execute("select gaia.cancel(%s, %s)", [self.name, key])

    def dead_since(self, key: str) -> object:
        """When the ledger has last noted a dead letter with this key."""
        return self.database.execute(
            "select at from gaia.dead_letter where subsystem = %s and key = %s", [self.name, key]
        ).fetchone()

    def delete(self, keys: list[str]) -> None:
        """Deletes the first job as retention does, when the results of all are published. Retention would come 15 s later."""
        needed = "select from unnest(%s::text[]) key, gaia.need_for(%s, key) where is_needed"
        until(lambda: not self.database.execute(needed, [keys, self.name]).rowcount)
        self.database.execute("select gaia.delete_jobs(%s, %s::text[])", [self.name, keys[:1]])

    def sweep_retried(self, runs: list[str]) -> None:
        """The leader would come by itself, after a pause that grows to a minute."""
        retried = "run = any (%s) and lifted_at is not null"
        self.database.execute(f"update gaia.run_cancellation set sweep_at = '-infinity' where {retried}", [runs])
        due = f"select from gaia.run_cancellation where {retried} and sweep_at = '-infinity'"
        until(lambda: not self.database.execute(due, [runs]).rowcount)

    def pass_time(self, keys: list[str], runs: list[str], minutes: int) -> None:
        """The one way to move time: all times in the rows of these jobs go back. So other lanes keep their own clocks.

        It knows no table or column, but for the list of jobs by age, and for the time at which a run was retried, which the
        fleet compares with those of its jobs.
        """
        shift = "{0} = {0} - make_interval(mins => %(minutes)s)"
        while True:
            with contextlib.suppress(psycopg.errors.DeadlockDetected), self.database.transaction():
                self.database.execute("set local session_replication_role = replica")
                for table, columns in self.tables:
                    if columns:
                        changes = sql.SQL(", ").join(sql.SQL(shift).format(sql.Identifier(column)) for column in columns)
                        statement = sql.SQL("update gaia.{} set {} where subsystem = %(name)s and key = any (%(keys)s)")
                        values = {"minutes": minutes, "name": self.name, "keys": keys}
                        self.database.execute(statement.format(sql.Identifier(table), changes), values)
                self.database.execute("select fixture.relist_jobs(%s::text[], %s)", [keys, self.name])
                changes = sql.SQL(", ").join(
                    sql.SQL(shift).format(sql.Identifier(name)) for name in ("lifted_at", "lift_seen_at")
                )
                statement = sql.SQL("update gaia.run_cancellation set {} where run = any (%(runs)s)")
                self.database.execute(statement.format(changes), {"minutes": minutes, "runs": runs})
                return
