"""Enqueues a job in the caller's database transaction."""

import json
from datetime import timedelta
from typing import Any, Protocol

from .options import NewJob


class Transaction(Protocol):
    """A psycopg connection, or `django.db.connection`. It must be connected to the fleet's database."""

    def cursor(self) -> Any: ...


def enqueue(job: NewJob, transaction: Transaction) -> None:
    """A refusal is an error of the database, and aborts the transaction."""
    # Only values come from the caller. `options.members` has checked the names.
    arguments: list[str] = []
    values: list[object] = []
    for name, value in job.document.items():
        if name in ("payload", "after"):
            arguments.append(f"{name} => %s::jsonb")
            values.append(json.dumps(value))
        elif name == "expires_in_ms":
            arguments.append("expires_at => clock_timestamp() + %s")
            values.append(timedelta(milliseconds=value))
        else:
            arguments.append(f"{'group_name' if name == 'group' else name.removesuffix('_ms')} => %s")
            values.append(timedelta(milliseconds=value) if name.endswith("_ms") else value)
    function = "gaia.enqueue_after" if "after" in job.document else "gaia.enqueue"
    with transaction.cursor() as cursor:
        cursor.execute(f"select {function}({', '.join(arguments)})", values)
