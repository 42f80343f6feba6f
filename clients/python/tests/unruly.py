"""Handlers that hang, leak and crash, for test_processes.py. They add to those of handlers.py."""

import asyncio
import ctypes
import logging.config
import os
import resource
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from typing import Any

from handlers import FOLDER, SUBSYSTEM, fleet, is_open, note

from gaia_fleet import Failure, Hooks, Job, PlainJob, Stopped

logging.config.dictConfig({"version": 1})
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
customer = ContextVar("customer", default="nobody")
leaked: list[bytes] = []


class Lives(Hooks):
    @contextmanager
    def process(self) -> Iterator[None]:
        while is_open("hang"):
            time.sleep(0.01)
        if is_open("refuse"):
            raise ConnectionError("the database is down")
        (FOLDER / f"{os.getpid()}.entered").touch()
        yield
        (FOLDER / f"{os.getpid()}.left").touch()


def fork(real: Callable[[], int] = os.fork) -> int:
    if is_open("no-fork"):
        raise BlockingIOError("no more processes")
    return real()


def start_thread(thread: threading.Thread, real: Callable[[threading.Thread], None] = threading.Thread.start) -> None:
    if is_open("no-thread"):
        raise RuntimeError("can't start new thread")
    real(thread)


fleet.hooks.append(Lives())
os.fork = fork
threading.Thread.start = start_thread  # type: ignore[method-assign, assignment]


def start_program(key: str, **options: Any) -> None:
    (FOLDER / f"{key}.pid").write_text(str(subprocess.Popen(["sleep", "600"], **options).pid))


def misbehave(job: PlainJob, **params: Any) -> int:
    if params.get("program") == "daemon":
        subprocess.run(["sh", "-c", f"sleep 600 & echo $! > {job.key}.pid"], cwd=FOLDER, start_new_session=True, check=True)
    elif params.get("program"):
        start_program(job.key, start_new_session=params["program"] == "session")
    if params.get("thread"):
        threading.Thread(target=time.sleep, args=[600]).start()
    if "note" in params:
        job.progress(0.5, params["note"])
    note(job.key)
    while "gate" in params and not is_open(params["gate"]):
        time.sleep(0.01)
    match params["how"]:
        case "hang":
            with suppress(Stopped):
                threading.Event().wait()
            threading.Event().wait()
        case "freeze":
            ctypes.PyDLL(None).system(b"sleep 600")
        case "check":
            while True:
                job.check()
                time.sleep(0.01)
        case "segfault":
            ctypes.string_at(0)
        case "exit":
            os._exit(0)
        case "exec":
            os.execvp("sleep", ["sleep", "600"])
        case "orphans":
            own = subprocess.Popen(["sh", "-c", "exit 7"])
            subprocess.run(["sh", "-c", "for i in $(seq 101); do (true &); done"], check=True)
            assert own.wait() == 7
        case "leak":
            leaked.append(b"x" * (150 << 20))
        case "filter":
            logging.root.handlers[0].addFilter(lambda _: ContextVar[bool]("request").get())
            raise KeyError("the traceback must appear")
        case "raise":
            logging.config.dictConfig({"version": 1})
            raise KeyError("the traceback must appear")
    return os.getpid()


fleet.job(f"{SUBSYSTEM}.bad.v1", attempts=1)(misbehave)
fleet.job(f"{SUBSYSTEM}.brief.v1", attempts=1, timeout=timedelta(seconds=1))(misbehave)


@fleet.job(f"{SUBSYSTEM}.block.v1", attempts=1)
async def block(job: Job, **params: Any) -> None:
    async def in_another_task() -> None:
        time.sleep(600)

    note(job.key)
    await (asyncio.to_thread(time.sleep, 600) if params.get("thread") else asyncio.create_task(in_another_task()))


@fleet.job(f"{SUBSYSTEM}.context.v1")
def context(job: PlainJob) -> str:
    before = customer.get()
    customer.set(job.key)
    return before


@fleet.job(f"{SUBSYSTEM}.async-context.v1")
async def async_context(job: Job) -> str:
    before = customer.get()
    customer.set(job.key)
    return before


@fleet.job(f"{SUBSYSTEM}.abandon.v1", attempts=1, timeout=timedelta(seconds=3))
async def abandon(job: Job, **params: Any) -> int:
    await asyncio.wait([asyncio.create_task(asyncio.to_thread(time.sleep, 600))], timeout=0.5)
    if params.get("fails"):
        raise TimeoutError
    return os.getpid()


@fleet.job(f"{SUBSYSTEM}.executor-context.v1")
async def executor_context(job: Job) -> str:
    def swap() -> str:
        before = customer.get()
        customer.set(job.key)
        return before

    return await asyncio.get_running_loop().run_in_executor(None, swap)


@fleet.job(f"{SUBSYSTEM}.many-threads.v1")
async def many_threads(job: Job, **params: Any) -> None:
    note(job.key)
    await asyncio.gather(*(asyncio.to_thread(time.sleep, params["seconds"]) for _ in range(50)))


@fleet.job(f"{SUBSYSTEM}.leave-task.v1")
async def leave_task(job: Job) -> None:
    note(str(os.getpid()))
    await asyncio.wait([asyncio.create_task(asyncio.sleep(600))])


@fleet.job(f"{SUBSYSTEM}.unsure.v1", attempts=2, timeout=timedelta(seconds=2))
async def unsure(job: Job) -> None:
    """It gives up a payment that goes on in a thread."""
    asyncio.get_running_loop().run_in_executor(None, time.sleep, 600)
    raise Failure("the bank has not answered", kind="unsafe", code="bank")
