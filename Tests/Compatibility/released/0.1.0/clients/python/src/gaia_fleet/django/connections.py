"""Closes Django's connections after each job and step, or returns them to its pool. Each thread has its own connections."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from contextvars import Context
from typing import Any

from asgiref.sync import SyncToAsync, ThreadSensitiveContext
from django.db import connections

from ..attempt import JobFacts
from ..connection import log
from ..hooks import Hooks, Scope


class ConnectionHooks(Hooks):
    """These act only in a worker. Under `testing.run`, the connections and their threads belong to the test."""

    is_in_worker = False

    @contextmanager
    def process(self) -> Iterator[None]:
        self.is_in_worker = True
        try:
            yield
        finally:
            self.is_in_worker = False

    def job(self, job: JobFacts) -> Scope:
        return _closing(kept=()) if self.is_in_worker else nullcontext()

    def step(self, job: JobFacts, name: str) -> Scope:
        # A plain handler can have a transaction or a cursor around its step.
        return _closing(kept=_open_connections()) if self.is_in_worker else nullcontext()


@contextmanager
def _closing(kept: Sequence[Any]) -> Iterator[None]:
    # The async ORM and `sync_to_async` would use one thread and one connection for all jobs. With a context they start a thread
    # for it, as for each request under ASGI. We cannot enter the context with `async with`, because hooks are not async.
    context = ThreadSensitiveContext()
    previous = SyncToAsync.thread_sensitive_context.set(context)
    try:
        yield
    finally:
        SyncToAsync.thread_sensitive_context.reset(previous)
        if thread := SyncToAsync.context_to_thread_executor.get(context):
            Context().run(thread.submit, _close, kept=())  # Outside of the job, whose stop would cancel it.
            thread.shutdown(wait=False)
        _close(kept)


def _open_connections() -> list[Any]:
    return [one for one in connections.all(initialized_only=True) if one.connection is not None or one.in_atomic_block]


def _close(kept: Sequence[Any]) -> None:
    for connection in _open_connections():
        if connection in kept:
            continue
        if connection.in_atomic_block:  # Django would refuse all further queries on this object.
            log.error("a job has left a transaction of '%s' open; it is rolled back", connection.alias)
            del connections[connection.alias]
        try:
            connection.close()
        except Exception:  # The job has done its work, and must not be repeated for this.
            log.exception("cannot close the connection of '%s'", connection.alias)
