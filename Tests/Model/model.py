"""The rules of a job's life, as a program. The numbers in the comments are those of the rules in docs/guarantees.md.

The model is a map from keys to jobs, with one method for each thing that a producer, a handler, an operator or the clock can do.
After each, `settle` draws the consequences. The model has no leases, queues, tables or I/O, and it has a slot for every job.
An action that the fleet must refuse raises `Refused`, and changes nothing. All times are minutes.
"""

from collections.abc import Callable, Iterable
from typing import Literal, TypeVar

from jobs import (
    ATTEMPTS,
    DAY,
    FINAL,
    HOUR,
    NOT_NEEDED,
    STOPPED,
    UNDO,
    WEEK,
    Ending,
    Job,
    Letter,
    Moment,
    Need,
    Options,
    Refused,
    State,
    Step,
    Undecided,
)

T = TypeVar("T")


class Model:
    def __init__(self, is_fair: bool) -> None:
        self.is_fair = is_fair
        self.now = 0
        self.jobs: dict[str, Job] = {}
        self.paused: set[str] = set()
        """Types, and `all` for their subsystem."""
        self.cancelled_runs: dict[str, bool] = {}
        """For each, whether its clean-up is cancelled too."""
        self.cancelled_early: set[str] = set()
        self.used_keys: set[str] = set()
        """The keys of deleted jobs that had steps."""
        self.cancelled_in_bulk: set[str] = set()
        """The keys that only the last bulk action has cancelled."""
        self.letters: dict[str, Letter] = {}
        self.schedule: Options | None = None
        self._exclusive_ticks: str | None = None
        """How the runs of the schedule begin, if they must not overlap."""
        self._released: set[str] = set()
        """Jobs that a dependent has stopped waiting for."""
        self._events = 0
        self._places = 0

    # Producers

    def send(self, key: str, type: str, options: Options, version: int = 0, parent: Job | None = None) -> Job:
        """Adds a job. A repeat of its key changes nothing."""
        self.check(key, options)
        if key in self.jobs:
            return self.jobs[key]
        job = self.jobs[key] = Job(key, type, options, version, self._next_place())
        job.subject, job.run, job.priority, job.skips = options.subject, options.run, options.priority or 0, options.skips
        job.needs = [Need(upstream, kind, self.now) for upstream, kind in options.after]
        job.is_cleanup = bool(job.needs) and not any(need.is_strict for need in job.needs)
        job.not_before = self.now + (options.delay or 0)
        job.expires_at = options.expiry and self.now + options.expiry
        job.can_be_replaced = options.debounce is not None
        self.letters.pop(key, None)
        if parent:
            job.parent, job.has_own_run = parent, job.run not in (None, parent.run)
            job.subject = job.subject or parent.subject
            job.run = job.run or (None if options.debounce else parent.run)
            job.is_cleanup |= job.run == parent.run and (parent.is_cleanup or parent.is_undoing)
        if key in self.cancelled_early:
            job.is_given_up = True
            self._end(job, "cancelled")
        return job

    def repeat(self, job: Job, options: Options) -> None:
        """A producer sends a job's key and payload again."""
        if options.subject != job.subject:
            raise Refused("the key belongs to a job for another subject")

    def check(self, key: str, options: Options) -> None:
        """Rule 10: what the fleet cannot do, it refuses when the job is sent."""
        if options.debounce and (options.run or options.after):
            raise Refused("a debounced job stands alone")
        if key in self.jobs:
            return
        if options.group and any(kind != "success" for _, kind in options.after):
            raise Refused("a failure could block the group of its clean-up")
        if (options.group or options.priority) and not self.is_fair:
            raise Refused("it needs the mode fair")
        if options.delay and options.expiry and options.delay >= options.expiry:
            raise Refused("it would expire during its delay")
        if key in reach([upstream for upstream, _ in options.after], self._earlier):
            raise Refused("it would wait for itself")

    def _earlier(self, key: str) -> list[str]:
        job = self.jobs.get(key)
        return [need.key for need in job.needs if need.kind != "plan"] + list(job.children) if job else []

    def _next_place(self) -> int:
        self._places += 1
        return self._places

    def signal(self, job: Job, name: str) -> None:
        if name in job.signals:
            return
        # A job that has failed keeps the signal for its retry.
        if job.state in ("succeeded", "cancelled") or job.is_dropped or job.options.debounce:
            raise Refused("nobody would read it")
        job.signals[name] = self._moment()

    def _moment(self) -> Moment:
        return self.now, self._events + 1

    def tick(self, schedule: str, key: str, type: str, options: Options, can_overlap: bool, is_forced: bool) -> Job:
        """A schedule starts a run."""
        self.schedule, self._exclusive_ticks = options, None if can_overlap else schedule
        if self.overlaps(key) and not is_forced:
            raise Refused("overlap")
        job = self.send(key, type, options)
        job.run = key
        return job

    def overlaps(self, run: str | None) -> bool:
        """Whether another tick keeps this one from running. Rule 5: any job of its run counts."""
        schedule = self._exclusive_ticks
        if not (schedule and run and run.startswith(schedule)):
            return False
        others = [job for job in self.jobs.values() if job.run != run and (job.run or "").startswith(schedule)]
        return any(not job.has_ended and (job.key == job.run or not self.needs_operator(job)) for job in others)

    def can_delete(self, job: Job) -> bool:
        """Whether retention could delete the job, with no other one left that needs it."""
        family = reach([job], lambda one: [child for child in self.jobs.values() if child.parent is one])
        users = [user for one in family for user in self._dependents(one) + [caller for caller, _ in self._calls_of(one)]]
        return all(one.state == "succeeded" and not one.run for one in family) and family.issuperset(users)

    def delete(self, job: Job) -> None:
        """Retention deletes a job. Its children stay, and the next job with its key inherits nothing."""
        for dependent in self._dependents(job):
            dependent.needs = [need for need in dependent.needs if need.key != job.key]
        if job.steps_begun:
            self.used_keys.add(job.key)
        del self.jobs[job.key]

    # Handlers. Each method returns what the handler gets: `ok`, or the code of an error. `wait`, `retry`, `snooze`, `unsafe`
    # and `skipped` end the attempt, whatever the handler does next.

    def visit(self, job: Job, name: str, has_undo: bool = False, is_inserted: bool = False) -> str | None:
        """The handler comes to a step or a wait. Returns None if that must go ahead. Rule 1: a recorded one does not."""
        step = job.steps.get(name)
        if job.is_undoing:
            # Rule 4: the replay only finds the undos, and stops at the last one.
            job.unreached -= {name} if has_undo else set()
            return self._result(step) if job.unreached and step and step.has_ended else "cancelled"
        job.unreached.discard(name)
        if not step:
            # A deploy must not let a job pass by a step whose effect counts.
            return "skipped" if job.unreached and not is_inserted else None
        if has_undo:
            step.undo = self._undo_of(job)
        return self._result(step) if step.has_ended else None

    @staticmethod
    def _undo_of(job: Job) -> str:
        return "on-failure" if job.type == "saga" else "on-cancel"

    @staticmethod
    def _result(step: Step) -> str:
        failure = "call.failed" if step.kind == "call" else "failed"
        return {"succeeded": "ok", "timed-out": "signal.timed-out"}.get(step.state, failure)

    def _is_guarded(self, job: Job, name: str) -> bool:
        step = job.steps[name]
        is_lifted = step.is_skipped or step.is_waived
        if is_lifted or step.state in ("skipped", "withdrawn", "again") or step.branch or name.startswith(UNDO):
            return False
        if step.kind == "sleep":
            return not self._end_of(job, name) and step.state == "waiting"
        if step.state == "waiting" or (step.undo and (step.state == "succeeded" or step.is_uncertain)):
            return True
        if step.kind == "step":
            return step.is_once and step.state == "succeeded"
        return step in job.awaited and step.ended_after == job.steps_begun

    def remove(self, job: Job, name: str) -> str:
        """The handler says that a deploy has removed a step."""
        if job.is_undoing or name not in job.unreached:
            return "ok"
        if name in job.outstanding or (job.steps[name].undo and job.steps[name].is_uncertain):
            return "step.invalid"
        job.unreached.remove(name)
        self._skip_step(job, job.steps[name])
        return "ok"

    def _skip_step(self, job: Job, step: Step) -> None:
        """Only a job that winds down gives up an undo. To skip a step after a deploy says nothing about its effect."""
        if step.is_open:
            self._withdraw(step)
        step.is_skipped, step.is_waived = step.has_ended and (job.is_undoing or not step.undo), not job.is_undoing
        step.is_in_doubt = job.code == "skipped" and bool(step.undo) and step.is_uncertain
        step.keeps_key, step.failures = job.code == "skipped" and step.keeps_key, 0
        step.state = step.state if step.has_ended else "skipped"

    def _begin(self, job: Job, name: str, kind: Literal["step", "sleep", "signal", "call"], has_undo: bool) -> Step:
        step = job.steps.setdefault(name, Step(kind, "again"))
        if step.state not in ("running", "retrying"):
            job.steps_begun += 1
            step.began = job.steps_begun
        step.is_in_doubt, step.is_waived = step.is_uncertain, False
        step.undo = self._undo_of(job) if has_undo else step.undo if step.is_in_doubt else None
        return step

    def _finish(self, job: Job, step: Step, state: Literal["succeeded", "failed", "timed-out"]) -> None:
        step.state, step.ended_after = state, job.steps_begun
        if step.child:
            step.is_in_doubt = bool(step.undo) and self.jobs[step.child].leaves_doubt

    def _start_afresh(self, job: Job) -> None:
        """Rule 3: attempts and age start again with each step that succeeds, and with each wait that ends."""
        job.attempt, job.aged_from = 1, self.now

    def begin_body(self, job: Job, name: str, is_once: bool, has_undo: bool) -> None:
        """Only a step whose interruption matters is recorded before its body runs."""
        if is_once or has_undo:
            is_new = name not in job.steps
            step = self._begin(job, name, "step", has_undo)
            step.is_new = is_new
            step.state, step.is_once = "started" if is_once else "running", is_once

    def end_body(self, job: Job, name: str, outcome: str, is_announced: bool, attempts: int | None) -> str:
        """`own` is an error that does not say whether the step has had its effect."""
        if outcome == "snooze":
            if is_announced and job.steps[name].is_new:
                del job.steps[name]
            elif is_announced:
                job.steps[name].state = "again"
            return "snooze"
        step = job.steps[name] if is_announced else self._begin(job, name, "step", has_undo=False)
        step.failures += outcome != "ok"
        step.was_refused = outcome == "permanent"
        step.is_in_doubt = outcome == "own" or (step.is_in_doubt and outcome != "ok" and (step.keeps_key or not step.was_refused))
        if outcome == "own" and (step.is_once or job.type == "once"):
            step.state = "started"
            return "unsafe"
        if outcome in ("transient", "own") and step.failures < (attempts or job.options.attempts or ATTEMPTS):
            step.state = "retrying"
            return "retry"
        self._finish(job, step, "succeeded" if outcome == "ok" else "failed")
        if outcome == "ok":
            self._start_afresh(job)
        return self._result(step)

    def wait(self, job: Job, name: str, kind: Literal["sleep", "signal"], time: int | None, is_until: bool) -> str:
        if name not in job.steps or job.steps[name].state != "waiting":
            if kind == "signal" and job.options.debounce:
                return "step.invalid"
            step = self._begin(job, name, kind, has_undo=False)
            # A sleep that a retry has reopened keeps its end, unless the handler names a time.
            if kind != "sleep" or is_until or step.until is None:
                step.until = time and self.now + time
            step.state = "waiting"
        return self._ask(job, name)

    def child_revision(self, job: Job, name: str, key: str) -> int:
        """Tells the children of one call apart. That of an earlier job with the same key is none of them."""
        if job.key in self.used_keys or (key in self.jobs and self.jobs[key].parent is not job):
            job.revisions.setdefault(name, 1)
        return job.revisions.get(name, 0)

    def call(self, job: Job, name: str, key: str, type: str, options: Options, version: int, has_undo: bool) -> str:
        """Rule 4: a called child belongs to its caller."""
        step, child = job.steps.get(name), self.jobs.get(key)
        if step and step.state == "waiting":
            return self._ask(job, name)
        group = options.group if not child else child.options.group if child.state != "succeeded" else None
        callers = reach([job], self._waiting_callers)
        if options.debounce or (group and any(caller.options.group == group for caller in callers)):
            return "step.invalid"
        if not child:
            try:
                child = self.send(key, type, options, version, parent=job)
            except Refused:
                return "step.invalid"
            child.is_child = True
            child.priority = job.priority * self.is_fair if options.priority is None else options.priority
        elif step and step.is_open:
            self._revive(job, child, can_have_failed=True, version=version)
        elif child.version != version:
            raise Undecided("a skipped call meets its old child with another payload")
        else:
            self._revive(job, child, can_have_failed=False, version=version)
        job.children.add(key)
        step = self._begin(job, name, "call", has_undo)
        step.state, step.child, step.is_stopping = "waiting", key, False
        return self._ask(job, name)

    def _revive(self, caller: Job, child: Job, can_have_failed: bool, version: int) -> None:
        """Rule 2: a child that was cancelled only because of one caller runs again for another, and leaves a cancelled run."""
        runs_again = (can_have_failed or self._is_orphan(child)) and not self._child_objection(child)
        if runs_again and can_have_failed and caller.is_undoing and self._is_run_cancelled(caller, is_cleanup=True):
            raise Undecided("an undo leaves a run that was cancelled with its clean-up only after an operator's retry")
        moves = (runs_again or not child.has_ended) and self._can_inherit(caller, child)
        family = self._move(child, caller) if moves else []
        if runs_again:
            self._run_again([child], is_named=True, version=version)
        self._run_again([one for one in family if one.state == "cancelled" and not one.is_child])

    def _is_orphan(self, child: Job) -> bool:
        return child.is_child and child.state == "cancelled" and not self._child_objection(child)

    def _can_inherit(self, heir: Job, child: Job) -> bool:
        can_leave = child.is_child and not child.has_own_run and self._is_run_cancelled(child)
        return can_leave and not self._is_run_cancelled(heir, is_cleanup=heir.is_undoing)

    def _family(self, head: Job) -> list[Job]:
        """A job, and those of its run that work for it."""

        def members(job: Job) -> list[Job]:
            called = [step.child for step in job.steps.values() if step.is_open]
            children = [one for one in self.jobs.values() if one.parent is job or (one.is_child and one.key in called)]
            return [one for one in children if one.run == head.run and not one.has_own_run]

        return sorted(reach([head], members), key=lambda job: job.place)

    def _move(self, child: Job, heir: Job) -> list[Job]:
        family = [one for one in self._family(child) if one.state != "succeeded"]
        for one in family:
            one.run, one.is_cleanup = heir.run, one.is_cleanup or heir.is_cleanup or heir.is_undoing
        return family

    def _ask(self, job: Job, name: str) -> str:
        step = job.steps[name]
        if not (end := self._end_of(job, name)):
            return "wait"
        self._finish(job, step, end)
        self._start_afresh(job)
        return self._result(step)

    def _end_of(self, job: Job, name: str) -> Literal["succeeded", "failed", "timed-out"] | None:
        step = job.steps[name]
        if step.branch:
            return None if any(one.is_stopping for one in job.steps.values()) else "succeeded"
        if step.child:
            state = self.jobs[step.child].state
            return "succeeded" if state == "succeeded" else "failed" if state in ("discarded", "cancelled") else None
        if step.kind == "signal" and name in job.signals and (step.until is None or job.signals[name][0] < step.until):
            return "succeeded"
        if step.until is not None and step.until <= self.now:
            return "succeeded" if step.kind == "sleep" else "timed-out"
        return None

    def _withdraw(self, step: Step, group: str | None = None) -> None:
        step.is_stopping, step.has_asked = step.kind == "call" and step.is_open, False
        step.state, step.group, step.ended_after = "withdrawn", group, None

    def failed_branch(self, job: Job, names: list[str]) -> str | None:
        """The wait that stops the group `all`, if one has failed."""
        ends = {name: self._end_of(job, name) if step.state == "waiting" else step.state for name, step in job.steps.items()}
        failed = [name for name in names if ends.get(name) in ("failed", "timed-out")]
        is_written = all(name in ends and ends[name] not in ("again", "skipped") for name in names)
        if len(failed) > 1 or (failed and not is_written):
            raise Undecided("one branch fails while the other one begins or fails")
        return next(iter(failed), None)

    def first_branch(self, job: Job, names: list[str]) -> str | None:
        """The wait that wins the group `first`, if one is over."""

        def moment(name: str) -> Moment:
            step = job.steps[name]
            if step.child:
                return self.jobs[step.child].ended_at
            return job.signals[name] if (step.kind, step.state) == ("signal", "succeeded") else (step.until or 0, 0)

        ended = sorted((name for name in names if job.steps[name].has_ended), key=moment)
        if len(set(map(moment, ended))) < len(ended):
            raise Undecided("two waits end at the same time")
        return next(iter(ended), None)

    def choose_branch(self, job: Job, name: str, kind: Literal["all", "first"], branch: str, names: list[str]) -> str:
        """The handler goes on only when the children of the other branches have ended. So no hotel is booked after the refund."""
        if name not in job.steps:
            job.steps[name] = Step(kind, "waiting", ended_after=job.steps_begun, branch=branch)
            job.steps[branch].ended_after, job.steps[branch].group = job.steps_begun, name if kind == "first" else None
            others = [job.steps[other] for other in names if other != branch]
            job.awaited = [step for step in job.awaited if kind == "all" or step not in others]
            for step in others:
                # A call that has succeeded too has had its effect, so it stays.
                if step.is_open or (kind == "first" and (step.kind, step.state) != ("call", "succeeded")):
                    self._withdraw(step, name)
        if job.steps[name].state == "waiting":
            if not self._end_of(job, name):
                return "wait"
            job.steps[name].state = "succeeded"
            self._start_afresh(job)
        return "ok"

    def enqueue(self, parent: Job, key: str, type: str, options: Options, before: Job | None) -> str:
        """Rule 5: no part of a plan starts before the whole plan exists."""
        old = self.jobs.get(key)
        if old and old.parent is not parent:
            self.delete(old)
            old = None
        is_outdated = old and old.version != parent.version and not old.has_ever_begun and self._is_decided(old)
        replaced = self.jobs.pop(key) if old and (old.code == "withdrawn" or is_outdated) else None
        is_new = key not in self.jobs
        try:
            job = self.send(key, type, options, parent.version, parent)
        except Refused:
            if replaced:
                raise Undecided("the mode has changed since the job was enqueued") from None
            return "workflow.invalid"
        if job.version != parent.version:
            return "workflow.invalid"
        if is_new:
            job.needs.append(Need(parent.key, "plan", self.now))
        if replaced:
            # The jobs that name its key now wait for the new job, also if they had given up.
            job.signals, dependents = replaced.signals, self._dependents(job)
            stopped = [
                one for one in dependents if not (one.has_ever_begun or self._own_objection(one)) and one.state == "cancelled"
            ]
            self._run_again(stopped, repeat=[one.key for one in stopped if one.code == "not-needed"])
        if before and all(need.key != key for need in before.needs):
            before.needs.append(Need(key, "success", self.now, is_from_before=True))
        return "ok"

    def end_attempt(self, job: Job, outcome: str, steps: Iterable[str] = (), step_backoff: int | None = None) -> None:
        """The outcome is `ok`, `cancelled`, the kind of an error, or something else that ends an attempt. A snooze takes an hour.

        `steps` are the waits that it has ended in, or the step whose error it has failed with.
        """
        age = self.now - (job.aged_from or 0)
        job.failed_step = job.failed_step if job.ending else next(iter(steps), None)
        if outcome == "ok":
            self._close(job, "succeeded")
        elif job.started:
            self._end(job, "indeterminate")
        elif outcome == "cancelled" or job.must_stop:
            job.was_interrupted = True
            self._close(job, "cancelled")
        elif outcome == "skipped" or (outcome == "own" and job.type == "once"):
            self._end(job, "indeterminate", outcome)
        elif outcome == "wait":
            job.state, job.attempt, job.aged_from = "waiting", 0, None
            job.awaited, job.is_parked = [job.steps[name] for name in steps if job.steps[name].state == "waiting"], True
            if job.ending:
                job.ending.replay = "none"
            else:
                for other in self.jobs.values():
                    other.needs = [need for need in other.needs if (need.key, need.kind) != (job.key, "plan")]
        else:
            backoff = job.options.backoff if step_backoff is None else step_backoff
            pause = min(max(HOUR, age // 10), DAY) if outcome == "snooze" else backoff
            # The attempts of the job do not limit those of a step.
            is_spent = outcome in ("transient", "own") and job.attempt >= (job.options.attempts or ATTEMPTS)
            if outcome == "permanent" or is_spent or age + pause > WEEK:
                self._close(job, "discarded", outcome)
            else:
                job.state, job.not_before = "waiting", self.now + pause
                job.attempt -= outcome == "snooze"

    def crash(self) -> None:
        """The worker dies. Rule 1: a job is indeterminate only if the fleet cannot know what happened."""
        for job in self.jobs.values():
            if job.state != "running":
                continue
            if job.type == "once" or job.started:
                self._end(job, "indeterminate")
            elif job.must_stop:
                self._close(job, "cancelled")
            else:
                job.state, job.attempt = "waiting", job.attempt - 1

    # How a job ends

    def _close(self, job: Job, state: State, code: str | None = None, drops: bool = False) -> None:
        """Rule 4: called children end before their caller, and a job that ends badly undoes its steps."""
        is_saga = any(step.undo == "on-failure" for step in job.steps.values())
        winds_down = state == "cancelled" or (state == "discarded" and (drops or code == "deadline" or is_saga))
        children = [self.jobs[step.child] for step in job.steps.values() if step.child and (step.is_open or step.is_stopping)]
        has_children = any(child.is_child and child.state not in FINAL for child in children)
        if job.ending and job.ending.winds_down:
            job.ending.replay = "done"
        elif job.ending or has_children or (winds_down and self.needs_undo(job)):
            job.ending = Ending(state, code, drops, winds_down)
        else:
            return self._end(job, state, code, drops)
        if job.has_ended and job.options.group and job.skips:
            raise Undecided("its replay joins the end of a group that has gone on without it")
        job.state, job.code, job.must_stop, job.is_parked = "waiting", None, False, False
        job.deadline_at, job.expires_at, job.not_before = None, None, self.now

    def _end(self, job: Job, state: State, code: str | None = None, drops: bool = False) -> None:
        self._released |= {need.key for need in self._open_needs(job) if need.kind == "success"}
        job.state, job.code, job.is_dropped, job.is_parked, job.ended_at = state, code, drops, False, self._moment()
        job.was_refused = code in ("permanent", "expired") or (state == "cancelled" and job.was_refused and not job.has_begun)
        if state in FINAL:
            job.ending = None
            for step in [step for step in job.steps.values() if step.is_open]:
                self._withdraw(step)

    def needs_undo(self, job: Job) -> bool:
        steps = [step for step in job.steps.values() if step.undo]
        may_succeed = any(step.is_uncertain or step.is_open or step.is_stopping for step in steps)
        return bool(may_succeed or job.outstanding or self._calls_to_give_up(job))

    def _calls_to_give_up(self, job: Job) -> list[tuple[Step, Job]]:
        """The children that have failed, keep steps that need an undo, and are of no use to any other job."""
        calls = [(step, self.jobs[step.child]) for name, step in job.steps.items() if step.child and not name.startswith(UNDO)]
        calls = [(step, child) for step, child in calls if step.is_waived or not step.is_skipped]
        calls = [(step, child) for step, child in calls if child.state == "discarded" and not child.is_dropped]
        return [(step, child) for step, child in calls if child.is_child and not self._needers(child) and self.needs_undo(child)]

    # Operators

    def cancel(self, key: str, is_decision: bool = True) -> None:
        job = self.jobs[key]
        if is_decision:
            self.cancelled_in_bulk.discard(key)
        if job.ending and job.ending.winds_down:
            job.is_given_up |= is_decision and job.ending.state == "cancelled"
            return
        if job.ending or not job.can_be_stopped:
            # To cancel a job that has failed means to give it up, so that its steps are undone.
            has_failed = (job.ending or job).state == "discarded" or (job.state == "indeterminate" and job.started)
            if not (has_failed and not job.is_dropped and self.needs_undo(job)):
                raise Refused("it has ended")
        job.is_given_up |= is_decision
        if job.state == "running":
            job.must_stop = True
        else:
            self._close(job, "cancelled")

    def reached_by_cancel(self, jobs: list[Job], run: str | None) -> list[Job]:
        """Of the jobs that a filter has matched, leaves out the children that others need. `run` is that of the filter."""

        def is_shared(child: Job) -> bool:
            others = [one for one in self._needers(child) if one not in jobs]
            is_of_run = run and not child.has_own_run and any(one.run != run for one in others)
            return child.is_child and bool(others) and bool(self._follows_caller(child, jobs) or is_of_run)

        spared = [one for child in jobs if is_shared(child) for one in self._family(child)]
        return [job for job in jobs if job not in spared]

    def _follows_caller(self, child: Job, jobs: list[Job]) -> bool:
        return child.is_child and any(caller in jobs for caller, _ in self._calls_of(child, "waiting", "again"))

    def cancel_in_bulk(self, jobs: list[Job], letters: list[str]) -> None:
        """Rule 7: it also reaches dead letters. It is no decision about a child whose caller it cancels."""
        named = [job for job in jobs if not self._follows_caller(job, jobs)]
        if any(job.ending and not job.ending.winds_down for job in named):
            raise Undecided("a job whose end is decided may be given up")
        keys = {job.key for job in named if not job.is_given_up} | (set(letters) - self.cancelled_early)
        for job in named:
            self.cancel(job.key)
        self.cancelled_early.update(letters)
        self.cancelled_in_bulk = keys

    def take_back(self) -> None:
        """Runs the jobs of the last bulk cancel again, if they have undone nothing. None of them is still stopping."""
        keys, self.cancelled_in_bulk = self.cancelled_in_bulk, set()
        self.cancelled_early -= keys
        jobs = [job for job in self.jobs.values() if job.key in keys and job.state == "cancelled" and not self._has_undone(job)]
        for job in jobs:
            job.is_given_up = False
        self._run_again(jobs)
        for job in jobs:
            job.is_given_up = job.state == "cancelled"

    def _has_undone(self, job: Job) -> bool:
        children = [self.jobs[step.child] for step in job.steps.values() if step.child and step.state != "succeeded"]
        has_begun = any(name.startswith(UNDO) and step.state != "again" for name, step in job.steps.items())
        return has_begun or any(child.parent is job and self._has_undone(child) for child in children)

    def cancel_run(self, run: str, includes_cleanup: bool) -> None:
        self.cancelled_runs[run] = includes_cleanup or self.cancelled_runs.get(run, False)

    def _is_run_cancelled(self, job: Job, is_cleanup: bool = False) -> bool:
        return job.run in self.cancelled_runs and (self.cancelled_runs[job.run] or not (job.is_cleanup or is_cleanup))

    def switch_mode(self) -> None:
        if self.is_fair and self.schedule and (self.schedule.group or self.schedule.priority):
            raise Refused("rule 10: a schedule needs the mode fair")
        self.is_fair = not self.is_fair

    def drop(self, job: Job) -> None:
        """A discarded job is given up."""
        if self.needs_undo(job):
            self._close(job, "discarded", job.code, drops=True)
        else:
            job.is_dropped = True

    def _is_decided(self, job: Job) -> bool:
        return (job.state == "cancelled" and job.is_given_up) or job.is_dropped

    def skip(self, job: Job) -> None:
        """Its group goes on without the job."""
        job.skips = True

    def sleeps(self, job: Job) -> bool:
        """Also in a group that has other waits."""
        return any(step.kind == "sleep" for step in self._awaited_steps(job))

    def run_now(self, job: Job) -> None:
        """A sleep succeeds at once, so a later retry does not reopen it. The other waits of its group stay open."""
        for step in self._awaited_steps(job):
            if step.kind == "sleep":
                step.until = self.now
                self._finish(job, step, "succeeded")
        job.not_before = min(job.not_before, self.now)

    def reschedule(self, job: Job, delay: int) -> None:
        """Moves a job that waits for a time or for other jobs. It still waits for those jobs."""
        if job.state != "waiting" or job.ending or not (job.not_before > self.now or self._waits_for_jobs(job)):
            raise Refused("it is due, or does not wait for a time")
        if any(limit and self.now + delay >= limit for limit in (job.deadline_at, job.expires_at)):
            raise Refused("rule 10: it would never start")
        job.not_before = self.now + delay

    def wake(self, job: Job) -> None:
        """The job meets the code of a deploy. Its waits stay open."""
        job.is_parked = False

    def open_questions(self, job: Job) -> list[str]:
        """The steps that an operator can give a result."""
        steps = {name: step for name, step in job.steps.items() if step.is_uncertain and not name.startswith(UNDO)}
        in_doubt = [name for name, step in steps.items() if job.is_undoing or step.state != "failed"]
        return list(dict.fromkeys(job.started + in_doubt + [UNDO + name for name in job.outstanding if job.is_undoing]))

    def resolve(self, job: Job, decision: str, name: str | None, has_output: bool = False) -> None:
        if not name:
            if decision == "succeeded" and (job.started or job.is_undoing):
                raise Refused("that is not the open question")
            # A job that is stuck ends without more undos.
            job.failed_step, end = None, self._end if job.ending else self._close
            return end(job, "succeeded" if decision == "succeeded" else "discarded", drops=decision == "discarded")
        if not job.ending and self.overlaps(job.run):
            raise Refused("overlap")
        if decision == "skipped":
            if name.startswith(UNDO) and name not in job.started:
                raise Refused("an undo cannot be skipped")
            self._skip_step(job, job.steps[name])
        elif name not in self.open_questions(job) + job.outstanding * (has_output and job.is_undoing):
            raise Refused("that is not the open question")
        else:
            step = job.steps.setdefault(name, Step("step", "succeeded"))
            step.state, step.is_in_doubt, step.group = "succeeded", False, None
        self._restart(job)
        if job.must_stop:
            self._close(job, "cancelled")

    # Retry: the one verb that runs a job again

    def retry(self, job: Job, version: int | None = None, repeat: Iterable[str] = ()) -> None:
        """The operator names one job. That overrides decisions about it. `repeat` names the steps that run again."""
        if job.ending and not all(name.startswith(UNDO) for name in repeat):
            raise Refused("only its undos can run")
        if self.overlaps(job.run):
            raise Refused("overlap")
        if not self._run_again([job], is_named=True, version=version, repeat=set(repeat)):
            raise Refused(self.judge([job], is_named=True, repeat=set(repeat))[job])

    def retry_run(self, run: str, repeat: Iterable[str] = ()) -> int:
        """`repeat` names jobs that run again even if they have succeeded. Returns how many jobs run again."""
        jobs, repeat = [job for job in self.jobs.values() if job.run == run], set(repeat)
        if any(self._is_stopping_or_cleaning(job) for job in jobs) or self.overlaps(run):
            raise Refused("busy")
        was_cancelled = self.cancelled_runs.pop(run, None) is not None
        for job in jobs:
            job.must_stop &= job.is_given_up or not was_cancelled
        count = self._run_again([job for job in jobs if job.state in STOPPED or job.key in repeat], repeat=repeat)
        if not count and not was_cancelled:
            raise Refused("nothing to retry")
        return count

    def retry_matched(self, job: Job) -> None:
        """A filter has matched the job."""
        self._run_again([job])

    def _is_stopping_or_cleaning(self, job: Job) -> bool:
        if job.has_ended or self._waits_for_jobs(job):
            return False
        is_cleaning = job.is_cleanup and (job.has_begun or all(need.is_strict for need in job.needs))
        return bool(job.ending) or job.must_stop or is_cleaning

    def objection(self, job: Job) -> str | None:
        """Why a retry of a run or a filter leaves the job alone."""
        return self.judge([job])[job]

    def may_repeat_work(self, job: Job) -> bool:
        """Whether a retry of this job must be confirmed, because its work may be done, or was done in another way."""
        if job.ending:
            return False
        may_have_run = job.state == "indeterminate" or (job.type == "once" and job.was_interrupted)
        is_caught = job.is_child and not self._is_wanted(job, heeds_people=True)
        return (job.code != "skipped" and (may_have_run or is_caught)) or job in self._compensated(())

    def judge(self, jobs: list[Job], is_named: bool = False, repeat: Iterable[str] = ()) -> dict[Job, str | None]:
        """Decides about these jobs, and about those that were cancelled because of them. A job without a reason runs again."""
        reasons: dict[Job, str | None] = {}
        for job in jobs:
            reason = self._own_objection(job, is_named, repeat)
            if not reason and job.code == "not-needed":
                reason = "not-needed"
            if not reason and job.is_child and not is_named and not self._is_wanted(job, heeds_people=True):
                reason = "caught"
            reasons[job] = None if job.key in repeat else reason

        def followers(job: Job) -> list[Job]:
            cancelled = [one for one in self._dependents(job) if one.state == "cancelled"]
            return [one for one in cancelled if not self._own_objection(one)]

        reasons |= dict.fromkeys(reach([job for job in jobs if not reasons[job]], followers))
        if not is_named:
            reasons |= {job: "compensated" for job in self._compensated(repeat) if reasons.get(job, "") is None}
            reasons |= {job: "overlap" for job, reason in reasons.items() if not reason and self.overlaps(job.run)}

        def would_be_cancelled(job: Job) -> bool:
            upstream = [self.jobs[need.key] for need in job.needs if need.is_strict and not need.is_met and need.key in self.jobs]
            return any((one.state == "cancelled" or one.is_dropped) and reasons.get(one, "left") for one in upstream)

        while stuck := [job for job, reason in reasons.items() if not reason and would_be_cancelled(job)]:
            reasons |= dict.fromkeys(stuck, "upstream")
        return reasons

    def _own_objection(
        self, job: Job, is_named: bool = False, repeat: Iterable[str] = (), leaves_run: bool = False
    ) -> str | None:
        if job.state not in STOPPED or job.code == "withdrawn":
            return job.code or job.state
        if self._is_run_cancelled(job) and not (job.ending or leaves_run):
            return "run-cancelled"
        if not is_named:
            # Rule 2: a decision stands.
            if self._is_decided(job):
                return "decided"
            # Rule 1: it may have succeeded.
            if job.state == "indeterminate" and job.code != "skipped":
                return "indeterminate"
            if job.state == "cancelled" and job.type == "once" and job.was_interrupted:
                return "may-have-run"
        if set(job.started) - set(repeat):
            return "step-indeterminate"
        # The handler has reacted to a failure with other steps, and has then failed with it. It would do that again.
        step = job.steps.get(job.failed_step or "")
        if job.state == "discarded" and step and job.failed_step not in set(repeat) and self._is_followed(job, step):
            return "handled"
        reopened = self._steps_to_reopen(job, set(repeat))
        for name, step in job.steps.items():
            # A call that has succeeded gets a new child when it runs again, so its old one is not in the way.
            is_called_again = (name in reopened and step.state != "succeeded") or (step.state == "again" and not job.ending)
            child = self.jobs.get(step.child or "")
            if is_called_again and child and child.state in ("discarded", "cancelled") and self._child_objection(child):
                return "child"
        return None

    def _child_objection(self, child: Job) -> str | None:
        return self._own_objection(child, leaves_run=child.is_child and not child.has_own_run)

    @staticmethod
    def _is_followed(job: Job, step: Step) -> bool:
        """Rule 2: to go on after a failure is a decision. A step that was undone counts as not done."""
        others = [other for name, other in job.steps.items() if not (name.startswith(UNDO) or job.is_undone(name))]
        return step.ended_after is not None and any(other.began > step.ended_after for other in others)

    def _is_wanted(self, child: Job, heeds_people: bool) -> bool:
        """Whether a caller waits for the child, or has stopped with it and would call it again."""
        for caller, step in self._calls_of(child):
            if not caller.has_ended:
                if not step.has_ended and not (step.group or step.state == "skipped"):
                    return True
                continue
            is_left = (
                step.state == "skipped"
                or step.is_skipped
                or (step.state == "succeeded" and child.state != "succeeded")
                or (step.group and step not in self._steps_to_reopen(caller, set()).values())
                # It is stuck in winding down, and will call nothing but its undos.
                or (caller.ending and not any(one is step and name.startswith(UNDO) for name, one in caller.steps.items()))
            )
            is_over = (
                caller.state == "succeeded" or self._is_followed(caller, step) or (heeds_people and self._is_decided(caller))
            )
            if not (is_left or is_over) and (not caller.is_child or self._is_wanted(caller, heeds_people)):
                return True
        return False

    def _compensated(self, repeat: Iterable[str]) -> set[Job]:
        """Rule 2: the failures for which an `on_failure` job has begun."""

        def failed(keys: Iterable[str]) -> list[Job]:
            return [self.jobs[key] for key in keys if key in self.jobs and self.jobs[key].state != "succeeded"]

        handlers = [job for job in self.jobs.values() if job.has_begun and job.key not in repeat]
        causes = failed(need.key for job in handlers for need in job.needs if need.kind == "on_failure")
        return reach(causes, lambda job: failed([need.key for need in job.needs] + list(job.children)))

    def _run_again(self, jobs: list[Job], is_named: bool = False, version: int | None = None, repeat: Iterable[str] = ()) -> int:
        corrected = jobs[0] if version is not None and version != jobs[0].version else None
        if corrected and not self.judge(jobs, is_named, repeat)[corrected]:
            self._withdraw_plan(corrected)
        chosen = [job for job, reason in self.judge(jobs, is_named, repeat).items() if not reason]
        for job in chosen:
            is_repeated, is_first = job.key in repeat, is_named and job is jobs[0]
            self._reopen_steps(job, set(job.steps if is_repeated else repeat if is_first else ()), job is corrected)
            # Rule 1: a request gets a new idempotency key if it is repeated, or if it was refused and is corrected.
            job.keeps_key = not is_repeated and (job.keeps_key or (job is corrected and not job.was_refused))
            if is_repeated or (job is corrected and not job.keeps_key):
                job.revisions[""] = job.revisions.get("", 0) + 1
            if job is corrected:
                job.version = version or 0
            if job.code == "cycle":
                job.place = self._next_place()
            job.is_given_up &= bool(job.ending)
            job.must_stop, job.can_be_replaced, job.expires_at = False, False, None
            self.cancelled_in_bulk.discard(job.key)
            self._restart(job)
        runs = {job.run for job in chosen if job.key in repeat}
        for job in self.jobs.values():
            if job in chosen or (job.run in runs and not job.has_ended and not job.has_begun):
                for need in job.needs:
                    need.is_met, need.since = need.is_met and self.jobs[need.key].has_ended, self.now
        return len(chosen)

    def _withdraw_plan(self, parent: Job) -> None:
        """A correction takes back the jobs that the old payload has enqueued, unless they have started."""
        planned = [job for job in self.jobs.values() if job.parent is parent and not (job.is_child or job.has_ever_begun)]
        for job in [job for job in planned if job.state != "succeeded" and not self._is_decided(job)]:
            is_held = any(need.kind == "plan" for need in job.needs)
            if not (is_held or job.has_ended) and (job.is_cleanup or job.options.debounce):
                raise Undecided("a released clean-up job or debounced job can have work to do for other jobs")
            job.needs = [need for need in job.needs if need.kind != "plan"]
            for later in [one for one in self._dependents(job) if not one.has_ever_begun]:
                later.needs = [need for need in later.needs if not (need.is_from_before and need.key == job.key)]
            self._end(job, "cancelled", "withdrawn")

    def _may_return(self, job: Job) -> bool:
        """Whether the corrected attempt of its parent can still enqueue a withdrawn job again."""
        parent = job.parent
        return job.code == "withdrawn" and parent is not None and not (parent.has_ended or parent.is_parked or parent.ending)

    def _steps_to_reopen(self, job: Job, repeat: set[str]) -> dict[str, Step]:
        def is_reopened(name: str, step: Step) -> bool:
            if job.ending:
                return name.startswith(UNDO) and step.state in ("failed", "retrying", "withdrawn")
            if job.code == "skipped":
                return False
            if step.kind == "all" or step.state in ("failed", "timed-out"):
                return name.startswith(UNDO) or not self._is_followed(job, step)
            if step.state == "withdrawn":
                return not step.group
            return step.state in ("running", "retrying") or job.is_undone(name) or name.startswith(UNDO)

        names = {name for name, step in job.steps.items() if name in repeat or is_reopened(name, step)}
        # A group runs again as a whole.
        groups = names | {job.steps[name].group for name in names if job.steps[name].state != "withdrawn"}
        return {
            name: step
            for name, step in job.steps.items()
            if name in groups or (step.state == "withdrawn" and step.group in groups)
        }

    def _reopen_steps(self, job: Job, repeat: set[str], is_corrected: bool) -> None:
        reopened = self._steps_to_reopen(job, repeat)
        taken_back = [name for name in reopened if job.is_undone(name)]
        for name, step in reopened.items():
            # Rule 1: a request whose outcome is unknown keeps its idempotency key.
            if step.state == "succeeded" or step.kind != "step":
                is_revised = step.state == "succeeded"
            elif step.state == "failed" and step.was_refused:
                is_revised = name in repeat or (is_corrected and not step.keeps_key)
            else:
                is_revised = name in repeat and not step.is_uncertain
            if is_revised:
                job.revisions[name] = job.revisions.get(name, 0) + 1
                step.child, step.began = None, step.began * (name not in taken_back)
            step.keeps_key = not is_revised and (step.keeps_key or (is_corrected and (step.failures > 0 or step.is_uncertain)))
            if name in repeat:
                step.until = None
                job.signals = {key: at for key, at in job.signals.items() if (key, step.state) != (name, "succeeded")}
            step.is_in_doubt = step.state != "started" and step.is_uncertain
            step.state, step.ended_after, step.group, step.failures = "again", None, None, 0
            step.is_stopping = step.is_skipped = step.is_waived = False
        for step in job.steps.values():
            step.keeps_key |= (
                is_corrected and step.state not in ("succeeded", "again") and (step.failures > 0 or step.is_uncertain)
            )
        job.steps = {name: step for name, step in job.steps.items() if not (step.branch and name in reopened)}
        job.awaited = [step for step in job.awaited if step.state != "again"]

    def _restart(self, job: Job) -> None:
        job.must_rejoin = not self._is_in_line(job)
        job.state, job.code, job.attempt, job.aged_from, job.deadline_at = "waiting", None, 0, None, None
        job.was_interrupted = job.is_dropped = False
        if job.ending:
            job.ending.replay = "none"
        else:
            job.has_begun, job.failed_step = False, None
        if job.has_ever_begun:
            job.not_before = self.now

    # What a job waits for

    def _dependents(self, job: Job) -> list[Job]:
        return [one for one in self.jobs.values() if any(need.key == job.key for need in one.needs)]

    def _calls_of(self, child: Job, *states: str) -> list[tuple[Job, Step]]:
        calls = [(job, step) for job in self.jobs.values() for step in job.steps.values() if step.child == child.key]
        return [(job, step) for job, step in calls if not states or step.state in states]

    def _needers(self, child: Job) -> list[Job]:
        """The jobs that need a child's result, the oldest first."""
        callers = [caller for caller, _ in self._calls_of(child, "waiting", "again")]
        # An indeterminate caller still waits, because an operator may let it go on.
        callers = [one for one in callers if one.state not in FINAL and (not one.ending or UNDO in child.key)]
        needs = {job: [(need.key, need.kind) for need in self._open_needs(job)] for job in self._dependents(child)}
        return [job for job in self.jobs.values() if job in callers or (child.key, "success") in needs.get(job, [])]

    def _waiting_callers(self, child: Job) -> list[Job]:
        """A caller that stops its child still waits for it."""
        calls = self._calls_of(child)
        return [job for job, step in calls if step.state == "waiting" or (step.is_stopping and not job.has_ended)]

    def _is_abandoned(self, child: Job) -> bool:
        return child.is_child and child.state not in FINAL and not self._needers(child)

    def _open_needs(self, job: Job) -> list[Need]:
        if job.has_ended or job.has_begun or job.ending:
            return []
        return [need for need in job.needs if (not need.is_met if need.is_strict else self._is_busy(need))]

    def _waits_for_jobs(self, job: Job) -> bool:
        return bool(self._open_needs(job))

    def _is_busy(self, need: Need) -> bool:
        """Whether the upstream job, or any job before it, runs or can run without an operator."""
        job = self.jobs.get(need.key)
        if not job:
            return self.now < need.since + WEEK and not (need.is_strict and need.key in self.cancelled_early)
        if (not job.has_ended and not self.needs_operator(job)) or self._may_return(job):
            return True
        return any(self._is_busy(one) for one in job.needs + [Need(child, "success", self.now) for child in job.children])

    def _awaited_steps(self, job: Job) -> list[Step]:
        """The waits of a job, unless one of them is over."""
        names = [name for name, step in job.steps.items() if step in job.awaited and job.is_parked]
        is_due = any(job.steps[name].state != "waiting" or self._end_of(job, name) for name in names)
        return [] if is_due else [job.steps[name] for name in names]

    def _waits_for(self, job: Job) -> list[Step]:
        """Its waits, and the calls whose children must stop before it goes on."""
        waits = self._awaited_steps(job)
        is_held = waits or (job.ending and job.ending.replay != "due")
        return [step for step in job.steps.values() if (step in waits and not step.branch) or (step.is_stopping and is_held)]

    def _is_blocked(self, job: Job, path: tuple[Job, ...] = ()) -> bool:
        upstream = [self.jobs[need.key] for need in job.needs if need.is_strict and not need.is_met and need.key in self.jobs]
        return any(one.state == "discarded" or self.needs_operator(one, (*path, job)) for one in upstream)

    def needs_operator(self, job: Job, path: tuple[Job, ...] = ()) -> bool:
        if job.state != "waiting" or job in path:
            return job.state == "indeterminate"
        if not (job.has_begun or job.ending) and any(need.is_strict and not need.is_met for need in job.needs):
            return self._is_blocked(job, path)
        if steps := self._waits_for(job):
            return all(step.child and self.needs_operator(self.jobs[step.child], (*path, job)) for step in steps)
        head = self._head(job)
        return head is not job and (head.has_ended or self.needs_operator(head, (*path, job)))

    def _is_in_line(self, job: Job) -> bool:
        if job.replaced_by or not job.options.group:
            return False
        is_failure = job.state in ("discarded", "indeterminate") and not job.is_dropped
        return not job.has_ended or (is_failure and not job.skips)

    def _head(self, job: Job) -> Job:
        """Rule 6: a group runs one job at a time, in the order of sending."""
        line = [one for one in self.jobs.values() if self._is_in_line(one) and one.options.group == job.options.group]
        return min(line, key=lambda one: (one.must_rejoin or not one.has_begun, one.place), default=job)

    def blocks_group(self, job: Job) -> bool:
        return job.has_ended and self._is_in_line(job)

    def _quiet_until(self, job: Job) -> int:
        if not job.can_be_replaced or job.ready_at is None:
            return 0
        quiet = job.options.debounce or 0
        return min(job.ready_at + quiet, job.replacing_since + (job.options.debounce_max or 10 * quiet))

    def wait_of(self, job: Job) -> str | None:
        """What a list of jobs says that it waits for."""
        if self._waits_for_jobs(job):
            return "blocked" if self._is_blocked(job) else "waiting"
        kinds = {step.kind for step in self._awaited_steps(job)}
        return "awaiting-signal" if "signal" in kinds else "awaiting-call" if kinds - {"sleep"} else "sleeping" if kinds else None

    def run_state(self, run: str) -> str:
        """Rule 5: a run has one state. Rule 2: a failure that a caller has caught is none."""
        jobs = [job for job in self.jobs.values() if job.run == run]
        if any(not job.has_ended and not self.needs_operator(job) for job in jobs):
            return "cancelling" if run in self.cancelled_runs else "running"
        if run in self.cancelled_runs and all(job.has_ended for job in jobs):
            return "cancelled"
        caught = [job for job in jobs if job.is_child and job.state != "indeterminate" and not self._is_wanted(job, False)]
        states = {job.state for job in jobs if (job not in caught and job.code not in NOT_NEEDED) or not job.has_ended}
        letters = [key for key, letter in self.letters.items() if letter.run == run]
        states |= {"cancelled" if key in self.cancelled_early or run in self.cancelled_runs else "discarded" for key in letters}
        return "failed" if states - {"succeeded", "cancelled"} else "cancelled" if "cancelled" in states else "succeeded"

    def cycle_heads(self) -> list[Job]:
        """Rule 8: the fleet must discard one of these jobs. Each is the head of its group, and waits for a job behind it."""

        def awaited(job: Job) -> list[Job]:
            keys = [need.key for need in self._open_needs(job)] + [step.child or "" for step in self._awaited_steps(job)]
            behind = [self._head(job)] if not job.has_ended and self._head(job) is not job else []
            return [self.jobs[key] for key in keys if key in self.jobs] + behind

        heads = [job for job in self.jobs.values() if job.options.group and job.state == "waiting" and self._head(job) is job]
        heads = [job for job in heads if job in reach(awaited(job), awaited)]
        if any(len(self._awaited_steps(job)) > 1 or job.ending for job in reach(heads, awaited)):
            raise Undecided("another branch or an undo may end the cycle")
        return heads

    def break_cycle(self, job: Job) -> None:
        self._close(job, "discarded", "cycle")

    # Time and consequences

    def next_timer(self) -> int | None:
        """In how many minutes something can happen by itself."""
        times: list[int | None] = []
        for job in self.jobs.values():
            times += [need.since + WEEK for need in job.needs if need.key not in self.jobs]
            if not job.has_ended:
                times += [job.not_before, job.expires_at, job.deadline_at, self._quiet_until(job)]
                times += [step.until for step in self._awaited_steps(job)]
        return min((time - self.now for time in times if time and time > self.now), default=None)

    def settle(self) -> list[Job]:
        """Draws all consequences, and returns the jobs that start."""
        rules = [self._keep_times, self._hand_over, self._cancel_with_run, self._withdraw_waits, self._stop_children]
        rules += [self._end_waits, self._go_on_ending, self._follow_upstream, self._release_child]
        rules += [self._follow_successor, self._replace, self._skip_unneeded]
        while any(rule(job) for rule in rules for job in list(self.jobs.values())):
            pass
        starting = [job for job in self.jobs.values() if self._can_start(job)]
        for job in starting:
            job.state, job.attempt, job.is_parked, job.expires_at = "running", job.attempt + 1, False, None
            job.unreached = set(job.outstanding if job.ending else [name for name in job.steps if self._is_guarded(job, name)])
            job.has_begun, job.has_ever_begun, job.can_be_replaced, job.must_rejoin = True, True, False, False
            # Rule 3: age and deadline start at the first claim.
            job.aged_from = self.now if job.aged_from is None else job.aged_from
            if job.options.deadline and not (job.deadline_at or job.ending):
                job.deadline_at = self.now + job.options.deadline
        self._events += 1
        return starting

    def _can_start(self, job: Job) -> bool:
        if job.state != "waiting" or self.paused & {"all", job.type} or self.now < max(job.not_before, self._quiet_until(job)):
            return False
        if job.ending and job.ending.replay != "due":
            return False
        return not (self._waits_for_jobs(job) or self._awaited_steps(job) or job.replaced_by) and self._head(job) is job

    # Each of these applies one rule to a job, and returns whether that has changed something.

    def _keep_times(self, job: Job) -> bool:
        for code, time in ("expired", job.expires_at), ("deadline", job.deadline_at):
            if job.state == "waiting" and time and time <= self.now:
                self._close(job, "discarded", code)
                job.skips |= job.replaced_by is not None
                job.replaced_by = None
                return True
        return False

    def _hand_over(self, job: Job) -> bool:
        """Rule 2: the cancellation of a run does not reach a child that a job outside of it needs."""
        if not job.is_child or job.has_ended or job.must_stop or job.ending:
            return False
        heir = next((one for one in self._needers(job) if self._can_inherit(one, job)), None)
        return bool(heir and self._move(job, heir))

    def _cancel_with_run(self, job: Job) -> bool:
        if not job.can_be_stopped or job.must_stop or job.ending or not self._is_run_cancelled(job):
            return False
        self.cancel(job.key, is_decision=False)
        return True

    def _withdraw_waits(self, job: Job) -> bool:
        for name, step in job.steps.items():
            if job.ending and job.state == "waiting" and step.is_open and not name.startswith(UNDO):
                self._withdraw(step)
                return True
        return False

    def _stop_children(self, job: Job) -> bool:
        """Rule 4: a child that its caller no longer waits for is cancelled, unless another job needs it too."""
        for step in [step for step in job.steps.values() if step.is_stopping]:
            child = self.jobs[step.child or ""]
            if child.can_be_stopped and not (child.must_stop or child.ending) and self._is_abandoned(child):
                self.cancel(child.key, is_decision=False)
                return True
            if job.state not in FINAL and child.state not in FINAL and (step.has_asked or self._is_abandoned(child)):
                step.has_asked = True
                continue
            step.is_stopping = False
            # If the child has succeeded after all, its undo applies. If nobody knows, the call is in doubt.
            if child.state in ("discarded", "cancelled") and not step.has_ended:
                step.is_in_doubt = bool(step.undo) and child.leaves_doubt
            elif child.state == "succeeded" and (step.state == "withdrawn" or (step.state == "skipped" and step.undo)):
                step.group = None
                self._finish(job, step, "succeeded")
            return True
        return False

    def _release_child(self, job: Job) -> bool:
        """A child that was spared for a dependent stops with the last one."""
        if job.key not in self._released:
            return False
        self._released.remove(job.key)
        if self._is_abandoned(job) and not (job.has_ended or job.ending):
            self.cancel(job.key, is_decision=False)
        return True

    def _end_waits(self, job: Job) -> bool:
        for name, step in job.steps.items():
            is_noticed = step.child or step.branch or (step.kind == "signal" and job.is_parked and step in job.awaited)
            if step.state == "waiting" and is_noticed and (end := self._end_of(job, name)):
                if step.branch:
                    step.state = "succeeded"
                elif step.child and not job.has_ended and self._is_orphan(self.jobs[step.child]):
                    step.state = "again"
                else:
                    self._finish(job, step, end)
                return True
        return False

    def _go_on_ending(self, job: Job) -> bool:
        ending, steps = job.ending, job.steps.values()
        if not ending or job.state != "waiting" or ending.replay == "due" or any(step.is_stopping for step in steps):
            return False
        for step, child in self._calls_to_give_up(job) if ending.winds_down else []:
            # That is no decision about the child, so a retry of its caller can run it again.
            self._close(child, "cancelled")
            step.is_stopping = True
            return True
        if any(step.state == "waiting" for step in steps):
            return False
        outstanding = job.outstanding if ending.winds_down else []
        has_failed = any(job.steps[UNDO + name].state == "failed" for name in outstanding if UNDO + name in job.steps)
        if outstanding and ending.replay == "none" and not (has_failed or job.started):
            ending.replay, job.attempt, job.aged_from, job.is_parked = "due", 0, None, False
        elif outstanding or job.started or (ending.winds_down and any(step.undo and step.is_uncertain for step in steps)):
            self._end(job, "indeterminate")
        else:
            self._end(job, ending.state, ending.code, ending.drops)
        return True

    def _follow_upstream(self, job: Job) -> bool:
        for need in [need for need in job.needs if need.is_strict and not need.is_met and not (job.has_ended or job.ending)]:
            upstream = self.jobs.get(need.key)
            if upstream and upstream.state == "succeeded":
                need.is_met = True
                job.needs = [one for one in job.needs if one is not need or one.kind != "plan"]
            elif upstream and self._may_return(upstream):
                continue
            elif (upstream.state == "cancelled" or upstream.is_dropped) if upstream else self.now >= need.since + WEEK:
                self._close(job, "cancelled", "not-needed" if upstream and upstream.code in NOT_NEEDED else None)
            else:
                continue
            return True
        return False

    def _skip_unneeded(self, job: Job) -> bool:
        causes = [self.jobs.get(need.key) for need in job.needs if need.kind == "on_failure"]
        if job.has_ended or job.has_begun or job.ending or not causes or self._waits_for_jobs(job):
            return False
        if not all(one and (one.state == "succeeded" or one.code in NOT_NEEDED) for one in causes):
            return False
        self._close(job, "cancelled", "not-needed")
        return True

    def _replace(self, job: Job) -> bool:
        """Of the debounced jobs that wait in a group with the same type and subject, the latest replaces the others."""
        if not job.can_be_replaced or job.has_ended or job.replaced_by or self.now < job.not_before or self._waits_for_jobs(job):
            return False
        if job.ready_at is None:
            job.ready_at = job.replacing_since = self.now
            return True
        for later in self.jobs.values():
            is_same = (later.options.group, later.type, later.subject) == (job.options.group, job.type, job.subject)
            is_waiting = later.can_be_replaced and later.ready_at is not None and not (later.has_ended or later.replaced_by)
            if is_same and is_waiting and later.place > job.place:
                job.replacing_since = later.replacing_since = min(job.replacing_since, later.replacing_since)
                for one in self.jobs.values():
                    one.replaced_by = later if job in (one, one.replaced_by) else one.replaced_by
                return True
        return False

    def _follow_successor(self, job: Job) -> bool:
        """Rule 2: only a success counts for a replaced job. No other fate is copied."""
        successor = job.replaced_by
        if not successor or (not job.has_ended and (self._is_in_line(successor) or successor.replaced_by)):
            return False
        job.replaced_by = None
        if successor.state == "succeeded" and not job.has_ended:
            self._end(job, "succeeded")
        return True


def reach(first: Iterable[T], following: Callable[[T], Iterable[T]]) -> set[T]:
    """These items, and all that follow from them."""
    found, open_items = set(first), list(first)
    while open_items:
        new = set(following(open_items.pop())) - found
        found |= new
        open_items += new
    return found
