"""PgQueuer with asyncpg and uvloop, in batches of 100, in a schema that the run makes and drops."""

import asyncio
import signal
import sys
import time
from importlib.metadata import version

import asyncpg
import uvloop
from pgqueuer import AsyncpgDriver, Queries, QueueManager

from counters import count_job
from database import SCHEMA, URL, create_schema, describe_server, drop_schema

BATCH = 100
clean_up = drop_schema


def describe(processes):
    return {
        "version": version("pgqueuer"),
        "broker": describe_server(),
        "settings": f"{processes} processes, batches of {BATCH}, asyncpg and uvloop",
        "keeps": "at least once, no results",
    }


async def connect():
    return await asyncpg.connect(URL, server_settings={"search_path": SCHEMA})


def publish(jobs):
    async def enqueue():
        connection = await connect()
        queries = Queries(AsyncpgDriver(connection))
        await queries.install()
        start = time.perf_counter()
        for first in range(0, jobs, 1000):
            count = min(1000, jobs - first)
            await queries.enqueue(["no_op"] * count, [b"{}"] * count, [0] * count)
        await connection.close()
        return time.perf_counter() - start

    create_schema()
    return uvloop.run(enqueue())


def worker_commands(processes):
    return [[sys.executable, __file__]] * processes


async def work():
    manager = QueueManager(Queries(AsyncpgDriver(await connect())))

    @manager.entrypoint("no_op")
    async def no_op(_job):
        count_job()

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, manager.shutdown.set)
    await manager.run(batch_size=BATCH)


if __name__ == "__main__":
    uvloop.run(work())
