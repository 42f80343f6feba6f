"""The server that the jobs of a sample call: it computes embeddings, and notes all other requests."""

import contextlib
import json
import threading
from collections.abc import Iterator
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple


class Request(NamedTuple):
    path: str
    headers: Message
    body: bytes


class Neighbour(NamedTuple):
    url: str
    requests: list[Request]


@contextlib.contextmanager
def running_neighbour() -> Iterator[Neighbour]:
    requests: list[Request] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body, answer = self.rfile.read(int(self.headers["Content-Length"])), b"{}"
            if self.path == "/embeddings":
                vectors = [[1, "football" in text, "chess" in text, 0] for text in json.loads(body)["input"]]
                data = [{"index": index, "embedding": list(map(float, vector))} for index, vector in enumerate(vectors)]
                answer = json.dumps({"data": data}).encode()
            else:
                requests.append(Request(self.path, self.headers, body))
            self.send_response(200)
            self.send_header("Content-Length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer)

        def log_message(self, format: str, *args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield Neighbour(f"http://127.0.0.1:{server.server_port}", requests)
        finally:
            server.shutdown()
