"""Keeps the worker's own log working, whatever the application does with `logging`."""

import logging
import sys
import traceback
from typing import Any

from .attempt import JobLog
from .connection import log

_job_log = JobLog()


class _Sturdy(logging.Logger):
    """By default, `dictConfig` disables all loggers that exist. A handler can call it just before its own error is logged.

    The application's filters and record factory can raise errors, for example outside of a request. That must not end a thread.
    """

    disabled: Any = property(lambda _: False, lambda _, value: None)

    def makeRecord(self, *arguments: Any, **options: Any) -> logging.LogRecord:
        try:
            return super().makeRecord(*arguments, **options)
        except Exception:
            return logging.LogRecord(*arguments[:7])

    def handle(self, record: logging.LogRecord) -> None:
        try:
            super().handle(record)
        except Exception:
            print(f"gaia-fleet: cannot log {record.msg!r} with {record.args}\n{traceback.format_exc()}", file=sys.stderr)


def log_to_standard_error() -> None:
    """Does nothing to handlers that the application has configured."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    log.__class__ = _Sturdy


def restore_logging() -> None:
    """The application can configure logging at any time, which also removes the handlers of the root logger."""
    if _job_log not in logging.root.handlers:
        log_to_standard_error()
        logging.root.addHandler(_job_log)
