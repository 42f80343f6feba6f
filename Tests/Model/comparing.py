"""Compares the model with the real fleet. trial.py does that after each action of a history."""

import os
import time
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from histories import Action, Sketch
from jobs import Job, Refused
from lane import Connection, Document, Lane, NoConnection
from model import Model

T = TypeVar("T")

PATIENCE = float(os.environ.get("GAIA_TEST_MODEL_PATIENCE", "90"))
"""For how many seconds the fleet can differ from the model."""
MINUTE_MS = 60_000

Handler = Generator[None, None, T]
"""It yields where the handler hangs."""


class Mismatch(Exception):
    pass


@dataclass
class Attempt:
    connection: Connection
    handler: Handler[str] | None = None
    is_stubborn: bool = False
    steps: Sequence[str] = ()
    """The step that it has come to, or the waits of a group."""
    backoff: int | None = None
    """That of a step which has its own."""


class Comparison:
    """Without a lane, the model runs alone, and nothing is compared."""

    def __init__(self, kind: str, lane: Lane | None = None, patience: float = PATIENCE) -> None:
        self.kind, self._lane, self.is_alone, self.subsystem = kind, lane, lane is None, lane.name if lane else "m"
        self.patience, self.longest_wait = patience, 0.0
        if lane:
            lane.histories += 1
        self.prefix = f"{self.subsystem}h{lane.histories if lane else 0}-"
        self.model = Model(is_fair=kind != "swift-fifo")
        self.features = defaultdict[Job, set[str]](set)
        """What each job has met."""
        self.log: list[str] = []
        self.actions = self.comparisons = 0
        self.sketches: dict[str, Sketch] = {}
        self.attempts: dict[Job, Attempt] = {}
        self.arrived: list[Connection] = []
        """Attempts that the fleet has started, and the model has not."""
        self.in_broker: set[str] = set()
        """Jobs that can stay out of the ledger while their subsystem is paused."""
        self.without_output: set[Job] = set()
        """Jobs whose last attempt has returned a value that cannot be stored."""
        self.awaited_replies: dict[str, Job] = {}
        self.idempotency_keys: dict[tuple[object, ...], str] = {}
        self.compared: dict[object, object] = {}

    @property
    def lane(self) -> Lane:
        assert self._lane
        return self._lane

    def expect(self, what: str, fleet: object, model: object) -> None:
        if fleet != model and not self.is_alone:
            raise Mismatch(f"{what}: the fleet has {fleet!r}, and the model {model!r}")

    def note(self, line: str) -> None:
        self.log.append(line)

    def id(self, job: Job) -> str:
        return f"{self.subsystem}/{job.key}"

    def scope(self, name: str) -> str:
        return self.subsystem if name == "all" else f"{self.subsystem}.{name}.v1"

    def choose(self, action: Action, test: Callable[[Job], object]) -> Job | None:
        job = choose([job for job in self.model.jobs.values() if test(job)], action.pick)
        if job and action.verb != "work":
            self.features[job].add(action.verb)
        return job

    def both(self, line: str, in_model: Callable[[], object], in_fleet: Callable[[], bool]) -> bool:
        """Does one thing on both sides. Either both accept it, or both refuse it."""
        self.note(line)
        is_accepted = self.is_alone or in_fleet()
        try:
            in_model()
        except Refused as refusal:
            self.log[-1] += f"   (refused: {refusal})"
            self.expect("is it accepted", is_accepted, False)
            return False
        self.expect("is it accepted", is_accepted, True)
        return True

    def post(self, route: str, job: Job, **body: object) -> bool:
        status, answer = self.lane.request(route, self.subsystem, job.key, body=body)
        if status >= 300:
            self.log[-1] += f"   ({status}: {answer['detail']})"
        return status < 300

    # Comparing

    def compare(self) -> None:
        """Waits until the fleet is where the model is."""
        began, pause = time.monotonic(), 0.04
        self.comparisons += 1
        self.settle()
        if self.is_alone:
            return self.go_on_alone()
        while True:
            self.meet_attempts(pause)
            is_late = time.monotonic() - began > self.patience
            # An attempt announces itself, which costs less than a question.
            if pause > 0.5 or all(job in self.attempts for job in self.model.jobs.values() if job.state == "running"):
                difference = next(self.differences(), None)
                if not difference:
                    self.longest_wait = max(self.longest_wait, time.monotonic() - began)
                    return
                if is_late:
                    raise Mismatch(difference)
            pause = min(pause * 2, 0.6)

    def go_on_alone(self) -> None:
        """Asks the model what a comparison would ask it, so that these rules count as reached."""
        model = self.model
        while heads := model.cycle_heads():
            model.break_cycle(heads[0])
            self.settle()
        for job in model.jobs.values():
            model.wait_of(job)
            if job.has_ended or "all" not in model.paused:
                self.in_broker.discard(job.key)
            if job.state == "running":
                self.attempts.setdefault(job, Attempt(NoConnection()))
        for run in self.runs():
            model.run_state(run)

    def settle(self) -> None:
        self.model.settle()
        while stopped := [job for job, attempt in self.attempts.items() if job.must_stop and not attempt.is_stubborn]:
            for job in stopped:
                self.arrived.append(self.attempts.pop(job).connection)
                self.model.end_attempt(job, "cancelled")
            self.model.settle()

    def meet_attempts(self, seconds: float) -> None:
        waiting, self.arrived = self.arrived + self.lane.accept(seconds), []
        for connection in waiting:
            hello = connection.hello
            job = self.model.jobs.get(hello.get("job", ""))
            if connection.has_ended or self.prefix not in hello.get("job", ""):
                connection.ask("fail", kind="permanent")
                connection.close()
            elif job and job.state == "running" and job not in self.attempts and hello.keys().isdisjoint(("is_met", "undo")):
                self.attempts[job] = Attempt(connection)
                self.without_output.discard(job)
                hello["is_met"] = "yes"
                self.expect(f"the attempt of {job.key}", int(hello["attempt"]), job.attempt)
                self.expect(f"the payload of {job.key}", int(hello["version"]), job.version)
                self.check_key(hello["key"], job, "")
            else:
                self.arrived.append(connection)

    def check_key(self, key: str, job: Job, step: str) -> None:
        """An idempotency key stays the same until the model gives it a new revision. Then it is one that nothing has had."""
        # If a key is used again, the job itself has the first idempotency key of the old one. Its steps have new ones.
        revision = job.revisions.get(step, 0)
        name = (job if revision or step else job.key, step, revision)
        if name not in self.idempotency_keys:
            self.expect(f"is the idempotency key {key} new", key not in self.idempotency_keys.values(), True)
        self.expect("the idempotency key", key, self.idempotency_keys.setdefault(name, key))

    def record(self, job: Job) -> Document:
        status, record = self.lane.request("GET /v1/jobs/{subsystem}/{key}", self.subsystem, job.key)
        if status == 404:
            return {"state": "absent"}
        self.in_broker.discard(job.key)
        return dict(record)

    def differences(self) -> Iterator[str]:
        model = self.model
        # The fleet can choose which job of a cycle it discards.
        while heads := model.cycle_heads():
            chosen = [job for job in heads if self.record(job)["state"] == "discarded"]
            if not chosen:
                yield f"{heads[0].key} is in a cycle of waits, and nothing reports that"
            model.break_cycle(chosen[0])
            self.settle()
            self.meet_attempts(0)
        for connection in self.arrived:
            yield f"a handler runs {connection.hello['job']}, which the model does not allow"
        # Those that have changed come first, because they are what the test waits for.
        for job in sorted(
            model.jobs.values(), key=lambda job: self.compared.get(job) == (job.state, model.wait_of(job), job.ended_at)
        ):
            expected = job.state, model.wait_of(job)
            if job.state == "running" and (job not in self.attempts or self.attempts[job].connection.has_ended):
                yield f"no handler runs {job.key}, which is {self.record(job)['state']}"
            # A handler shows that its job still runs, or that it runs again. `compare_lists` looks at these jobs once more.
            if job.state != "waiting" and self.compared.get(job) == (*expected, job.ended_at):
                continue
            record = self.record(job)
            if job.key in self.in_broker and job.state == "waiting" and "all" in model.paused:
                continue
            state = "waiting" if record["state"] in ("scheduled", "queued", "retrying") else record["state"]
            if (state, record.get("wait")) != expected:
                yield f"{job.key} is {state} ({record.get('wait')}) in the fleet, and {job.state} ({expected[1]}) in the model"
            inherited = record.get("subject"), record.get("run"), record.get("priority", 0)
            self.expect(f"the subject, run and priority of {job.key}", inherited, (job.subject, job.run, job.priority))
            if job.state == "succeeded" and job in self.without_output:
                self.expect(f"does {job.key} say why it has no output", "output_error" in record, True)
            self.compared[job] = *expected, job.ended_at
        yield from self.detailed_differences()

    def compare_lists(self) -> None:
        """Finds jobs that only one side has, and those whose end has changed."""
        starts = {key[: key.index(self.prefix) + len(self.prefix)] for key in self.model.jobs}
        listed = {job["key"]: job["state"] for start in starts for job in self.lane.jobs(start)}
        self.expect("the jobs", sorted(listed.keys() | self.in_broker), sorted(self.model.jobs))
        ends = {key: job.state for key, job in self.model.jobs.items() if job.has_ended}
        self.expect("the ends", {key: listed.get(key) for key in ends}, ends)

    def detailed_differences(self) -> Iterator[str]:
        """Each of these costs a request, so it is compared only when the model has changed it."""
        model = self.model

        def check(what: str, ask: Callable[[], object], expected: object, version: object = None) -> Iterator[str]:
            if self.compared.get(what) != (expected, version):
                if (found := ask()) != expected:
                    yield f"{what}: the fleet has {found!r}, and the model {expected!r}"
                self.compared[what] = expected, version

        for key, job in model.jobs.items():
            if job.can_be_replaced and job.state == "waiting":
                yield from check(f"is {key} replaced", lambda: self.cause(job) == "replaced", bool(job.replaced_by))  # noqa: B023
            is_in_the_way = any(one.state == "waiting" and one.options.group == job.options.group for one in model.jobs.values())
            if job.state == "running" and job.must_stop and job.options.group and is_in_the_way:
                yield from check(f"why {key} still runs", lambda: self.cause(job), "not-stopping")  # noqa: B023
            if job.state == "indeterminate" or (job.has_ended and any(step.undo for step in job.steps.values())):
                done = {name for name, step in job.steps.items() if step.kind == "step" and step.state == "succeeded"}
                yield from check(f"the steps that {key} has done", lambda: self.done_steps(job), done)  # noqa: B023
        for run in self.runs():
            jobs = [job for job in model.jobs.values() if job.run == run]
            if not any(job.key in self.in_broker for job in jobs):
                ends = [(job.state if job.has_ended else None, model.needs_operator(job)) for job in jobs]
                yield from check(f"the run {run}", lambda: self.show_run(run)["run"]["state"], model.run_state(run), ends)  # noqa: B023
        for id, job in list(self.awaited_replies.items()):
            if job.has_ended:
                self.lane.broker.process_data_events(0)
                if id not in self.lane.replies:
                    yield f"the reply queue has no result of {job.key} for {id}"
                del self.awaited_replies[id]

    def steps(self, job: Job, **query: object) -> list[Document]:
        return list(
            self.lane.request("GET /v1/jobs/{subsystem}/{key}/steps", self.subsystem, job.key, **query)[1].get("steps", [])
        )

    def done_steps(self, job: Job) -> set[str]:
        return {step["name"] for step in self.steps(job) if (step["kind"], step["state"]) == ("step", "succeeded")}

    def explain(self, job: Job) -> Any:
        return self.lane.request("GET /v1/job-explanations", key=job.key, subsystem=self.subsystem)[1]["explanations"][0]

    def cause(self, job: Job) -> str:
        return str(self.explain(job)["cause"])

    def runs(self) -> list[str]:
        return list(dict.fromkeys(job.run for job in self.model.jobs.values() if job.run))

    def show_run(self, run: str) -> Any:
        return self.lane.request("GET /v1/runs/{name}", run)[1]


def choose(items: Sequence[T], number: int) -> T | None:
    return items[number % len(items)] if items else None
