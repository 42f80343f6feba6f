"""Finds what a wait would silently drop: other tasks and threads of the handler, and time limits of asyncio.

A wait ends the attempt. A task that the handler has started beside it could then run no more steps, so we refuse the wait.
But libraries start tasks too, for example when a pool opens its first connection. So a task counts only if it can reach the job:
through its variables, closures, containers, and objects of the application's classes. Of a library's objects, we look only
at the attributes of the one whose method is running.

asyncio does not tell which time limits and task groups a task has. So `watch` notes them when they are made.
"""

import asyncio
import gc
import inspect
import sys
import sysconfig
import threading
import time
import types
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from contextlib import suppress
from functools import partial
from itertools import islice
from queue import SimpleQueue
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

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
_in_groups: WeakSet[asyncio.Task[Any]] = WeakSet()
_time_limits: WeakKeyDictionary[Any, WeakSet[asyncio.TimerHandle]] = WeakKeyDictionary()  # By task.


class _Factory:
    """Python 3.11 does not tell the context of a task. So we note each task in the scope that makes it."""

    def __init__(self, previous: Any) -> None:
        self._previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any]
        task = self._previous(loop, coroutine, **options) if self._previous else asyncio.Task(coroutine, loop=loop, **options)
        note_task(task)
        if _is_called_by_group():
            _in_groups.add(task)
        return task

    def __getattr__(self, name: str) -> Any:
        """Sentry marks its factory. If it did not see the mark it would wrap us again, and we it, without end."""
        return getattr(self._previous, name)


def _is_called_by_group() -> bool:
    frame = inspect.currentframe()
    for _ in range(8):  # Other factories can lie between.
        frame = frame and frame.f_back
        if frame and frame.f_code is asyncio.TaskGroup.create_task.__code__:
            return True
    return False


def watch(loop: asyncio.AbstractEventLoop) -> None:
    if not isinstance(previous := loop.get_task_factory(), _Factory):
        loop.set_task_factory(_Factory(previous))
        if isinstance(loop, asyncio.BaseEventLoop):  # The methods of other loops cannot be replaced.
            vars(loop).setdefault("call_at", partial(_call_at, loop.call_at))


def _call_at(call_at: Any, when: float, callback: Any, *arguments: Any, **options: Any) -> Any:
    timer = call_at(when, callback, *arguments, **options)
    if isinstance(getattr(callback, "__self__", None), asyncio.Timeout) and (task := asyncio.current_task()):
        _time_limits.setdefault(task, WeakSet()).add(timer)
    return timer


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
        # A TaskGroup cancels its tasks when the wait raises Suspended, so they are lost even if they do not use the job.
        is_lost = task in _in_groups and search.is_application(getattr(coroutine, "cr_frame", None))
        if is_lost or search.reaches_job([coroutine]):
            return f"the task {getattr(coroutine, '__qualname__', task.get_name())}"
    return None


def foreign_threads() -> list[threading.Thread]:
    own = threading.current_thread(), threading.main_thread()
    return [thread for thread in threading.enumerate() if not isinstance(thread, OwnThread) and thread not in own]


def live_thread(attempt: Attempt, owner: object, seconds: float = EXIT_SECONDS) -> str | None:
    """Names a thread that uses the job, and does not stop doing so in time. `owner` is the handler's own thread."""
    search, end = _Search(attempt), time.monotonic() + seconds
    for name, variables, has_ended in _work_in_threads([thread for thread in foreign_threads() if thread is not owner]):
        while not has_ended() and search.reaches_job(variables):
            if time.monotonic() >= end:
                return name
            time.sleep(0.005)
    return None


def _work_in_threads(threads: list[threading.Thread]) -> Iterator[tuple[str, list[object], Callable[[], bool]]]:
    """Python does not show the stack of another thread. So we take what each thread, or each call in a pool, was given."""
    module, has_pool = futures.ThreadPoolExecutor.__module__, False
    for thread in threads:
        variables = list(vars(thread).values())
        if any(type(one) is types.FunctionType and one.__module__ == module for one in variables):
            has_pool = True
        else:
            yield f"the thread {thread.name}", variables, partial(lambda one: not one.is_alive(), thread)
    if has_pool:  # The module of the pool has an object for each call, with its arguments and its future.
        kinds = {id(kind) for kind in vars(sys.modules[module]).values() if getattr(kind, "__module__", None) == module}
        for call in [one for one in gc.get_objects() if id(type(one)) in kinds]:
            variables = list(getattr(call, "__dict__", {}).values())
            for future in (one for one in variables if type(one) is futures.Future):
                yield "a call in a thread pool", variables, future.done


def has_time_limit(tasks: list[object]) -> bool:
    """Whether one of the tasks is inside `asyncio.timeout`, which `wait_for` also uses from Python 3.12 on."""
    return any(not timer.cancelled() for task in tasks if task for timer in _time_limits.get(task, ()))


def _awaits_work(coroutine: Any) -> bool:
    """A consumer of an empty queue loses nothing, although its variables can still hold its last item."""
    while type(coroutine) is types.CoroutineType:
        if coroutine.cr_code is asyncio.Queue.get.__code__ and coroutine.cr_frame:
            return bool(coroutine.cr_frame.f_locals["self"].empty())
        coroutine = coroutine.cr_await
    return False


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
        elif kind in _TRANSPARENT or (not issubclass(kind, type) and self._is_own_module(getattr(kind, "__module__", None))):
            yield from gc.get_referents(one)
