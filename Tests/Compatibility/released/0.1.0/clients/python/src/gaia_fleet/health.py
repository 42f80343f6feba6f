"""Answers the health checks of a service manager. One thread serves all clients, and waits for none of them."""

import re
import selectors
import socket
import time
from argparse import ArgumentTypeError
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus

from .connection import log
from .system import start_thread

CLIENTS_MAX = 64  # A further client replaces the oldest.
REQUEST_BYTES_MAX = 8192
Problem = Callable[[], str | None]


def address(text: str) -> tuple[str, int]:
    """A port alone accepts connections from this machine only."""
    match = re.fullmatch(r"(?:(?:\[([\w:.%]+)\]|([\w.-]+)):)?(\d{1,5})", text, re.ASCII)
    if not match or not 1 <= int(match[3]) <= 65535:
        raise ArgumentTypeError("give a port such as 8081, or host and port such as 0.0.0.0:8081 or [::]:8081")
    return match[1] or match[2] or "127.0.0.1", int(match[3])


def serve(address: tuple[str, int], problem: Problem) -> None:
    """`GET /livez` gets 200. `GET /readyz` gets 200, or 503 with the problem."""
    host, port = address
    try:
        listener = socket.create_server(
            address, family=socket.AF_INET6 if ":" in host else socket.AF_INET, dualstack_ipv6=host == "::"
        )
    except OSError as error:
        raise ValueError(f"cannot listen on port {port} of {host} ({error.strerror}); choose another --health-listen") from error
    listener.setblocking(False)
    start_thread(_Server(listener, problem).run)


class _Server:
    def __init__(self, listener: socket.socket, problem: Problem) -> None:
        self.listener, self.problem = listener, problem
        self.requests: dict[socket.socket, bytes] = {}  # What each client has sent so far, the oldest client first.
        self.selector = selectors.DefaultSelector()
        self.selector.register(listener, selectors.EVENT_READ)

    def run(self) -> None:
        while True:
            ready = {key.fileobj for key, _ in self.selector.select()}
            for client in [client for client in self.requests if client in ready]:
                if not self.read(client):
                    self.close(client)
            if self.listener in ready:
                self.accept()

    def accept(self) -> None:
        if len(self.requests) >= CLIENTS_MAX:
            self.close(next(iter(self.requests)))
        try:
            client, _ = self.listener.accept()
        except (BlockingIOError, ConnectionError):  # The client has gone.
            return
        except OSError as error:
            log.warning("cannot accept a health check: %s", error)
            return time.sleep(1)
        client.setblocking(False)
        self.requests[client] = b""
        self.selector.register(client, selectors.EVENT_READ)

    def read(self, client: socket.socket) -> bool:
        """Answers if the request is whole. Returns whether more of it must come."""
        with suppress(OSError):  # The client has gone.
            request = self.requests[client] = self.requests[client] + (data := client.recv(REQUEST_BYTES_MAX))
            if not re.search(rb"\n\r?\n", request):
                return bool(data) and len(request) < REQUEST_BYTES_MAX
            if re.match(rb"GET /livez[ ?]", request):
                status, text = HTTPStatus.OK, "alive"
            elif re.match(rb"GET /readyz[ ?]", request):
                status, text = (HTTPStatus.SERVICE_UNAVAILABLE, found) if (found := self.problem()) else (HTTPStatus.OK, "ready")
            else:
                status, text = HTTPStatus.NOT_FOUND, "ask for GET /livez or GET /readyz"
            client.send(f"HTTP/1.0 {status.value} {status.phrase}\r\nContent-Type: text/plain\r\n\r\n{text}\n".encode())
        return False

    def close(self, client: socket.socket) -> None:
        del self.requests[client]
        self.selector.unregister(client)
        client.close()
