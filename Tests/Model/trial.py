"""Runs one history against the model and the real fleet. Each action of a history is a method."""

import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from rig import until

from comparing import MINUTE_MS, Mismatch, choose
from handlers import Handlers, describe, describe_script
from histories import JUMPS, Action, Instruction, Sketch
from jobs import HOUR, STOPPED, WEEK, Job, Letter, Options, Refused, Undecided
from lane import Document
from model import reach

JOBS_MAX = 9
READING_VERBS = {"explain", "show", "steps", "tree", "list"}


class Trial(Handlers):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.has_crashed = self.has_schedule = False
        self.last_bulk_cancel = ""
        self.first_scripts: dict[str, tuple[Instruction, ...]] = {}
        """Of the jobs whose handlers a deploy has changed."""

    def run(self, history: Sequence[Action]) -> None:
        try:
            for action in history:
                lines = len(self.log)
                getattr(self, action.verb.replace("-", "_"))(action)
                if len(self.log) > lines:
                    self.actions += 1
                    self.compare()
            if not self.is_alone:
                self.compare_lists()
        except Undecided as reason:
            self.note(f"the history ends, because {reason}")
        except Exception as error:
            error.add_note(f"in the lane {self.kind}, after:\n  " + "\n  ".join(self.log).replace(self.prefix, ""))
            if not self.is_alone and self.lane.worker.poll() is not None:
                error.add_note(f"The worker has exited:\n{self.lane.processes.log(self.lane.worker)[-10_000:]}")
                self.lane.start_worker()
            raise
        finally:
            if not self.is_alone:
                self.tidy()

    def tidy(self) -> None:
        self.lane.cancel_all([key for key, job in self.model.jobs.items() if not job.has_ended])
        for scope in self.model.paused:
            self.lane.request("DELETE /v1/pauses/{scope}", self.scope(scope))
        for connection in [attempt.connection for attempt in self.attempts.values()] + self.arrived:
            connection.ask("fail", kind="permanent")
            connection.close()
        for key in [key for key, letter in self.model.letters.items() if not letter.is_dropped]:
            self.lane.request("POST /v1/dead/drop", body={"target": f"{self.subsystem}/{key}", "limit": 1})
        if self.has_schedule:
            self.lane.request("DELETE /v1/schedules/{name}", f"{self.prefix}c")
        if self.model.is_fair != (self.kind != "swift-fifo"):
            assert self.lane.set_mode("fifo" if self.model.is_fair else "fair")

    # Producers

    def with_reply(self, document: Document) -> Document:
        return document | {"reply_to": f"results-{self.subsystem}", "correlation_id": f"{self.prefix}{len(self.log)}"}

    def is_refused(self, key: str, options: Options) -> bool:
        try:
            self.model.check(key, options)
        except Refused:
            return True
        return False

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
        if way == "amqp" and (options.after or self.is_refused(key, options)):
            way = "http"
        if way == "amqp" and document.pop("expires_in_ms", None):
            document["expires_at"] = (datetime.now(UTC) + timedelta(minutes=options.expiry or 0)).isoformat()
        line = f"send {key} by {way}: {describe(sketch)}" + ", with reply_to" * ("reply_to" in document)
        if not self.both(line, lambda: model.send(key, sketch.type, options), lambda: self.lane.send(way, document)):
            self.sketches[f"refused {len(self.log)}"] = self.sketches.pop(key)
            return
        if "reply_to" in document:
            self.awaited_replies[document["correlation_id"]] = model.jobs[key]
        if is_paused and way == "amqp" and not options.group:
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
        self.expect("the answer", self.is_alone or self.lane.request("POST /v1/jobs", body={"jobs": documents})[0], 202)
        for key in keys:
            self.model.send(key, "work", self.sketches[key].options)
        self.compare()
        self.finish_handlers()

    def repeat(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.key not in self.in_broker and job.key.startswith(self.prefix)):
            way = "sql" if "all" in self.model.paused else ["sql", "http", "amqp"][action.number % 3]
            # A message is refused only later.
            subject = f"{self.prefix}other" if action.number % 4 == 3 and way != "amqp" else job.subject
            options = Options(subject=subject)
            document = self.with_reply(self.document(job.key, Sketch(job.type, options=options), job.version))
            line = f"send {job.key} again by {way}, for {subject}, with reply_to"
            if self.both(line, lambda: self.model.repeat(job, options), lambda: self.lane.send(way, document)):
                self.awaited_replies[document["correlation_id"]] = job

    def signal(self, action: Action) -> None:
        def names(job: Job) -> list[str]:
            return [
                one.name for outer in self.sketches[job.key].script for one in (outer, *outer.branches) if "signal" in one.verb
            ]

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
        self.has_schedule = self.is_alone or self.lane.send("http", schedule)
        self.both(
            f"tick {key}, overlap {overlap}{', forced' * is_forced}: {describe(sketch)}",
            lambda: self.model.tick(f"cron/{name}/", key, sketch.type, sketch.options, overlap == "allow", is_forced),
            lambda: self.lane.request("POST /v1/schedules/{name}/run", name, body={"id": id, "force": is_forced})[0] < 300,
        )

    def dead_letter(self, action: Action) -> None:
        if self.model.paused or len(self.model.letters) > 1:
            return
        key, options = f"{self.prefix}d{len(self.log):02}", action.sketch.options
        sketch = self.complete(key, Sketch(options=Options(subject=options.subject, run=options.run)), [])
        self.note(f"publish a broken message {key}: {describe(sketch)}")
        self.model.letters[key] = Letter(sketch.options.run, sketch.options.subject)
        if not self.is_alone:
            self.lane.send("amqp", self.document(key, sketch), is_broken=True)
            until(lambda: self.lane.dead_since(key))

    def dead(self, action: Action) -> None:
        """Decides about a dead letter: drops it, publishes it again, or sends a corrected job with its key."""
        model, verb = self.model, ["drop", "retry", "correct"][action.number % 3]
        if model.paused or not (key := choose([key for key, one in model.letters.items() if not one.is_dropped], action.pick)):
            return
        if verb == "correct":
            sketch = self.sketches[key]
            document = self.document(key, sketch)
            self.both(
                f"send {key} by sql", lambda: model.send(key, "work", sketch.options), lambda: self.lane.send("sql", document)
            )
            return
        self.note(f"{verb} the dead letter {key}")
        model.letters[key].is_dropped = verb == "drop"
        if not self.is_alone:
            route, since = {"drop": "POST /v1/dead/drop", "retry": "POST /v1/dead/retry"}[verb], self.lane.dead_since(key)
            # Another lane can be reading the message.
            until(lambda: self.lane.request(route, body={"target": f"{self.subsystem}/{key}", "limit": 1})[0] < 300)
            until(lambda: verb == "drop" or self.lane.dead_since(key) not in (None, since))

    def reuse(self, action: Action) -> None:
        """Retention deletes a job before its children, and a producer sends a new job with its key."""
        model = self.model
        if model.paused or not (job := self.choose(action, lambda job: self.is_reusable(job) and model.can_delete(job))):
            return
        self.compare()
        sketch, version = self.sketches[job.key], job.version + 1
        if not self.is_alone:
            self.lane.delete([job.key, *(key for key in model.jobs if job.key in key and key != job.key)])
        model.delete(job)
        self.both(
            f"delete {job.key}, and send it again with another payload",
            lambda: model.send(job.key, sketch.type, sketch.options, version),
            lambda: self.lane.send("sql", self.document(job.key, sketch, version)),
        )

    def is_reusable(self, job: Job) -> bool:
        is_named = any(job.key in dict(sketch.options.after) for sketch in self.sketches.values())
        return bool(re.fullmatch(rf"{self.prefix}j\d+", job.key)) and not (is_named or job.options.after or job.options.debounce)

    # Handlers

    def work(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.state == "running"):
            self.go_on(job, action.fates)

    def deploy(self, action: Action) -> None:
        """Changes the handler of one job. The next deploy can bring its first script back."""
        job = self.choose(action, lambda job: job.steps and job.state not in ("running", "succeeded") and job.type != "once")
        if not job:
            return
        script = list(self.sketches[job.key].script)
        places = [place for place, one in enumerate(script) if one.name in job.steps and not one.branches]
        if job.key in self.first_scripts:
            script = list(self.first_scripts.pop(job.key))
        elif (place := choose(places, action.pick // 2)) is not None:
            self.first_scripts[job.key], old = tuple(script), script[place]
            renamed = replace(old, name=f"{old.name}-new") if old.verb in ("step", "once") else None
            can_have_undo = old.verb in ("step", "once", "call") and job.steps[old.name].state == "succeeded"
            script[place : place + 1] = [
                [renamed] if renamed else [],
                [replace(renamed, formerly=old.name) if renamed else old],
                [],
                [Instruction("removed", name=old.name)],
                [Instruction("step", name="added"), old],
                [Instruction("step", name="added", is_inserted=True), old],
                [replace(old, undo="step" if can_have_undo else old.undo)],
                [replace(old, undo=None)],
            ][action.number % 8]
        self.sketches[job.key] = replace(self.sketches[job.key], script=tuple(script))
        self.note(f"deploy for {job.key}: {describe_script(script)}")

    def crash(self, _: Action) -> None:
        """Only once, because after two crashes a job runs alone."""
        if self.attempts and not self.model.paused and not self.has_crashed:
            self.has_crashed = True
            self.note("kill the worker")
            if not self.is_alone:
                self.lane.crash()
            self.arrived += [attempt.connection for attempt in self.attempts.values()]
            self.attempts = {}
            self.model.crash()

    # Time

    def pass_time(self, action: Action) -> None:
        if self.model.jobs:
            self.advance(JUMPS[action.number % len(JUMPS)])

    def linger(self, _: Action) -> None:
        """Waits until the leader has looked once more at each run that was retried. That must change nothing."""
        self.note("let the leader look at the retried runs")
        if not self.is_alone:
            self.lane.sweep_retried(self.runs())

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
            is_retained = not self.is_alone and jump > HOUR
            is_retained &= any(job.type == "brief" and job.has_ended for job in model.jobs.values())
            witness = f"witness-{self.prefix}{len(self.log)}"
            if is_retained:
                self.lane.cancel_all([witness])
                self.lane.send("sql", self.document(witness, Sketch("brief")))
                until(lambda: (self.lane.jobs(witness) or [{}])[0].get("state") == "cancelled")  # noqa: B023
            if not self.is_alone:
                self.lane.pass_time([*model.jobs, witness], self.runs(), jump)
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
                if step in job.awaited and step.kind == "signal" and model.wait_of(job) == "awaiting-signal"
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
        if not self.is_alone and not all(job.has_ended for job in model.jobs.values()):
            alarms = str(self.lane.request("GET /v1/status", quick="true")[1]["alarms"])
            self.expect("is there an alarm", "blocked" in alarms or "indeterminate" in alarms, True)

    # Operators

    def cancel(self, action: Action) -> None:
        job = self.choose(action, lambda job: job in self.attempts and self.attempts[job].is_stubborn and not job.must_stop)
        job = job or self.choose(action, lambda job: not job.has_ended or action.number == 22)
        if job and action.number == 23:
            self.cancel_late()
        elif job:
            self.cancel_job(job)

    def cancel_late(self) -> None:
        """Cancels a job that may not have been sent yet."""
        key = f"{self.prefix}late"
        if key in self.model.jobs:
            self.cancel_job(self.model.jobs[key])
        else:
            self.both(f"cancel {key}", lambda: self.model.cancelled_early.add(key), lambda: self.delete(key))

    def cancel_job(self, job: Job) -> None:
        self.both(f"cancel {job.key}", lambda: self.model.cancel(job.key), lambda: self.delete(job.key))

    def delete(self, key: str) -> bool:
        return self.lane.request("DELETE /v1/jobs/{subsystem}/{key}", self.subsystem, key)[0] < 300

    def give_up(self, action: Action) -> None:
        """Cancels or drops a job that has failed or is ending."""
        if not (
            job := self.choose(action, lambda job: job.steps and (job.ending or job.state in ("discarded", "indeterminate")))
        ):
            return
        if action.number % 2 or job.state != "discarded" or job.is_dropped:
            return self.cancel_job(job)
        body = {"target": self.id(job), "limit": 1}
        self.both(
            f"drop {job.key}", lambda: self.model.drop(job), lambda: self.lane.request("POST /v1/dead/drop", body=body)[0] < 300
        )

    def hurry(self, action: Action) -> None:
        """Cancels a job or its run, and retries it before the fleet has drawn the consequences. That must make no difference."""
        model = self.model
        if not (job := self.choose(action, lambda job: job.state == "waiting")) or self.in_broker:
            return
        run = job.run if action.number % 2 else None
        first = [one for one in model.jobs.values() if one is job or (run and one.run == run and not one.has_ended)]
        reached = reach(first, lambda one: [later for later in model.jobs.values() if one.key in [n.key for n in later.needs]])
        # Otherwise a handler could start or stop in between, or the retry would find other work than in the model.
        for one in reached:
            is_plain = not (one.has_ever_begun or one.parent or one.options.group or one.options.expiry)
            if one.state != "waiting" or not is_plain or one.run in model.cancelled_runs or model.overlaps(one.run):
                return
            if not all(need.is_strict and need.key in model.jobs for need in one.needs) or model.needs_operator(one):
                return
            if any(step.child == one.key for caller in model.jobs.values() for step in caller.steps.values()):
                return
        if run:
            routes = "POST /v1/runs/{name}/cancel", "POST /v1/runs/{name}/retry"
            model.cancel_run(run, includes_cleanup=False)
            model.settle()
            self.both(
                f"cancel the run {run}, and retry it at once",
                lambda: model.retry_run(run),
                lambda: all(self.lane.request(route, run, body={})[0] < 300 for route in routes),
            )
        else:
            model.cancel(job.key)
            model.settle()
            self.both(
                f"cancel {job.key}, and retry it at once",
                lambda: model.retry(job),
                lambda: self.delete(job.key) and self.post("POST /v1/jobs/{subsystem}/{key}/retry", job),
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
            if (job, name) in self.answered and step.has_ended and "shared" not in (step.child or "")
        ]
        repeat += [named[action.pick % len(named)]] if named and action.number % 2 else []
        body: Document = {"repeat": repeat}
        if version is not None:
            body |= {"patch": {"version": version}} if action.pick % 2 else {"payload": {"name": job.key, "version": version}}
        route, must_confirm = "POST /v1/jobs/{subsystem}/{key}/retry", bool(repeat) or self.model.may_repeat_work(job)

        def in_fleet() -> bool:
            if must_confirm:
                self.expect("is it accepted without a confirmation", self.post(route, job, **body), False)
            status, plan = self.lane.request("POST /v1/jobs/{subsystem}/{key}/retry-plan", self.subsystem, job.key, body=body)
            is_accepted = self.post(route, job, **body, confirm=must_confirm)
            self.expect("does the plan foresee a refusal", status >= 300 or bool(plan.get("refusal")), not is_accepted)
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
            self.expect("does the plan foresee a refusal", bool(plan.get("refusal")), status >= 300)
            return status < 300

        def in_model() -> None:
            self.expect("the number of retried jobs", counts.get("fleet"), self.model.retry_run(run, [job.key for job in repeat]))

        self.both(f"retry the run {run} {body}", in_model, in_fleet)

    def bulk(self, action: Action) -> None:
        model, verb = self.model, "wake" if action.pick == 23 else ["cancel", "retry", "drop"][action.number % 3]
        if not (example := self.choose(action, lambda job: job.has_ended == (verb in ("retry", "drop")))):
            return
        includes_cleanup = verb == "cancel" and action.pick % 3 == 2
        filters: list[Document] = [{"key": self.prefix}, {"key": example.key}, {"subject": example.subject}, {"run": example.run}]
        filter = choose([one for one in filters if all(one.values())], action.number // 3) or {}

        def matches(key: str, one: Job | Letter) -> bool:
            wanted = filter.get("subject", one.subject), filter.get("run", one.run)
            return key.startswith(filter.get("key", "")) and (one.subject, one.run) == wanted

        tests: dict[str, Callable[[Job], bool]] = {
            "cancel": lambda job: job.can_be_stopped and (includes_cleanup or not job.is_cleanup),
            "retry": lambda job: not model.objection(job),
            "drop": lambda job: job.state == "discarded" and not job.is_dropped,
            "wake": lambda job: bool(job.is_parked and not job.ending),
        }
        jobs = [job for job in model.jobs.values() if matches(job.key, job) and tests[verb](job)]
        letters = [key for key, one in model.letters.items() if matches(key, one) and not one.is_dropped and verb == "cancel"]
        if verb == "wake" and model.paused:
            return  # The leader may or may not have queued a job that is due.
        jobs = model.reached_by_cancel(jobs, filter.get("run")) if verb == "cancel" else jobs
        self.note(f"{verb} all jobs with {filter}" + ", also clean-up jobs" * includes_cleanup)
        given = {name: f"{value}*" if name == "key" else value for name, value in filter.items()}
        body = {"verb": verb, "filter": given | {"type": self.subsystem}} | ({"all": True} if includes_cleanup else {})
        # Rule 7: it reaches every job that was sent before it.
        id = self.add_bulk_action(body, len(jobs) + len(letters))
        if verb == "retry" and jobs:
            return self.retry_first_wave(id, jobs)
        if not (jobs or letters):
            return
        self.run_bulk_action(id)
        if verb == "cancel":
            self.last_bulk_cancel = id
            return model.cancel_in_bulk(jobs, letters)
        for job in jobs:
            model.wake(job) if verb == "wake" else model.drop(job)

    def bulk_view(self, id: str, test: Callable[[Any], object]) -> Any:
        return until(lambda: view if test(view := self.lane.request("GET /v1/bulk-actions/{id}", id)[1]) else None)

    def add_bulk_action(self, body: Document, count: int | None) -> str:
        if self.is_alone:
            return "alone"
        id = str(self.lane.request("POST /v1/bulk-actions", body=body)[1]["id"])
        found = self.bulk_view(id, lambda view: view["state"] == "ready")["jobs"]
        self.expect("the count", found, found if count is None else count)
        return id if found else ""

    def run_bulk_action(self, id: str) -> None:
        if id and not self.is_alone:
            self.lane.request("POST /v1/bulk-actions/{id}/start", id, body={})
            self.bulk_view(id, lambda view: view["state"] == "done")

    def retry_first_wave(self, id: str, jobs: list[Job]) -> None:
        """A retry goes on in waves. The fleet can choose the job of the first one."""
        if not self.is_alone:
            self.lane.request("POST /v1/bulk-actions/{id}/start", id, body={"limit": 1})
            view = self.bulk_view(id, lambda view: view["changed"])
            self.lane.request("POST /v1/bulk-actions/{id}/stop", id, body={})
            chosen = [job for job in jobs if view.get("waits_for") == self.id(job)]
            jobs = chosen or [job for job in jobs if self.record(job)["state"] != job.state] or jobs
        self.log[-1] += f", first {jobs[0].key}"
        self.model.retry_matched(jobs[0])

    def take_back(self, _: Action) -> None:
        model = self.model
        # It would wait for the jobs that are still stopping.
        if self.last_bulk_cancel and not any(job.must_stop or job.ending for job in model.jobs.values()):
            self.note("take the last bulk cancel back")
            self.run_bulk_action(self.add_bulk_action({"verb": "take-back", "action": self.last_bulk_cancel}, None))
            self.last_bulk_cancel = ""
            model.take_back()

    def resolve(self, action: Action) -> None:
        if job := self.choose(action, lambda job: job.state == "indeterminate"):
            decision = ["succeeded", "discarded", "succeeded", "skipped"][action.number % 4]
            names = self.model.open_questions(job) + (job.outstanding + sorted(job.unreached)) * (
                decision == "skipped" or action.pick == 23
            )
            name = choose(names, action.pick // 2) if decision != "discarded" and action.number != 22 else None
            decision = "succeeded" if decision == "skipped" and not name else decision
            body = {"decision": decision} | ({"step": name} if name else {})
            output = {"output": "by hand"} if body == {"decision": "succeeded"} else {}
            is_accepted = self.both(
                f"resolve {job.key} {body}",
                lambda: self.model.resolve(job, decision, name),
                lambda: self.post("POST /v1/jobs/{subsystem}/{key}/resolve", job, **body, **output),
            )
            if is_accepted and output and job.has_ended and not self.is_alone:
                self.expect("the output", self.record(job).get("output"), "by hand")

    def wake(self, action: Action) -> None:
        if job := self.choose(action, lambda job: not job.ending and job.is_parked and self.model.wait_of(job)):
            route = "POST /v1/jobs/{subsystem}/{key}/run-now"
            self.both(f"wake {job.key}", lambda: self.model.wake(job), lambda: self.post(route, job, wake=True))

    def skip(self, action: Action) -> None:
        if job := self.choose(action, self.model.blocks_group):
            self.both(
                f"skip {job.key}", lambda: self.model.skip(job), lambda: self.post("POST /v1/jobs/{subsystem}/{key}/skip", job)
            )

    def run_now(self, action: Action) -> None:
        def waits_for_time(job: Job) -> bool:
            wait = self.model.wait_of(job)
            return job.state == "waiting" and (self.model.sleeps(job) or (not wait and job.not_before > self.model.now))

        if job := self.choose(action, waits_for_time):
            route = "POST /v1/jobs/{subsystem}/{key}/run-now"
            self.both(f"run {job.key} now", lambda: self.model.run_now(job), lambda: self.post(route, job))

    def reschedule(self, action: Action) -> None:
        # A paused job can still be in a pause of 100 ms, which the model does not count. A debounced one has a time of its own.
        job = self.choose(action, lambda job: (job.state == "waiting" or action.number == 23) and not job.options.debounce)
        if not job or self.model.paused:
            return
        route, delay = "POST /v1/jobs/{subsystem}/{key}/reschedule", [0, 25, 4 * HOUR][action.number % 3]

        def in_fleet() -> bool:
            if action.number % 2:
                return self.post(route, job, at=(datetime.now(UTC) + timedelta(minutes=delay)).isoformat())
            return self.post(route, job, delay_ms=delay * MINUTE_MS)

        self.both(f"move {job.key} to {delay} minutes from now", lambda: self.model.reschedule(job, delay), in_fleet)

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
        if self.kind != "python":
            mode = "fifo" if self.model.is_fair else "fair"
            self.both(f"switch to {mode}", self.model.switch_mode, lambda: self.lane.set_mode(mode))

    # Rule 9: advice

    def advice(self, action: Action) -> None:
        """Runs a command that `explain`, `run show` or an alarm suggests."""
        job = self.choose(action, lambda job: job.state not in ("running", "succeeded") and job.key not in self.in_broker)
        if not job or self.is_alone:
            return
        if action.number == 23:
            texts = [alarm.get("remedy", "") for alarm in self.lane.request("GET /v1/status", quick="true")[1]["alarms"]]
            texts = [text for text in texts if self.prefix in text or re.search(rf" {self.subsystem}\b(?!/)", text)]
        elif job.run and action.number % 3 == 0:
            texts = [failure["remedy"] for failure in self.show_run(job.run)["failures"]]
        else:
            texts = [self.explain(job)["sentence"]]
        commands = [command for text in texts for command in re.findall(r"(?:^|: |see )gaia ([^;]+)", text)]
        commands = [command for command in commands if not any(key in command for key in self.model.letters)]
        changes = [command for command in commands if READING_VERBS.isdisjoint(command.split()[:2])]
        if not (command := choose(changes or commands, action.number // 3)):
            return
        command = command.replace("--output JSON", "--output null")
        self.note(f"follow the advice on {job.key}: gaia {command}")
        done = self.lane.command(shlex.split(command))
        self.expect("the error of the command", done.returncode and f"status {done.returncode}: {done.stderr}", 0)
        if changes:
            self.follow(shlex.split(command))

    def follow(self, words: list[str]) -> None:
        """Does in the model what a command says. It must break no rule."""
        model = self.model
        if words[0] == "resume":
            return model.paused.remove("all" if words[1] == self.subsystem else words[1].split(".")[1])
        if words[:2] == ["run", "retry"]:
            model.retry_run(words[2])
            return
        job = model.jobs[words[2].partition("/")[2]]

        def values(option: str) -> list[str]:
            return [words[place + 1] for place, word in enumerate(words) if word == option]

        match words[:2]:
            case ["job", "retry"]:
                self.expect("can the advice repeat work", job.state != "indeterminate" and model.may_repeat_work(job), False)
                self.expect("the repeated steps", set(values("--repeat")) - {*job.started, job.failed_step}, set())
                model.retry(job, repeat=values("--repeat"))
            case ["job", "resolve"]:
                model.resolve(job, values("--as")[0], choose(values("--step"), 0), has_output="--output" in words)
            case ["job", "cancel"]:
                model.cancel(job.key)
            case ["job", "wake"]:
                model.wake(job)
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
