"""Raises Stopped in a plain handler that runs in the main thread, from the handler of a signal.

A signal can come at any line, also while we record a step. So the stack decides: we raise only if the innermost frame of our
bookkeeping is `interruptible`, which calls the application. Otherwise nothing happens, and the supervisor repeats its signal.
"""

import signal
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeVar

from .attempt import Attempt
from .errors import Stopped

T = TypeVar("T")
SIGNAL = signal.SIGURG  # Libraries leave it alone, and a process without a handler for it ignores it.
_BOOKKEEPING = frozenset(
    f"{__package__}.{module}"
    for module in ("attempt", "branches", "child", "groups", "hooks", "interrupts", "job", "runner", "runtimes", "steps")
)


def interruptible(function: Callable[[], T]) -> T:
    return function()


class Interrupter:
    """Handles the signal during one attempt. `look_for_stop` gives the attempt the supervisor's request, if there is one."""

    def __init__(self, attempt: Attempt, look_for_stop: Callable[[], None]) -> None:
        self._attempt, self._look_for_stop = attempt, look_for_stop
        self._is_told = False  # A second Stopped would break the handler's clean-up.

    def __call__(self, _: int, frame: FrameType | None) -> None:
        gevent = sys.modules.get("gevent")
        if gevent and gevent.getcurrent().parent:  # The handler waits, and another greenlet has got the signal.
            hub = gevent.get_hub()
            hub.loop.run_callback_threadsafe(self._throw, hub.parent)
        elif _is_handling_stop():
            self._is_told = True
        elif error := self._error_at(frame):
            raise error

    def _throw(self, greenlet: Any) -> None:
        if error := self._error_at(greenlet.gr_frame):
            greenlet.throw(error)

    def _error_at(self, frame: FrameType | None) -> Stopped | None:
        while frame and frame.f_globals.get("__name__") not in _BOOKKEEPING:
            frame = frame.f_back
        if self._is_told or self._attempt.has_ended or not frame or frame.f_code is not interruptible.__code__:
            return None
        self._look_for_stop()  # It takes locks. That is safe here, because only the bookkeeping holds them.
        self._is_told = self._attempt.stopped.done()  # A step with an undo can delay that.
        return Stopped(self._attempt.stopped.result()) if self._is_told else None


def _is_handling_stop() -> bool:
    """Whether a method of the job has raised Stopped, and the handler is now in an `except` or `finally` block."""
    error, seen = sys.exception(), set()
    while error is not None and not isinstance(error, Stopped) and id(error) not in seen:
        seen.add(id(error))
        error = error.__context__
    return isinstance(error, Stopped)
