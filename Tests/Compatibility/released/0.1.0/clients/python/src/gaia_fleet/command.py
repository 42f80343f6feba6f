"""The program `gaia-fleet`."""

import argparse
import gc
import json
import math
import os
import re
import secrets
import signal
import sys
import threading
import time
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial

from . import __version__, boot, health, system
from .connection import Connection, log
from .errors import FleetError
from .forkserver import ForkServer
from .logs import log_to_standard_error
from .pool import EXIT_SECONDS, Limits, Pool
from .system import JOBS_MAX
from .worker import AbortError, Worker

SLOTS = 10
PROCESSES = range(2, 9)  # The default is the number of processors, within this range.
GC_OBJECTS = 50_000  # With Python's default, each batch of jobs starts the supervisor's collector, which finds nothing.
RELOAD_POLL_SECONDS = 0.5
UNWATCHED_FOLDERS = ("site-packages", "node_modules", "__pycache__")


def main() -> None:
    parser = argparse.ArgumentParser(prog="gaia-fleet", description="Runs the Python handlers of GAIA Fleet.")
    parser.add_argument("--version", action="version", version=__version__)
    commands = parser.add_subparsers(dest="command", required=True)
    worker = commands.add_parser("worker", help="run jobs until SIGTERM or SIGINT")
    types = commands.add_parser("types", help="print the schemas, for 'gaia types check'")
    for command in (worker, types):
        command.add_argument("fleet", metavar="MODULE:NAME", help="the Fleet that has the handlers, such as app:fleet")
    _add_worker_options(worker)
    arguments = parser.parse_args()
    if arguments.command == "types":
        definitions = boot.load(arguments.fleet).definitions
        print(json.dumps({name: definition.description["schema"] for name, definition in definitions.items()}, indent=2))
    elif (arguments.processes or 1) * (arguments.threads or arguments.slots or 1) > JOBS_MAX:
        parser.error(f"a worker can run {JOBS_MAX} jobs at once; lower --processes, --threads or --slots, and run more workers")
    elif arguments.max_memory and not system.private_bytes(os.getpid()):
        parser.error("--max-memory needs Linux, with /proc/PID/smaps_rollup")
    else:
        sys.exit(_supervise(arguments))


def _add_worker_options(worker: argparse.ArgumentParser) -> None:
    add, shared, jobs = worker.add_argument, worker.add_mutually_exclusive_group().add_argument, partial(_number, 1, JOBS_MAX)
    add("--processes", type=jobs, help="how many processes run handlers (one for each processor, from 2 to 8)")
    shared("--slots", type=jobs, help=f"how many async handlers a process runs at once ({SLOTS})")
    shared("--threads", type=jobs, help="run plain handlers in threads, and this many jobs of any kind in a process")
    add("--prefetch", type=partial(_number, 0, JOBS_MAX), default=JOBS_MAX, help="the most short jobs to claim ahead (100)")
    add("--preload", action="store_true", help="import once and fork, so that the processes share memory and start fast")
    add("--max-jobs", type=partial(_number, 1, 10**9), default=math.inf, help="replace a process after this many jobs")
    add("--max-memory", type=_bytes, help="replace a process that has grown by this since its start, such as 500MiB")
    add("--start-timeout", type=_seconds, default=math.inf, help="how long the import and the start hooks can take (no limit)")
    add("--grace", type=_seconds, default="5s", help="how long a handler can take to stop before it is killed (5s)")
    add("--drain", type=_seconds, default="25s", help="how long jobs can go on after SIGTERM (25s)")
    add("--types", action="extend", type=lambda text: text.split(","), help="run only these, such as 'shop.pay.v1,mail.*'")
    add("--health-listen", type=health.address, metavar="[HOST:]PORT", help="answer /livez and /readyz here (host 127.0.0.1)")
    add("--reload", action="store_true", help="restart when a Python file under this directory changes, for development")
    add("--name", default=f"python-{secrets.token_hex(4)}", help="unique; a restart under this name frees its jobs (random)")
    add("--release", help="your name for this version of the handlers")


def _supervise(arguments: argparse.Namespace) -> int:
    """Returns the exit status. To reload, the worker drains, and then runs its command again."""
    sources = _sources() if arguments.reload else {}
    sys.dont_write_bytecode |= arguments.reload  # Python's cache misses a change in the same second that keeps the size.
    server = ForkServer(arguments.fleet, arguments.preload)
    log_to_standard_error()
    stops: list[float] = []
    is_signalled, has_changed = False, threading.Event()

    def on_signal(*_: object) -> None:  # It must take no lock.
        nonlocal is_signalled
        if is_signalled or not stops:  # During a reload, the first signal must not count as a second one.
            stops.append(time.monotonic())
        is_signalled = True

    def watch() -> None:
        while not (changes := sources.items() ^ _sources().items()):
            time.sleep(RELOAD_POLL_SECONDS)
        log.info("reloading, because %s has changed", min(changes)[0])
        has_changed.set()
        if not stops:
            stops.append(time.monotonic())

    for number in system.STOP_SIGNALS:
        signal.signal(number, on_signal)
    if arguments.reload:
        system.start_thread(watch)
    status = _work(arguments, server, stops)
    if arguments.reload and status and not stops:
        log.info("waiting for a change of the code")
        while not stops:
            time.sleep(RELOAD_POLL_SECONDS)
    if has_changed.is_set() and not is_signalled:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    return status


def _sources() -> dict[str, int]:
    """The Python files under the current directory, each with the time of its last change."""
    found = {}
    for folder, folders, files in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith(".") and name not in UNWATCHED_FOLDERS]
        for path in (os.path.join(folder, name) for name in files if name.endswith(".py")):
            with suppress(OSError):  # An editor is replacing it, or it is a broken link.
                found[path] = os.stat(path).st_mtime_ns
    return found


def _work(arguments: argparse.Namespace, server: ForkServer, stops: list[float]) -> int:
    gc.set_threshold(GC_OBJECTS)
    pool, worker = Pool(server, _limits(arguments), arguments.types or ["*"]), None
    try:
        if arguments.health_listen:
            health.serve(arguments.health_listen, lambda: worker.problem() if worker else "the application is being imported")
        with pool.changed:
            while not (pool.application or stops or pool.is_broken or pool.failed_import is not None):
                pool.sweep()
                pool.changed.wait(0.1)
        if pool.application:
            _check(arguments, pool)
            connection = Connection(pool.application["url"], pool.application["token"])
            worker = Worker(connection, pool, name=arguments.name, drain_seconds=arguments.drain, release=arguments.release)
            worker.run(stops, pool.application["schedules"])
    except (AbortError, FleetError, ValueError) as error:
        return _explain(error)
    finally:
        if pool.application:
            with pool.changed:
                pool.close()
        pool.is_closed = True
        status = server.close(EXIT_SECONDS if pool.application or pool.is_broken else 0)
    if pool.changed_types and not stops:
        log.error("the code of %s has changed on disk; start the worker again to register it", ", ".join(pool.changed_types))
        return os.EX_TEMPFAIL
    if pool.application or stops:
        return 0
    status = status if pool.failed_import is None else pool.failed_import
    log.error("cannot start %s: the process that imports it %s", arguments.fleet, system.describe_exit(status))
    return status if status > 0 else os.EX_SOFTWARE


def _limits(arguments: argparse.Namespace) -> Limits:
    processors = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
    shared = arguments.threads or arguments.slots
    processes = arguments.processes or min(max(processors, PROCESSES[0]), PROCESSES[-1], JOBS_MAX // (shared or 1))
    return Limits(
        processes=processes,
        shared_jobs=shared or min(SLOTS, JOBS_MAX // processes),
        has_threads=bool(arguments.threads),
        prefetch=arguments.prefetch,
        jobs_per_process=arguments.max_jobs,
        memory_bytes=arguments.max_memory,
        grace_seconds=arguments.grace,
        start_seconds=arguments.start_timeout,
    )


def _check(arguments: argparse.Namespace, pool: Pool) -> None:
    """Refuses the options that do not fit the application."""
    declared = pool.application["declared"]
    for pattern in arguments.types or []:
        if not any(fnmatchcase(name, pattern) for name in declared):
            raise ValueError(f"'{pattern}' in --types matches none of {', '.join(declared)}")
    if arguments.slots and not pool.has_shared_types:
        raise ValueError("--slots is for async handlers, and this worker has only plain ones; use --processes or --threads")
    if arguments.threads and all(rules.is_async for rules in pool.types.values()):
        raise ValueError("--threads is for plain handlers, and this worker has only async ones; use --slots")


def _explain(error: Exception) -> int:
    """Logs why the worker ends, and returns its exit status."""
    log_to_standard_error()
    log.error("%s", error)
    if isinstance(error, AbortError):
        return os.EX_SOFTWARE
    return os.EX_UNAVAILABLE if isinstance(error, FleetError) and not 400 <= error.status < 500 else os.EX_CONFIG


def _seconds(text: str) -> float:
    if not (match := re.fullmatch(r"(\d+)(ms|s|m|h)", text)):
        raise argparse.ArgumentTypeError("give a duration with its unit, such as 30s or 5m")
    return int(match[1]) * {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}[match[2]]


def _bytes(text: str) -> int:
    if not (match := re.fullmatch(r"([1-9]\d*)(MiB|GiB)", text)):
        raise argparse.ArgumentTypeError("give a size with its unit, such as 500MiB or 2GiB")
    return int(match[1]) << {"MiB": 20, "GiB": 30}[match[2]]


def _number(least: int, most: int, text: str) -> int:
    if not (text.isdecimal() and least <= int(text) <= most):
        raise argparse.ArgumentTypeError(f"give a number from {least} to {most}")
    return int(text)
