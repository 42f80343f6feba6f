"""Requests to `gaia web`, which are repeated until they are answered."""

import json
import logging
import os
import random
import re
import shutil
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from decimal import Decimal
from typing import Any, BinaryIO, TypeVar

import urllib3

from .errors import FleetError

T = TypeVar("T")
log = logging.getLogger("gaia_fleet")
_TEXT_OR_LARGE_FLOAT = re.compile(r'"(?:[^"\\]++|\\.)*+"|([0-9](?:\.[0-9]+)?e\+[0-9]+)')
_encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False, ensure_ascii=False)
_NO_RETRY = urllib3.Retry(False)


def to_json(value: object) -> bytes:
    """The fleet's limits count bytes, so text is not escaped. Half a surrogate pair must be, because UTF-8 cannot hold it."""
    text = _encoder.encode(value)
    if "e+" in text:  # PostgreSQL's jsonb would turn the float 1e+22 into an int, but keeps a decimal point.
        text = _TEXT_OR_LARGE_FLOAT.sub(lambda found: f"{Decimal(found[1]):.1f}" if found[1] else found[0], text)
    return text.encode(errors="backslashreplace")


class OwnThread(threading.Thread):
    """A thread that this package has started, and not a handler."""


def in_thread(call: Callable[[], T]) -> Future[T]:
    """A socket cannot be interrupted, so another thread waits for the server. In a pool, long waits would hold up the others."""
    answer: Future[T] = Future()
    answer.set_running_or_notify_cancel()

    def run() -> None:
        try:
            answer.set_result(call())
        except BaseException as error:
            answer.set_exception(error)

    OwnThread(target=copy_context().run, args=[run], daemon=True).start()
    return answer


class Connection:
    """A pool of HTTP connections. Any thread can use it."""

    def __init__(self, url: str | None, token: str | None, retry_seconds: float = 30) -> None:
        self.url = (url or os.environ.get("GAIA_URL", "")).rstrip("/")
        self.token = token or os.environ.get("GAIA_TOKEN", "")
        self.retry_seconds = retry_seconds
        self._process = 0  # The one that has made the pool.
        self._clock_offset = 0.0  # How far the fleet's clock is ahead of ours, in seconds.

    def _open(self) -> None:
        if not self.url or not self.token:
            raise ValueError("set GAIA_URL and GAIA_TOKEN, or pass url and token to Fleet")
        try:
            url = urllib3.util.parse_url(self.url)
        except ValueError:
            url = urllib3.util.Url()
        if url.scheme not in ("http", "https") or not url.host:
            raise ValueError("GAIA_URL, or the url of Fleet, must be an HTTP address such as http://127.0.0.1:8080")
        self._pool, self._prefix = urllib3.connection_from_url(self.url, maxsize=128), url.path or ""
        self._process = os.getpid()

    def request(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        wait: int = 0,
        timeout: float = 10,
        traceparent: str | None = None,
        retry_while: Callable[[], bool] | None = None,
    ) -> Any:
        """Returns the JSON of the answer. The server can hold the request for `wait` seconds, and then has `timeout` more."""
        if self._process != os.getpid():  # After a fork, two processes would read each other's answers.
            self._open()
        url = self._prefix + path + (f"?wait={wait}" if wait else "")
        data = None if body is None else to_json(body)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        if traceparent:
            headers["traceparent"] = traceparent
        # The epoch and the tokens of a worker make its other requests safe to repeat.
        if method == "GET" or (path.startswith("/v1/workers") and not path.endswith("/spend")):
            return self._repeat(method, url, data, headers, wait + timeout, retry_while)
        sent_at = time.time()
        try:
            return self._repeat(
                method, url, data, headers | _request_id(sent_at + self._clock_offset), wait + timeout, retry_while
            )
        except FleetError as error:
            if error.code != "late_request":
                raise
        # If our clock is wrong, the request may only have seemed late.
        return self._repeat(method, url, data, headers | _request_id(sent_at + self._clock_offset), wait + timeout, retry_while)

    def transfer(self, path: str, *, source: BinaryIO | None = None, target: BinaryIO | None = None) -> Any:
        """Puts the bytes of `source`, or gets bytes into `target`. Each repeat starts from the beginning of the file."""
        if self._process != os.getpid():
            self._open()
        headers = {"Authorization": f"Bearer {self.token}"}
        if source:
            headers["Content-Length"] = str(source.seek(0, os.SEEK_END))
        return self._repeat("PUT" if source else "GET", self._prefix + path, source, headers, 120, None, target)

    def _repeat(
        self,
        method: str,
        url: str,
        data: bytes | BinaryIO | None,
        headers: dict[str, str],
        timeout: float,
        retry_while: Callable[[], bool] | None,
        target: BinaryIO | None = None,
    ) -> Any:
        started, backoff = time.monotonic(), 0.05
        while True:
            pause = backoff * random.uniform(0.5, 1)
            try:
                if not isinstance(data, bytes | None):
                    data.seek(0)
                response = self._pool.urlopen(
                    method, url, data, headers, _NO_RETRY, redirect=False, timeout=timeout, preload_content=target is None
                )
                if target and response.status == 200 and "X-Gaia-Fleet" in response.headers:
                    with response:
                        target.truncate(target.seek(0))
                        return shutil.copyfileobj(response, target)
                # A 429 is about our token, also if a proxy sends it.
                seconds = response.headers.get("Retry-After", "")
                if seconds.isdecimal() and (response.status == 429 or "X-Gaia-Fleet" in response.headers):
                    pause = max(pause, min(int(seconds), 60))
                answer = _answer_of_fleet(response)
            except (urllib3.exceptions.HTTPError, ValueError) as cause:
                error = FleetError(0, "no_answer", f"{self.url} did not answer: {cause}")
            else:
                if response.status < 300:
                    return answer
                error = FleetError(response.status, answer["code"], answer["detail"], answer.get("grant"))
                if error.code == "late_request":
                    self._clock_offset = int(response.headers["X-Gaia-Fleet"]) / 1000 - time.time()
                if (response.status < 500 and response.status not in (408, 429)) or error.code == "job_held_up":
                    raise error
            if not (retry_while() if retry_while else time.monotonic() + pause < started + self.retry_seconds):
                raise error
            log.warning("repeating %s %s: %s", method, url, error)
            time.sleep(pause)
            backoff = min(backoff * 2, 1)


def _request_id(sent_at: float) -> dict[str, str]:
    """The header of all copies of a request: a UUID of version 7 (RFC 9562), which begins with the time in milliseconds."""
    random_part = uuid.uuid4().int & ((1 << 76) - 1)
    return {"Idempotency-Key": str(uuid.UUID(int=int(sent_at * 1000) << 80 | 7 << 76 | random_part))}


def _answer_of_fleet(response: urllib3.BaseHTTPResponse) -> Any:
    """Raises ValueError if a proxy has answered. That says nothing about the request, whatever the status is."""
    if not response.headers.get("X-Gaia-Fleet", "").isdecimal():
        raise ValueError(f"the status {response.status} is from a proxy, because it lacks the header X-Gaia-Fleet")
    answer = json.loads(response.data, parse_int=_integer)
    if response.status >= 300 and not (isinstance(answer, dict) and {"code", "detail"} <= answer.keys()):
        raise ValueError(f"a proxy has replaced the text of the status {response.status}")
    return answer


def _integer(digits: str) -> int | Decimal:
    """Python refuses an int of more than 4,300 digits. One such payload must not spoil the answer to a claim."""
    try:
        return int(digits)
    except ValueError:
        return Decimal(digits)
