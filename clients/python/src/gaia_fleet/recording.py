"""Collects what the code of a test sends, in place of the fleet."""

import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any
from urllib.parse import unquote

from . import repeats
from .connection import Connection
from .errors import FleetError
from .fleet import Fleet
from .job import Upstream, WithoutOutput
from .options import NewJob, milliseconds
from .transaction import _commits_at_once, _is_a, _refuse_autocommit, _wrong_kind


class Sent(list[dict[str, Any]]):
    """The jobs and schedules, each key once."""

    def __init__(self) -> None:
        self.signals: list[tuple[str, str, Any]] = []
        """Each has the id of its job, its name, and its payload as JSON data."""

    def add(self, job: dict[str, Any], fleet: Fleet | None = None) -> str:
        definition = fleet.definitions.get(job["type"]) if fleet else None
        for other in self:
            if NewJob(other).id == NewJob(job).id:
                if not repeats.are_same(other, job, definition.free_headers if definition else ()):
                    raise AssertionError(f"two different jobs have the key '{job['key']}'")
                return "duplicate"
        self.append(job)
        return "queued"


Runner = Callable[[dict[str, Any], list[tuple[str, Any]], list[Upstream]], Upstream]
"""Runs a job with its signals and its upstream jobs, and returns how it has ended."""


@contextmanager
def collecting(fleet: Fleet, runner: Runner) -> Iterator[Sent]:
    """See `testing.recording`."""
    recorder, real = _Recorder(fleet, runner), (fleet.connection, fleet._transactions)
    fleet.connection = fleet._transactions = recorder
    try:
        yield recorder.sent
    finally:
        fleet.connection, fleet._transactions = real
        recorder.is_open = False


class _Recorder(Connection):
    """It refuses the same transactions as transaction.py, but allows any database, because tests often use SQLite."""

    def __init__(self, fleet: Fleet, runner: Runner) -> None:
        super().__init__(None, None)
        self.sent, self.is_open, self._fleet, self._runner = Sent(), True, fleet, runner
        self._ends: dict[str, Upstream] = {}
        self._running = threading.RLock()  # All handles of a job share one run, also those of `result_async`.

    def request(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        if (method, path) == ("POST", "/v1/jobs"):
            return {"jobs": [self._accept(job) for job in body["jobs"]]} if "jobs" in body else self._accept(body)
        parts = [unquote(part) for part in path.split("/")]
        job, action = "/".join(parts[3:5]), (method, *parts[:3], *parts[5:])
        if action == ("GET", "", "v1", "jobs"):
            return self._record(job, runs=bool(options.get("wait")))
        if action == ("POST", "", "v1", "jobs", "signals"):
            self.sent.signals.append((job, body["name"], body["payload"]))
        elif action == ("POST", "", "v1", "jobs", "reschedule"):
            self._reschedule(job, body)
        else:
            raise NotImplementedError(f"a recording takes only jobs and signals, not {method} {path}")
        return {}

    def _accept(self, job: dict[str, Any]) -> dict[str, Any]:
        if (status := self.sent.add(job, self._fleet)) != "duplicate" or "cron" in job:
            return {"status": status}
        return {"status": status, "job_state": self._record(NewJob(job).id, runs=False)["state"]}

    def _find(self, job: str) -> dict[str, Any] | None:
        return next((one for one in self.sent if NewJob(one).id == job and "cron" not in one), None)

    def _record(self, job: str, runs: bool) -> dict[str, Any]:
        if (document := self._find(job)) is None:
            if runs:
                raise TimeoutError(f"{job} was not sent in this recording, or its transaction was rolled back")
            raise FleetError(404, "not_found", f"{job} was not sent in this recording")
        if runs and job not in self._ends:
            with self._running:
                if self._run(job, ()).state == "scheduled":
                    raise TimeoutError(f"{job} would wait for ever: for a signal that was not sent, or for a job in its 'after'")
        if isinstance(end := self._ends.get(job), WithoutOutput):
            return {"state": end.state, "output_error": end.reason}
        if end:
            return {"state": end.state, "output": end.output, "errors": [end.error] if end.error else []}
        return {"state": "scheduled" if document.get("delay_ms") or document.get("after") else "queued"}

    def _run(self, job: str, downstream: tuple[str, ...]) -> Upstream:
        """Runs the job's upstream jobs, and then the job. The state is `scheduled` if it waits, and None if it is blocked."""
        if job in self._ends:
            return self._ends[job]
        if (document := self._find(job)) is None or job in downstream:
            return Upstream(job, "scheduled")
        links = [link if isinstance(link, dict) else {"job": link} for link in document.get("after", ())]
        ends = [(link, self._run(link["job"], (*downstream, job))) for link in links]
        needed = [end for link, end in ends if not link.get("always") and not link.get("on_failure")]
        watched = [end for link, end in ends if link.get("on_failure")]
        if any(end.state == "scheduled" for _, end in ends):
            return Upstream(job, "scheduled")
        if any(map(_is_failure, needed)):
            return Upstream(job, None if downstream else "scheduled")
        if any(end.state != "succeeded" for end in needed) or (watched and not any(map(_is_failure, watched))):
            result = Upstream(job, "cancelled", error={"code": "not-needed", "message": "nothing has failed before it"})
        else:
            signals = [(name, payload) for to, name, payload in self.sent.signals if to == job]
            result = self._runner(document, signals, [end for _, end in ends])
        if result.state != "scheduled":
            self._ends[job] = result
        return result

    def _reschedule(self, job: str, body: dict[str, Any]) -> None:
        document = self._find(job)
        if document is None or self._record(job, runs=False)["state"] != "scheduled":
            raise FleetError(409, "wrong_state", f"{job} cannot be moved: it was not sent with a delay, or it has run")
        delay = body["delay_ms"] if "delay_ms" in body else milliseconds(datetime.fromisoformat(body["at"]) - datetime.now(UTC))
        document["delay_ms"] = max(0, delay)

    def enqueue(self, job: NewJob[Any], transaction: Any) -> str:
        if _is_a(transaction, "sqlalchemy.orm", "Session", "scoped_session"):
            transaction = transaction.connection()
        if _is_a(transaction, "sqlalchemy", "Connection"):
            is_autocommit = getattr(transaction.connection.dbapi_connection, "autocommit", False) is True
            _refuse_autocommit(is_autocommit, "use another isolation level than AUTOCOMMIT")
            return self._add(job, partial(_on_sqlalchemy_rollback, transaction))
        if hasattr(transaction, "in_atomic_block"):
            _refuse_autocommit(transaction.get_autocommit(), "send inside `with transaction.atomic():`")
            return self._add(job, partial(_on_django_rollback, transaction))
        if _is_a(transaction, "psycopg", "Connection") or _is_a(transaction, "psycopg2.extensions", "connection"):
            _refuse_autocommit(_commits_at_once(transaction), "send inside `with connection.transaction():`")
            return self._add(job)
        raise _wrong_kind(transaction)

    async def enqueue_async(self, job: NewJob[Any], transaction: Any) -> str:
        if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncSession", "async_scoped_session"):
            transaction = await transaction.connection()
        if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncConnection"):
            return str(await transaction.run_sync(lambda connection: self.enqueue(job, connection)))
        if (is_asyncpg := _is_a(transaction, "asyncpg", "Connection")) or _is_a(transaction, "psycopg", "AsyncConnection"):
            is_autocommit = not transaction.is_in_transaction() if is_asyncpg else _commits_at_once(transaction)
            _refuse_autocommit(is_autocommit, "send inside `async with connection.transaction():`")
            return self._add(job)
        raise _wrong_kind(transaction)

    def _add(self, job: NewJob[Any], on_rollback: Callable[[Callable[[], None]], None] | None = None) -> str:
        """Answers as `gaia.enqueue` does. A repeat has added nothing, so its rollback removes nothing."""
        is_new = self.sent.add(job.document) == "queued"

        def remove() -> None:
            if is_new and self.is_open:
                self.sent[:] = [other for other in self.sent if other is not job.document]
                self._ends.pop(job.id, None)

        if on_rollback:
            on_rollback(remove)
        return "scheduled" if is_new else "duplicate"


def _is_failure(end: Upstream) -> bool:
    return end.state != "succeeded" and (end.error or {}).get("code") != "not-needed"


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
