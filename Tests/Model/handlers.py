"""The handler of all jobs. It follows a job's script, and does each thing in the model and in a puppet."""

import re
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from comparing import MINUTE_MS, Attempt, Comparison, Handler
from histories import Instruction, Sketch
from jobs import HOUR, UNDO, Job, Options, Undecided
from lane import Connection, Document, NoConnection
from model import reach

ENDINGS = ("wait", "retry", "snooze", "unsafe", "skipped")
"""The results with which the fleet ends an attempt."""


class Handlers(Comparison):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.fates: list[str] = []
        self.answered: set[tuple[Job, str]] = set()
        """The steps whose end a handler has seen."""
        self.errors: dict[tuple[Job, str], str | None] = {}
        self.child_keys: dict[tuple[Job, str, int], str] = {}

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
        script = [one for one in script if one.verb != "race" or self.kind == "python"]
        script = [named(one, f"s{number}", has_undo=type != "once") for number, one in enumerate(script)]
        self.sketches[key] = Sketch(type, options, tuple(script))
        return self.sketches[key]

    def document(self, key: str, sketch: Sketch, version: int = 0) -> Document:
        options = sketch.options
        times = {"delay": options.delay, "expires_in": options.expiry, "deadline": options.deadline}
        times |= {"debounce": options.debounce, "debounce_max": options.debounce_max}
        members: Document = {f"{name}_ms": minutes and minutes * MINUTE_MS for name, minutes in times.items()}
        members |= {"subject": options.subject, "run": options.run, "priority": options.priority, "group": options.group}
        members |= {"group_failure": "skip" if options.skips else None, "max_attempts": options.attempts}
        members["backoff"] = "fixed 1h" if options.backoff else "fixed 100ms"
        after = [{"job": f"{self.subsystem}/{key}"} | ({} if kind == "success" else {kind: True}) for key, kind in options.after]
        members |= {
            "after": after or None,
            "type": self.scope(sketch.type),
            "key": key,
            "payload": {"name": key, "version": version},
        }
        return {name: value for name, value in members.items() if value is not None}

    def go_on(self, job: Job, fates: Sequence[str] = ()) -> None:
        """Lets a handler run until it hangs or ends."""
        attempt, self.fates = self.attempts[job], list(fates)
        self.note(f"work on {job.key}{' to wind it down' * job.is_undoing}:")
        options = self.sketches[job.key].options
        self.features[job] |= {name for name, value in vars(options).items() if value} | {f"type {job.type}"}
        attempt.handler = attempt.handler or self.handle(job, attempt)
        try:
            next(attempt.handler)
        except StopIteration as end:
            self.log[-1] += f" -> {end.value}"
            self.attempts.pop(job).connection.close()
            self.model.end_attempt(job, end.value, attempt.steps, attempt.backoff)

    def finish_handlers(self) -> None:
        while self.attempts:
            self.go_on(next(iter(self.attempts)))
            self.compare()

    def fate(self) -> str:
        return self.fates.pop(0) if self.fates else "ok"

    def end(self, attempt: Attempt, outcome: str, verb: str = "") -> str:
        verb = verb or {"ok": "return", "snooze": "snooze"}.get(outcome, "fail")
        self.expect("the answer to the last order", attempt.connection.ask(verb, kind=outcome, ms=HOUR * MINUTE_MS), {})
        return outcome

    def handle(self, job: Job, attempt: Attempt) -> Handler[str]:
        """Returns the outcome of the attempt."""
        script = self.sketches[job.key].script
        outcome = yield from self.follow_script(job, attempt, script)
        if not job.is_undoing:
            return outcome
        undos = {self.name_of(job, one): one.undo for outer in script for one in (outer, *outer.branches)}
        for name in [name for name in job.outstanding if name not in job.unreached]:
            self.log[-1] += f" undo {name}"
            result = yield from self.undo(job, attempt, Instruction(undos[name] or "", name=UNDO + name))
            if result != "ok":
                return result if result in ENDINGS else "cancelled"
        return "cancelled"

    def follow_script(self, job: Job, attempt: Attempt, script: Sequence[Instruction]) -> Handler[str]:
        def pass_on(result: str) -> str:
            """Lets the last error end the attempt."""
            if result.endswith(".invalid"):
                attempt.steps = []
                return self.end(attempt, "permanent")
            return result if result in ENDINGS else self.end(attempt, "permanent", "raise")

        for instruction in [*script, None]:
            while self.fates and self.fates[0] in ("hang", "block"):
                if self.fate() == "block" and job.type != "once" and not job.is_undoing:
                    attempt.connection.ask("block")
                    attempt.is_stubborn = True
                self.log[-1] += " blocks" if attempt.is_stubborn else " hangs"
                yield
                if job.must_stop and (instruction or self.fate() != "ok"):
                    return self.end(attempt, "cancelled", "snooze")
                if job.must_stop:
                    return self.end(attempt, "ok")
            attempt.is_stubborn = False
            if not instruction:
                break
            result = yield from self.perform(job, attempt, instruction)
            if result == "ok":
                continue
            if result in ENDINGS or result.endswith(".invalid") or instruction.on_error in ("raise", "finally"):
                return pass_on(result)
            failed = attempt.steps
            otherwise = Instruction("step", name=f"{instruction.formerly or instruction.name}-else")
            if (result := (yield from self.perform(job, attempt, otherwise))) != "ok":
                return pass_on(result)
            if instruction.on_error == "throw-again":
                attempt.steps = failed
                return pass_on("failed")
        attempt.steps = []
        fate = "ok" if job.is_undoing else self.fate().replace("stall", "ok")
        # Rule 1: the job has succeeded, whatever it returns. The model has no step that reads such an output.
        if fate == "unstorable" and not (job.is_child or job.key.endswith("shared")):
            self.log[-1] += " returns NaN"
            self.without_output.add(job)
            return self.end(attempt, "ok", "return-nan")
        return self.end(attempt, fate.replace("unstorable", "ok"))

    def name_of(self, job: Job, instruction: Instruction) -> str:
        """The name under which the step is recorded."""
        name, formerly = instruction.name, instruction.formerly
        return formerly if formerly and formerly in job.steps and name not in job.steps else name

    def order(self, job: Job, instruction: Instruction) -> Document:
        verb, minutes = instruction.verb, minutes_of(instruction)
        order: Document = {
            "verb": {"once": "step", "beside": "step", "share": "call", "timed-signal": "signal"}.get(verb, verb),
            "name": instruction.name,
            "once": verb in ("once", "beside"),
            "beside": verb == "beside",
            "attempts": instruction.attempts,
            "undo": instruction.undo,
            "undo_name": instruction.undo and UNDO + self.name_of(job, instruction),
            "formerly": instruction.formerly,
            "inserted": instruction.is_inserted,
            "then": instruction.on_error == "finally" and f"{instruction.name}-finally",
            "ms": minutes and minutes * MINUTE_MS,
            "branches": [self.order(job, branch) for branch in instruction.branches],
        }
        if order["verb"] == "call":
            order["job"] = self.document(*self.child_of(job, instruction))
            if verb == "call":
                del order["job"]["key"]
        return {name: value for name, value in order.items() if value}

    def perform(self, job: Job, attempt: Attempt, instruction: Instruction) -> Handler[str]:
        """Does one thing on both sides. Returns `ok`, one of `ENDINGS`, or the code of an error."""
        model, verb, name = self.model, instruction.verb, self.name_of(job, instruction)
        self.log[-1] += f" {verb} {name}"
        self.features[job] |= {verb, f"on error {instruction.on_error}"} | ({f"undo {instruction.undo}"} - {"undo None"})
        attempt.steps = [name]
        if verb == "enqueue":
            return self.enqueue(job, attempt, instruction)
        answer = attempt.connection.ask(**self.order(job, instruction))
        if verb in ("all", "first"):
            result = self.group(job, attempt, instruction)
            self.check_order(job, instruction)
        elif verb == "removed":
            result = model.remove(job, name)
        elif verb == "race" and not job.is_undoing:
            result = "step.invalid"
        elif recorded := model.visit(job, name, bool(instruction.undo), instruction.is_inserted):
            result = recorded
        elif verb in ("step", "once", "beside"):
            answer, result = yield from self.body(job, attempt, replace(instruction, name=name), answer)
        else:
            result = self.wait(job, instruction)
        self.log[-1] += f"={result}"
        self.expect(f"does the body of {name} run", "body" in answer, False)
        found = answer.get("result")
        if result == "skipped" and found:
            found = attempt.connection.ask("raise").get("result")
        if result == "failed":
            self.expect(f"is {found} the error of a body", found in (None, "ok", "cancelled"), False)
            self.expect(f"the error of {name} in a replay", found, self.errors.setdefault((job, name), found))
        elif result == "cancelled" and instruction.branches and not job.unreached:
            self.expect(f"does {name} return", found in (None, "ok"), False)
        else:
            winner = attempt.steps[0] if (verb, result) == ("first", "ok") else result
            self.expect(f"the result of {name}", found, None if result in ENDINGS else winner)
        if result not in (*ENDINGS, "cancelled"):
            self.answered |= {(job, one) for one in attempt.steps}
        return result

    def body(self, job: Job, attempt: Attempt, step: Instruction, answer: dict[str, str]) -> Handler[tuple[dict[str, str], str]]:
        """The body of a step must run. Returns what the puppet says after it, and the result."""
        name, is_once = step.name, step.verb != "step"
        self.expect(f"does the body of {name} run", "body" in answer, True)
        self.check_key(answer.get("body", ""), job, name)
        self.errors.pop((job, name), None)
        self.model.begin_body(job, name, is_once, bool(step.undo))
        while (fate := "ok" if step.verb == "beside" else self.fate()) in ("hang", "block", "stall"):
            self.log[-1] += " hangs"
            yield
        fate = fate.replace("unstorable", "ok")
        self.log[-1] += f" ({fate})" * (fate != "ok")
        verb = {"ok": "return", "snooze": "snooze"}.get(fate, "fail")
        answer = attempt.connection.ask(verb, kind=fate, name=f"<{name}>", ms=HOUR * MINUTE_MS)
        result = self.model.end_body(job, name, fate, is_once or bool(step.undo), step.attempts)
        # A step with its own attempts also has its own backoff.
        attempt.backoff = 0 if result == "retry" and step.attempts else None
        return answer, result

    def undo(self, job: Job, attempt: Attempt, undo: Instruction) -> Handler[str]:
        attempt.steps = [undo.name]
        if undo.verb == "call":
            return self.wait(job, undo)
        attempt.connection.close()
        attempt.connection = NoConnection() if self.is_alone else self.await_undo(job)
        self.expect("the next undo", attempt.connection.hello.get("undo"), undo.name)
        answer, result = yield from self.body(job, attempt, undo, attempt.connection.hello)
        self.expect("the answer of an undo", answer, {})
        return result

    def await_undo(self, job: Job) -> Connection:
        end = time.monotonic() + self.patience
        while not (found := [one for one in self.arrived if "undo" in one.hello and one.hello["job"] == job.key]):
            self.expect(f"does an undo of {job.key} begin", time.monotonic() < end, True)
            self.arrived += self.lane.accept(0.5)
        self.arrived.remove(found[0])
        return found[0]

    def child_of(self, job: Job, call: Instruction) -> tuple[str, Sketch, int]:
        """The key, the sketch and the payload that a call asks for."""
        key, version = f"call/{self.subsystem}/{job.key}/{call.name}", job.version * (not call.name.startswith(UNDO))
        if call.verb == "share":
            key, version = f"{self.prefix}shared", 0
        sketch = call.child or Sketch()
        sketch = replace(sketch, type=sketch.type.replace("brief", "work"), options=replace(sketch.options, after=(), delay=None))
        is_new = key not in self.sketches
        sketch = self.complete(key, sketch, [], job)
        self.log[-1] += f" ({describe(sketch)})" * is_new
        return key, sketch, version

    def wait(self, job: Job, wait: Instruction) -> str:
        """Does in the model what the puppet has been told."""
        model, name = self.model, wait.name
        if wait.verb not in ("call", "share"):
            return model.wait(job, name, "sleep" if "sleep" in wait.verb else "signal", minutes_of(wait), "until" in wait.verb)
        key, sketch, version = self.child_of(job, wait)
        # A call that runs again after its success gets a new child, whose key the fleet chooses.
        if wait.verb == "call" and (revision := model.child_revision(job, name, key)):
            if (job, name, revision) not in self.child_keys:
                child = f"{key}~{len(self.child_keys)}" if self.is_alone else self.new_child(job, name)
                self.child_keys[job, name, revision], self.sketches[child] = child, sketch
            key = self.child_keys[job, name, revision]
        self.in_broker.discard(key)
        return model.call(job, name, key, sketch.type, sketch.options, version, bool(wait.undo))

    def new_child(self, job: Job, name: str) -> str:
        """The handler does not wait for the call of an undo, so the fleet can still have to write that."""
        end = time.monotonic() + self.patience
        while True:
            child: str = "".join(step.get("child") or "" for step in self.steps(job, name=name)).partition("/")[2]
            if child and child not in self.model.jobs:
                return child
            if not child and not name.startswith(UNDO):
                raise Undecided("the fleet has refused the call, so it has chosen no key for the child")
            self.expect(f"does {name} get a new child instead of '{child}'", time.monotonic() < end, True)
            self.arrived += self.lane.accept(0.1)

    def group(self, job: Job, attempt: Attempt, group: Instruction) -> str:
        model, waits, row = self.model, {wait.name: wait for wait in group.branches}, job.steps.get(group.name)
        names, is_all = list(waits), group.verb == "all"
        job.unreached -= set() if job.is_undoing else set(names)
        results = {name: model.visit(job, name, bool(wait.undo)) for name, wait in waits.items()}
        chosen = row.branch if row else None
        if job.is_undoing:
            attempt.steps = [chosen or ""]
            if not job.unreached or not (chosen or (is_all and set(results.values()) == {"ok"})):
                return "cancelled"
            return results[chosen] or "" if chosen else "ok"
        if "skipped" in results.values():
            return "skipped"
        if is_all and chosen and results[chosen] in (None, "ok"):
            raise Undecided("an operator has repeated the branch that had stopped a group")
        chosen = chosen or (model.failed_branch(job, names) if is_all else None)
        for name in [chosen] if chosen else names:
            results[name] = results[name] or self.wait(job, waits[name])
            if results[name] == "step.invalid" or (is_all and not chosen and results[name] not in ("ok", "wait")):
                raise Undecided("one branch fails while the other one begins")
        attempt.steps = names
        if not (chosen := chosen or (None if is_all else model.first_branch(job, names))):
            return "ok" if set(results.values()) == {"ok"} else "wait"
        if model.choose_branch(job, group.name, "all" if is_all else "first", chosen, names) == "wait":
            attempt.steps = [group.name]
            return "wait"
        attempt.steps = [chosen]
        return results[chosen] or ""

    def check_order(self, job: Job, group: Instruction) -> None:
        """Branches begin at the same time, and the model takes them in their order. The order in the fleet matters only for two
        calls with undos, and for two children in one group of jobs."""
        calls = {wait.name: step for wait in group.branches if (step := job.steps.get(wait.name)) and step.kind == "call"}
        children = [self.model.jobs[step.child] for step in calls.values() if step.child in self.model.jobs]
        groups = [child.options.group for child in children if child.options.group]
        if not self.is_alone and (sum(bool(step.undo) for step in calls.values()) > 1 or len(set(groups)) < len(groups)):
            recorded = [step["name"] for step in self.steps(job) if step["name"] in calls]
            if recorded != [name for name in calls if name in recorded]:
                raise Undecided("the calls of two branches have begun in the other order")

    def enqueue(self, job: Job, attempt: Attempt, instruction: Instruction) -> str:
        key, sketch = f"{job.key}/{instruction.name}-job", instruction.child or Sketch()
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
        answer = attempt.connection.ask("enqueue", job=self.document(key, sketch, job.version), before=before and self.id(before))
        # The replay of a job that winds down enqueues nothing.
        result = "ok" if job.is_undoing else self.model.enqueue(job, key, sketch.type, sketch.options, before)
        self.log[-1] += f"={result}"
        # Python has other codes for what the fleet refuses to enqueue.
        found = answer.get("result")
        self.expect(f"the result of {instruction.name}", found if found in ("ok", None) else "workflow.invalid", result)
        return result

    def may_be_cancelled(self, job: Job) -> bool:
        """The model draws consequences after a handler's turn, and the fleet during it."""
        jobs = self.model.jobs
        upstream = reach([job], lambda one: [jobs[need.key] for need in one.needs if need.is_strict and need.key in jobs])
        return any(one.state == "cancelled" or one.is_dropped or one.run in self.model.cancelled_runs for one in upstream)


def named(instruction: Instruction, name: str, has_undo: bool) -> Instruction:
    branches = [named(wait, f"{name}-{place}", has_undo) for place, wait in enumerate(instruction.branches)]
    # A loser can be stopped as soon as it starts. Whether it has started must not matter.
    branches = [
        replace(wait, child=wait.child and replace(wait.child, type=wait.child.type.replace("once", "work"))) for wait in branches
    ]
    branches = [replace(wait, on_error="raise") for wait in branches]
    return replace(instruction, name=name, branches=tuple(branches), undo=instruction.undo if has_undo else None)


def minutes_of(wait: Instruction) -> int | None:
    """The second branch of a group waits longer than the first."""
    return HOUR * (1 + wait.name.endswith("-1")) if wait.verb in ("sleep", "sleep-until", "timed-signal") else None


def describe(sketch: Sketch) -> str:
    options = [
        f"{name}={value}"
        for name, value in vars(sketch.options).items()
        if value != getattr(Options, name) or (type(value) is int and name == "priority")
    ]
    return ", ".join([sketch.type, *options] + [describe_script(sketch.script)] * bool(sketch.script))


def describe_script(script: Sequence[Instruction]) -> str:
    def words(one: Instruction) -> str:
        details = {"on_error": one.on_error != "raise" and one.on_error, "undo": one.undo, "attempts": one.attempts}
        details |= {"formerly": one.formerly, "inserted": one.is_inserted}
        branches = describe_script(one.branches) if one.branches else ""
        return f"{one.name}:{one.verb}{branches}" + "".join(f"/{name}={value}" for name, value in details.items() if value)

    return f"[{' '.join(map(words, script))}]"
