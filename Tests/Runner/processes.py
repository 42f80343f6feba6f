"""Starts processes, and stops them when this program fails or gets a signal."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

Arguments = Sequence[str | Path]

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
_received: list[int] = []


def note_signals() -> None:
    """Notes each ending signal, for `exit_if_signalled`.

    The handler must not raise. It can run between any two instructions, such as after `Popen` has taken its lock and before the
    block that releases it. The cleanup would then wait for that lock for ever.
    """
    for number in ENDING_SIGNALS:
        # A caller such as nohup wants its signal to stay ignored.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda number, _frame: _received.append(number))


def exit_if_signalled() -> None:
    """Raises `SystemExit` after an ending signal, so that the cleanup runs. Each loop that waits calls it."""
    if _received:
        ignore_signals()
        sys.exit(128 + _received[0])


def ignore_signals() -> None:
    """A second Ctrl-C must not interrupt the cleanup. The processes that the cleanup starts inherit this."""
    for number in ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def status_of(process: subprocess.Popen[bytes]) -> int:
    """The exit status as a shell reports it, which is 128 plus the number for a signal."""
    return process.returncode if process.returncode >= 0 else 128 - process.returncode


def run_in_foreground(arguments: Arguments, *, capture: bool = False) -> bytes:
    """Runs a command that can use the terminal and cleans up after itself. If it fails, this program ends with its status."""
    with subprocess.Popen(arguments, stdout=subprocess.PIPE if capture else None) as process:
        try:
            while process.returncode is None:
                with suppress(subprocess.TimeoutExpired):
                    output, _ = process.communicate(timeout=0.2)
                exit_if_signalled()
        finally:
            process.terminate()
    if process.returncode != 0:
        sys.exit(status_of(process))
    return output or b""


def start_in_background(
    arguments: Arguments, log: IO[bytes] | None, directory: Path | None = None, environment: Mapping[str, str] | None = None
) -> subprocess.Popen[bytes]:
    """The process gets its own process group, so Ctrl-C reaches only this program, which then stops everything in order."""
    return subprocess.Popen(
        arguments,
        stdin=subprocess.DEVNULL,
        stdout=log or subprocess.DEVNULL,
        stderr=subprocess.STDOUT,
        cwd=directory,
        env={**os.environ, **(environment or {})},
        process_group=0,
    )


def wait_for(process: subprocess.Popen[bytes], meanwhile: Callable[[], None]) -> int:
    """Returns the status of the process. If the wait is interrupted, it stops the process and all its descendants."""
    try:
        while process.poll() is None:
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.5)
            exit_if_signalled()
            meanwhile()
    finally:
        if process.returncode is None:
            stop_tree(process)
    return status_of(process)


def stop_tree(process: subprocess.Popen[bytes], grace_seconds: float = 5) -> None:
    """Compilers and the programs of tests have their own process groups, and outlive their parent. So each gets a signal."""
    members = process_tree(process.pid)
    for number in (signal.SIGTERM, signal.SIGKILL):
        for member in members:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(member, number)
        deadline = time.monotonic() + grace_seconds
        while (members := [member for member in members if is_running(member)]) and time.monotonic() < deadline:
            time.sleep(0.1)
    process.wait()


def process_tree(first: int) -> list[int]:
    """The ids of a process and all its descendants."""
    parents = {pid: parent_of(pid) for pid in all_processes()}
    members = [first]
    for member in members:
        members += [pid for pid, parent in parents.items() if parent == member]
    return members


def processes_in(directory: Path) -> list[int]:
    """The ids of all processes whose working directory is in this directory, even if it has been deleted."""
    found = []
    for pid in all_processes():
        with suppress(OSError):
            if Path(os.readlink(f"/proc/{pid}/cwd").removesuffix(" (deleted)")).is_relative_to(directory):
                found.append(pid)
    return found


def all_processes() -> Iterator[int]:
    return (int(name) for name in os.listdir("/proc") if name.isdigit())


def is_running(pid: int) -> bool:
    return parent_of(pid) is not None


def parent_of(pid: int) -> int | None:
    """None if the process has ended, even if its parent has not collected its status yet."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    # These fields follow the program's name, which is in parentheses and can contain any character.
    state, parent = stat.rpartition(b")")[2].split()[:2]
    return None if state == b"Z" else int(parent)
