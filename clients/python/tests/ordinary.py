"""Handlers that use ordinary libraries in ordinary ways, for test_pool.py. They add to those of handlers.py."""

import asyncio
import os
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from handlers import FOLDER, SUBSYSTEM, echo, fleet, is_open, note

from gaia_fleet import Job, PlainJob

note(f"import {os.getpid()}")


def block(how: str) -> None:
    match how:
        case "loop":
            while True:
                pass
        case "sleep":
            time.sleep(600)
        case "socket":
            reader, _writer = socket.socketpair()
            reader.recv(1)
        case "program":
            subprocess.run(["sh", "-c", f"sleep 600 & echo $! > {FOLDER}/program.pid; wait"], check=True)


def wait_for(gate: str) -> None:
    while not is_open(gate):
        time.sleep(0.01)


def blocked(job: PlainJob, how: str, in_step: bool = False) -> None:
    try:
        note(f"begin {os.getpid()}")
        job.step("block", block, how) if in_step else block(how)
    finally:
        note("cleaning")
        wait_for("cleaned")
        note("finally")


fleet.job(f"{SUBSYSTEM}.blocked.v1", attempts=1)(blocked)
fleet.job(f"{SUBSYSTEM}.timed.v1", attempts=1, timeout=timedelta(seconds=1))(blocked)


@fleet.job(f"{SUBSYSTEM}.pid.v1")
def pid(job: PlainJob, gate: str | None = None) -> int:
    if gate:
        note(job.key)
        wait_for(gate)
    return os.getpid()


@fleet.job(f"{SUBSYSTEM}.async-pid.v1")
async def async_pid(job: Job, gate: str | None = None) -> int:
    note(job.key)
    while gate and not is_open(gate):
        await asyncio.sleep(0.01)
    return os.getpid()


@fleet.job(f"{SUBSYSTEM}.relay.v1")
async def relay(job: Job, number: int) -> None:
    """Each job sends the next one and lasts until that has begun, so the event loop is never without a job by itself."""
    note(f"relay {number}")
    if not is_open():
        await relay.using(key=f"relay-{number + 1}").send_async(number + 1)
    for _ in range(100):
        if is_open() or f"relay {number + 1}\n" in (FOLDER / "events").read_text():
            return
        await asyncio.sleep(0.01)


@fleet.job(f"{SUBSYSTEM}.run-program.v1")
async def run_program(job: Job, gate: str) -> int:
    note(f"{job.key} waits")
    while not is_open(gate):
        await asyncio.sleep(0.01)
    script = f"echo $$ > {job.key}.pid; echo {job.key} >> events; until [ -e gate ]; do sleep 0.05; done"
    return await (await asyncio.create_subprocess_shell(script, cwd=FOLDER)).wait()


@fleet.job(f"{SUBSYSTEM}.alarm.v1", attempts=1)
def alarm() -> bool:
    has_rung = threading.Event()
    for number in (signal.SIGALRM, signal.SIGUSR1, signal.SIGURG):
        signal.signal(number, lambda *_: has_rung.set())
    signal.raise_signal(signal.SIGALRM)
    return has_rung.is_set()


@fleet.job(f"{SUBSYSTEM}.many-steps.v1", attempts=1)
def many_steps(job: PlainJob) -> None:
    for number in range(900):
        job.step_at_most_once(str(number), note, "step")


@fleet.job(f"{SUBSYSTEM}.impatient.v1")
def impatient(how: str) -> object:
    child = echo.using(key=f"child-{how}").send()
    if how == "thread":
        with ThreadPoolExecutor() as pool:
            return pool.submit(child.result).result()
    return child.result(allow_in_handler=True) if how == "allowed" else child.result()


@fleet.job(f"{SUBSYSTEM}.async-impatient.v1")
async def async_impatient() -> object:
    return await (await echo.using(key="child").send_async()).result_async()
