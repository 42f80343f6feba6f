"""Enqueues a job in the caller's database transaction. A refusal is an error of the database, and aborts the transaction."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from . import traces
from .connection import to_json
from .options import NewJob

_TEN_YEARS_MS = 3650 * 86_400_000
# The numbers that the HTTP API accepts. SQL accepts more, and would also read a number from a string.
_RANGES = {
    "priority": (-100, 100),
    "max_attempts": (1, 1000),
    "delay_ms": (0, _TEN_YEARS_MS),
    "deadline_ms": (1, _TEN_YEARS_MS),
    "expires_in_ms": (1, _TEN_YEARS_MS),
    "debounce_ms": (1, 86_400_000),
    "debounce_max_ms": (1, 86_400_000),
}
_OTHER_DATABASE = "the transaction is not in the fleet's database; connect to that one, or send without `transaction`"


def enqueue(job: NewJob[Any], transaction: Any) -> object:
    """Returns the answer of `gaia.enqueue`: `scheduled` or `duplicate`."""
    if _is_a(transaction, "sqlalchemy.orm", "Session", "scoped_session"):
        transaction = transaction.connection()
    if _is_a(transaction, "sqlalchemy", "Connection"):
        from sqlalchemy import text

        if transaction.dialect.name != "postgresql":
            raise ValueError(_OTHER_DATABASE)
        _refuse_autocommit(transaction.connection.dbapi_connection.autocommit, "use another isolation level than AUTOCOMMIT")
        with _explaining_errors():
            return transaction.execute(text(_statement(":job")), {"job": _parameter(job)}).scalar()
    if hasattr(transaction, "in_atomic_block"):  # A connection of Django, or its proxy.
        if transaction.vendor != "postgresql":
            raise ValueError(_OTHER_DATABASE)
        _refuse_autocommit(transaction.get_autocommit(), "send inside `with transaction.atomic():`")
    elif _is_a(transaction, "psycopg", "Connection") or _is_a(transaction, "psycopg2.extensions", "connection"):
        _refuse_autocommit(_commits_at_once(transaction), "send inside `with connection.transaction():`")
    else:
        raise _wrong_kind(transaction)
    with _explaining_errors(), transaction.cursor() as cursor:
        cursor.execute(_statement("%s"), [_parameter(job)])
        return _only_value(cursor.fetchone())


async def enqueue_async(job: NewJob[Any], transaction: Any) -> object:
    if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncSession", "async_scoped_session"):
        transaction = await transaction.connection()
    if _is_a(transaction, "sqlalchemy.ext.asyncio", "AsyncConnection"):
        return await transaction.run_sync(lambda connection: enqueue(job, connection))
    if _is_a(transaction, "asyncpg", "Connection"):
        _refuse_autocommit(not transaction.is_in_transaction(), "send inside `async with connection.transaction():`")
        with _explaining_errors():
            return await transaction.fetchval(_statement("$1"), _parameter(job))
    if _is_a(transaction, "psycopg", "AsyncConnection"):
        _refuse_autocommit(_commits_at_once(transaction), "send inside `async with connection.transaction():`")
        with _explaining_errors():
            cursor = await transaction.execute(_statement("%s"), [_parameter(job)])
            return _only_value(await cursor.fetchone())
    raise _wrong_kind(transaction)


def _only_value(row: object) -> object:
    """The application chooses the type of its rows."""
    if isinstance(row, Mapping):
        return next(iter(row.values()))
    return row[0] if isinstance(row, Sequence) and not isinstance(row, str) else row


def _is_a(value: object, module: str, *classes: str) -> bool:
    """Imports nothing. If the application has not imported the module, it has no object of these classes."""
    return module in sys.modules and any(isinstance(value, getattr(sys.modules[module], name, ())) for name in classes)


def _commits_at_once(connection: Any) -> bool:
    return bool(connection.autocommit and connection.info.transaction_status == 0)  # PQTRANS_IDLE


def _refuse_autocommit(is_autocommit: bool, advice: str) -> None:
    if is_autocommit:
        raise ValueError(f"the connection is not in a transaction, so a rollback would not remove the job; {advice}")


def _wrong_kind(transaction: object) -> TypeError:
    return TypeError(
        f"this method cannot use a {type(transaction).__module__}.{type(transaction).__qualname__} as its transaction. "
        "Pass `send` a connection of psycopg or Django, or a Session or Connection of SQLAlchemy. "
        "Pass `send_async` a connection of asyncpg, an AsyncConnection of psycopg or SQLAlchemy, or an AsyncSession. "
        "If you have an engine or a pool, pass the connection on which you write your own rows"
    )


@contextmanager
def _explaining_errors() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        cause = error.__cause__ or error  # Django and SQLAlchemy wrap the error of the driver.
        if getattr(cause, "sqlstate", getattr(cause, "pgcode", None)) == "3F000":  # There is no schema `gaia`.
            raise ValueError(_OTHER_DATABASE) from error
        raise


def _statement(placeholder: str) -> str:
    return f"select gaia.enqueue_json({placeholder})"


def _parameter(job: NewJob[Any]) -> str:
    """The whole job is one text. So neither the driver nor the application's codecs convert its values."""
    for name, value in job.document.items():
        if name in _RANGES:
            least, most = _RANGES[name]
            if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
                raise ValueError(f"'{name}' must be a whole number from {least} to {most}")
        elif name not in ("payload", "after", "headers") and not isinstance(value, str):
            raise ValueError(f"'{name}' must be a string")
    return to_json(job.document | {"traceparent": traces.traceparent()}).decode()
