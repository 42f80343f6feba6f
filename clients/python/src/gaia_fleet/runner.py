"""Runs the handler of one attempt inside the hooks, and yields its outcome. Workers and tests share these rules."""

import asyncio
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from typing import cast

from . import caught, threads, traces, values
from .attempt import Attempt, Outcome, current
from .connection import in_thread, log
from .errors import Cancelled, Failure, Snooze, Suspended
from .hooks import Hooks, around
from .job import Job, PlainJob


def run_plain(attempt: Attempt, hooks: Sequence[Hooks]) -> Outcome:
    """Runs a plain handler in this thread. For such a handler `run` never waits, so it needs no event loop."""
    try:
        run(attempt, hooks).send(None)
    except StopIteration as end:
        return cast(Outcome, end.value)
    raise AssertionError("the handler is async")


async def run(attempt: Attempt, hooks: Sequence[Hooks], start_body: threads.Start = threads.start) -> Outcome:
    """Runs the handler to its end. `start_body` runs the plain bodies of the steps of an async handler."""
    if attempt.stopped.done():
        return Outcome("release", {})
    job = Job(attempt, hooks, start_body) if attempt.definition.is_async else PlainJob(attempt, hooks)
    outcome, previous = None, current.set(attempt)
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
        attempt.has_ended = True
        current.reset(previous)


async def _handle(attempt: Attempt, job: Job | PlainJob) -> Outcome:
    definition = attempt.definition
    try:
        parameters = values.decode(definition.parameters, attempt.claim["payload"], "parameters")
    except BaseException as error:
        raise Failure(caught.text(error), kind="permanent", code="payload.invalid") from error
    if isinstance(job, Job):
        output, raised = await job._branches.run(lambda: definition.handler(parameters, job))
        if raised is not None:
            raise raised
    else:
        output = definition.handler(parameters, job)
    if attempt.is_suspended:
        raise Suspended
    try:
        data = values.encode(definition.output, output, "output", values.RESULT_DEPTH_MAX)
    except BaseException as error:
        raise Failure(
            caught.text(error), kind="permanent" if definition.repeatable else "unsafe", code="output.invalid"
        ) from error
    if attempt.enqueued_on and isinstance(job, Job):
        await _despite_cancellation(in_thread(attempt.confirm_enqueued))
    elif attempt.enqueued_on:
        attempt.confirm_enqueued()
    return Outcome("complete", {"output": data} | attempt.enqueued_on)


async def _despite_cancellation(work: Future[None]) -> None:
    """The handler has returned, so its result must count. The work ends by itself when the attempt must stop."""
    while not work.done():
        with suppress(asyncio.CancelledError):
            await asyncio.shield(asyncio.wrap_future(work))


def _conclude(attempt: Attempt, job: Job | PlainJob, error: BaseException) -> Outcome:
    """Logs an error if the job will not run again by itself, and a warning if it will be retried."""
    attempt.error = _cause(error)
    outcome = attempt.outcome_of(attempt.error)
    kind, reason = outcome.members.get("kind"), outcome.members.get("message", "it has stopped in an at-most-once step")
    is_last = (1 if job._steps.has_progressed else job.attempt) >= attempt.claim["max_attempts"]
    if kind == "unsafe" or job._steps.started:
        log.error("%s is indeterminate, and waits for an operator: %s", job.id, reason, exc_info=error)
    elif (kind == "permanent" and not isinstance(attempt.error, Cancelled)) or (kind == "transient" and is_last):
        log.error("%s is discarded: %s", job.id, reason, exc_info=error)
    else:
        if kind in ("transient", "throttled"):
            log.warning("attempt %d of %s failed: %s", job.attempt, job.id, reason, exc_info=error)
        return outcome
    return replace(outcome, is_logged=True)


def _cause(error: BaseException) -> BaseException:
    """Picks the error that counts from those of a task group: an unsafe one, any other failure, a wait, or the cancellation."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    causes = map(_cause, error.exceptions)
    return min(
        causes,
        key=lambda one: (
            getattr(one, "kind", "") != "unsafe",
            isinstance(one, Cancelled),
            isinstance(one, Suspended),
            isinstance(one, Failure | Snooze),
        ),
    )
