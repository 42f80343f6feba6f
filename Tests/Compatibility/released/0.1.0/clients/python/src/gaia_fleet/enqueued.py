"""Keeps a failover of the database from losing the children of an attempt that goes on. `EnqueuedJobs` does the same in Swift.

Each request that relies on the children names the server that has stored them. If the server is another one now, they are
enqueued again. If that fails, the fleet does not accept the attempt's success.
"""

import threading
from collections.abc import Callable
from typing import Any

from .connection import to_json
from .errors import FleetError

BYTES_MAX = 8 << 20  # How much of its requests an attempt keeps in memory.
Send = Callable[[dict[str, Any]], Any]


class EnqueuedJobs:
    def __init__(self, enqueue: Send) -> None:
        self._enqueue = enqueue
        self._lock = threading.RLock()  # One request to enqueue at a time, so that they can be repeated in order.
        self._requests: list[dict[str, Any]] = []
        self._bytes = 0
        self.server: dict[str, str] = {}
        """The member `enqueued_on`. It is missing until the attempt has enqueued a job."""

    def add(self, request: dict[str, Any]) -> None:
        with self._lock:
            self.server = _server(self.rely(self._enqueue, request))
            self._bytes += len(to_json(request))
            if self._bytes > BYTES_MAX:
                self._requests.clear()
            else:
                self._requests.append(request)

    def confirm(self) -> None:
        """Enqueues the jobs again if the server is another one now. Call it before the outcome is sent."""
        self.rely(self._enqueue, {"jobs": []})

    def rely(self, send: Send, request: dict[str, Any]) -> Any:
        """Sends a request that must not count if the jobs are lost."""
        while True:
            known = self.server
            try:
                return send(request | known)
            except FleetError as error:
                if error.code != "enqueue_again":
                    raise
                with self._lock:
                    if self._bytes > BYTES_MAX:  # The requests are forgotten, so they cannot be repeated.
                        raise
                    if self.server == known:
                        self._enqueue_again()

    def _enqueue_again(self) -> None:
        server: dict[str, str] = {}
        try:
            for request in self._requests:
                server = _server(self._enqueue(request | server))
        except FleetError as error:
            if error.code != "enqueue_again":  # After a second failover, the caller begins again.
                raise
        else:
            self.server = server


def _server(answer: Any) -> dict[str, str]:
    return {"enqueued_on": answer["enqueued_on"]}
