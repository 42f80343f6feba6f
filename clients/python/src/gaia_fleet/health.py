"""Answers the health checks of a service manager."""

from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

from .system import start_thread


class _Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


def serve(port: int, problem: Callable[[], str | None]) -> None:
    """`GET /health` gets 200, or 503 with the problem."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 5

        def do_GET(self) -> None:
            if self.path.partition("?")[0] != "/health":
                status, text = 404, "ask for /health"
            else:
                status, text = (503, found) if (found := problem()) else (200, "ready")
            self.send_response(status)
            self.send_header("Content-Type", "text/plain")
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())

        def log_message(self, format: str, *arguments: Any) -> None:
            """A line for each check would hide all others."""

    try:
        start_thread(_Server(("", port), Handler).serve_forever)
    except OSError as error:
        raise ValueError(f"cannot listen on port {port} ({error.strerror}); choose another --health-port") from error
