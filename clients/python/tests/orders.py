"""Orders that charge a customer, and go wrong in many ways. The test kit and real workers run the same handlers.

Each effect is a line in the file `events`. The file `deployed` stands for a deploy, and the file `gate` mends a service.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any

import handlers
from handlers import SUBSYSTEM, is_open, note

from gaia_fleet import CallFailed, Failure, Fleet, Job, JobFacts, PlainJob, StepError, StepFailed, Undo

fleet = Fleet()
Params = dict[str, Any]
DAY = timedelta(days=1)
QUICK = "fixed 100ms"


def effect(name: str) -> str:
    note(name)
    return name


def undo(result: str) -> None:
    note(f"undo {result}")


def flaky(name: str, failures: int) -> str:
    note(name)
    if (handlers.FOLDER / "events").read_text().splitlines().count(name) <= failures:
        raise Failure("503", code="unavailable")
    return name


@fleet.job(f"{SUBSYSTEM}.upload.v1", attempts=1)
async def upload(job: Job, **params: Any) -> None:
    try:
        await job.step("upload", flaky, "upload", params["failures"], attempts=3, backoff=QUICK)
    finally:
        await job.step("release", effect, "release")


@fleet.job(f"{SUBSYSTEM}.upload-plain.v1", attempts=1)
def upload_plain(job: PlainJob, **params: Any) -> None:
    try:
        job.step("upload", flaky, "upload", params["failures"], attempts=3, backoff=QUICK)
    finally:
        job.step("release", effect, "release")


@fleet.job(f"{SUBSYSTEM}.bounce.v1")
async def bounce(job: Job) -> str | None:
    code = None
    try:
        await job.step("mail", flaky, "mail", 9, attempts=1)
    except StepFailed as error:
        code = error.code
    await job.sleep("pause", timedelta(milliseconds=10))
    return code


async def pack() -> None:
    note("pack")
    while not is_open():
        await asyncio.sleep(0.01)


@fleet.job(f"{SUBSYSTEM}.refund.v1")
def refund(job: PlainJob, **params: Any) -> None:
    note(f"undo {params['of']}")


def undo_of(params: Params) -> Callable[[str], object] | Undo[str]:
    match params.get("undo"):
        case "call":
            return Undo.call(lambda result: refund.new(of=result))
        case "flaky":
            return Undo(lambda result: flaky(f"undo {result}", params["failures"]), attempts=2, backoff=QUICK)
    return undo


async def buy(job: Job, **params: Any) -> None:
    await job.step_at_most_once("charge", effect, "charge", undo=undo_of(params))
    await job.step("reserve", effect, "reserve", undo=undo)
    await job.step("pack", pack)
    if params.get("postcode") == "wrong":
        raise Failure("no such postcode", kind="permanent", code="postcode")
    await job.signal("approved")
    await job.step("ship", effect, "ship")


order = fleet.job(f"{SUBSYSTEM}.order.v1")(buy)
strict_order = fleet.job(f"{SUBSYSTEM}.strict-order.v1", undo_on_failure=True)(buy)


@fleet.job(f"{SUBSYSTEM}.order-plain.v1")
def order_plain(job: PlainJob, **params: Any) -> None:
    job.step_at_most_once("charge", effect, "charge", undo=undo_of(params))
    job.step("reserve", effect, "reserve", undo=undo)
    job.step("pack", effect, "pack")
    job.signal("approved")
    job.step("ship", effect, "ship")


@fleet.job(f"{SUBSYSTEM}.regret.v1")
def regret(job: PlainJob, **params: Any) -> None:
    job.step_at_most_once("charge", effect, "charge", undo=undo)
    if params["where"] == "step":
        job.step("pack", fleet.handle(job.id).cancel)
        job.step("ship", effect, "ship")
    else:
        fleet.handle(job.id).cancel()
        job.step_at_most_once("ship", effect, "ship")


def slow_charge(params: Params, job: JobFacts) -> str:
    """Ends only after the request to stop has arrived."""
    note("charge")
    while not job._attempt.deferred or params.get("hangs"):
        job.check()
        time.sleep(0.01)
    job.check()
    return "charge"


@fleet.job(f"{SUBSYSTEM}.slow.v1")
async def slow(job: Job, **params: Any) -> None:
    async def charge() -> str:
        return await asyncio.to_thread(slow_charge, params, job)

    job._attempt.step_grace_seconds = params["grace"]
    await (job.step_at_most_once if params.get("once") else job.step)("charge", charge, undo=undo)
    await job.step("ship", effect, "ship")


@fleet.job(f"{SUBSYSTEM}.slow-plain.v1")
def slow_plain(job: PlainJob, **params: Any) -> None:
    job._attempt.step_grace_seconds = params["grace"]
    (job.step_at_most_once if params.get("once") else job.step)("charge", slow_charge, params, job, undo=undo)
    job.step("ship", effect, "ship")


@fleet.job(f"{SUBSYSTEM}.flight.v1")
def flight(job: PlainJob) -> str:
    raise Failure("sold out", kind="permanent")


@fleet.job(f"{SUBSYSTEM}.hotel.v1")
def hotel(job: PlainJob) -> str:
    job.sleep("queue", DAY)
    return job.step("book", effect, "hotel")


@fleet.job(f"{SUBSYSTEM}.trip.v1")
async def trip(job: Job) -> None:
    try:
        await job.all("book", job.call("hotel", hotel.using(key=f"{job.key}/hotel").new()), job.call("flight", flight.new()))
    except CallFailed:
        await job.step("refund", effect, "refund")
        await job.sleep("pause", timedelta(milliseconds=10))


@fleet.job(f"{SUBSYSTEM}.trip-plain.v1")
def trip_plain(job: PlainJob) -> None:
    try:
        job.all(
            "book", lambda: job.call("hotel", hotel.using(key=f"{job.key}/hotel").new()), lambda: job.call("flight", flight.new())
        )
    except CallFailed:
        job.step("refund", effect, "refund")
        job.sleep("pause", timedelta(milliseconds=10))


@fleet.job(f"{SUBSYSTEM}.ask.v1")
async def ask(job: Job, **params: Any) -> Any:
    async def request() -> None:
        await asyncio.sleep(0.05)
        await job.step("request", effect, "request")

    if params["form"] == "all":
        return (await job.all("talk", job.signal("answer"), request))[0]
    if params["form"] == "gather":
        return await asyncio.gather(job.signal("answer"), request())
    task = asyncio.create_task(request())
    answer = await job.signal("answer")
    await task
    return answer


@fleet.job(f"{SUBSYSTEM}.race.v1")
async def race(job: Job, **params: Any) -> Any:
    async def late() -> str:
        await job.sleep("late", timedelta(milliseconds=params["ms"]))
        return await job.step("remind", effect, "remind")

    answer = await job.first("answer", job.signal("approved"), late)
    await job.sleep("pause", timedelta(milliseconds=10))
    return answer


@fleet.job(f"{SUBSYSTEM}.race-plain.v1")
def race_plain(job: PlainJob, **params: Any) -> Any:
    def late() -> str:
        job.sleep("late", timedelta(milliseconds=params["ms"]))
        return job.step("remind", effect, "remind")

    answer = job.first("answer", lambda: job.signal("approved"), late)
    job.sleep("pause", timedelta(milliseconds=10))
    return answer


@fleet.job(f"{SUBSYSTEM}.deployed.v1")
async def deployed(job: Job, **params: Any) -> None:
    change = params["change"] if is_open("deployed") else None
    if change in ("inserted", "inserted-silently"):
        await job.step("check", effect, "check", inserted=change == "inserted")
    if change == "formerly":
        await job.step_at_most_once("pay", effect, "charge", formerly="charge", undo=undo)
    else:
        await job.step_at_most_once("pay" if change == "renamed" else "charge", effect, "charge", undo=undo)
    if change == "removed":
        await job.removed("approved")
    elif change != "removed-silently":
        await job.signal("approved")
    await job.step("ship", effect, "ship")


def bank(job: JobFacts, answer: str) -> None:
    note(job.step_key("charge").removeprefix(job.id))
    if answer == "lost":
        raise TimeoutError
    if answer == "refused":
        raise Failure("no such postcode", kind="permanent")


@fleet.job(f"{SUBSYSTEM}.keys.v1")
def keys(job: PlainJob, **params: Any) -> None:
    job.step("charge", partial(bank, job, answer=params["answer"]), attempts=1)


@fleet.job(f"{SUBSYSTEM}.nap.v1")
async def nap(job: Job) -> None:
    with suppress(StepError):
        async with job.lock(f"{SUBSYSTEM}/ledger"):
            await job.sleep("nap", DAY)
    await job.step("after", effect, "after")


@fleet.job(f"{SUBSYSTEM}.impatient.v1")
async def impatient(job: Job) -> None:
    async def quote() -> None:
        limit.reschedule(0)
        await asyncio.Event().wait()

    with suppress(TimeoutError):
        async with asyncio.timeout(None) as limit:
            await job.step("quote", quote)
    await job.step_at_most_once("charge", effect, "charge")
    await job.sleep("pause", timedelta(milliseconds=200))
    await job.step("ship", effect, "ship")


@fleet.job(f"{SUBSYSTEM}.slow-undo.v1")
async def slow_undo(job: Job, **params: Any) -> None:
    async def refund(result: str) -> None:
        await pack()
        undo(result)

    await job.step_at_most_once("charge", effect, "charge", undo=Undo(refund, at_most_once=params["once"]))
    await job.all("both", job.signal("a"), job.signal("b"))
