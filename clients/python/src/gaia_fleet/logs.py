"""Keeps the worker's own log working, whatever the application does with `logging`."""

import json
import logging
import re
import sys
import traceback
from typing import Any

from .attempt import JobLog
from .connection import log

_job_log = JobLog()
# Control characters, separators of lines, and what makes text appear in another order.
_UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def printable(text: str) -> str:
    """The text on one line, with the escapes of JSON. Text from a job must not change a terminal, or forge a line of the log."""
    return _UNSAFE.sub(lambda match: json.dumps(match[0], ensure_ascii=True)[1:-1].replace("\x7f", "\\u007f"), text)


class _Printable(logging.Formatter):
    """Only the first line of an entry begins at the margin. A traceback keeps its lines, which are indented."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        return printable(super().formatMessage(record))

    def format(self, record: logging.LogRecord) -> str:
        return "\n    ".join(map(printable, super().format(record).split("\n")))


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
    handler = logging.StreamHandler()
    handler.setFormatter(_Printable("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    log.__class__ = _Sturdy


def restore_logging() -> None:
    """The application can configure logging at any time, which also removes the handlers of the root logger."""
    if _job_log not in logging.root.handlers:
        log_to_standard_error()
        logging.root.addHandler(_job_log)
