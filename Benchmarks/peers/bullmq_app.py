"""BullMQ for Python on PostgreSQL, in a schema that the run makes and drops. Its packages conflict with those of the other peers."""

import asyncio
import signal
import sys
import time
from importlib.metadata import version

from bullmq import Queue, Worker

from counters import count_job
from database import SCHEMA, URL, describe_server, drop_schema

JOBS_AT_A_TIME = 50
OPTIONS = {"backend": "postgres", "connection": URL, "schema": SCHEMA}
clean_up = drop_schema


def describe(processes):
    return {
        "version": version("bullmq"),
        "broker": describe_server(),
        "settings": f"{processes} processes × {JOBS_AT_A_TIME} asynchronous jobs",
        "keeps": "at least once; results stored",
    }


def publish(jobs):
    async def add():
        queue = Queue("jobs", OPTIONS)
        start = time.perf_counter()
        for first in range(0, jobs, 1000):
            await queue.addBulk([{"name": "no_op", "data": {}} for _ in range(min(1000, jobs - first))])
        await queue.close()
        return time.perf_counter() - start

    return asyncio.run(add())


def worker_commands(processes):
    return [[sys.executable, __file__]] * processes


async def work():
    async def no_op(_job, _token):
        count_job()

    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    worker = Worker("jobs", no_op, {**OPTIONS, "concurrency": JOBS_AT_A_TIME})
    await stop.wait()
    await worker.close()


if __name__ == "__main__":
    asyncio.run(work())
