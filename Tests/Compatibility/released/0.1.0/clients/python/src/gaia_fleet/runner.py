"""Runs the handler of one attempt inside the hooks, and yields its outcome. Workers and tests share these rules."""

import asyncio
import inspect
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace

from . import threads, traces
from .attempt import Attempt, Outcome, cause_of, current, result_members, traceback_of
from .branches import Rank
from .connection import in_thread, log
from .errors import Cancelled, Failure, Relabelled, StepFailed, Suspended
from .hooks import Hooks, around
from .interrupts import interruptible
from .job import Job, PlainJob
from .runtimes import finish


def run_plain(attempt: Attempt, hooks: Sequence[Hooks]) -> Outcome:
    """Runs a plain handler in this thread. For such a handler `run` never waits, so it needs no event loop."""
    return finish(run(attempt, hooks))


async def run(attempt: Attempt, hooks: Sequence[Hooks], start_body: threads.Start = threads.start) -> Outcome:
    """Runs the handler to its end. `start_body` runs the plain bodies of the steps of an async handler."""
    if attempt.stopped.done():
        return Outcome("release", {})
    job = Job(attempt, hooks, start_body) if attempt.definition.is_async else PlainJob(attempt, hooks)
    outcome, previous, outer = None, current.set(attempt), Attempt.in_main_thread
    attempt.job = job
    if is_alone := isinstance(job, PlainJob) and threading.current_thread() is threading.main_thread():
        attempt.earlier_threads, Attempt.in_main_thread = threading.enumerate(), attempt
    try:
        with traces.span(attempt.claim), around(hooks, lambda hook: hook.job(job)):
            try:
                return await _handle(attempt, job)
            except BaseException as error:
                outcome = _conclude(attempt, job, error)  # Inside the hooks, so that the log has their context.
                raise
    except BaseException as error:
        return outcome or _conclude(attempt, job, error)
    finally:
        attempt.has_ended, attempt.job = True, None
        if is_alone:
            Attempt.in_main_thread = outer
        current.reset(previous)


async def _handle(attempt: Attempt, job: Job | PlainJob) -> Outcome:
    definition = attempt.definition
    handler = definition.bind(job, job.arguments)
    is_winding_down = attempt.claim.get("undo_reason") is not None
    if isinstance(job, Job):
        output, raised = await job._tasks.run((lambda: job._steps.wind_down(job, handler)) if is_winding_down else handler)
        if raised is not None:
            raise raised
    else:
        attempt.owner = threading.current_thread()
        try:
            if is_winding_down:
                await job._steps.wind_down(job, handler)
            output = interruptible(handler)
        finally:
            if attempt.steps:
                await attempt.steps.leave()
    if attempt.steps and attempt.steps.branches.ending:
        raise Suspended
    if inspect.iscoroutine(output):  # Its work is not done, so it must not count as a success.
        output.close()
        raise Failure("the handler has returned a coroutine; declare it with `async def`, and await that", kind="permanent")
    attempt.returned = (output,)
    result, cause = result_members(definition.signature.output, output, "output")
    if "output_error" in result and not attempt.is_rehearsal:
        log.error("%s has succeeded, but its output cannot be stored: %s", job.id, result["output_error"], exc_info=cause)
    if attempt.enqueued_on and isinstance(job, Job):
        await _despite_cancellation(in_thread(attempt.confirm_enqueued))
    elif attempt.enqueued_on:
        attempt.confirm_enqueued()
    return Outcome("complete", result | attempt.enqueued_on, is_logged="output_error" in result)


async def _despite_cancellation(work: Future[None]) -> None:
    """The handler has returned, so its result must count. The work ends by itself when the attempt must stop."""
    while not work.done():
        with suppress(asyncio.CancelledError):
            await asyncio.shield(asyncio.wrap_future(work))


def _conclude(attempt: Attempt, job: Job | PlainJob, error: BaseException) -> Outcome:
    """Logs an error if the job will not run again by itself, and a warning if it will be retried."""
    steps, cause = attempt.steps, cause_of(error)
    outcome, ending = attempt.outcome_of(cause), steps.branches.ending if steps else None
    is_unsafe = isinstance(cause, Failure) and cause.kind == "unsafe"
    # After a branch has parked, the handler's error does not count. But a stop may have interrupted another branch.
    is_parked = ending and not is_unsafe and (ending.rank <= Rank.REFUSAL or not attempt.stopped.done())
    if ending and is_parked:
        outcome = ending.outcome
        if ending.error is not None and not isinstance(cause, KeyboardInterrupt):
            error = cause = ending.error
    attempt.error = cause
    if attempt.is_rehearsal:
        return outcome
    trace = None if isinstance(cause, Suspended) else error  # That would show only the inside of this package.
    if outcome.verb == "fail" and trace is not None and not isinstance(cause, Cancelled):
        origin = attempt.step_errors.get(cause.step, trace) if isinstance(cause, StepFailed) else trace
        origin = origin.__cause__ if isinstance(origin, Relabelled) and origin.__cause__ is not None else origin
        outcome = replace(outcome, members=outcome.members | {"traceback": traceback_of(origin)})
    kind, reason = outcome.members.get("kind"), outcome.members.get("message", "it has stopped in an at-most-once step")
    is_last = ending is None and (1 if steps and steps.has_progressed else job.attempt) >= attempt.claim["max_attempts"]
    if kind == "unsafe" or (steps and steps.started):
        log.error("%s is indeterminate, and waits for an operator: %s", job.id, reason, exc_info=trace)
    elif (kind == "permanent" and not isinstance(cause, Cancelled)) or (kind == "transient" and is_last):
        verdict = "is discarded" if attempt.claim.get("undo_reason") is None else "cannot wind down"
        log.error("%s %s: %s", job.id, verdict, reason, exc_info=trace)
    else:
        if ending and is_parked and ending.rank is Rank.RETRY:
            log.warning(
                "the step '%s' of %s failed, and will run again: %s", outcome.members["step"], job.id, reason, exc_info=error
            )
        elif kind in ("transient", "throttled"):
            log.warning("attempt %d of %s failed: %s", job.attempt, job.id, reason, exc_info=error)
        return outcome
    return replace(outcome, is_logged=True)
