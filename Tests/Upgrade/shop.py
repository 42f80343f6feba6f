"""The handlers of the jobs in a dump. They note each effect in the file EFFECTS, so that a test sees what has run again."""

import asyncio
import os
from datetime import timedelta
from typing import Any

from gaia_fleet import Failure, Fleet, Job

Parameters = dict[str, Any]
fleet = Fleet()
MONTH = timedelta(days=30)


async def effect(job: Job, name: str) -> str:
    with open(os.environ["EFFECTS"], "a") as file:
        print(job.key, name, file=file)
    return name


def is_before_the_dump() -> bool:
    return "BEFORE_THE_DUMP" in os.environ


async def hang_before_the_dump() -> None:
    if is_before_the_dump():
        await asyncio.Event().wait()


@fleet.job("shop.plain.v1")
async def plain(job: Job, **params: Any) -> str:
    if "fail" in params and is_before_the_dump():
        raise Failure("it fails until the dump", kind=params["fail"])
    return await effect(job, "run")


@fleet.job("shop.paused.v1")
async def paused(job: Job) -> str:
    return await effect(job, "run")


@fleet.job("shop.limited.v1")
async def limited(job: Job) -> str:
    async with job.permit("mail"):
        return await effect(job, "run")


@fleet.job("shop.pay.v1", repeatable=False)
async def pay(job: Job, **params: Any) -> str:
    await effect(job, "pay")
    if "hang" in params:
        await hang_before_the_dump()
    return "paid"


@fleet.job("shop.locking.v1")
async def locking(job: Job) -> str:
    async with job.lock("stock"):
        await job.step("first", effect, job, "first")
        await hang_before_the_dump()
        return await effect(job, "second")


@fleet.job("shop.order.v1")
async def order(job: Job, **params: Any) -> list[Any]:
    async def refund(payment: str) -> None:
        await effect(job, "refund")

    results: list[Any] = [await job.step_at_most_once("charge", effect, job, "charge", undo=refund)]
    if "sleep" in params:
        await job.sleep("rest", MONTH)
    if "signal" in params:
        results.append(await job.signal("approved", within=MONTH))
    if "call" in params:
        results.append(await job.call("child", order.new(signal=True)))
    return results
