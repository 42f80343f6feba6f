"""Replaces the workers one by one under load, with docker/roll. The test of the Helm chart has the same load and checks."""
import contextlib
import random

import pika

from .audit import audit
from .client import Client, connect
from .scenarios import begin, run_name
from .system import DIRECTORY, Compose, Failure, System, background, say, wait_until

OLD, NEW = "r-old", "r-new"
ROLL_SECONDS_MAX = 600


class SteadyClient(Client):
    """Sends at most 25 jobs a second, each with only one attempt."""

    attempts_max = 1
    interval_seconds = 0.04

    def job(self, number: int) -> tuple[str, str, dict]:
        key, job_type, payload = super().job(number)
        if job_type == "gaia.noop.v1":
            # Jobs of 5 s finish during a drain. Those of 40 s can outlast its 25 s, and then the worker must return them.
            payload["ms"] = random.Random(number).choices([payload["ms"], 5_000, 40_000], weights=[70, 10, 20])[0]
        return key, job_type, payload


def releases(status: dict) -> dict[str, int]:
    return {release["release"]: len(release["workers"]) for release in status["releases"]}


def workers(status: dict, state: str) -> dict[str, int]:
    """The number of running jobs of each worker in this state, by host name."""
    return {each["host"]: each["busy"] for each in status["workers"] if each["mode"] == "push" and each["state"] == state}


def messages(system: System, queue: str) -> int:
    return next(each["messages"] for each in system.status()["queues"] if each["name"] == queue)


class Samples:
    """What `gaia status` and the health checks show during a roll."""

    def __init__(self, system: System):
        self.system = system
        self.ready: list[int] = []
        self.releases: list[dict[str, int]] = []
        # For each worker that was seen draining, the most jobs that it ran then.
        self.drained: dict[str, int] = {}

    def take(self) -> None:
        status = self.system.status()
        draining = workers(status, "draining")
        for host, busy in draining.items():
            self.drained[host] = max(busy, self.drained.get(host, 0))
        # A container still counts as healthy for a while after its worker has begun to drain.
        self.ready.append(len(set(self.system.ready("worker")) - draining.keys()))
        if self.releases[-1:] != [releases(status)]:
            self.releases.append(releases(status))
            say(f"gaia status shows {releases(status)}; {self.ready[-1]} workers are ready")


def roll_under_load(system: System, jobs: int, start_roll, before=lambda: None) -> None:
    """Calls `before` when the load runs. Then `start_roll` must return a `background` command that rolls the workers."""
    old = set(system.ready("worker"))
    samples = Samples(system)
    with SteadyClient(system, system.ports[:1], run_name()) as client:
        wait_until("jobs on all workers", lambda: {host for host, busy in workers(system.status(), "live").items() if busy >= 3} == old)
        before()
        samples.take()
        with start_roll() as roll:
            def is_over() -> bool:
                samples.take()
                if roll.poll():
                    raise Failure(f"the roll ended with {roll.returncode}; its output above says why")
                return roll.returncode == 0 and OLD not in samples.releases[-1]

            wait_until("the end of the roll", is_over, ROLL_SECONDS_MAX)
        check_roll(system, samples, old)
        client.publish_until(jobs, seconds=120 + jobs * client.interval_seconds * 2)
        client.finish()
        check_attempts(system)
        audit(system, client, "postgres")


def count_jobs(system: System, condition: str) -> int:
    return int(system.sql("postgres", f"select count(*) from gaia.job where {condition}")[0][0])


def require(*checks: tuple[bool, str]) -> None:
    if flaws := [flaw for holds, flaw in checks if not holds]:
        raise Failure("the roll failed:\n  " + "\n  ".join(flaws))


def check_roll(system: System, samples: Samples, old: set[str]) -> None:
    # A worker that is killed spends no attempts either, so the attempts do not show whether it drained.
    crashed = count_jobs(system, "crashes > 0")
    fewest, most = min(samples.ready), max(samples.ready)
    idle = sorted(host for host in old if not samples.drained.get(host))
    require(
        (crashed == 0, f"{crashed} jobs lost their worker"),
        (not idle, f"these old workers were not seen draining with running jobs: {idle}"),
        (fewest >= len(old), f"only {fewest} of {len(old)} workers were ready at one time"),
        (most <= len(old) + 1, f"{most} workers were ready at one time, so the {len(old)} were not replaced one by one"),
        (any(seen.keys() == {OLD, NEW} for seen in samples.releases), "gaia status never showed both releases"),
        (samples.releases[0] == {OLD: len(old)}, f"at the start, gaia status showed {samples.releases[0]}"),
        (samples.releases[-1] == {NEW: len(old)}, f"at the end, gaia status showed {samples.releases[-1]}"))
    say(
        f"roll passed: {fewest} to {most} workers were ready in {len(samples.ready)} samples; "
        f"the old workers drained with {[samples.drained[host] for host in sorted(old)]} running jobs")


def check_attempts(system: System) -> None:
    spent = count_jobs(system, "attempt <> 1 or errors <> '[]'")
    returned = count_jobs(system, "token > 1")
    dead = messages(system, "gaia.dead")
    require(
        (spent == 0, f"{spent} jobs had an error or did not end in their first attempt"),
        (dead == 0, f"{dead} messages were dead-lettered"),
        (returned > 0, "no job outlasted a drain"))
    say(f"no attempt spent; {returned} jobs outlasted a drain and ran again")


def rolling(system: Compose, jobs: int) -> None:
    def start_roll(**settings: str):
        environment = system.environment | {"GAIA_WORKER_RELEASE": NEW} | settings
        return background([DIRECTORY / "roll", *system.options, "worker"], environment)

    def roll_broken_release() -> None:
        say("rolling to a release that cannot start; this must fail")
        old = system.run("ps", "--all", "--quiet", "worker").split()
        with start_roll(GAIA_WORKER_PARK_S="invalid") as roll:
            wait_until("the end of the roll", lambda: roll.poll() is not None, ROLL_SECONDS_MAX)
        left = system.run("ps", "--all", "--quiet", "worker").split()
        if roll.returncode != 1 or sorted(left) != sorted(old):
            raise Failure(f"the roll to a broken release ended with {roll.returncode}, and left {left} of {old}")
        if (healthy := len(system.ready("worker"))) != len(old):
            raise Failure(f"after the roll to a broken release, {healthy} of the {len(old)} old workers are healthy")
        say("docker/roll removed the broken container and kept the old ones")

    system.environment["GAIA_WORKER_RELEASE"] = OLD
    begin(system)
    roll_under_load(system, jobs, start_roll, before=roll_broken_release)
    check_parking(system)


def check_parking(system: Compose) -> None:
    """Sends a job of a type that the fleet knows, but that no worker has. So it waits in the backlog."""
    system.sql("postgres", """
        insert into gaia.job_type
        select (jsonb_populate_record(t, '{"name": "gaia.later.v1"}')).* from gaia.job_type t where name = 'gaia.noop.v1'""")
    with contextlib.closing(connect(system, "gaia-producer", system.ports[0])) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("gaia.jobs", "gaia.later.v1", "{}", pika.BasicProperties(message_id="later"), mandatory=True)
    waiting = "select count(*) from gaia.backlog where key = 'later'"
    wait_until("the job to be parked", lambda: system.sql("postgres", waiting) == [["1"]])
    system.sql("postgres", "select gaia.cancel('gaia', 'later')")
    say("a job for another release was parked in the backlog")
