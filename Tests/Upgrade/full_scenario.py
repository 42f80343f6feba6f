"""Adds to scenario.py until every table has a row, and steps have every kind and state."""

import contextlib
import json
import secrets
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pika
from rig import Process, Servers, ended, private_servers, until
from wire import JWT_SECRET

import identities
from neighbour import Neighbour, running_neighbour
from release import TABLES
from scenario import MONTH, Scenario, claim

KINDS = {"step", "sleep", "signal", "call", "all", "first"}
STATES = {"running", "started", "retrying", "waiting", "succeeded", "failed", "timed-out", "withdrawn", "again", "skipped"}
STATES |= {"erased", "unstorable", "removed"}
# An operation leaves the first only for a moment. The others need a browser, HAProxy and a client of live events.
ROWS_WITHOUT_OPERATION = """
    insert into gaia.decoding (name, worker) values (repeat('0', 128), 1);
    insert into gaia.live_stream (base, witness_offset, witness) values (0, 0, '{}') on conflict do nothing;
    insert into gaia.browser_sign_in (name, origins, expires_at, content)
    values ('shop', '{https://shop.example.org}', now() + interval '1 day', '{}');
    insert into gaia.gateway_check values ('gateway', '{chat/chat-2}', now() + interval '1 minute')"""
AGEING = """
    update gaia.job set created_at = created_at - interval '1 hour', finished_at = finished_at - interval '1 hour'
    where subsystem = 'trip';
    update gaia.job_batch set created_at = created_at - interval '1 hour' where subsystem = 'trip';
    update gaia.job_family set created_at = created_at - interval '1 hour' where subsystem = 'trip'"""
BLOCKED_TASKS = 23  # A claim stores a cursor if it has passed more than 20.
SWIFT_ORDER = {"role": "order", "fails": False, "doubt": "never", "hasUndo": True}


class FullScenario(Scenario):
    handlers = "trip:fleet"

    def __init__(self, servers: Servers, folder: Path, token: str, neighbour: Neighbour) -> None:
        super().__init__(servers, folder, token)
        self.neighbour, self.folder = neighbour, folder

    def trip(self, name: str, key: str, parameters: dict[str, Any] | None = None, **options: Any) -> Any:
        return self.fleet.type(f"trip.{name}.v1").using(key=key, **options).send(**parameters or {})

    def chaos_worker(self) -> Process:
        """The only handler in Swift that our programs have with waits and undos."""
        settings = self.servers.environment | {"GAIA_CHAOS_TARGET": self.neighbour.url}
        process = self.processes.start([f"{self.servers.program}-lab", "chaos", "worker"], settings)
        until(lambda: " serves " in self.processes.log(process))
        return process

    def await_step(self, job: str, name: str, state: str) -> None:
        query = "select from gaia.step where subsystem || '/' || key = %s and name = %s and state = %s"
        until(lambda: self.sql(query, job, name, state))

    def await_wait(self, job: str, name: str) -> None:
        self.await_step(job, name, "waiting")
        until(lambda: (self.fleet.handle(job).record() or {})["state"] == "scheduled")

    def empty_tables(self) -> list[str]:
        return [table for (table,) in self.sql(TABLES) if not self.sql(f"select from {table} limit 1")]

    # Before the dump

    def begin(self) -> None:
        self.gaia("subsystem", "add", "trip", "--pull")
        self.gaia("subsystem", "add", "chaos")
        assert self.servers.dispatcher.poll() is None, "the dispatcher has not started"
        super().begin()
        self.hold_tasks()
        # What follows leaves rows that the leader would remove.
        self.servers.dispatcher.kill()
        self.servers.dispatcher.wait()
        for key in ("late-cancel", "unwanted"):
            self.fleet.handle(f"trip/{key}").cancel()
        self.gaia("job", "retry", "trip/retried", "--yes")
        self.http("POST", "/memories", {"user": "mina", "content": "Plays chess"})
        self.session("late")
        self.servers.connection.execute(ROWS_WITHOUT_OPERATION)
        assert not self.empty_tables(), self.empty_tables()

    def use_features(self) -> None:
        for job in self.trip("forgetful", "forgetful", {"text": "gone"}), self.trip("brief", "brief"):
            job.result(timeout=120)
        # Retention must keep a cancelled job of a run, and so gives it a row in gaia.kept_job.
        (filed := self.trip("forgetful", "filed", {"text": "kept"}, run="filed", delay=MONTH)).cancel()
        ended(filed)
        self.servers.connection.execute(AGEING)
        (self.folder / "data").mkdir()
        roots = f"data={self.folder / 'data'}"
        worker = self.swift_worker(GAIA_FILE_ROOTS=roots, GAIA_BROWSER_SIGN_IN_KEY="k" * 32, GAIA_USABILITY_METRICS="false")
        self.gaia("usability", "consent", "add", "ada")
        event = {"id": "e0", "at": datetime.now(UTC).isoformat(), "kind": "correct", "class": "8a", "learner": "ada"}
        event |= {"lesson": "sums", "item": "1", "title": "1 + 1"}
        record = self.fleet.type("usability.record.v1").using(key="answer")
        record.send(app="maths", events=[event | {"duration_ms": 900}]).result(timeout=120)
        rating = {"app": "maths", "class": "8a", "learner": "ada", "lesson": "sums", "rating": 4, "comment": "Good"}
        self.fleet.type("usability.rate.v1").using(key="rating").send(**rating).result(timeout=120)
        self.fleet.type("memory.store.v1").using(key="memory").send(user="ada", content="Likes football").result(timeout=120)
        self.use_broker()
        self.gaia("limit", "set", "noop", "--rate", "1")
        self.fleet.type("gaia.noop.v1").using(key="rated").send(limit="noop").result(timeout=120)
        self.gaia("limit", "close", "noop", "--for", "1h")
        self.fleet.type("gaia.noop.v1").using(key="swift-steps").send(steps=3, limit="noop")
        self.await_step("gaia/swift-steps", "step-2", "succeeded")
        until(lambda: not {"usability.cohort", "usability.snapshot", "gaia.memory_vector"} & set(self.empty_tables()))
        worker.terminate()
        worker.wait()
        self.record_swift_steps()
        super().use_features()

    def use_broker(self) -> None:
        """Leaves a dead letter, a refused result, and the note that an exchange had vanished."""
        with pika.BlockingConnection(pika.URLParameters(self.servers.environment["GAIA_AMQP_URL"])) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("full", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
            for key, body, reply_to in ("letter", '{"ms": -1}', None), ("refused", "{}", "full"):
                channel.basic_publish("gaia.jobs", "gaia.noop.v1", body, pika.BasicProperties(message_id=key, reply_to=reply_to))
            channel.queue_delete("gaia.jobs.network")
        until(lambda: not {"gaia.dead_letter", "gaia.unpublished", "gaia.vanished"} & set(self.empty_tables()))

    def record_swift_steps(self) -> None:
        worker = self.chaos_worker()
        for key in ("goes-on", "is-cancelled"):
            self.fleet.type("chaos.steps.v1").using(key=key).send(**SWIFT_ORDER, child=f"{key}-child")
            self.await_wait(f"chaos/{key}", "signal-1")
        self.fleet.handle("chaos/goes-on").signal("go", "first", key="first")
        self.await_wait("chaos/goes-on", "signal-2")
        worker.terminate()
        worker.wait()

    def send_jobs(self) -> None:
        self.gaia("limit", "set", "trip.seats", "--concurrency", "2")
        self.gaia("backlog", "set", "trip", "acme", "--weight", "2")
        self.gaia("lesson", "set", "parser", "--title", "The parser")
        self.record_steps()
        ended(self.trip("echo", "no-output", {"unstorable": True}))
        ended(self.trip("echo", "failed", {"fail": True}, headers={"tenant": "acme"}))
        ended(self.trip("echo", "retried", {"fail": True}))
        ended(self.trip("echo", "in-time", deadline=MONTH))
        for key in ("awaited", "unwanted"):
            self.trip("echo", key, delay=MONTH)
        self.trip("echo", "awaited", delay=MONTH, reply_to="replies")
        self.gaia("cron", "set", "skipping", "--every", "@yearly", "--overlap", "skip", "--type=shop.paused.v1", "--payload={}")
        role = f"sample_{secrets.token_hex(4)}"
        self.servers.connection.execute(
            f"create role {role}; select gaia.set_grants('{role}', 'enqueue:shop'); drop role {role}".encode()
        )
        identities.prepare(self)
        super().send_jobs()
        self.gaia("cron", "run", "skipping", "--id", "first")
        self.sql("update gaia.cron set next_at = now() where name = 'skipping' returning name")
        until(lambda: not {"gaia.awaited_key", "gaia.cron_skip", "gaia.unfinished_job"} & set(self.empty_tables()))

    def record_steps(self) -> None:
        until(lambda: self.sql("select from gaia.job where details_removed") and self.sql("select from gaia.kept_job"))
        until(lambda: self.sql("select from gaia.noted_key where reason = 'used'"))
        self.fleet.handle("trip/ended-steps").signal("early", "before the job")
        self.trip("ended-steps", "ended-steps")
        self.trip("generating", "generating")
        for state in ("running", "started", "retrying", "skipped", "permit", "undoing", "erased"):
            self.trip("open-step", f"step-{state}", {"state": state}, subject="noor" if state == "erased" else "acme")
        self.trip("open-step", "late-cancel", {"state": "waiting"})
        self.await_wait("trip/step-skipped", "old")
        self.gaia("job", "wake", "trip/step-skipped")
        for key in ("ended-steps", "generating", "step-skipped", "step-undoing", "step-erased", "late-cancel"):
            self.await_wait(f"trip/{key}", "go")
        self.fleet.handle("trip/step-undoing").cancel()
        self.await_step("trip/step-undoing", "undo:hotel", "succeeded")
        self.gaia("forget", "noor")
        ended(job := self.trip("corrected", "corrected", {"seat": "1a"}))
        self.gaia("pause", "trip.corrected.v1")
        job.retry(patch={"seat": "2b"}, confirm=True)
        until(lambda: {state for (state,) in self.sql("select state from gaia.step")} == STATES)

    def hold_tasks(self) -> None:
        """A session works on a task, and so the others with the same path must wait."""
        for key in (f"path-{number}" for number in range(BLOCKED_TASKS + 1)):
            self.fleet.type("session.task.v1").using(key=key, priority=9).send(title=key, capabilities=["gpu"], paths=["src"])
        until(lambda: len(self.sql("select from gaia.ready_task where key like 'path-%%'")) > BLOCKED_TASKS)
        for name in ("gpu-1", "gpu-2"):
            self.session(name, capabilities=["gpu"], lesson="graphics")("claim?wait=1", request=name)

    # After the dump

    def end_waits(self) -> None:
        self.chaos_worker()
        super().end_waits()
        self.gaia("resume", "trip.corrected.v1")
        self.gaia("limit", "open", "noop")
        for key in ("ended-steps", "generating", "step-skipped"):
            self.fleet.handle(f"trip/{key}").signal("go", "after the dump")
        for job in ("trip/step-retrying", "trip/awaited"):
            self.http("POST", f"/v1/jobs/{job}/run-now", {})
        self.fleet.handle("chaos/goes-on").signal("go", "second", key="second")
        self.fleet.handle("chaos/is-cancelled").cancel()
        self.identities = identities.observe(self)

    def finish_tasks(self) -> None:
        super().finish_tasks()
        send = self.session("gpu-3", capabilities=["gpu"])
        for _ in range(BLOCKED_TASKS + 1):
            job = claim(send)
            send("complete", jobs=[{"id": job["id"], "token": job["token"], "output": {"summary": "done"}}])

    def finish(self) -> dict[str, Any]:
        outcome = super().finish()
        # Their outputs have times.
        outcome["jobs"] = {job: end for job, end in outcome["jobs"].items() if not job.startswith(("api/", "process/"))}
        reports = [json.loads(request.body) for request in self.neighbour.requests if request.path == "/effect"]
        swift_effects = sorted(f"{report['key']} {report['stepName']}" for report in reports)
        return outcome | {"swift_effects": swift_effects, "identities": self.identities}


@contextlib.contextmanager
def full_scenario(
    folder: Path, token: str | None = None, prepare: Callable[[str], object] | None = None, **settings: str
) -> Iterator[FullScenario]:
    """Without a token, it adds one. `prepare` gets the URL of the new database."""
    with running_neighbour() as neighbour:
        settings |= {"GAIA_MEMORY_URL": f"{neighbour.url}/embeddings", "GAIA_MEMORY_MODEL": "tiny", "GAIA_MEMORY_DIMENSIONS": "4"}
        settings |= {"GAIA_JWT_SECRET": JWT_SECRET} | identities.worker_settings(neighbour.url)
        with private_servers(folder, prepare, **settings) as servers:
            # `Servers` adds a token of this name again when a test restores the dump.
            servers.gaia("token", "remove", "python")
            token = token or servers.gaia("token", "add", "old", "--grant=*").strip()
            scenario = FullScenario(servers, folder / "scenario", token, neighbour)
            try:
                yield scenario
            finally:
                scenario.processes.kill()
