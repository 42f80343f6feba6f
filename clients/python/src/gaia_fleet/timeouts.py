"""Finds out whether asyncio has set a time limit for the current task, or for a task that awaits it.

A sleep, a signal or a call ends the attempt, so such a limit would never be reached. asyncio has no public way to ask for it.
So this reads private attributes, each with a default: if a version of Python lacks one, a limit is missed, and nothing fails.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any


def has_time_limit(root: object) -> bool:
    """`root` is the task of the handler. What awaits that task belongs to the worker."""
    chain: list[Any] = [asyncio.current_task()]
    for future in chain:
        if future is not root:
            chain += [waiter for waiter in _waiters(future) if asyncio.isfuture(waiter) and waiter not in chain]
    for timer in getattr(asyncio.get_running_loop(), "_scheduled", ()):
        callback = getattr(timer, "_callback", None)  # None if the timer is cancelled.
        if isinstance(timeout := getattr(callback, "__self__", None), asyncio.Timeout):
            if getattr(timeout, "_task", None) in chain:
                return True
        elif getattr(callback, "__name__", "") == "_release_waiter" and timer._args[0] in chain:  # `wait` and `wait_for`.
            return True
    return any(_races_with_sleep(task) for task in chain[1:] if isinstance(task, asyncio.Task))


def _waiters(future: object) -> Iterator[object]:
    """The tasks and futures that continue when this one is done, among other objects."""
    for callback, _ in getattr(future, "_callbacks", None) or ():
        owner = getattr(callback, "__self__", None)
        if isinstance(owner, asyncio.TaskGroup):
            # While the group's block runs, a time limit of its task can be meant for something else in that block.
            yield getattr(owner, "_parent_task", None) if getattr(owner, "_exiting", False) else None
        else:
            yield owner
        yield from getattr(callback, "args", ())  # `wait_for` in Python 3.11.
        if closure := getattr(callback, "__closure__", None):
            for name, cell in zip(callback.__code__.co_freevars, closure, strict=True):
                if name in ("outer", "waiter"):  # `gather`, `shield` and `wait`.
                    with suppress(ValueError):  # The variable has no value yet.
                        yield cell.cell_contents


def _races_with_sleep(task: asyncio.Task[Any]) -> bool:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        if frame.f_code is asyncio.wait.__code__ and frame.f_locals.get("return_when") == asyncio.FIRST_COMPLETED:
            rivals = [rival.get_coro() for rival in frame.f_locals.get("fs", ()) if isinstance(rival, asyncio.Task)]
            return any(getattr(rival, "cr_code", None) is asyncio.sleep.__code__ for rival in rivals)
        coroutine = coroutine.cr_await
    return False
