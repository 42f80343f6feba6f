"""Sends jobs in the transactions of each supported driver."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import asyncpg
import psycopg
import pytest
import sqlalchemy
from opentelemetry.sdk.trace import TracerProvider
from psycopg_pool import ConnectionPool
from rig import PATIENCE, Rig, record
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from gaia_fleet import FleetError, Handle, testing

DRIVERS = ["psycopg", "Connection", "Session", "scoped_session"]
ASYNC_DRIVERS = ["async psycopg", "asyncpg", "AsyncConnection", "AsyncSession"]
HOUR = timedelta(hours=1)
each_driver = pytest.mark.parametrize("driver", DRIVERS + ASYNC_DRIVERS)


@asynccontextmanager
async def connect(driver: str, url: str, is_autocommit: bool = False) -> AsyncIterator[tuple[Any, Callable[[], Any]]]:
    """Gives what `transaction=` takes, and a function that commits. Without a commit, it rolls back."""
    options: dict[str, Any] = {"poolclass": sqlalchemy.NullPool} | ({"isolation_level": "AUTOCOMMIT"} if is_autocommit else {})
    address = sqlalchemy.make_url(url)
    engine = sqlalchemy.create_engine(address.set(drivername="postgresql+psycopg"), **options)
    connection: Any
    match driver:
        case "psycopg":
            connection = psycopg.connect(url, autocommit=is_autocommit)
        case "Connection":
            connection = engine.connect()
        case "Session":
            connection = Session(engine)
        case "scoped_session":
            connection = scoped_session(sessionmaker(engine))
        case "async psycopg":
            connection = await psycopg.AsyncConnection.connect(url, autocommit=is_autocommit)
        case "AsyncConnection":
            connection = await create_async_engine(address.set(drivername="postgresql+psycopg"), **options).connect()
        case "AsyncSession":
            connection = AsyncSession(create_async_engine(address.set(drivername="postgresql+asyncpg", query={}), **options))
        case _:
            async with asyncpg.create_pool(url, min_size=1) as pool, pool.acquire() as connection:
                await connection.set_type_codec("jsonb", encoder=json.dumps, decoder=json.loads, schema="pg_catalog")
                if not is_autocommit:
                    await connection.execute("begin")
                yield connection, lambda: connection.execute("commit")
                await connection.execute("rollback")
            return
    try:
        yield connection, connection.commit
    finally:
        await finish(connection.close())


async def finish(result: Any) -> Any:
    return await result if isinstance(result, Awaitable) else result


async def send(rig: Rig, driver: str, transaction: Any, key: str, **options: Any) -> Handle[Any]:
    echo = rig.fleet.type(f"{rig.subsystem}.echo.v1").using(key=key, transaction=transaction, **options)
    method = echo.send_async if driver in ASYNC_DRIVERS else echo.send
    handle: Handle[Any] = await finish(method(text="100% :job $1 'é'"))
    return handle


@pytest.fixture(scope="module")
def rig(module_rig: Rig) -> Rig:
    module_rig.worker()
    return module_rig


@each_driver
def test_a_job_exists_only_after_the_commit_and_has_the_same_options_as_over_http(rig: Rig, driver: str) -> None:
    common = {"subject": "acme", "priority": 3, "attempts": 4, "deadline": HOUR, "backoff": "fixed 1s", "group_failure": "skip"}
    variants: list[dict[str, Any]] = [
        {"delay": HOUR, "run": "r", "expires_at": datetime(2100, 1, 1, tzinfo=UTC), "after": [f"{rig.subsystem}/x"]},
        {"debounce": HOUR, "debounce_max": 2 * HOUR},
    ]

    async def main() -> None:
        async with connect(driver, rig.servers.database_url) as (transaction, _):
            dropped = await send(rig, driver, transaction, f"{driver} dropped")
        for number, options in enumerate(variants):
            key = f"{driver} {number}"
            async with connect(driver, rig.servers.database_url) as (transaction, commit):
                kept = await send(rig, driver, transaction, key, group=key, **common, **options)
                assert kept.record() is None
                again = await send(rig, driver, transaction, key, group=key, **common, **options)
                assert (kept.arrival, again.arrival) == ("new", "repeated")
                await finish(commit())
            twin = await send(rig, driver, None, f"{key} twin", group=f"{key} twin", **common, **options)
            assert stored(kept) == stored(twin)
            assert record(kept)["group"] == key
        assert dropped.record() is None

    def stored(job: Handle[Any]) -> list[Any]:
        columns = "payload::jsonb, subject, priority, attempts_max, deadline, backoff, group_skips, debounce, debounce_max, run"
        tables = ["job_deadline", "job_order", "job_family"]
        joins = " ".join(f"join gaia.{table}_of(job.subsystem, job.key) using (subsystem, key)" for table in tables)
        [row] = rig.sql(f"select {columns}, expires_at from gaia.job {joins} where subsystem || '/' || key = %s", job.id)
        return list(row)

    asyncio.run(main())


@each_driver
def test_a_connection_that_cannot_hold_the_job_is_refused(rig: Rig, driver: str) -> None:
    async def main() -> None:
        async with connect(driver, rig.servers.database_url, is_autocommit=True) as (transaction, _):
            with pytest.raises(ValueError, match="not in a transaction"):
                await send(rig, driver, transaction, "refused")
        async with connect(driver, os.environ["GAIA_TEST_DATABASE_URL"]) as (transaction, _):
            with pytest.raises(ValueError, match="not in the fleet's database"):
                await send(rig, driver, transaction, "refused")
            with pytest.raises(TypeError, match="Pass `send_async` a connection of asyncpg"):
                await send(rig, "asyncpg" if driver in DRIVERS else "psycopg", transaction, "refused")

    asyncio.run(main())


@each_driver
def test_a_recording_refuses_the_same_connections_and_follows_the_rollbacks_of_sqlalchemy(rig: Rig, driver: str) -> None:
    async def main() -> None:
        async with connect(driver, rig.servers.database_url, is_autocommit=True) as (transaction, _):
            with pytest.raises(ValueError, match="not in a transaction"):
                await send(rig, driver, transaction, "refused")
            for method, wrong in [(driver, object()), ("asyncpg" if driver in DRIVERS else "psycopg", transaction)]:
                with pytest.raises(TypeError, match="cannot use"):
                    await send(rig, method, wrong, "refused")
        async with connect(driver, rig.servers.database_url) as (transaction, commit):
            await send(rig, driver, transaction, "kept")
            if is_sqlalchemy:
                savepoint = await finish(transaction.begin_nested())
                await send(rig, driver, transaction, "inner")
                await finish(savepoint.rollback())
            await finish(commit())
            if is_sqlalchemy:
                await send(rig, driver, transaction, "kept")
                await send(rig, driver, transaction, "dropped")

    is_sqlalchemy = not driver.endswith(("psycopg", "asyncpg"))
    with testing.recording(rig.fleet) as sent:
        asyncio.run(main())
    assert [job["key"] for job in sent] == ["kept"]


def test_the_handle_of_a_job_in_a_transaction_knows_its_types(rig: Rig) -> None:
    async def main() -> Handle[Any]:
        async with connect("asyncpg", rig.servers.database_url) as (transaction, _):
            echo = rig.fleet.type(f"{rig.subsystem}.echo.v1", int, parameters=dict[str, int])
            return await echo.using(key="typed", transaction=transaction).send_async()

    handle = asyncio.run(main())
    assert (handle.output, handle.parameters, handle.sent) == (int, dict[str, int], None)


@each_driver
def test_a_handler_continues_the_trace_of_the_transaction(rig: Rig, driver: str) -> None:
    trace = rig.fleet.type(f"{rig.subsystem}.trace.v1")
    method = "send_async" if driver in ASYNC_DRIVERS else "send"

    async def main() -> list[Handle[Any]]:
        async with connect(driver, rig.servers.database_url) as (transaction, commit):
            first = await finish(getattr(trace.using(key=f"{driver} first", transaction=transaction), method)())
            second = await finish(getattr(trace.using(transaction=transaction, after=[first.id]), method)())
            await finish(commit())
        return [first, second]

    with TracerProvider().get_tracer("test").start_as_current_span("send") as span:
        jobs = asyncio.run(main())
    assert [job.result(PATIENCE) for job in jobs] == [span.get_span_context().trace_id] * 2


def test_engines_pools_and_other_databases_are_refused(rig: Rig) -> None:
    engine = sqlalchemy.create_engine("sqlite://")
    for wrong in (engine, sessionmaker(engine), create_async_engine("postgresql+asyncpg://"), ConnectionPool(open=False), False):
        for driver in ("psycopg", "asyncpg"):
            with pytest.raises(TypeError, match="If you have an engine or a pool"):
                asyncio.run(send(rig, driver, wrong, "refused"))
    with Session(engine) as session, pytest.raises(ValueError, match="not in the fleet's database"):
        rig.send("echo", transaction=session)
    engine.dispose()


def test_an_option_that_http_refuses_is_refused(rig: Rig) -> None:
    wrong: dict[str, list[Any]] = {
        "attempts": [0, "3"],
        "priority": [True, 101, 1.5],
        "subject": [17, "x" * 256],
        "group": ["", 17],
        "run": [""],
        "delay": [-HOUR, HOUR * 100_000],
        "expires_in": [0 * HOUR],
        "deadline": [0 * HOUR],
        "backoff": ["soon"],
    }
    with psycopg.connect(rig.servers.database_url, autocommit=True) as connection:
        for options in ({name: value} for name, values in wrong.items() for value in values):
            with pytest.raises((FleetError, TypeError, ValueError)):
                rig.send("echo", key="refused", **options)
            with pytest.raises((psycopg.DataError, TypeError, ValueError)), connection.transaction():
                rig.send("echo", key="refused", transaction=connection, **options)


def test_a_delay_and_an_expiry_count_from_the_send(rig: Rig) -> None:
    with psycopg.connect(rig.servers.database_url, autocommit=True) as connection, connection.transaction():
        [(before,)] = connection.execute("select clock_timestamp()")
        rig.send("echo", key="delayed", transaction=connection, delay=HOUR, expires_in=2 * HOUR)
    [(due, expiry)] = rig.sql(
        "select not_before, expires_at from gaia.job join gaia.job_deadline using (subsystem, key) "
        "where key = 'delayed' and subsystem = %s",
        rig.subsystem,
    )
    assert before + HOUR < due < before + 2 * HOUR < expiry


def test_a_payload_that_is_too_large_is_refused(rig: Rig) -> None:
    echo = rig.fleet.type(f"{rig.subsystem}.echo.v1")
    echo.using(key="leader", delay=timedelta(milliseconds=1)).send().result(PATIENCE)  # Now a dispatcher leads.
    with psycopg.connect(rig.servers.database_url) as connection, pytest.raises(psycopg.DataError, match="payload_bytes"):
        echo.using(key="large", transaction=connection).send(text="x" * 2_000_000)


def test_a_repeat_says_so_and_a_handle_moves_the_job(rig: Rig) -> None:
    echo = rig.fleet.type(f"{rig.subsystem}.echo.v1")
    first, again = (echo.using(key="moved", delay=delay).send() for delay in (HOUR, 2 * HOUR))
    assert (first.arrival, again.arrival, again.repeated_state) == ("new", "repeated", "scheduled")
    again.reschedule(datetime(2020, 1, 1, tzinfo=UTC))
    first.result(PATIENCE)
    with pytest.raises(FleetError, match="cannot be moved"):
        first.reschedule(HOUR)


def test_the_package_imports_no_driver() -> None:
    program = "import gaia_fleet, sys; assert not {'asyncpg', 'django', 'psycopg', 'sqlalchemy'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)
