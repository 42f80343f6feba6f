"""Histories that once broke a rule. Each runs with each kind of worker, before the random ones.

An action's `pick` and `number` mean what its method in trial.py makes of them.
"""

from typing import Any

from histories import Action, Instruction, Sketch
from jobs import HOUR, Options

STEP, SIGNAL = Instruction("step"), Instruction("signal")
CHARGE, SHARE = Instruction("once", undo="step"), Instruction("share")
ENQUEUE = Instruction("enqueue", Sketch())
PAUSE = RESUME = Action("pause")
AN_HOUR, TEN_HOURS, EIGHT_DAYS = [Action("pass-time")] * 2, Action("pass-time", number=2), Action("pass-time", number=3)
RETRY_RUN, EXPLAIN = Action("retry-run"), Action("advice", number=1)


def send(*script: Instruction, type: str = "work", way: int = 0, **options: Any) -> Action:
    """`after` says how the job waits for the one that was sent last."""
    options["after"] = (("0", options["after"]),) if "after" in options else ()
    return Action("send", pick=1, number=way, sketch=Sketch(type, Options(**options), script))


def call(*script: Instruction, on_error: str = "raise", undo: str | None = None, **options: Any) -> Instruction:
    return Instruction("call", Sketch(options=Options(**options), script=script), on_error, undo=undo)


def work(*fates: str) -> Action:
    """The oldest running job goes on."""
    return Action("work", fates=fates)


TICK = Action("tick", sketch=Sketch(options=Options(deadline=3 * HOUR + 5, priority=100), script=(call(SIGNAL),)))

EXAMPLES = {
    "a corrected payload keeps the charge": [send(Instruction("once"), STEP), work("ok", "permanent"), Action("retry", number=4)],
    "the caller takes the result of a child that was retried": [
        *[send(call()), work(), work("permanent"), work()],
        *[Action("retry", pick=1), work(), EXPLAIN],
    ],
    "a repeated step gets a new idempotency key": [send(STEP, STEP), work("ok", "permanent"), Action("retry", number=1)],
    "a caught failure is none of the run": [send(call(on_error="go-on"), run="r"), work(), work("permanent"), work(), RETRY_RUN],
    "a refunded order is not shipped": [
        *[send(run="r"), send(run="r", after="success"), send(run="r", after="on_failure")],
        *[work(), work("permanent"), work(), RETRY_RUN],
    ],
    "a refund that has snoozed may have been paid": [
        *[send(), send(after="on_failure"), work("permanent"), work("snooze"), Action("retry")],
    ],
    "a handler that has reacted to a failure does not go on": [
        *[send(STEP, Instruction("step", on_error="throw-again"), run="r"), work("ok", "permanent"), RETRY_RUN],
    ],
    "a retry of a run leaves decisions alone": [
        *[send(run="r"), send(run="r"), send(run="r", type="once"), send(run="r")],
        *[Action("cancel"), work("permanent"), Action("bulk", number=2), work("own"), Action("resolve", number=1)],
        *[work("permanent"), RETRY_RUN],
    ],
    "waiting is free": [PAUSE, send(way=1), EIGHT_DAYS, RESUME, work("snooze"), *AN_HOUR, work("transient")],
    "each step has all attempts": [send(STEP, STEP, STEP, attempts=2), work("transient"), *[work("ok", "transient")] * 2],
    "a child ends with the deadline of its tick": [TICK, work(), work(), TICK, TEN_HOURS, TICK],
    "a job that is cancelled inside a later step is refunded": [send(CHARGE, STEP), work("ok", "stall"), Action("cancel")],
    "a job is refunded at its deadline, and charged anew by a retry": [
        *[send(Instruction("once", undo="call"), SIGNAL, deadline=3 * HOUR + 5), work(), TEN_HOURS],
        *[work(), work(), Action("retry")],
    ],
    "no step runs in `finally` while a step has attempts left": [send(Instruction("step", on_error="finally")), work("own")],
    "no hotel is booked after the refund": [
        send(Instruction("all", on_error="throw-again", branches=(call(), call())), run="r"),
        *[work(), work("permanent"), work(), work(), RETRY_RUN],
    ],
    "a timeout beats a signal": [send(Instruction("first", branches=(Instruction("sleep"), SIGNAL))), work(), *AN_HOUR],
    "a deploy that renames a charge does not charge again": [
        *[send(Instruction("once"), SIGNAL), work(), Action("deploy"), Action("wake"), work()],
        *[Action("deploy"), Action("retry")],
    ],
    "a step that is skipped after a deploy keeps its undo": [
        *[send(CHARGE, SIGNAL), work(), Action("deploy"), Action("wake"), work()],
        *[Action("resolve", number=3), work(), Action("cancel")],
    ],
    "a hotel that is cancelled in its request is in doubt": [
        *[send(call(undo="step")), work(), work("hang"), Action("cancel")],
        *[Action("resolve"), work()],
    ],
    "a cancelled child does not prevent a retry after its call was resolved and undone": [
        *[send(call(undo="step")), work(), Action("cancel", pick=1), Action("cancel")],
        *[Action("resolve"), work(), Action("retry"), work(), work(), work()],
    ],
    "a charge whose answer was lost keeps its key": [
        send(Instruction("step", attempts=1)),
        work("own"),
        Action("retry", number=4),
    ],
    "a correction withdraws the old mails": [send(ENQUEUE), work("permanent"), Action("retry", number=4)],
    "a shared child outlives its first run": [
        *[send(SHARE, run="r"), send(SHARE, run="s"), work(), work(), Action("cancel-run")],
    ],
    "a key that is used again inherits nothing": [send(call(), ENQUEUE), Action("work"), Action("finish"), Action("reuse")],
    "a run that is cancelled and retried at once runs": [*[send(run="r", delay=50)] * 3, Action("hurry", number=1)],
    "a child that the retry of its run has left alone stays cancelled": [
        *[send(call(run="s", on_error="throw-again"), run="r"), work(), Action("cancel-run", pick=1), work()],
        *[Action("retry-run", pick=1), Action("retry-run", number=1), Action("linger"), Action("retry-run")],
    ],
    "the retry of a run leaves a job that is stuck in winding down, and its child": [
        *[send(call(undo="step"), run="r"), work(), Action("cancel-run"), work(), Action("retry-run")],
        *[Action("resolve", number=3), Action("linger")],
    ],
    "an operator corrects a result to null": [
        *[send(Instruction("once"), Instruction("step", undo="step"), SIGNAL), work(), Action("deploy"), Action("cancel")],
        *[work(), Action("advice")],
    ],
    "a bulk cancel reaches a dead letter": [
        *[send(run="r", delay=50), Action("dead-letter", sketch=Sketch(options=Options(run="r")))],
        *[Action("bulk"), Action("dead", number=2)],
    ],
    "a failed tick does not run beside the next one": [
        *[Action("tick", sketch=Sketch(script=(Instruction("once"),))), work("own"), Action("tick")],
        *[RETRY_RUN, Action("retry"), Action("resolve")],
    ],
    "no step of a tick is resolved beside the next one": [
        *[Action("tick", sketch=Sketch(script=(Instruction("once"),))), work("own"), Action("tick"), EXPLAIN],
    ],
    "a second caller revives a child that was stopping": [
        *[send(SHARE, run="r"), send(SHARE, run="s"), work(), Action("work", 1, fates=("block",)), Action("cancel-run")],
        *[work(), work("transient")],
    ],
    "a child stops with the last job that needs it": [
        send(SHARE),
        work(),
        send(after="success"),
        Action("cancel"),
        Action("cancel", 1),
    ],
    "a job waits for a child that a correction replaces": [
        *[send(ENQUEUE), work("permanent"), send(after="success"), Action("retry", number=4)],
    ],
    "a cancellation outlasts a crash": [send(), work("block"), Action("cancel"), Action("crash")],
    "an interrupted charge is decided before it is refunded": [
        *[send(STEP, Instruction("once", undo="step"), Instruction("once")), work("ok", "ok", "stall"), Action("cancel")],
        *[Action("resolve", number=22), Action("resolve", pick=23), Action("resolve")],
    ],
    "a job does not expire during its delay": [send(delay=50, expiry=40)],
    "a job is moved only to a time at which it can start": [
        *[send(delay=50, expiry=2 * HOUR + 10), send(after="success"), Action("reschedule", number=2)],
        *[Action("reschedule", 1, number=1), Action("reschedule"), Action("reschedule", number=23), work()],
    ],
    "an output that cannot be stored is no failure": [send(STEP), send(after="success"), work("ok", "unstorable")],
    "a sleep until a time takes the time again after a retry": [
        *[send(Instruction("sleep-until")), work(), Action("pass-time"), Action("cancel"), Action("retry")],
        *[work(), Action("pass-time")],
    ],
    "a sleep for a duration keeps its end after a retry": [
        *[send(Instruction("sleep")), work(), Action("pass-time"), Action("cancel"), Action("retry")],
        *[work(), Action("pass-time")],
    ],
    "a sleep that was ended early stays over after a retry": [
        *[send(Instruction("sleep-until")), work(), Action("run-now"), Action("cancel"), Action("retry"), work()],
    ],
    "a group still waits for its call when its sleep is ended early": [
        *[send(Instruction("all", branches=(call(SIGNAL), Instruction("sleep")))), work(), work(), Action("run-now"), work()],
    ],
    "a schedule with a priority keeps the mode fair": [TICK, Action("mode")],
    "retention keeps a run whole": [
        *[send(SIGNAL, run="r"), send(type="brief", run="r", after="success"), work()],
        *[Action("cancel-run"), TEN_HOURS, RETRY_RUN],
    ],
    "no part of half a plan runs": [send(ENQUEUE, STEP, ENQUEUE, run="r"), work("permanent"), Action("cancel-run"), RETRY_RUN],
    "a long group keeps its order": [send(), Action("burst")],
    "a retried undo waits for the job with which its group has gone on": [
        *[send(CHARGE, SIGNAL, group="a", skips=True), work("ok"), Action("cancel"), work("permanent")],
        *[send(group="a"), Action("retry"), work(), work()],
    ],
    "a group waits for a handler that blocks": [send(group="a"), send(group="a"), work("block"), Action("cancel")],
    "a cycle of groups is reported": [send(call(group="b"), group="a"), send(call(group="a"), group="b"), work(), work()],
    "a cycle through a job from SQL is reported": [send(call(group="a")), send(way=1, group="a", after="success"), work()],
    "a replaced job outlives its successor": [*[send(group="a", debounce=70)] * 2, Action("cancel", pick=1)],
    "a failure does not interrupt an at-most-once step": [send(Instruction("beside")), work()],
    "a repeat for another subject is refused": [send(subject="x"), *[Action("repeat", number=number) for number in (0, 3, 7)]],
    "a bulk cancel reaches the broker": [PAUSE, *[send(subject="x", way=2)] * 2, send(way=2), Action("bulk", number=6), RESUME],
    "a repeat gets its reply, and a timeout around a wait is refused": [send(Instruction("race")), Action("repeat")],
}
