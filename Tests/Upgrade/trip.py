"""The handlers that leave records of steps of every kind and state, and that show generated keys. They join those of shop.py."""

from collections.abc import Awaitable
from datetime import timedelta
from functools import partial
from typing import Any

from gaia_fleet import Failure, Job, StepError

from shop import MONTH, effect, fleet, hang_before_the_dump, is_before_the_dump

MOMENT = timedelta(milliseconds=1)


async def hanging(job: Job, name: str) -> str:
    await effect(job, name)
    await hang_before_the_dump()
    return name


async def failing(job: Job, name: str, kind: Any = "permanent") -> str:
    """It succeeds after the dump, so a recorded failure that runs again shows."""
    await effect(job, name)
    if is_before_the_dump():
        raise Failure("it fails until the dump", kind=kind, code="until-dump")
    return name


async def undo(job: Job, name: str) -> None:
    await effect(job, f"undo {name} with {job.step_key(f'undo:{name}')}")
    if name == "flight":
        await hang_before_the_dump()


async def caught(work: Awaitable[Any]) -> Any:
    try:
        return await work
    except StepError as error:
        return error.code


@fleet.job("trip.echo.v1")
async def echo(job: Job, **params: Any) -> Any:
    if "fail" in params:
        raise Failure("it always fails", kind="permanent", code="always")
    return object() if "unstorable" in params else params


@fleet.job("trip.forgetful.v1")
async def forgetful(job: Job, text: str) -> str:
    return text


@fleet.job("trip.brief.v1")
async def brief(job: Job) -> str:
    return await job.step("pack", job.step_key, "pack")


@fleet.job("trip.ended-steps.v1")
async def ended_steps(job: Job) -> list[Any]:
    async def outer() -> str:
        return await job.step("inner", effect, job, "inner")

    async def unstorable() -> Any:
        await effect(job, "unstorable")
        return object()

    results = [
        await job.step("outer", outer),
        await caught(job.step("failed", failing, job, "failed")),
        await caught(job.step("unstorable", unstorable)),
        await caught(job.signal("never", within=MOMENT)),
        await job.signal("early"),
        await job.call("called", echo.new(number=1)),
        await caught(job.call("call-failed", echo.new(fail=True))),
        await caught(job.call("removed", forgetful.using(key="forgetful").new(text="gone"))),
        await job.first("race", partial(job.sleep, "long", MONTH), partial(job.sleep, "short", MOMENT)),
        await caught(job.all("both", partial(job.signal, "unwanted"), partial(job.step, "branch", failing, job, "branch"))),
    ]
    return [*results, await job.signal("go")]


@fleet.job("trip.open-step.v1")
async def open_step(job: Job, state: str) -> Any:
    if state == "running":
        return await job.step("book", hanging, job, "book", undo=partial(undo, job))
    if state == "started":
        return await job.step_at_most_once("pay", hanging, job, "pay")
    if state == "retrying":
        return await job.step("ask", failing, job, "ask", "transient", backoff="fixed 1d")
    if state == "skipped":
        await (job.signal("old") if job.token == 1 else job.removed("old"))
    if state == "permit":
        async with job.permit("trip.seats"):
            return await hanging(job, "seat")
    for name in ("flight", "hotel"):
        await job.step(name, effect, job, name, undo=partial(undo, job))
    return await job.signal("go")


@fleet.job("trip.corrected.v1")
async def corrected(job: Job, seat: str) -> list[str]:
    await job.step("kept", effect, job, "kept")
    await job.step("again", failing, job, "again")
    return [seat, job.idempotency_key, job.step_key("kept"), job.step_key("again")]


@fleet.job("trip.generating.v1")
async def generating(job: Job) -> list[Any]:
    """Its replay must repeat the keys from before the wait. Those after it are compared with the keys of the release."""

    async def two() -> list[str]:
        return await job.enqueue([echo.new(text="é", number=1.5), echo.new(text="é", number=1.5)])

    before = await two()
    await job.signal("go")
    in_step, in_branches = await job.step("send", two), await job.all("branches", two, two)
    called = [await job.call(name, echo.new()) for name in ("short", "long-" + "x" * 190)]
    return [before, await two(), in_step, in_branches, called, job.idempotency_key, job.step_key("send")]
