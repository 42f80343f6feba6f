"""Sends single requests to a `gaia web` of a test's own, and stands between it and its neighbours."""

import contextlib
import itertools
import json
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import urllib3

from rig import PATIENCE, Rig, free_port

JWT_SECRET = "a-secret-that-signs-the-tokens-of-tests"


class Answer(NamedTuple):
    status: int
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


def request_id(seconds_ago: float = 0) -> str:
    return str(uuid.UUID(int=int((time.time() - seconds_ago) * 1000) << 80 | 7 << 76 | uuid.uuid4().int >> 52))


class Client(NamedTuple):
    url: str
    token: str

    @classmethod
    def of_new_web(cls, rig: Rig, **settings: str) -> "Client":
        """The client has all grants."""
        # On a fast machine, a test that tries every route would exceed the default rate of a user.
        users = {"GAIA_JWT_SECRET": JWT_SECRET, "GAIA_JWT_USER_RATE": "0"}
        rig.servers.web(rig.processes, port := free_port(), 600_000, **users | settings)
        return cls(f"http://127.0.0.1:{port}", "").having(rig, "*")

    def having(self, rig: Rig, *grants: str) -> "Client":
        token = rig.gaia("token", "add", uuid.uuid4().hex, *(f"--grant={grant}" for grant in grants))
        return Client(self.url, token.strip())

    def send(self, method: str, path: str, body: object = None, id: str | None = None) -> Answer:
        headers = {"Authorization": f"Bearer {self.token}"} | ({"Idempotency-Key": id} if id else {})
        response = urllib3.request(method, self.url + path, json=body, headers=headers, timeout=PATIENCE, retries=False)
        return Answer(response.status, response.data.decode())

    def ok(self, method: str, path: str, body: object = None) -> Any:
        answer = self.send(method, path, body)
        assert answer.status < 300, (method, path, answer)
        return answer.json if answer.text else None

    def routes(self) -> list[tuple[str, str, dict[str, Any]]]:
        """The method, the path and the description of all that the server offers."""
        paths = self.ok("GET", "/openapi.json")["paths"]
        return [(method.upper(), path, about) for path, methods in paths.items() for method, about in methods.items()]

    @contextlib.contextmanager
    def events(self, topic: str) -> Iterator[Iterator[Any]]:
        headers = {"Authorization": f"Bearer {self.token}"}
        with urllib3.request(
            "GET", f"{self.url}/v1/events?topic={topic}", headers=headers, timeout=PATIENCE, preload_content=False
        ) as stream:
            end = time.monotonic() + PATIENCE
            chunks = itertools.takewhile(lambda _: time.monotonic() < end, stream.stream(None))
            lines = (line for chunk in chunks for line in chunk.splitlines())
            messages = (json.loads(line[5:]) for line in lines if line.startswith(b"data:"))
            next(message for message in messages if message["type"] == "subscribed")
            yield (message for message in messages if message["type"] == "event")


class Worker:
    """A pull worker that a test moves by hand. `type` can also be a subsystem."""

    def __init__(self, client: Client, type: str) -> None:
        offer = {"types": [{"name": type}]} if "." in type else {"subsystems": [type]}
        me = client.ok("POST", "/v1/workers", {"name": uuid.uuid4().hex, "host": "h", "slots": 9} | offer)
        self.client, self.path, self.epoch = client, f"/v1/workers/{me['worker']}/", me["epoch"]

    def claim(self) -> Any:
        return self.client.ok(
            "POST", self.path + f"claim?wait={PATIENCE // 2}", {"epoch": self.epoch, "request": uuid.uuid4().hex}
        )["jobs"][0]

    def ask(self, verb: str, job: Any, /, **members: object) -> Answer:
        return self.client.send(
            "POST", self.path + verb, {"epoch": self.epoch, "id": job["id"], "token": job["token"], **members}
        )

    def report(self, verb: str, job: Any, **members: object) -> None:
        self.client.ok(
            "POST", self.path + verb, {"epoch": self.epoch, "jobs": [{"id": job["id"], "token": job["token"], **members}]}
        )


class DatabaseProxy:
    """Passes on what PostgreSQL answers. After a transaction with one of `texts`, it closes the connection if `cuts` says so."""

    def __init__(self, url: str) -> None:
        self.texts: list[str] = []
        self.cuts: Callable[[], bool] = lambda: False
        self._listener, parts = socket.create_server(("127.0.0.1", 0)), urlsplit(url)
        own = f"{parts.username}:{parts.password}@127.0.0.1:{self._listener.getsockname()[1]}"
        self.url, self._server = parts._replace(netloc=own, query="sslmode=disable").geturl(), (parts.hostname, parts.port)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            client, server = self._listener.accept()[0], socket.socket()
            server.connect(self._server)
            has_text = threading.Event()
            for ends in (client, server), (server, client):
                ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._copy, args=(*ends, has_text), daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, has_text: threading.Event) -> None:
        with source, contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if any(text.encode() in data for text in self.texts):
                    has_text.set()
                # The message ReadyForQuery, outside a transaction.
                if has_text.is_set() and data.endswith(b"Z\0\0\0\x05I"):
                    has_text.clear()
                    if self.cuts():
                        break
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def http_proxy(url: str, own_answer: Callable[[str, Answer], Answer | None]) -> Iterator[str]:
    """Passes each request on. `own_answer` gets its path and its answer, and can replace that with one of the proxy."""

    class Handler(BaseHTTPRequestHandler):
        def relay(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            real = urllib3.request(self.command, url + self.path, body=body, headers=dict(self.headers), timeout=PATIENCE)
            own = own_answer(self.path, Answer(real.status, real.data.decode()))
            self.send_response(own.status if own else real.status)
            for name in ["Content-Type"] if own else ["Content-Type", "X-Gaia-Fleet"]:
                self.send_header(name, real.headers.get(name, ""))
            self.end_headers()
            self.wfile.write(own.text.encode() if own else real.data)

        do_GET = do_POST = do_PUT = do_DELETE = relay

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
