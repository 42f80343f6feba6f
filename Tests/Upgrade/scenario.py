"""Brings jobs into every state and every kind of wait, and later lets them end."""

import os
import re
import signal
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import uuid4

import urllib3
from gaia_fleet import Fleet, always, on_failure
from rig import Process, Processes, Servers, until

MONTH = timedelta(days=30)
# What the jobs wait for when `begin` returns: the state, and the column waits_for.
WAITING = {
    "paid": ("succeeded", None),
    "discarded": ("discarded", None),
    "cancelled": ("cancelled", None),
    "indeterminate": ("indeterminate", None),
    "retrying": ("retrying", None),
    "delayed": ("scheduled", None),
    "sleeping": ("scheduled", "step"),
    "signal": ("scheduled", "step"),
    "early-signal": ("scheduled", "step"),
    "calling": ("scheduled", "step"),
    "undoing": ("scheduled", "step"),
    "group-1": ("scheduled", "step"),
    "after": ("scheduled", "jobs"),
    "blocked": ("scheduled", "jobs"),
    "clean-up": ("scheduled", "jobs"),
    "not-needed": ("scheduled", "jobs"),
    "after-unknown": ("scheduled", "jobs"),
    "running": ("running", None),
    "paying": ("running", None),
    "paused": ("queued", None),
    "in-broker": ("queued", None),
}


def timeless(text: str) -> str:
    """Removes the time from the key of a tick, because it depends on the day of the test."""
    return re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\dZ", "tick", text)


def claim(send: Callable[..., Any]) -> Any:
    """Waits for a task. Claims do not renew the session's lease."""
    (job,) = until(lambda: send("renew") and send("claim?wait=1", request=str(uuid4()))["jobs"])
    return job


class Scenario:
    handlers = "shop:fleet"

    def __init__(self, servers: Servers, folder: Path, token: str) -> None:
        self.servers, self.gaia, self.token = servers, servers.gaia, token
        self.fleet = Fleet(servers.url, token)
        folder.mkdir()
        self.processes, self.effects = Processes(folder), folder / "effects"

    def sql(self, statement: str, *values: object) -> list[Any]:
        return self.servers.connection.execute(statement.encode(), values or None).fetchall()

    def http(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}"}
        response = urllib3.request(method, self.servers.url + path, json=body, headers=headers, timeout=120)
        assert response.status < 300, response.data
        return response.json()

    def send(self, name: str, key: str, parameters: dict[str, Any] | None = None, **options: Any) -> None:
        self.fleet.type(f"shop.{name}.v1").using(key=key, **options).send(**parameters or {})

    def python_worker(self, **settings: str) -> Process:
        settings |= {"GAIA_URL": self.servers.url, "GAIA_TOKEN": self.token, "EFFECTS": str(self.effects)}
        command = [sys.executable, "-B", "-m", "gaia_fleet", "worker", self.handlers, "--processes=1", "--release=r1"]
        process = self.processes.start(command, self.servers.plain | settings, Path(__file__).parent)
        until(lambda: " is worker " in self.processes.log(process))
        return process

    def swift_worker(self, **settings: str) -> Process:
        return self.processes.start([self.servers.program, "worker"], self.servers.environment | settings)

    def take_lock(self, name: str) -> int | None:
        token: int | None = self.sql("select gaia.lock_try(%s, 'a service', interval '1 day')", name)[0][0]
        return token

    def session(self, name: str, **profile: Any) -> Callable[..., Any]:
        """Registers a coding session. Returns a function that sends its requests."""
        me = self.http("POST", "/v1/workers", {"name": name, "host": "somewhere", "subsystems": ["session"]} | profile)
        return lambda verb, **body: self.http("POST", f"/v1/workers/{me['worker']}/{verb}", {"epoch": me["epoch"], **body})

    def begin(self) -> None:
        """Ends with a killed worker, whose jobs are still running in the ledger."""
        self.gaia("subsystem", "add", "shop", "--pull")
        worker = self.python_worker(BEFORE_THE_DUMP="1")
        self.use_features()
        self.send_jobs()
        for _ in range(5):
            self.sql("select gaia.lock_release('released', %s)", self.take_lock("released"))
        self.take_lock("held")
        self.sql("select gaia.lock_queue('held', 'another service', interval '1 day', interval '1 day')")
        self.gaia("cron", "set", "yearly", "--every", "@yearly", "--type", "shop.plain.v1", "--payload", "{}")
        self.gaia("cron", "pause", "yearly")
        self.hold_tick()

        def differences() -> dict[str, Any]:
            found = {key: (state, wait) for key, state, wait in self.sql("select key, state, waits_for from gaia.job")}
            return {key: found.get(key) for key in WAITING if found.get(key) != WAITING[key]}

        try:
            until(lambda: not differences() and self.sql("select from gaia.limit_wait"))
            until(lambda: self.sql("select from gaia.step where key = 'running'") and "paying pay" in self.effects.read_text())
        finally:
            assert not differences(), differences()
        self.gaia("bulk", "add", "cancel", "--type", "shop", "--key", "undoing")
        self.ask_question()
        os.killpg(worker.pid, signal.SIGKILL)

    def hold_tick(self) -> None:
        """Makes a tick wait for an earlier job of its schedule, whose type is paused."""
        self.gaia(
            "cron", "set", "report", "--every", "@yearly", "--overlap", "wait", "--type", "shop.paused.v1", "--payload", "{}"
        )
        self.gaia("cron", "run", "report", "--id", "first")
        self.sql("update gaia.cron set next_at = now() where name = 'report' returning name")
        until(lambda: self.sql("select from gaia.cron where waits_for is not null"))

    def ask_question(self) -> None:
        """One task waits for a person's answer, and the other for a session."""
        send = self.session("before")
        job = claim(send)
        send("progress", jobs=[{"id": job["id"], "token": job["token"], "question": "Tabs or spaces?"}])

    def finish_tasks(self) -> None:
        ((number,),) = self.sql("select number from gaia.task_question where state = 'open'")
        self.gaia("session", "answer", str(number), "Tabs")
        send = self.session("after")
        for _ in range(2):
            job = claim(send)
            answers = [question["answer"] for question in job["briefing"].get("questions", [])]
            send("complete", jobs=[{"id": job["id"], "token": job["token"], "output": {"summary": f"answers: {answers}"}}])

    def use_features(self) -> None:
        # The setting holds for the whole fleet, and full_scenario.py has turned it off.
        worker = self.swift_worker(GAIA_USABILITY_METRICS="true")
        self.http("POST", "/memories", {"user": "mina", "content": "Likes examples about football"})
        self.gaia("usability", "class", "set", "7b", "--teacher", "old")
        event = {
            "id": "e1",
            "at": datetime.now(UTC).isoformat(),
            "kind": "help",
            "class": "7b",
            "learner": "mina",
            "lesson": "sums",
        }
        self.fleet.type("usability.record.v1").using(key="events").send(app="maths", events=[event]).result(timeout=120)
        self.gaia("route", "add", "/api/chat", "--service", "chat")
        self.http("PUT", "/v1/services/chat/chat-1", {"address": "10.1.0.7", "port": 8000})
        for key, priority in ("asking", 5), ("task", 0):
            self.fleet.type("session.task.v1").using(key=key, priority=priority).send(lesson="parser", title="Write the lexer")
        self.fleet.type("gaia.noop.v1").using(key="noop").send().result(timeout=120)
        worker.terminate()
        worker.wait()
        self.sql("select gaia.enqueue('gaia.noop.v1', '{}', 'in-broker')")

    def send_jobs(self) -> None:
        self.gaia("pause", "shop.paused.v1")
        self.gaia("limit", "set", "mail", "--concurrency", "1")
        self.gaia("limit", "close", "mail", "--for", "1h")
        self.send("pay", "paid", subject="acme")
        self.send("plain", "discarded", {"fail": "permanent"})
        self.send("plain", "indeterminate", {"fail": "unsafe"})
        self.send("plain", "retrying", {"fail": "transient"}, backoff="exponential 1d 1d")
        for key in ("delayed", "cancelled"):
            self.send("plain", key, delay=MONTH)
        self.fleet.handle("shop/cancelled").cancel()
        self.send("order", "sleeping", {"sleep": True})
        self.send("order", "signal", {"signal": True}, run="may")
        self.send("order", "undoing", {"signal": True})
        self.send("order", "calling", {"call": True})
        self.send("order", "early-signal", {"sleep": True, "signal": True})
        self.fleet.handle("shop/early-signal").signal("approved", "before the dump")
        self.send("order", "group-1", {"signal": True}, group="one")
        self.send("plain", "group-2", group="one", priority=5)
        for key in ("replaced", "debounced"):
            self.send("plain", key, group="two", debounce=timedelta(hours=2))
        self.send("plain", "after", after=["shop/signal", "shop/paid"], run="may")
        self.send("plain", "blocked", after=["shop/discarded"])
        self.send("plain", "clean-up", after=[always("shop/undoing")])
        self.send("plain", "not-needed", after=[on_failure("shop/signal")])
        self.send("plain", "after-unknown", after=["shop/late"])
        self.send("paused", "paused")
        self.send("limited", "limited")
        self.send("locking", "running")
        self.send("pay", "paying", {"hang": True})

    def finish(self) -> dict[str, Any]:
        """Ends every wait. Returns how the jobs have ended, the effects from now on, and what the features have."""
        self.effects.write_text("")
        tokens = dict(self.sql("select key, token from gaia.job where state not in ('succeeded', 'cancelled')"))
        (held,) = self.sql("select token from gaia.lock where name = 'held'")[0]
        # The leases of the killed worker and of the session end now. The leader goes by their length, so we make that zero.
        self.sql("update gaia.worker set lease_until = renewed_at where mode = 'remote' returning id")
        self.python_worker()
        self.swift_worker()
        self.end_waits()
        self.finish_tasks()
        until(lambda: not self.sql("select from gaia.cron where name = 'report' and next_at <= now()"))
        unfinished = "select key, state from gaia.job where finished_at is null"
        try:
            until(lambda: not self.sql(unfinished))
        finally:
            assert not self.sql(unfinished), self.sql(unfinished)
        self.processes.kill()

        effects = sorted(self.effects.read_text().splitlines())
        for key, token in self.sql("select key, token from gaia.job"):
            if any(line.startswith(f"{key} ") for line in effects):
                assert token > tokens.get(key, 0), f"the fencing token of {key} did not rise"
        assert self.take_lock("held") is None
        self.sql("select gaia.lock_check('held', %s)", held)
        assert (self.take_lock("released") or 0) > held
        jobs = (
            "select subsystem || '/' || key, json_build_array(state, attempt, output, jsonb_path_query_array(errors, '$.code'))"
        )
        ends = self.sql(f"{jobs} from gaia.job where type not like 'usability.%' and type <> 'memory.embed.v1' or key = 'events'")
        return {
            "jobs": {timeless(name): end for name, end in ends},
            "effects": [timeless(line) for line in effects],
            "memories": "football" in self.http("GET", "/memories/context?user=mina&about=football")["text"],
            "rows": {
                table: self.sql(f"select count(*) from {table}")[0][0]
                for table in ("gaia.route", "gaia.cron", "gaia.task", "usability.class", "usability.member")
            },
        }

    def end_waits(self) -> None:
        self.send("pay", "paid", subject="acme")
        self.send("plain", "late")
        self.gaia("resume", "shop.paused.v1")
        self.gaia("limit", "open", "mail")
        ((cancel,),) = self.sql("select id from gaia.bulk_action")
        self.gaia("bulk", "start", cancel, "--wait")
        ((child,),) = self.sql("select key from gaia.job_family where is_child and subsystem = 'shop'")
        for key in ("signal", "group-1", child):
            self.fleet.handle(f"shop/{key}").signal("approved", "after the dump")
        for key in ("delayed", "retrying", "sleeping", "early-signal"):
            self.gaia("job", "run-now", f"shop/{key}")
        self.sql("update gaia.backlog set not_before = now() where key = 'debounced' returning key")
        self.gaia("job", "retry", "shop/discarded", "--yes")
        self.gaia("job", "resolve", "shop/indeterminate", "--as", "succeeded")
