"""Collects what the code of a test sends, in place of the fleet."""

import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import unquote

from .connection import Connection
from .fleet import Fleet
from .options import NewJob
from .transaction import _commits_at_once, _is_a, _refuse_autocommit, _wrong_kind


class Sent(list[dict[str, Any]]):
    """The jobs and schedules, each key once."""

    def __init__(self) -> None:
        self.signals: list[tuple[str, str, Any]] = []
        """Each has the id of its job, its name, and its payload as JSON data."""

    def add(self, job: dict[str, Any]) -> str:
        for other in self:
            if NewJob(other).id == NewJob(job).id:
                if NewJob(job).differs_from(other):
                    raise AssertionError(f"two different jobs have the key '{job['key']}'")
                return "duplicate"
        self.append(job)
        return "queued"


@contextmanager
def recording(fleet: Fleet) -> Iterator[Sent]:
    """Collects the jobs, schedules and signals that your code sends. Nothing runs.

    A rollback of Django or SQLAlchemy removes its jobs. psycopg and asyncpg do not report a rollback, so their jobs stay.
    """
    recorder, real = _Recorder(), (fleet.connection, fleet._transactions)
    fleet.connection = fleet._transactions = recorder
    try:
        yield recorder.sent
    finally:
        fleet.connection, fleet._transactions = real
        recorder.is_open = False


class _Recorder(Connection):
    """It refuses the same transactions as transaction.py, but allows any database, because tests often use SQLite."""

    def __init__(self) -> None:
        super().__init__(None, None)
        self.sent, self.is_open = Sent(), True

    def request(self, method: str, path: str, body: Any = None, **_: Any) -> Any:
        if (method, path) == ("POST", "/v1/jobs"):
            return {"jobs": [{"status": self.sent.add(job)} for job in body.get("jobs", [body])]}
        if method != "POST" or not path.endswith("/signals"):
            raise NotImplementedError(f"a recording takes only jobs and signals, not {method} {path}")
        job = unquote(path.removeprefix("/v1/jobs/").removesuffix("/signals"))
        self.sent.signals.append((job, body["name"], body["payload"]))
        return {}

    def enqueue(self, job: NewJob, transaction: Any) -> None:
        if _is_a(transaction, "sqlalchemy.orm", "Session", "scoped_session"):
            transaction = transaction.connection()
        if _is_a(transaction, "sqlalchemy", "Connection"):
            is_autocommit = getattr(transaction.connection.dbapi_connection, "autocommit", False) is True
            _refuse_autocommit(is_autocommit, "use another isolation level than AUTOCOMMIT")
            _on_sqlalchemy_rollback(transaction, self._add(job))
        elif hasattr(transaction, "in_atomic_block"):
            _refuse_autocommit(transaction.get_autocommit(), "send inside `with transaction.atomic():`")
            _on_django_rollback(transaction, self._add(job))
        elif _is_a(transaction, "psycopg", "Connection") or _is_a(transaction, "psycopg2.extensions", "connection"):
            _refuse_autocommit(_commits_at_once(transaction), "send inside `with connection.transaction():`")
            self._add(job)
        else:
            raise _wrong_kind(transaction)

    async def enqueue_async(self, job: NewJob, transaction: Any) -> None:
        if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncSession", "async_scoped_session"):
            transaction = await transaction.connection()
        if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncConnection"):
            await transaction.run_sync(lambda connection: self.enqueue(job, connection))
        elif (is_asyncpg := _is_a(transaction, "asyncpg", "Connection")) or _is_a(transaction, "psycopg", "AsyncConnection"):
            is_autocommit = not transaction.is_in_transaction() if is_asyncpg else _commits_at_once(transaction)
            _refuse_autocommit(is_autocommit, "send inside `async with connection.transaction():`")
            self._add(job)
        else:
            raise _wrong_kind(transaction)

    def _add(self, job: NewJob) -> Callable[[], None]:
        """Returns a function that removes the job again. A repeat has added nothing, so its rollback removes nothing."""
        is_new = self.sent.add(job.document) == "queued"

        def remove() -> None:
            if is_new and self.is_open:
                self.sent[:] = [other for other in self.sent if other is not job.document]

        return remove


def _on_django_rollback(connection: Any, action: Callable[[], None]) -> None:
    """Django has no hook for a rollback. But it then drops the callbacks of `on_commit` without calling them."""

    def keep_job() -> None:
        dropped.detach()

    if connection.in_atomic_block:
        dropped = weakref.finalize(keep_job, action)
        connection.on_commit(keep_job)


def _on_sqlalchemy_rollback(connection: Any, action: Callable[[], None]) -> None:
    from sqlalchemy import event

    later_savepoints, is_committed = 0, False  # A rollback to a savepoint that began after the send keeps the job.

    def note(name: str) -> None:
        nonlocal later_savepoints, is_committed
        is_committed |= name == "commit"
        if not is_committed and (name == "rollback" or (name == "rollback_savepoint" and not later_savepoints)):
            action()
        later_savepoints = later_savepoints + 1 if name == "savepoint" else max(later_savepoints - 1, 0)

    if not connection.in_transaction():
        connection.begin()  # As the statement of a real send would.
    for name in ("commit", "rollback", "savepoint", "release_savepoint", "rollback_savepoint"):
        event.listen(connection, name, lambda *_, name=name: note(name))
