"""The web site of the samples of files: downloads that can break off, and pages behind a sign-in."""

import contextlib
import fcntl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# The samples have hashes of their URLs, so the port is always the same. `free_port` and the kernel choose higher ones.
PORT = 9731
URL = f"http://127.0.0.1:{PORT}"
COOKIE = "session=cookie-of-the-sample"
SIGN_IN = "<script>localStorage.course = 'algebra'; sessionStorage.lesson = 'seven'</script>Welcome"
ACCOUNT = "<body><script>document.write(`USER ${localStorage.course} ${sessionStorage.lesson}`)</script>"


def content(size: int) -> bytes:
    """It compresses well, and its period divides no size of a part."""
    return (bytes(range(251)) * (size // 251 + 1))[:size]


class Site(ThreadingHTTPServer):
    """Serves `/NAME/SIZE`. If it is failing, it sends three quarters, and then closes if NAME is `broken`, or else waits."""

    def __init__(self, is_failing: bool) -> None:
        super().__init__(("127.0.0.1", PORT), Handler)
        self.is_failing = is_failing
        #: The path of each request for a file, and the first byte that it asks for.
        self.requests: list[tuple[str, int]] = []


class Handler(BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        with contextlib.suppress(ConnectionError):
            match self.path.split("/")[1:]:
                case ["sign-in"]:
                    self.send_page(SIGN_IN, {"Set-Cookie": f"{COOKIE}; HttpOnly"})
                case ["account"]:
                    self.send_page(ACCOUNT.replace("USER", "Ada" if self.headers["Cookie"] == COOKIE else "Nobody"), {})
                case [name, size]:
                    self.send_file(name, int(size))
                case _:
                    self.send_error(404)

    def send_head(self, status: int, length: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(length)}).items():
            self.send_header(name, value)
        self.end_headers()

    def send_page(self, html: str, headers: dict[str, str]) -> None:
        self.send_head(200, len(html), headers | {"Content-Type": "text/html"})
        self.wfile.write(html.encode())

    def send_file(self, name: str, size: int) -> None:
        first = int(self.headers.get("Range", "0").removeprefix("bytes=").rstrip("-"))
        self.server.requests.append((self.path, first))
        if first and self.server.is_failing:
            self.send_error(503)
            return
        part = {"Content-Range": f"bytes {first}-{size - 1}/{size}"} if first else {}
        self.send_head(206 if first else 200, size - first, part | {"ETag": '"1"'})
        self.wfile.write(content(size)[first : size * 3 // 4 if self.server.is_failing else size])
        if self.server.is_failing and name != "broken":
            self.rfile.read(1)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def running_site(is_failing: bool = False) -> Iterator[Site]:
    """Waits while another test has the port."""
    with open(f"/tmp/gaia-test-port-{PORT}.lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with Site(is_failing) as site:
            threading.Thread(target=site.serve_forever, daemon=True).start()
            try:
                yield site
            finally:
                site.shutdown()
