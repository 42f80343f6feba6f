"""Finds what a wait would silently drop: other tasks and threads of the handler, and time limits of asyncio.

A wait ends the attempt. A task that the handler has started beside it could then run no more steps, so we refuse the wait.
But libraries start tasks too, for example when a pool opens its first connection. So a task counts only if it can reach the job:
through its variables, closures, containers, and objects of the application's classes. Of a library's objects, we look only
at the attributes of the one whose method is running.

asyncio has no public way to ask for time limits and task groups. So this reads private attributes, each with a default.
If a version of Python lacks one, a mistake is missed, and nothing fails.
"""

import asyncio
import gc
import sys
import sysconfig
import threading
import time
import types
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import thread as pool_thread
from contextlib import suppress
from functools import partial
from itertools import islice
from queue import Queue, SimpleQueue
from typing import Any

from .attempt import Attempt, JobFacts
from .branches import Scope, note_task
from .connection import OwnThread

PATIENCE_SECONDS = 2.0  # How long we wait for tasks and threads whose progress we cannot see.
EXIT_SECONDS = 1.0  # A thread that has just handed over its result needs a moment to end, and longer on a busy machine.
OBJECTS_MAX = 5000  # For each task or thread. The search takes the nearest objects first.
ITEMS_MAX = 200  # For each container.
_LIBRARIES = (sysconfig.get_path("stdlib"), "<frozen ")
_CONTAINERS = (list, tuple, set, frozenset, deque)
_TRANSPARENT = (
    types.CoroutineType,
    types.GeneratorType,
    types.AsyncGeneratorType,
    types.CellType,
    types.MethodType,
    types.SimpleNamespace,
    partial,
    SimpleQueue,
)


class _Factory:
    """Python 3.11 does not tell the context of a task. So we note each task in the scope that makes it."""

    def __init__(self, previous: Any) -> None:
        self._previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any]
        task = self._previous(loop, coroutine, **options) if self._previous else asyncio.Task(coroutine, loop=loop, **options)
        note_task(task)
        return task

    def __getattr__(self, name: str) -> Any:
        """Sentry marks its factory. If it did not see the mark it would wrap us again, and we it, without end."""
        return getattr(self._previous, name)


def watch(loop: asyncio.AbstractEventLoop) -> None:
    if not isinstance(previous := loop.get_task_factory(), _Factory):
        loop.set_task_factory(_Factory(previous))


def own_task(coroutine: Any) -> asyncio.Task[Any]:
    """Starts a task of this package, which no factory sees."""
    return asyncio.Task(coroutine, loop=asyncio.get_running_loop())


def live_task(attempt: Attempt, scopes: Iterable[Scope]) -> str | None:
    """Names a task that the code of these branches has started, and that the end of the attempt would drop."""
    search = _Search(attempt)
    for task in [task for scope in scopes for task in scope.tasks or () if not task.done() and not task.cancelling()]:
        coroutine: Any = task.get_coro()
        if _awaits_work(coroutine):
            continue
        if search.reaches_job([coroutine]) or (
            _is_in_group(task) and search.is_application(getattr(coroutine, "cr_frame", None))
        ):
            return f"the task {getattr(coroutine, '__qualname__', task.get_name())}"
    return None


def foreign_threads() -> list[threading.Thread]:
    own = threading.current_thread(), threading.main_thread()
    return [thread for thread in threading.enumerate() if not isinstance(thread, OwnThread) and thread not in own]


def live_thread(attempt: Attempt, owner: object, seconds: float = EXIT_SECONDS) -> str | None:
    """Names a thread that uses the job, and does not stop doing so in time. `owner` is the handler's own thread."""
    search, end = _Search(attempt), time.monotonic() + seconds
    for thread in foreign_threads():
        while thread is not owner and search.reaches_job(search.variables_of(thread)):
            if time.monotonic() >= end:
                return f"the thread {thread.name}"
            time.sleep(0.005)
    return None


def has_time_limit(tasks: list[object]) -> bool:
    """Whether one of the tasks is inside `asyncio.timeout`, which `wait_for` also uses from Python 3.12 on."""
    timers = getattr(asyncio.get_running_loop(), "_scheduled", ())
    owners = (getattr(getattr(timer, "_callback", None), "__self__", None) for timer in timers)
    return any(isinstance(owner, asyncio.Timeout) and getattr(owner, "_task", None) in tasks for owner in owners)


def _awaits_work(coroutine: Any) -> bool:
    """A consumer of an empty queue loses nothing, although its variables can still hold its last item."""
    while type(coroutine) is types.CoroutineType:
        if coroutine.cr_code is asyncio.Queue.get.__code__ and coroutine.cr_frame:
            return bool(coroutine.cr_frame.f_locals["self"].empty())
        coroutine = coroutine.cr_await
    return False


def _is_in_group(task: asyncio.Task[Any]) -> bool:
    """A TaskGroup cancels its tasks when the wait raises Suspended, so they are lost even if they do not use the job."""
    callbacks = getattr(task, "_callbacks", None) or ()
    return any(isinstance(getattr(callback, "__self__", None), asyncio.TaskGroup) for callback, _ in callbacks)


class _Search:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._package = (getattr(attempt.definition.handler, "__module__", None) or "").partition(".")[0]

    def _is_own_module(self, name: object) -> bool:
        """The application can be installed like a library, so the package of the handler always counts."""
        if not isinstance(name, str):  # The `__module__` of a proxy class, or of Cython's functions, is a descriptor.
            return False
        path = getattr(sys.modules.get(name), "__file__", None) or "<frozen "
        is_library = path.startswith(_LIBRARIES) or "/site-packages/" in path or "/dist-packages/" in path
        package = name.partition(".")[0]
        return package == self._package or not (is_library or package == __package__)

    def is_application(self, frame: types.FrameType | None) -> bool:
        return frame is not None and self._is_own_module(frame.f_globals.get("__name__", ""))

    def variables_of(self, thread: threading.Thread) -> list[object]:
        found: list[object] = [getattr(thread, name, None) for name in ("_target", "_args", "_kwargs", "function", "args")]
        frame = sys._current_frames().get(thread.ident or 0)
        while frame:
            if frame.f_code is asyncio.BaseEventLoop.run_forever.__code__:
                return []  # It runs the tasks of handlers, or of a test.
            if frame.f_code is Queue.get.__code__ and "item" not in (own := frame.f_locals) and own["self"].empty():
                return []  # As in `_awaits_work`.
            if frame.f_globals is vars(pool_thread) or self.is_application(frame):
                found += list(frame.f_locals.values())
            frame = frame.f_back
        return found

    def reaches_job(self, roots: list[object]) -> bool:
        seen, waiting = {id(one): one for one in roots}, deque(roots)
        while waiting:
            if issubclass(type(one := waiting.popleft()), JobFacts) and vars(one)["_attempt"] is self._attempt:
                return True
            with suppress(RuntimeError):  # Another thread has changed the container.
                for part in self._parts(one):
                    if len(seen) < OBJECTS_MAX and id(part) not in seen and type(part) not in (str, int, float, bytes):
                        seen[id(part)] = part
                        waiting.append(part)
        return False

    def _parts(self, one: Any) -> Iterator[object]:
        """This runs no code of the object. `isinstance` would ask a lazy proxy for its class, and so load it."""
        kind = type(one)
        if kind is types.CoroutineType and one.cr_frame:  # The method of a library's object that was given the job.
            for part in gc.get_referents(one.cr_frame.f_locals.get("self")):
                members = list(islice(part.values(), ITEMS_MAX)) if type(part) is dict else [part]
                yield from (member for member in members if issubclass(type(member), JobFacts))
        if issubclass(kind, dict):
            yield from islice(dict.values(one), ITEMS_MAX)
        elif kind in _CONTAINERS:
            yield from islice(one, ITEMS_MAX)
        elif kind is types.FunctionType:
            yield from (one.__closure__, one.__defaults__, one.__kwdefaults__)
        elif kind is getattr(pool_thread, "_WorkItem", None):
            yield from () if one.future.done() else gc.get_referents(one)
        elif kind in _TRANSPARENT or (not issubclass(kind, type) and self._is_own_module(getattr(kind, "__module__", None))):
            yield from gc.get_referents(one)
