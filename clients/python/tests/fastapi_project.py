"""A FastAPI project with async SQLAlchemy and Sentry. test_fastapi.py runs its server and its worker."""

import json
import logging
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated

import sentry_sdk
from fastapi import Depends, FastAPI, HTTPException
from pydantic import BaseModel
from sentry_sdk.envelope import Envelope
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport
from sqlalchemy import func, make_url, select
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from gaia_fleet import Fleet, Job, PlainJob

SUBSYSTEM = os.environ["TEST_SUBSYSTEM"]


class FileTransport(Transport):
    """Keeps Sentry's events where the test can read them."""

    def capture_envelope(self, envelope: Envelope) -> None:
        if event := envelope.get_event():
            with Path(os.environ["TEST_FOLDER"], "events").open("a") as events:
                events.write(json.dumps(event) + "\n")


sentry_sdk.init(
    "http://key@sentry.invalid/1", transport=FileTransport, integrations=[LoggingIntegration(event_level=logging.ERROR)]
)
app, fleet = FastAPI(), Fleet()
url = make_url(os.environ["TEST_DATABASE_URL"]).set(drivername="postgresql+asyncpg", query={})
sessions = async_sessionmaker(create_async_engine(url))


class Table(DeclarativeBase):
    pass


class Booking(Table):
    __tablename__ = f"{SUBSYSTEM}_booking"
    name: Mapped[str] = mapped_column(primary_key=True)
    cents: Mapped[int]


class Order(BaseModel):
    name: str
    cents: int


@fleet.job(f"{SUBSYSTEM}.total.v1")
async def total(job: Job) -> int:
    async with sessions() as session:
        return await session.scalar(select(func.sum(Booking.cents))) or 0


@fleet.job(f"{SUBSYSTEM}.fail.v1", attempts=1)
def fail(job: PlainJob, **params: str) -> None:
    if "user" in params:
        sentry_sdk.set_user({"id": params["user"]})
    raise ZeroDivisionError(job.key)


@fleet.job(f"{SUBSYSTEM}.fail-async.v1", attempts=1)
async def fail_async(job: Job, **params: str) -> None:
    if "user" in params:
        sentry_sdk.set_user({"id": params["user"]})
    raise ZeroDivisionError(job.key)


async def open_session() -> AsyncIterator[AsyncSession]:
    async with sessions() as session:
        yield session


@app.post("/orders")
async def create_order(order: Order, session: Annotated[AsyncSession, Depends(open_session)]) -> str:
    async with session.begin():
        session.add(Booking(name=order.name, cents=order.cents))
        job = await total.using(key=order.name, transaction=session).send_async()
        if order.cents < 0:
            raise HTTPException(422, "the amount is negative")
    return job.id


@app.get("/total")
async def read_total(key: str) -> int:
    job = await total.using(key=key).send_async()
    return await job.result_async(timeout=120)
