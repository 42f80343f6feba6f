"""Keeps new steps back while other branches still replay.

One holder watches the branches, and the others sleep until it wakes them. Otherwise each recorded step would wake thousands.
"""

import threading
from collections.abc import Callable, Iterable

from . import strays
from .attempt import Attempt
from .branches import Branches, Scope
from .connection import log
from .runtimes import WAITING_THREADS_MAX, Condition, Runtime

WARNING_SECONDS = 10.0


class Holds:
    def __init__(
        self, attempt: Attempt, branches: Branches, runtime: Runtime, has_strays: Callable[[Iterable[Scope]], bool]
    ) -> None:
        self._attempt, self._branches, self._runtime, self._has_strays = attempt, branches, runtime, has_strays
        self._watch = threading.Lock()  # Nobody blocks on it.
        self._round = 0  # It rises when the holders give up.
        self._has_warned = False

    async def hold(self, scope: Scope, name: str, is_met: Condition) -> bool:
        """Returns when the condition is met, or no branch can meet it any more. Returns False if there is no room to wait."""
        if not self._runtime.is_async and len(self._branches.holders) >= WAITING_THREADS_MAX:
            return False
        first_round = self._round

        def is_released() -> bool:
            is_over = self._round != first_round or self._attempt.stopped.done() or self._attempt.has_ended
            return is_over or bool(is_met()) or scope.is_parked or scope.is_stopped

        with self._branches.holding(scope):
            while not is_released():
                if not self._watch.acquire(blocking=False):
                    await self._runtime.until(lambda: is_released() or not self._watch.locked(), topic=self)
                    continue
                try:
                    await self._watch_branches(name, is_released)
                finally:
                    self._watch.release()
                    self._runtime.notify(self)
        self._runtime.notify()
        return True

    def wake(self, scope: Scope) -> None:
        """The scope has parked, or its branches must stop. That releases the holders inside it."""
        self._runtime.notify(self if scope.holders else None)

    async def _watch_branches(self, name: str, is_released: Condition) -> None:
        branches, until = self._branches, self._runtime.until
        while not is_released():
            if not await until(lambda: is_released() or branches.is_at_rest, WARNING_SECONDS):
                self._warn(name)
            elif is_released():
                return
            elif any(one.is_parked or one.is_stopped for one in branches.holders.copy()):  # They are about to leave.
                self._runtime.notify(self)
                await until(lambda: is_released() or not branches.is_at_rest, 0.01)
            else:
                may_move = self._has_strays({one for scope in branches.active.copy() for one in scope.lineage()})
                if not (may_move and await until(lambda: is_released() or not branches.is_at_rest, strays.PATIENCE_SECONDS)):
                    self._round += 1

    def _warn(self, name: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "the step '%s' of %s waits until the other branches have reached their recorded steps. If they wait for a "
                "semaphore or a lock that its branch holds, they never will; take that inside the body of the step",
                name,
                self._attempt.claim["id"],
            )
