"""What a Fleet shares with its job types and handles."""

from collections.abc import Sequence
from typing import Any

from . import traces, transaction
from .connection import Connection
from .definitions import Definition
from .hooks import Hooks


class Client:
    def __init__(self, connection: Connection, hooks: Sequence[Hooks]) -> None:
        self.hooks = list(hooks)
        if not all(isinstance(hook, Hooks) for hook in self.hooks):
            raise TypeError("'hooks' must be a list of instances of Hooks, such as [MyHooks()]")
        self.connection = connection
        self.definitions: dict[str, Definition] = {}
        self._transactions: Any = transaction  # `testing.recording` replaces this module, and the connection.

    def _post(self, body: dict[str, Any]) -> Any:
        return self.connection.request("POST", "/v1/jobs", body, traceparent=traces.traceparent())
