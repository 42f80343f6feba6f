"""What the package's annotations must tell a user's type checker.

This never runs. `mypy --strict` fails if a line that it is told to ignore has no such error.
"""

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, assert_type

from gaia_fleet import Fleet, Handle, Job, PlainJob, Undo

fleet = Fleet(subsystem="shop")


@dataclass
class Order:
    id: int


@dataclass
class Receipt:
    number: str


@fleet.job
async def order(job: Job, id: int) -> Receipt:
    return Receipt(str(id))


@fleet.job
def resize(image_id: int, size: str = "m") -> str:
    return f"{image_id} {size}"


async def mistakes_that_mypy_must_find(job: Job, plain: PlainJob) -> None:
    def charge(cents: int) -> int:
        return cents

    async def charge_async(cents: int) -> int:
        return cents

    def refund(payment: str) -> None: ...

    plain.step("a", charge, "7")  # type: ignore[arg-type]
    plain.step("a", charge, 7, repeatable=False)  # type: ignore[call-arg]
    plain.step("a", charge, 7, attempts="5")  # type: ignore[arg-type]
    plain.step("a", charge, 7, undo=refund)  # type: ignore[misc]
    plain.step_at_most_once("a", charge)  # type: ignore[arg-type]
    await job.step("a", charge_async, "7")  # type: ignore[arg-type]
    await job.step("a", charge_async, 7, undo=Undo(refund))  # type: ignore[misc]
    await job.step_at_most_once("a", charge, cents=7)  # type: ignore[call-overload]
    assert_type(await job.step("a", charge_async, 7, undo=charge, attempts=5), int)
    assert_type(await job.step("a", charge_async, 7, undo=Undo(charge_async, attempts=2)), int)
    assert_type(await job.step("a", charge, 7, undo=Undo.call(lambda cents: order.new(cents))), int)
    assert_type(await job.all("a", job.step("b", charge, 7), lambda: job.sleep("c", timedelta(1))), tuple[int, None])
    assert_type(plain.first("a", lambda: plain.call("b", order.new(1)), lambda: 7), Receipt | int)
    await order(job, "no order")  # type: ignore[arg-type]
    await order(id=1, job=job)
    await order(order=Order(1), job=job)  # type: ignore[call-arg]


async def what_mypy_must_know(own: Job) -> None:
    @fleet.job(attempts=3)
    def bound(job: PlainJob, data: dict[str, Any], **more: int) -> int:
        return 1

    @fleet.job
    async def renamed(self: Job, number: int) -> str:
        return ""

    @fleet.job
    async def alone(number: int) -> bytes:
        return b""

    assert_type(resize.using(key="k").send(7), Handle[str])
    assert_type(bound.send({}, a=1).result(), int)
    assert_type(await (await renamed.send_async(1)).result_async(), str)
    assert_type(await own.call("a", alone.new(1)), bytes)
    assert_type(await alone(1), bytes)
    bound.send("x")  # type: ignore[arg-type]
    renamed.using(priority=1).new("x")  # type: ignore[arg-type]
    resize.using(delay=5)  # type: ignore[arg-type]
    resize.send("7")  # type: ignore[arg-type]
    resize.send()  # type: ignore[call-arg]
    resize.send(7, key="k")  # type: ignore[call-arg]
    fleet.send([resize])  # type: ignore[arg-type]
