"""Messages, the progress line and times. All of them go to standard error."""

import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

CLEAR_LINE = "\r\x1b[K"


def say(message: str) -> None:
    print(f"gaia: {message}", file=sys.stderr, flush=True)


def fail(message: str) -> NoReturn:
    say(message)
    sys.exit(1)


def lines_of(log: Path) -> list[str]:
    text = log.read_bytes().decode(errors="replace")
    return text.removesuffix("\n").split("\n")


def cpu_seconds() -> int:
    """The CPU seconds that this machine has used since it started. They include the servers, which are not our children."""
    user, nice, system, _idle, _waiting, interrupts, soft_interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) // os.sysconf("SC_CLK_TCK")


class Stopwatch:
    def __init__(self) -> None:
        self._started = time.monotonic()
        self._cpu_seconds = cpu_seconds()

    @property
    def seconds(self) -> int:
        return round(time.monotonic() - self._started)

    def __str__(self) -> str:
        return f"{self.seconds} s, {cpu_seconds() - self._cpu_seconds} CPU seconds"


class Progress:
    """Shows the time and what `describe` returns: in one line on a terminal, and otherwise once a minute."""

    def __init__(self, what: str, describe: Callable[[], str]) -> None:
        self._what = what
        self._describe = describe
        self._is_terminal = sys.stderr.isatty()
        self._started = self._shown = time.monotonic()

    def show_if_due(self) -> None:
        now = time.monotonic()
        if now - self._shown < (2 if self._is_terminal else 60):
            return
        self._shown = now
        line = f"{self._what}, {now - self._started:.0f} s: {self._describe()}".replace("\r", "")
        if self._is_terminal:
            print(f"{CLEAR_LINE}gaia: {line[:73]}", end="", file=sys.stderr, flush=True)
        else:
            say(line[:130])

    def clear(self) -> None:
        if self._is_terminal:
            print(CLEAR_LINE, end="", file=sys.stderr, flush=True)
