"""The threads in which all async handlers of a process run their blocking code.

A thread keeps its database connections, so a call takes the thread that became idle last. A new thread starts only if none is
idle. So there are never more threads than calls have run at once, and no call waits for the call of another job.
"""

import os
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from queue import SimpleQueue
from typing import Any

from .connection import OwnThread

IDLE_SECONDS_MAX = 60


class Call:
    """A function with the context of its caller, and the future that gets its result."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self._function, self._context = function, copy_context()
        self.answer: Future[Any] = Future()
        self.answer.set_running_or_notify_cancel()

    def run(self, before_answer: Callable[[], None] = lambda: None) -> None:
        try:
            try:
                result = self._context.run(self._function)
            except StopIteration as error:  # An asyncio future cannot hold it, and would never be done.
                raise RuntimeError("the step raised StopIteration") from error
            finally:
                before_answer()
        except BaseException as error:
            self.answer.set_exception(error)
        else:
            self.answer.set_result(result)


Start = Callable[[Call], None]
"""Lets a call run soon, and does not wait for it."""


class _Pool:
    def __init__(self) -> None:
        self.reset()
        os.register_at_fork(after_in_child=self.reset)

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._idle: list[SimpleQueue[Call]] = []  # The inbox of each idle thread.

    def start(self, call: Call) -> None:
        with self._lock:
            if self._idle:
                return self._idle.pop().put(call)
        inbox: SimpleQueue[Call] = queue.SimpleQueue()  # gevent may have replaced this class since our import.
        inbox.put(call)
        OwnThread(target=self._serve, args=[inbox], daemon=True).start()

    def _serve(self, inbox: SimpleQueue[Call]) -> None:
        def become_idle() -> None:
            with self._lock:
                self._idle.append(inbox)

        while True:
            try:
                # The caller's next call can follow the answer at once, and must find this thread idle.
                inbox.get(timeout=IDLE_SECONDS_MAX).run(before_answer=become_idle)
            except queue.Empty:
                with self._lock:
                    if inbox in self._idle:
                        return self._idle.remove(inbox)


start: Start = _Pool().start
