"""Notices a command that hangs. Python tests also have a limit each, from Tests/Support/Python/rig_plugin.py."""

import time
from pathlib import Path

from events import unfinished_tests


class TimeLimit:
    """The time that a command has. With the `events` of Swift Testing, it starts again whenever a test ends.

    The trait `timeLimit` cannot do this, because it only cancels a test's task, and then waits for it.
    """

    def __init__(self, seconds: float, events: Path | None) -> None:
        self._seconds, self._events = seconds, events
        self._unfinished: list[str] = []
        self._since = self._checked = time.monotonic()

    def check(self) -> None:
        """Raises `TimeoutError`, which names the tests that have not ended."""
        now = time.monotonic()
        # The file has thousands of events, so we read it seldom.
        if now - self._checked < self._seconds / 20:
            return
        self._checked = now
        if self._events and self._events.exists() and (unfinished := unfinished_tests(self._events)) != self._unfinished:
            self._unfinished, self._since = unfinished, now
        if now - self._since > self._seconds:
            tests = "".join(f"\ngaia: did not end: {name}" for name in self._unfinished)
            raise TimeoutError(f"{'no test has ended for' if tests else 'it ran for more than'} {self._seconds:g} s{tests}")
