"""What the processes of a worker need from the operating system. Without Linux's /proc, only process groups are known."""

import atexit
import ctypes
import mmap
import os
import pickle
import selectors
import signal
import socket
import sys
import tempfile
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn

from .connection import OwnThread, log

JOBS_MAX = 100  # The fleet gives a worker no more jobs at a time.
THREADS_SECONDS = 1  # How long a process that exits waits for the threads of the application.
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_READ_BYTES = 65536
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


def start_thread(function: Callable[..., None], *arguments: Any) -> None:
    """Raises RuntimeError if the system has no room for another thread."""
    OwnThread(target=or_exit, args=[function, *arguments], daemon=True).start()


def or_exit(function: Callable[..., None], *arguments: Any) -> None:
    """Without one of its threads, a process would keep its jobs and never finish them."""
    try:
        function(*arguments)
    except BaseException:
        log.exception("process %d of the worker exits at once, because one of its threads has failed", os.getpid())
        os._exit(os.EX_SOFTWARE)


def exit_despite_threads(status: int) -> NoReturn:
    """Python waits for all threads before it runs `atexit`, where Sentry sends its last events. An exception ends that wait."""

    def end_wait(*_: object) -> None:
        sys.unraisablehook = lambda _: None
        raise SystemExit

    atexit.register(signal.signal, signal.SIGALRM, signal.SIG_IGN)  # The last one runs first.
    signal.signal(signal.SIGALRM, end_wait)
    signal.setitimer(signal.ITIMER_REAL, THREADS_SECONDS, THREADS_SECONDS)
    sys.exit(status)


class SharedMemory:
    """Two bytes for each slot. They need no message, so they work although a child has frozen or crashed."""

    def __init__(self, descriptor: int) -> None:
        memory = memoryview(mmap.mmap(descriptor, 2 * JOBS_MAX))
        self.begun = memory[:JOBS_MAX]
        """A child sets it before it begins the job."""
        self.stops = memory[JOBS_MAX:]
        """The supervisor sets it to the number of a reason, from 1."""

    @staticmethod
    def create() -> int:
        # A container may have no folder that we can write to. But some builds for Linux lack this function, such as conda's.
        if sys.platform == "linux" and hasattr(os, "memfd_create"):
            descriptor = os.memfd_create("gaia-fleet")
        else:
            descriptor, path = tempfile.mkstemp()
            os.unlink(path)
        os.truncate(descriptor, 2 * JOBS_MAX)
        return descriptor


class Tickets:
    """A pipe with one byte for each job that waits in a child. Both sides read it, and only one of them can get a byte."""

    def __init__(self) -> None:
        self.reader, self._writer = os.pipe()
        os.set_blocking(self.reader, False)
        for descriptor in (self.reader, self._writer):
            weakref.finalize(self, os.close, descriptor).atexit = False

    def add(self, count: int) -> None:
        os.write(self._writer, bytes(count))

    @staticmethod
    def take(reader: int, count: int) -> int:
        """Returns how many it has got."""
        try:
            return len(os.read(reader, count))
        except BlockingIOError:
            return 0


class Channel:
    """The supervisor's socket to a child: pickles go out, and lines come in. A child can freeze, so no method waits."""

    def __init__(self, connection: socket.socket, selector: selectors.BaseSelector) -> None:
        self._socket, self._selector = connection, selector
        self._unsent, self._received = bytearray(), b""
        self.is_open = True
        connection.setblocking(False)
        selector.register(connection, selectors.EVENT_READ, self)

    def send(self, *order: object) -> None:
        self._unsent += pickle.dumps(order)
        self.flush()

    def flush(self) -> None:
        """Sends what fits. The selector tells when there is room for the rest."""
        if self._unsent and self.is_open:
            try:
                del self._unsent[: self._socket.send(self._unsent)]
            except BlockingIOError:
                pass
            except ConnectionError:  # The child has ended, which the fork server reports.
                self._unsent.clear()
            self._selector.modify(self._socket, selectors.EVENT_READ | (selectors.EVENT_WRITE if self._unsent else 0), self)

    def receive(self) -> list[bytes]:
        """The whole lines that have arrived."""
        parts = [self._received]
        while self.is_open:
            try:
                parts.append(self._socket.recv(_READ_BYTES))
            except BlockingIOError:
                break
            except ConnectionError:
                parts.append(b"")
            if not parts[-1]:
                self.close()
            elif len(parts[-1]) < _READ_BYTES:
                break
        *lines, self._received = b"".join(parts).split(b"\n")
        return lines

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self._selector.unregister(self._socket)
            self._socket.close()


def die_with_parent(is_wanted: bool) -> None:
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL if is_wanted else 0, "cannot tie a process to its parent")


def adopt_orphans() -> None:
    """A descendant whose parent ends becomes a child of this process's main thread, and not of init."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1, "cannot adopt the programs of handlers")


def _prctl(option: int, value: int, problem: str) -> None:
    if sys.platform == "linux" and ctypes.CDLL(None, use_errno=True).prctl(option, value) != 0:
        raise OSError(ctypes.get_errno(), problem)


def children() -> set[int]:
    """The processes that the main thread has started or adopted, with the zombies."""
    try:
        with open(f"/proc/self/task/{os.getpid()}/children", "rb") as file:
            return set(map(int, file.read().split()))
    except FileNotFoundError:
        return set()


def kill_children(spared: set[int]) -> None:
    """Kills and reaps them, and then the orphans that they leave. It waits at most a second, because a disk can hold one up."""
    end = time.monotonic() + 1
    while (pids := children() - spared) and time.monotonic() < end:
        for pid in pids:
            if not os.waitpid(pid, os.WNOHANG)[0] and not _send(os.kill, pid, signal.SIGKILL):
                spared = spared | {pid}
        time.sleep(0.001)


def describe_exit(status: int) -> str:
    return f"has exited with {status}" if status >= 0 else f"has died of signal {-status} ({signal.strsignal(-status)})"


def private_bytes(pid: int) -> int:
    """The memory that the process has written to, and shares with no other."""
    try:
        with open(f"/proc/{pid}/smaps_rollup", "rb") as file:
            return sum(int(line.split()[1]) << 10 for line in file if line.startswith((b"Private_Dirty:", b"SwapPss:")))
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # It has ended, or has changed its user.
        return 0


def connections() -> set[tuple[int, str]]:
    """The descriptor and the peer of each stream that this process has connected, and the file of each open SQLite database."""
    found = set()
    for descriptor in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):  # It is no file that we can read.
            if os.path.isfile(path := f"/dev/fd/{descriptor}") and os.pread(descriptor, 16, 0) == b"SQLite format 3\0":
                found.add((descriptor, os.path.realpath(path)))
        with suppress(OSError):  # It is no socket, or is not connected.
            one = socket.socket(fileno=descriptor)
            try:
                if one.type == socket.SOCK_STREAM and (peer := one.getpeername()):
                    found.add((descriptor, f"{peer[0]}:{peer[1]}" if isinstance(peer, tuple) else str(peer)))
            finally:
                one.detach()
    return found


class ProcessInfo(NamedTuple):
    pid: int
    parent: int
    session: int
    age_seconds: float


def processes() -> list[ProcessInfo]:
    found: list[ProcessInfo] = []
    if sys.platform == "linux":
        now, ticks = time.clock_gettime(time.CLOCK_BOOTTIME), os.sysconf("SC_CLK_TCK")
        for name in filter(str.isdecimal, os.listdir("/proc")):
            # A process can end meanwhile, or be hidden from this user.
            with suppress(FileNotFoundError, ProcessLookupError, PermissionError), open(f"/proc/{name}/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()  # See proc_pid_stat(5). These begin with the state.
                if fields and fields[0] != b"Z":
                    found.append(ProcessInfo(int(name), int(fields[1]), int(fields[3]), now - (int(fields[19]) + 1) / ticks))
    return found


def programs(leader: int, among: list[ProcessInfo], seconds: float = float("inf")) -> list[int]:
    """The processes that the leader of a session has started in the last `seconds`, and what those have started."""
    others = [process for process in among if process.pid != leader]
    family = descendants({leader} | {process.pid for process in others if process.session == leader}, others)
    return [process.pid for process in others if process.pid in family and process.age_seconds <= seconds]


def descendants(ancestors: set[int], among: list[ProcessInfo]) -> set[int]:
    """The result includes the ancestors."""
    family = set(ancestors)
    while more := {process.pid for process in among if process.parent in family} - family:
        family |= more
    return family


def kill_and_wait(pids: list[int]) -> None:
    """Kills them and what they start meanwhile. It waits at most a second, because a disk can hold one up."""
    end = time.monotonic() + 1
    family = {pid for pid in pids if send_signal(pid, signal.SIGSTOP)}
    while family and time.monotonic() < end:
        alive = processes()
        family = descendants(family, alive).intersection(process.pid for process in alive)
        family = {pid for pid in family if send_signal(pid, signal.SIGKILL)}


def kill_with_programs(leader: int) -> None:
    _send(os.killpg, leader, signal.SIGSTOP)  # So that it starts nothing while we look.
    for pid in programs(leader, processes()):
        _send(os.kill, pid, signal.SIGKILL)
    _send(os.kill, leader, signal.SIGKILL)  # A new process has no group of its own yet.
    kill_group(leader)


def kill_group(leader: int) -> None:
    _send(os.killpg, leader, signal.SIGKILL)


def send_signal(pid: int, number: int) -> bool:
    return _send(os.kill, pid, number)


def _send(kill: Callable[[int, int], None], pid: int, number: int) -> bool:
    try:
        kill(pid, number)
    except ProcessLookupError:
        return False
    except PermissionError:
        log.warning("cannot kill process %d, which a handler has started as another user", pid)
        return False
    return True
