"""The branches of one attempt: which of them run, and why the others cannot go on.

The handler is the first branch, and `all` and `first` add more. A branch *parks* if it can go on only in a later attempt, for
example at a wait or at a step that must be tried again. It then gets Suspended, and can begin no more steps.
We note the reason here, so the outcome of the attempt does not depend on what the handler catches.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from enum import IntEnum, auto
from typing import Any
from weakref import WeakSet

from .attempt import Attempt, Outcome, current


class Rank(IntEnum):
    """If branches have parked for several reasons, the first one in this list gives the outcome."""

    INDETERMINATE = auto()
    SKIP = auto()  # The replay has not reached a recorded step that matters.
    REFUSAL = auto()
    RETRY = auto()
    SNOOZE = auto()
    WAIT = auto()
    STOPPED = auto()  # Another branch has failed or won, so the group goes on without this one.


@dataclass(frozen=True)
class Ending:
    rank: Rank
    outcome: Outcome
    error: BaseException | None = None


WAITING = Ending(Rank.WAIT, Outcome("suspend", {}))
STOPPED = Ending(Rank.STOPPED, Outcome("suspend", {}))
NO_THREAD = Ending(Rank.SNOOZE, Outcome("snooze", {"for_ms": 1}))  # Too many branches hold. The next attempt has room.
_current: ContextVar["Scope | None"] = ContextVar("scope", default=None)


class Scope:
    """A branch, or the body of the step `step`. The tasks and threads that its code starts belong to it too."""

    def __init__(self, parent: "Scope | None" = None, step: str | None = None) -> None:
        self.parent, self.step = parent, step
        self.attempt: Attempt | None = parent.attempt if parent else None
        self.owner: object = None  # The task or thread of a branch. Only that one can wait.
        self.path: tuple[str | int, ...] = ()  # For a branch: the name of its group, and its place in that.
        self.sends: dict[bytes, int] = {}  # For keys.py: the jobs that its code has made.
        self.endings: list[Ending] = []
        self.names: list[str] = []  # For a branch of a group: the steps and waits that it has reached, also in its own groups.
        self.must_stop = False
        self.locks: list[str] = []
        self.steps: set[Scope] = set()  # The bodies that are in progress directly inside it.
        self.tasks: WeakSet[asyncio.Task[Any]] | None = None  # Those that its code has started.
        self.holders = 0  # How many steps inside it, however deep, hold until the replay has gone further.
        self.gate: Any = None  # For a branch of `first` that has not reached its wait yet.

    def lineage(self) -> Iterator["Scope"]:
        scope: Scope | None = self
        while scope:
            yield scope
            scope = scope.parent

    def up_to_branch(self) -> Iterator["Scope"]:
        for scope in self.lineage():
            yield scope
            if scope.step is None:
                return

    # A body that has begun must be able to finish. So what happens to its branch does not affect the steps inside it.

    @property
    def is_parked(self) -> bool:
        return bool(self.endings) or (self.step is None and self.parent is not None and self.parent.is_parked)

    @property
    def is_stopped(self) -> bool:
        return self.step is None and (self.must_stop or (self.parent is not None and self.parent.is_stopped))

    def park(self, ending: Ending) -> None:
        for scope in self.up_to_branch():
            scope.endings.append(ending)

    def note_reached(self, name: str) -> None:
        for scope in self.lineage():
            if scope.parent and scope.step is None:
                scope.names.append(name)

    def adopt(self, task: asyncio.Task[Any]) -> None:
        if self.tasks is None:
            self.tasks = WeakSet()
        self.tasks.add(task)

    def __enter__(self) -> None:
        self._previous = _current.set(self)

    def __exit__(self, *_: object) -> None:
        _current.reset(self._previous)


def note_task(task: asyncio.Task[Any]) -> None:
    """Notes a new task in the branch whose code has started it."""
    if (attempt := current.get()) is None or attempt.owner is None:
        return
    if (scope := _current.get()) is None or scope.attempt is not attempt:
        attempt.tasks.add(task)
    elif scope.step is None:
        scope.adopt(task)


class Branches:
    """Each change is one operation on a list or a set, so the threads of a plain handler need no lock. `notify` follows it."""

    def __init__(self, attempt: Attempt, notify: Callable[[], None]) -> None:
        self.root, self._notify = Scope(), notify
        self.root.attempt, self.root.owner, self.root.tasks = attempt, attempt.owner, attempt.tasks
        self.root.sends = attempt.sends
        self.active = {self.root}  # The bodies in progress, and the branches that have not ended and do not await a group.
        self.holders: list[Scope] = []
        self.detained: list[Scope] = []  # They have parked where a guarded step may lie ahead, for example at a busy lock.
        self._held: dict[Scope, int] = {}  # The bodies and branches that cannot go on, and for how many holders.
        self._lock = threading.Lock()

    def here(self) -> Scope:
        """A thread that the handler starts has no context, and the task of a library can have that of another job."""
        scope = _current.get()
        return scope if scope and scope.attempt is self.root.attempt else self.root

    def likeliest(self) -> Scope:
        """As `here`. But a thread without a context belongs to the innermost step in progress, which may have started it."""
        if (scope := _current.get()) and scope.attempt is self.root.attempt:
            return scope
        bodies = [one for one in self.active.copy() if one.step is not None and current.get() is None]
        return max(bodies, key=lambda one: (len(list(one.lineage())), one.step), default=self.root)

    @property
    def ending(self) -> Ending | None:
        return min(self.root.endings, key=lambda ending: ending.rank, default=None)

    @property
    def is_at_rest(self) -> bool:
        """Whether each branch and each body holds."""
        with self._lock:
            return len(self.active) <= len(self._held) and self.active.copy() <= self._held.keys()

    @contextmanager
    def running(self, parent: Scope, step: str) -> Iterator[Scope]:
        body = Scope(parent, step)
        parent.steps.add(body)
        self.active.add(body)
        try:
            yield body
        finally:
            parent.steps.discard(body)
            self.active.discard(body)
            self._notify()

    @contextmanager
    def holding(self, scope: Scope) -> Iterator[None]:
        def count(change: int) -> None:
            with self._lock:
                for one in scope.lineage():
                    one.holders += change
                for one in scope.up_to_branch():
                    if total := self._held.pop(one, 0) + change:
                        self._held[one] = total

        self.holders.append(scope)
        count(1)
        self._notify()
        try:
            yield
        finally:
            count(-1)
            self.holders.remove(scope)
