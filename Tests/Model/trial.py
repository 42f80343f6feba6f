"""Runs one history against the model and the real fleet, and compares them after each action."""

import os
import re
import shlex
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from rig import until

from histories import JUMPS, Action, Instruction, Sketch
from lane import Connection, Document, Lane
from model import HOUR, STOPPED, WEEK, Job, Model, Options, Refused, reach

T = TypeVar("T")

PATIENCE = float(os.environ.get("GAIA_TEST_MODEL_PATIENCE", "90"))
"""For how many seconds the fleet can differ from the model."""
MINUTE_MS = 60_000
JOBS_MAX = 9
READING_VERBS = {"explain", "show", "steps", "tree", "list"}

Handler = Generator[None, None, T]
"""It yields where the handler hangs."""


class Mismatch(Exception):
    pass


def expect(what: str, fleet: object, model: object) -> None:
    if fleet != model:
        raise Mismatch(f"{what}: the fleet has {fleet!r}, and the model {model!r}")


@dataclass
class Attempt:
    connection: Connection
    handler: Handler[str] | None = None
    is_stubborn: bool = False


class Trial:
    def __init__(self, lane: Lane, patience: float = PATIENCE) -> None:
        lane.histories += 1
        self.patience, self.longest_wait = patience, 0.0
        self.lane, self.prefix = lane, f"{lane.name}h{lane.histories}-"
        self.model = Model(is_fair=lane.kind != "swift-fifo")
        self.log: list[str] = []
        self.actions = 0
        self.sketches: dict[str, Sketch] = {}
        self.attempts: dict[Job, Attempt] = {}
        self.arrived: list[Connection] = []
        """Attempts that the fleet has started, and the model has not."""
        self.fates: list[str] = []
        self.in_broker: set[str] = set()
        """Jobs that can stay out of the ledger while their subsystem is paused."""
        self.awaited_replies: dict[str, Job] = {}
        self.idempotency_keys: dict[tuple[object, ...], str] = {}
        self.answered: set[tuple[Job, str]] = set()
        """The steps whose end a handler has seen."""
        self.errors: dict[tuple[Job, str], str] = {}
        self.child_keys: dict[tuple[Job, str, int], str] = {}
        self.compared: dict[object, object] = {}
        self.has_crashed = self.has_schedule = False

    def run(self, history: Sequence[Action]) -> None:
        try:
            for action in history:
                lines = len(self.log)
                getattr(self, action.verb.replace("-", "_"))(action)
                if len(self.log) > lines:
                    self.actions += 1
                    self.compare()
            self.compare_lists()
        except Exception as error:
            error.add_note(f"in the lane {self.lane.kind}, after:\n  " + "\n  ".join(self.log).replace(self.prefix, ""))
            if self.lane.worker.poll() is not None:
                error.add_note(f"The worker has exited:\n{self.lane.processes.log(self.lane.worker)[-10_000:]}")
                self.lane.start_worker()
            raise
        finally:
            self.tidy()

    def tidy(self) -> None:
        self.lane.cancel_all([key for key, job in self.model.jobs.items() if not job.has_ended])
        for scope in self.model.paused:
            self.lane.request("DELETE /v1/pauses/{scope}", self.scope(scope))
        for connection in [attempt.connection for attempt in self.attempts.values()] + self.arrived:
            connection.ask("fail", kind="permanent")
            connection.close()
        if self.has_schedule:
            self.lane.request("DELETE /v1/schedules/{name}", f"{self.prefix}c")
        if self.model.is_fair != (self.lane.kind != "swift-fifo"):
            assert self.lane.set_mode("fifo" if self.model.is_fair else "fair")

    def note(self, line: str) -> None:
        self.log.append(line)

    def id(self, job: Job) -> str:
        return f"{self.lane.name}/{job.key}"

    def scope(self, name: str) -> str:
        return self.lane.name if name == "all" else f"{self.lane.name}.{name}.v1"

    def choose(self, action: Action, test: Callable[[Job], object]) -> Job | None:
        return choose([job for job in self.model.jobs.values() if test(job)], action.pick)

    def both(self, line: str, in_model: Callable[[], object], in_fleet: Callable[[], bool]) -> bool:
        """Does one thing on both sides. Either both accept it, or both refuse it."""
        self.note(line)
        is_accepted = in_fleet()
        try:
            in_model()
        except Refused as refusal:
            self.log[-1] += f"   (refused: {refusal})"
            expect("is it accepted", is_accepted, False)
            return False
        expect("is it accepted", is_accepted, True)
        return True

    def post(self, route: str, job: Job, **body: object) -> bool:
        status, answer = self.lane.request(route, self.lane.name, job.key, body=body)
        if status >= 300:
            self.log[-1] += f"   ({status}: {answer['detail']})"
        return status < 300

    # Comparing

    def compare(self) -> None:
        """Waits until the fleet is where the model is."""
        began, pause = time.monotonic(), 0.04
        self.settle()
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
            elif job and job.state == "running" and job not in self.attempts and not hello.get("is_met"):
                self.attempts[job] = Attempt(connection)
                hello["is_met"] = "yes"
                expect(f"the attempt of {job.key}", int(hello["attempt"]), job.attempt)
                expect(f"the payload of {job.key}", int(hello["version"]), job.version)
                self.check_key(hello["key"], job, "")
            else:
                self.arrived.append(connection)

    def check_key(self, key: str, job: Job, step: str) -> None:
        """An idempotency key stays the same until the model gives it a new revision. Then it is one that nothing has had."""
        name = (job.key, step, job.revisions.get("", 0), job.revisions.get(step, 0))
        if name not in self.idempotency_keys:
            expect(f"is the idempotency key {key} new", key not in self.idempotency_keys.values(), True)
        expect("the idempotency key", key, self.idempotency_keys.setdefault(name, key))

    def record(self, job: Job) -> Document:
        status, record = self.lane.request("GET /v1/jobs/{subsystem}/{key}", self.lane.name, job.key)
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
        for job in sorted(model.jobs.values(), key=lambda job: self.compared.get(job) == (job.state, model.wait_of(job))):
            expected = job.state, model.wait_of(job)
            if job.state == "running" and (job not in self.attempts or self.attempts[job].connection.has_ended):
                yield f"no handler runs {job.key}, which is {self.record(job)['state']}"
            # A handler shows that its job still runs, or that it runs again. `compare_lists` looks at these jobs once more.
            if job.state != "waiting" and self.compared.get(job) == expected:
                continue
            record = self.record(job)
            if job.key in self.in_broker and job.state == "waiting" and "all" in model.paused:
                continue
            state = "waiting" if record["state"] in ("scheduled", "queued", "retrying") else record["state"]
            if (state, record.get("wait")) != expected:
                yield f"{job.key} is {state} ({record.get('wait')}) in the fleet, and {job.state} ({expected[1]}) in the model"
            inherited = record.get("subject"), record.get("run"), record.get("priority", 0)
            expect(f"the subject, run and priority of {job.key}", inherited, (job.subject, job.run, job.priority))
            self.compared[job] = expected
        yield from self.detailed_differences()

    def compare_lists(self) -> None:
        """Finds jobs that only one side has, and those whose end has changed."""
        starts = {key[: key.index(self.prefix) + len(self.prefix)] for key in self.model.jobs}
        listed = {job["key"]: job["state"] for start in starts for job in self.lane.jobs(start)}
        expect("the jobs", sorted(listed.keys() | self.in_broker), sorted(self.model.jobs))
        ends = {key: job.state for key, job in self.model.jobs.items() if job.has_ended}
        expect("the ends", {key: listed.get(key) for key in ends}, ends)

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

    def explain(self, job: Job) -> Any:
        return self.lane.request("GET /v1/job-explanations", key=job.key, subsystem=self.lane.name)[1]["explanations"][0]

    def cause(self, job: Job) -> str:
        return str(self.explain(job)["cause"])

    def runs(self) -> list[str]:
        return list(dict.fromkeys(job.run for job in self.model.jobs.values() if job.run))

    def show_run(self, run: str) -> Any:
        return self.lane.request("GET /v1/runs/{name}", run)[1]

    # Producers

    def complete(self, key: str, sketch: Sketch, upstream: list[str], parent: Job | None = None) -> Sketch:
        """Gives a sketch the names of this history. A key keeps its first sketch, since a handler must repeat itself."""
        if key in self.sketches:
            return self.sketches[key]
        options = sketch.options
        names = {name: self.prefix + value for name in ("subject", "run", "group") if (value := getattr(options, name))}
        after = {upstream[int(number) % len(upstream)]: kind for number, kind in options.after if upstream}
        options = replace(options, **names, after=tuple(after.items()))
        # Most combinations that the fleet refuses are left out, so that they do not crowd out the others.
        is_rare = len(self.sketches) % 8 == 7
        if not is_rare and (not self.model.is_fair or set(after.values()) - {"success"}):
            options = replace(options, group=None, priority=options.priority if self.model.is_fair else None)
        if not options.group or options.delay or (not is_rare and (options.run or options.after)):
            options = replace(options, skips=options.skips and bool(options.group), debounce=None)
        options = replace(options, debounce_max=options.debounce and options.debounce_max)
        # Retention must keep a `brief` job as long as any other job of its run.
        run = options.run or (parent.run if parent and not options.debounce else None)
        others = [job for job in self.model.jobs.values() if run and job.run == run and job.key not in self.in_broker]
        type = "work" if sketch.type == "brief" and all(job.type == "brief" for job in others) else sketch.type
        script = [one for one in sketch.script if type != "once" or one.verb in ("step", "once", "enqueue")]
        script = [one for one in script if one.verb != "race" or self.lane.kind == "python"]
        self.sketches[key] = Sketch(type, options, tuple(script), sketch.undo)
        return self.sketches[key]

    def document(self, key: str, sketch: Sketch, version: int = 0) -> Document:
        options = sketch.options
        times = {"delay": options.delay, "expires_in": options.expiry, "deadline": options.deadline}
        times |= {"debounce": options.debounce, "debounce_max": options.debounce_max}
        members: Document = {f"{name}_ms": minutes and minutes * MINUTE_MS for name, minutes in times.items()}
        members |= {"subject": options.subject, "run": options.run, "priority": options.priority, "group": options.group}
        members |= {"group_failure": "skip" if options.skips else None, "max_attempts": options.attempts}
        members["backoff"] = "fixed 1h" if options.backoff else "fixed 100ms"
        after = [{"job": f"{self.lane.name}/{key}"} | ({} if kind == "success" else {kind: True}) for key, kind in options.after]
        members |= {
            "after": after or None,
            "type": self.scope(sketch.type),
            "key": key,
            "payload": {"name": key, "version": version},
        }
        return {name: value for name, value in members.items() if value is not None}

    def with_reply(self, document: Document) -> Document:
        return document | {"reply_to": self.lane.reply_queue, "correlation_id": f"{self.prefix}{len(self.log)}"}

    def send(self, action: Action) -> None:
        model, late, shared = self.model, f"{self.prefix}late", f"{self.prefix}shared"
        if len(model.jobs) >= JOBS_MAX:
            return
        # Others can wait for the job `late` before it is sent, and can call the job `shared`.
        key, sketch = f"{self.prefix}j{len(self.sketches):02}", action.sketch
        if action.pick % 6 == 5 and late not in model.jobs and model.now < WEEK:
            key = late
        elif action.pick == 22 and shared not in self.sketches:
            key, sketch = shared, Sketch(options=Options(run=sketch.options.run))
        upstream = [*model.jobs, *model.jobs, late][::-1][action.pick % 4 != 0 :] if key != shared else []
        sketch = self.complete(key, sketch, [one for one in upstream if one != key])
        options, document, way = sketch.options, self.document(key, sketch), ["http", "sql", "amqp"][action.number % 3]
        document = self.with_reply(document) if action.number % 4 == 1 else document

        is_paused = "all" in model.paused
        is_doomed = options.run in model.cancelled_runs or key in model.cancelled_early
        if key == shared or (is_paused and (is_doomed or options.delay or options.expiry)):
            way = "sql"
        # A message has no `after`, and is refused only later.
        if way == "amqp" and (
            options.after or (options.debounce and options.run) or (not model.is_fair and (options.priority or options.group))
        ):
            way = "http"
        if way == "amqp" and document.pop("expires_in_ms", None):
            document["expires_at"] = (datetime.now(UTC) + timedelta(minutes=options.expiry or 0)).isoformat()
        line = f"send {key} by {way}: {describe(sketch)}" + ", with reply_to" * ("reply_to" in document)
        if not self.both(line, lambda: model.send(key, sketch.type, options), lambda: self.lane.send(way, document)):
            self.sketches[f"refused {len(self.log)}"] = self.sketches.pop(key)
            return
        if "reply_to" in document:
            self.awaited_replies[document["correlation_id"]] = model.jobs[key]
        if is_paused and way != "sql" and not (options.group or options.after):
            self.in_broker.add(key)

    def burst(self, action: Action) -> None:
        """Sends more jobs of one group than the fleet handles in one batch, and runs them."""
        first = self.choose(action, lambda job: job.state == "running" and not job.options.group)
        if not first or not self.model.is_fair or len(self.model.jobs) > JOBS_MAX:
            return
        sketch = Sketch(options=Options(group="burst", after=(("0", "success"),)))
        keys = [f"{self.prefix}b{number:02}" for number in range(60)]
        self.note(f"send {len(keys)} jobs of one group after {first.key}")
        documents = [self.document(key, self.complete(key, sketch, [first.key])) for key in keys]
        expect("the answer", self.lane.request("POST /v1/jobs", body={"jobs": documents})[0], 202)
        for key in keys:
            self.model.send(key, "work", self.sketches[key].options)
        self.compare()
        self.finish_handlers()

    def repeat(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.key not in self.in_broker and job.key.startswith(self.prefix)):
            way = "sql" if "all" in self.model.paused else ["sql", "http", "amqp"][action.number % 3]
            document = self.with_reply(self.document(job.key, Sketch(job.type), job.version))
            self.both(f"send {job.key} again by {way}, with reply_to", lambda: None, lambda: self.lane.send(way, document))
            self.awaited_replies[document["correlation_id"]] = job

    def signal(self, action: Action) -> None:
        def names(job: Job) -> list[str]:
            return [f"s{number}" for number, one in enumerate(self.sketches[job.key].script) if "signal" in one.verb]

        if job := self.choose(action, lambda job: names(job) and job.key not in self.in_broker):
            self.send_signal(job, names(job)[action.number % len(names(job))])

    def send_signal(self, job: Job, name: str) -> None:
        route = "POST /v1/jobs/{subsystem}/{job}/signals"
        self.both(f"signal {job.key} {name}", lambda: self.model.signal(job, name), lambda: self.post(route, job, name=name))

    def tick(self, action: Action) -> None:
        if len(self.model.jobs) >= JOBS_MAX:
            return
        name, id = f"{self.prefix}c", str(len(self.log))
        key, options = f"cron/{name}/run-{id}", replace(action.sketch.options, run=None, after=(), delay=None, debounce=None)
        options = options if self.model.is_fair else replace(options, group=None, priority=None)
        sketch = self.complete(key, replace(action.sketch, options=options), [])
        overlap, is_forced = ["skip", "skip", "wait", "allow"][action.number % 4], action.pick == 23
        schedule = self.document(key, sketch) | {"key": name, "cron": {"every": "0 0 29 2 *", "overlap": overlap}}
        self.has_schedule = self.lane.send("http", schedule)
        self.both(
            f"tick {key}, overlap {overlap}{', forced' * is_forced}: {describe(sketch)}",
            lambda: self.model.tick(f"cron/{name}/", key, sketch.type, sketch.options, is_forced or overlap == "allow"),
            lambda: self.lane.request("POST /v1/schedules/{name}/run", name, body={"id": id, "force": is_forced})[0] < 300,
        )

    # Handlers

    def work(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.state == "running"):
            self.go_on(job, action.fates)

    def go_on(self, job: Job, fates: Sequence[str] = ()) -> None:
        """Lets a handler run until it hangs or ends."""
        attempt, self.fates = self.attempts[job], list(fates)
        self.note(f"work on {job.key}:")
        attempt.handler = attempt.handler or self.handle(job, attempt)
        try:
            next(attempt.handler)
        except StopIteration as end:
            self.log[-1] += f" -> {end.value}"
            self.attempts.pop(job).connection.close()
            self.model.end_attempt(job, end.value)

    def finish_handlers(self) -> None:
        while self.attempts:
            self.go_on(next(iter(self.attempts)))
            self.compare()

    def fate(self) -> str:
        return self.fates.pop(0) if self.fates else "ok"

    def handle(self, job: Job, attempt: Attempt) -> Handler[str]:
        """The handler of all jobs. It follows the job's script, and returns the outcome of the attempt."""
        sketch, connection = self.sketches[job.key], attempt.connection

        def end(outcome: str, verb: str = "", **members: object) -> str:
            if outcome != "wait":
                expect("the answer to the last order", connection.ask(verb or "fail", **members or {"kind": outcome}), {})
            return outcome

        def pass_on(result: str) -> str:
            """Lets the last error end the attempt."""
            if result.endswith(".invalid"):
                return end("permanent")
            return end("permanent" if "." in result else result, "raise")

        for number, instruction in enumerate([*sketch.script, None]):
            name = f"s{number}"
            while self.fates and self.fates[0] in ("hang", "block"):
                if self.fate() == "block" and job.type != "once":
                    attempt.is_stubborn = bool(connection.ask("block"))
                self.log[-1] += " blocks" if attempt.is_stubborn else " hangs"
                yield
                if job.must_stop and (instruction or self.fate() != "ok"):
                    return end("cancelled", "snooze", ms=HOUR * MINUTE_MS)
                if job.must_stop:
                    return end("ok", "return")
            attempt.is_stubborn = False
            if not instruction:
                break
            result = yield from self.perform(job, connection, name, instruction)
            if result == "cancelled":
                undo = Instruction("call", Sketch()) if sketch.undo == "call" else Instruction("step")
                if sketch.undo and (error := (yield from self.perform(job, connection, "undo", undo))) != "ok":
                    return pass_on(error)
                return end("ok", "return") if sketch.undo == "return" else pass_on(result)
            is_in_doubt = name in job.steps and job.steps[name].state == "started"
            if result == "ok":
                continue
            if result == "wait" or is_in_doubt or instruction.on_error == "raise" or result.endswith(".invalid"):
                return pass_on(result)
            self.model.catch(job, name, f"{name}-else")
            # A later attempt gets only `failed`.
            error = self.errors[job, name] = self.errors[job, name] if result == "failed" else result
            if (result := (yield from self.perform(job, connection, f"{name}-else", Instruction("step")))) != "ok":
                return pass_on(result)
            if instruction.on_error == "undo":
                can_throw_again = error not in ("transient", "own") and job.steps[name].is_caught
                return end("handled", "raise") if can_throw_again else end("permanent")
        fate = self.fate()
        return (
            end(fate, "return") if fate == "ok" else end(fate, "snooze", ms=HOUR * MINUTE_MS) if fate == "snooze" else end(fate)
        )

    def perform(self, job: Job, connection: Connection, name: str, instruction: Instruction) -> Handler[str]:
        """Does one thing on both sides. Returns `ok`, `wait`, the code of an error, or how the body of a step has failed."""
        model, verb = self.model, instruction.verb
        self.log[-1] += f" {verb} {name}"
        if verb in ("step", "once", "beside"):
            return (yield from self.step(job, connection, name, verb))
        if verb in ("call", "share"):
            answer, expected = self.call(job, connection, name, instruction)
        elif verb == "enqueue":
            answer, expected = self.enqueue(job, connection, name, instruction)
        elif verb == "race":
            answer, expected = connection.ask("race", name=name), "step.invalid"
        else:
            minutes = None if verb == "signal" else HOUR
            answer = connection.ask(verb.removeprefix("timed-"), name=name, ms=minutes and minutes * MINUTE_MS)
            expected = model.wait(job, name, "sleep" if verb == "sleep" else "signal", minutes)
        self.log[-1] += f"={expected}"
        # Python has other codes for what the fleet refuses to enqueue.
        result = answer.get("result", "wait")
        expect(
            f"the result of {name}",
            "workflow.invalid" if verb == "enqueue" and result not in ("ok", "wait") else result,
            expected,
        )
        if expected != "wait":
            self.answered.add((job, name))
        return expected

    def step(self, job: Job, connection: Connection, name: str, verb: str) -> Handler[str]:
        answer = connection.ask("step", name=name, once=verb != "step", beside=verb == "beside")
        result = fate = self.model.begin_step(job, name, is_once=verb != "step")
        expect(f"does the body of {name} run", "body" in answer, result == "body")
        if result == "body":
            self.check_key(answer["body"], job, name)
            while (fate := "ok" if verb == "beside" else self.fate()) in ("hang", "block"):
                self.log[-1] += " hangs"
                yield
            fate = "transient" if fate == "snooze" else fate
            answer = connection.ask("return") if fate == "ok" else connection.ask("fail", kind=fate, name=f"<{name}>")
            result = self.model.end_step(job, name, fate)
        self.log[-1] += f"={fate}" if "body" in answer or fate != "ok" else ""
        expect(f"the result of {name}", {"ok": "ok", None: None}.get(answer.get("result"), "failed"), result)
        self.answered.add((job, name))
        return fate

    def call(self, job: Job, connection: Connection, name: str, instruction: Instruction) -> tuple[dict[str, str], str]:
        key, version = f"call/{self.lane.name}/{job.key}/{name}", job.version
        sketch = instruction.child or Sketch()
        sketch = replace(sketch, type=sketch.type.replace("brief", "work"), options=replace(sketch.options, after=(), delay=None))
        if instruction.verb == "share":
            key, version = f"{self.prefix}shared", 0
        is_new = key not in self.sketches
        sketch = self.complete(key, sketch, [], job)
        self.log[-1] += f" ({describe(sketch)})" if is_new else ""
        document = self.document(key, sketch, version)
        if instruction.verb == "call":
            del document["key"]
        answer = connection.ask("call", name=name, job=document)
        # A call that an operator has repeated gets a new child, whose key the fleet chooses.
        if (revision := job.revisions.get(name)) and instruction.verb == "call":
            if (job, name, revision) not in self.child_keys:
                steps = self.lane.request("GET /v1/jobs/{subsystem}/{key}/steps", self.lane.name, job.key, name=name)[1].get(
                    "steps"
                )
                child = steps[0]["child"].partition("/")[2] if steps else "none"
                expect(f"is the child {child} new", child not in self.model.jobs, True)
                self.child_keys[job, name, revision], self.sketches[child] = child, sketch
            key = self.child_keys[job, name, revision]
        self.in_broker.discard(key)
        return answer, self.model.call(job, name, key, sketch.type, sketch.options, version)

    def enqueue(self, job: Job, connection: Connection, name: str, instruction: Instruction) -> tuple[dict[str, str], str]:
        key, sketch = f"{job.key}/{name}-job", instruction.child or Sketch()
        siblings = [one for one in self.model.jobs if re.fullmatch(re.escape(job.key) + r"/s\d-job", one) and one < key]
        is_new = key not in self.sketches
        sketch = self.complete(key, replace(sketch, options=replace(sketch.options, delay=None)), siblings, job)
        # A job that waits for this one can be made to wait for the child too.
        waiting = [
            one
            for one in self.model.jobs.values()
            if (job.key, "success") in one.options.after and one.state == "waiting" and not self.may_be_cancelled(one)
        ]
        before = waiting[0] if waiting and is_new and instruction.number % 2 and not job.revisions.get("") else None
        self.log[-1] += f" ({describe(sketch)})" * is_new + (f" before {before.key}" if before else "")
        answer = connection.ask("enqueue", job=self.document(key, sketch, job.version), before=before and self.id(before))
        return answer, self.model.enqueue(job, key, sketch.type, sketch.options, before)

    def may_be_cancelled(self, job: Job) -> bool:
        """The model draws consequences after a handler's turn, and the fleet during it."""
        jobs = self.model.jobs
        upstream = reach([job], lambda one: [jobs[need.key] for need in one.needs if need.is_strict and need.key in jobs])
        return any(one.state == "cancelled" or one.is_dropped or one.run in self.model.cancelled_runs for one in upstream)

    def crash(self, _: Action) -> None:
        """Only once, because after two crashes a job runs alone."""
        if self.attempts and not self.model.paused and not self.has_crashed:
            self.has_crashed = True
            self.note("kill the worker")
            self.lane.crash()
            self.arrived += [attempt.connection for attempt in self.attempts.values()]
            self.attempts = {}
            self.model.crash()

    # Time

    def pass_time(self, action: Action) -> None:
        if self.model.jobs:
            self.advance(JUMPS[action.number % len(JUMPS)])

    def advance(self, minutes: int) -> None:
        """No handler runs for that long. Time stops at each timer, and goes on only if nothing has started."""
        model = self.model
        self.finish_handlers()
        while minutes and not self.attempts:
            if any(need.key in self.in_broker for job in model.jobs.values() for need in job.needs):
                return
            jump = min(minutes, model.next_timer() or minutes)
            self.note(f"pass {jump} minutes")
            # Retention deletes this job in the round in which it looks at the others.
            is_retained = jump > HOUR and any(job.type == "brief" and job.has_ended for job in model.jobs.values())
            witness = f"witness-{self.prefix}{len(self.log)}"
            if is_retained:
                self.lane.cancel_all([witness])
                self.lane.send("sql", self.document(witness, Sketch("brief")))
                until(lambda: (self.lane.jobs(witness) or [{}])[0].get("state") == "cancelled")  # noqa: B023
            self.lane.pass_time([*model.jobs, witness], jump)
            model.now, minutes = model.now + jump, minutes - jump
            if is_retained:
                until(lambda: not self.lane.jobs(witness))  # noqa: B023
            self.compare()

    def finish(self, _: Action) -> None:
        """Rule 8: if handlers succeed, signals come and time passes, every job ends or needs an operator. An alarm says so."""
        model = self.model
        for scope in sorted(model.paused):
            self.resume(scope)
            self.compare()
        while waiting := [job for job in model.jobs.values() if not job.has_ended and not model.needs_operator(job)]:
            signals = [
                (job, name)
                for job in waiting
                for name, step in job.steps.items()
                if step is job.awaited and model.wait_of(job) == "awaiting-signal"
            ]
            if self.attempts:
                self.finish_handlers()
            elif signals:
                self.send_signal(*signals[0])
                self.compare()
            elif timer := model.next_timer():
                self.advance(timer)
            else:
                raise Mismatch(f"{waiting[0].key} never ends, and needs no operator")
        if not all(job.has_ended for job in model.jobs.values()):
            alarms = str(self.lane.request("GET /v1/status", quick="true")[1]["alarms"])
            expect("is there an alarm", "blocked" in alarms or "indeterminate" in alarms, True)

    # Operators

    def cancel(self, action: Action) -> None:
        job = self.choose(action, lambda job: job in self.attempts and self.attempts[job].is_stubborn and not job.must_stop)
        job = job or self.choose(action, lambda job: not job.has_ended or action.number == 22)
        key = job.key if job and action.number != 23 else f"{self.prefix}late"
        if job:
            route = "DELETE /v1/jobs/{subsystem}/{key}"
            self.both(
                f"cancel {key}", lambda: self.model.cancel(key), lambda: self.lane.request(route, self.lane.name, key)[0] < 300
            )

    def cancel_run(self, action: Action) -> None:
        if run := choose(self.runs(), action.pick):
            includes_cleanup = action.number % 4 == 3
            self.both(
                f"cancel the run {run}" + " with its clean-up" * includes_cleanup,
                lambda: self.model.cancel_run(run, includes_cleanup),
                lambda: self.lane.request("POST /v1/runs/{name}/cancel", run, body={"all": includes_cleanup})[0] < 300,
            )

    def retry(self, action: Action) -> None:
        job = self.choose(action, lambda job: job.state in STOPPED or (action.number == 23 and job.key not in self.in_broker))
        if not job:
            return
        version = job.version + 1 if action.number % 3 == 1 and "shared" not in job.key and "-job" not in job.key[-4:] else None
        repeat = [name for name, step in job.steps.items() if step.state == "started" and action.number % 5 != 4]
        named = [
            name
            for name, step in job.steps.items()
            if (job, name) in self.answered
            and step.state not in ("started", "waiting", "again")
            and "shared" not in (step.child or "")
        ]
        repeat += [named[action.pick % len(named)]] if named and action.number % 2 else []
        body: Document = {"repeat": repeat}
        if version is not None:
            body |= {"patch": {"version": version}} if action.pick % 2 else {"payload": {"name": job.key, "version": version}}
        route, must_confirm = "POST /v1/jobs/{subsystem}/{key}/retry", bool(repeat) or self.model.may_repeat_work(job)

        def in_fleet() -> bool:
            if must_confirm:
                expect("is it accepted without a confirmation", self.post(route, job, **body), False)
            status, plan = self.lane.request("POST /v1/jobs/{subsystem}/{key}/retry-plan", self.lane.name, job.key, body=body)
            is_accepted = self.post(route, job, **body, confirm=must_confirm)
            expect("does the plan foresee a refusal", status >= 300 or bool(plan.get("refusal")), not is_accepted)
            return is_accepted

        self.both(f"retry {job.key} {body}", lambda: self.model.retry(job, version, repeat), in_fleet)

    def retry_run(self, action: Action) -> None:
        stopped = {job.run for job in self.model.jobs.values() if job.state in STOPPED} | set(self.model.cancelled_runs)
        if not (run := choose([run for run in self.runs() if run in stopped], action.pick)):
            return
        ended = [
            job for job in self.model.jobs.values() if job.run == run and job.state in ("succeeded", "discarded", "cancelled")
        ]
        repeat = [job for job in ended if not (job.is_child or job.options.group or job.type == "brief") and action.number % 2]
        repeat = repeat[-1 - action.number // 12 :]
        body, counts = {"repeat": [self.id(job) for job in repeat]}, {}

        def in_fleet() -> bool:
            plan = self.lane.request("POST /v1/runs/{name}/retry-plan", run, body=body)[1]
            status, answer = self.lane.request("POST /v1/runs/{name}/retry", run, body=body | {"confirm": bool(repeat)})
            counts["fleet"] = answer.get("retried")
            expect("does the plan foresee a refusal", bool(plan.get("refusal")), status >= 300)
            return status < 300

        def in_model() -> None:
            expect("the number of retried jobs", counts["fleet"], self.model.retry_run(run, [job.key for job in repeat]))

        self.both(f"retry the run {run} {body}", in_model, in_fleet)

    def bulk(self, action: Action) -> None:
        model, verb = self.model, ["cancel", "retry", "drop"][action.number % 3]
        if not (example := self.choose(action, lambda job: job.has_ended != (verb == "cancel"))):
            return
        includes_cleanup = verb == "cancel" and action.pick % 3 == 2
        filters: list[Document] = [{"key": self.prefix}, {"key": example.key}, {"subject": example.subject}, {"run": example.run}]
        filter = choose([one for one in filters if all(one.values())], action.number // 3) or {}
        jobs = [job for job in model.jobs.values() if job.key.startswith(filter.get("key", ""))]
        jobs = [job for job in jobs if (job.subject, job.run) == (filter.get("subject", job.subject), filter.get("run", job.run))]
        tests: dict[str, Callable[[Job], bool]] = {
            "cancel": lambda job: not job.has_ended and (includes_cleanup or not job.is_cleanup),
            "retry": lambda job: not model.objection(job),
            "drop": lambda job: job.state == "discarded" and not job.is_dropped,
        }
        jobs = [job for job in jobs if tests[verb](job)]
        self.note(f"{verb} all jobs with {filter}" + ", also clean-up jobs" * includes_cleanup)
        body = {"verb": verb, "filter": filter | {"type": self.lane.name}} | ({"all": True} if includes_cleanup else {})
        id = self.lane.request("POST /v1/bulk-actions", body=body)[1]["id"]

        def when(test: Callable[[Any], object]) -> Any:
            return until(lambda: view if test(view := self.lane.request("GET /v1/bulk-actions/{id}", id)[1]) else None)

        # Rule 7: it reaches every job that was sent before it.
        expect("the count", when(lambda view: view["state"] == "ready")["jobs"], len(jobs))
        if not jobs:
            return
        # A retry goes on in waves. The fleet can choose the job of the first one.
        self.lane.request("POST /v1/bulk-actions/{id}/start", id, body={"limit": 1} if verb == "retry" else {})
        view = when(lambda view: view["changed"] if verb == "retry" else view["state"] == "done")
        if verb == "retry":
            self.lane.request("POST /v1/bulk-actions/{id}/stop", id, body={})
            chosen = [job for job in jobs if view.get("waits_for") == self.id(job)]
            chosen = chosen or [job for job in jobs if self.record(job)["state"] != job.state] or jobs
            self.log[-1] += f", first {chosen[0].key}"
            model.retry_matched(chosen[0])
        for job in jobs if verb != "retry" else []:
            model.cancel(job.key) if verb == "cancel" else model.drop(job)

    def resolve(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.state == "indeterminate"):
            decision = ["succeeded", "discarded"][action.number % 2]
            started = [name for name, step in job.steps.items() if step.state == "started" and decision == "succeeded"]
            body = {"decision": decision} | ({"step": started[0]} if started and action.number != 22 else {})
            output = {"output": "by hand"} if body == {"decision": "succeeded"} else {}
            is_accepted = self.both(
                f"resolve {job.key} {body}",
                lambda: self.model.resolve(job, decision == "succeeded", body.get("step")),
                lambda: self.post("POST /v1/jobs/{subsystem}/{key}/resolve", job, **body, **output),
            )
            if is_accepted and output:
                expect("the output", self.record(job).get("output"), "by hand")

    def skip(self, action: Action) -> None:
        if job := self.choose(action, self.model.blocks_group):
            self.both(
                f"skip {job.key}", lambda: self.model.skip(job), lambda: self.post("POST /v1/jobs/{subsystem}/{key}/skip", job)
            )

    def run_now(self, action: Action) -> None:
        def waits_for_time(job: Job) -> bool:
            wait = self.model.wait_of(job)
            return job.state == "waiting" and (wait == "sleeping" or (not wait and job.not_before > self.model.now))

        if job := self.choose(action, waits_for_time):
            route = "POST /v1/jobs/{subsystem}/{key}/run-now"
            self.both(f"run {job.key} now", lambda: self.model.run_now(job), lambda: self.post(route, job))

    def pause(self, action: Action) -> None:
        if self.model.paused:
            return self.resume(min(self.model.paused))
        scope = ["all", "work"][action.number % 2]
        route = "PUT /v1/pauses/{scope}"
        self.both(
            f"pause {scope}",
            lambda: self.model.paused.add(scope),
            lambda: self.lane.request(route, self.scope(scope), body={})[0] < 300,
        )

    def resume(self, scope: str) -> None:
        route = "DELETE /v1/pauses/{scope}"
        self.both(
            f"resume {scope}",
            lambda: self.model.paused.remove(scope),
            lambda: self.lane.request(route, self.scope(scope))[0] < 300,
        )

    def mode(self, _: Action) -> None:
        if self.lane.kind != "python":
            mode = "fifo" if self.model.is_fair else "fair"
            self.both(f"switch to {mode}", self.model.switch_mode, lambda: self.lane.set_mode(mode))

    # Rule 9: advice

    def advice(self, action: Action) -> None:
        """Runs a command that `explain`, `run show` or an alarm suggests."""
        job = self.choose(action, lambda job: job.state not in ("running", "succeeded") and job.key not in self.in_broker)
        if not job:
            return
        if action.number == 23:
            texts = [alarm.get("remedy", "") for alarm in self.lane.request("GET /v1/status", quick="true")[1]["alarms"]]
            texts = [text for text in texts if self.prefix in text or re.search(rf" {self.lane.name}\b(?!/)", text)]
        elif job.run and action.number % 3 == 0:
            texts = [failure["remedy"] for failure in self.show_run(job.run)["failures"]]
        else:
            texts = [self.explain(job)["sentence"]]
        commands = [command for text in texts for command in re.findall(r"(?:^|: |see )gaia ([^;]+)", text)]
        changes = [command for command in commands if READING_VERBS.isdisjoint(command.split()[:2])]
        if not (command := choose(changes or commands, action.number // 3)):
            return
        self.note(f"follow the advice on {job.key}: gaia {command}")
        done = self.lane.command(shlex.split(command))
        expect("the error of the command", done.returncode and f"status {done.returncode}: {done.stderr}", 0)
        if changes:
            self.follow(shlex.split(command))

    def follow(self, words: list[str]) -> None:
        """Does in the model what a command says. It must break no rule."""
        model = self.model
        if words[0] == "resume":
            return model.paused.remove("all" if words[1] == self.lane.name else words[1].split(".")[1])
        if words[:2] == ["run", "retry"]:
            model.retry_run(words[2])
            return
        job = model.jobs[words[2].partition("/")[2]]

        def values(option: str) -> list[str]:
            return [words[place + 1] for place, word in enumerate(words) if word == option]

        match words[:2]:
            case ["job", "retry"]:
                expect("can the advice repeat work", job.state != "indeterminate" and model.may_repeat_work(job), False)
                expect("the repeated steps", {job.steps[name].state for name in values("--repeat")} - {"started"}, set())
                model.retry(job, repeat=values("--repeat"))
            case ["job", "resolve"]:
                model.resolve(job, values("--as") == ["succeeded"], choose(values("--step"), 0))
            case ["job", "run-now"]:
                model.run_now(job)
            case ["job", "signal"]:
                model.signal(job, words[3])
            case ["dead", "drop"]:
                model.drop(job)
            case ["backlog", "skip"]:
                model.skip(job)
            case _:
                raise Mismatch("the model does not know this command")


def choose(items: Sequence[T], number: int) -> T | None:
    return items[number % len(items)] if items else None


def describe(sketch: Sketch) -> str:
    options = [
        f"{name}={value}"
        for name, value in vars(sketch.options).items()
        if value != getattr(Options, name) or (type(value) is int and name == "priority")
    ]
    script = " ".join(one.verb + ("" if one.on_error == "raise" else f"/{one.on_error}") for one in sketch.script)
    return ", ".join(
        [sketch.type, *options] + [f"[{script}]"] * bool(script) + [f"undo={sketch.undo}"] * bool(script and sketch.undo)
    )
