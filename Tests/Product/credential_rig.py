"""A worker with credentials of each kind, and a site that records its requests and returns whatever a test asks for."""

import base64
import contextlib
import dataclasses
import http.server
import json
import secrets
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from gaia_fleet import Fleet
from rig import Processes, Servers, free_port, is_listening, private_servers, until

TOKEN = "tok-3f9a1c7e5b2d4086-a1b2c3d4e5f60789"
PASSWORD = 'c0rrect "horse" & bättery+%41'
CLIENT_SECRET = "client+secret %&:/x"
WEBHOOK_SECRET = "whsec_" + base64.b64encode(b"a key with thirty-two characters").decode()


@dataclasses.dataclass
class Request:
    method: str
    host: str
    path: str
    headers: dict[str, str]
    body: bytes


@dataclasses.dataclass
class Response:
    body: str | bytes = ""
    status: int = 200
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    #: The announced length, if the connection is cut before the end.
    length: int | None = None
    #: Keeps the connection open after the body, until it is set.
    hold: threading.Event | None = None


class Site(http.server.ThreadingHTTPServer):
    """One server with two origins. Credentials are bound to `bound`, and not to `other`."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.bound, self.other = f"http://127.0.0.1:{self.server_port}", f"http://localhost:{self.server_port}"
        self.requests: list[Request] = []
        self.respond: Callable[[Request], Response] = lambda _: Response()

    def serve(self, respond: Callable[[Request], Response] | str | bytes) -> None:
        self.requests = []
        self.respond = respond if callable(respond) else lambda _: Response(respond)


class Handler(http.server.BaseHTTPRequestHandler):
    server: Site

    def answer(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.command, f"http://{headers['host']}", self.path, headers, body)
        if self.path == "/favicon.ico":
            return self.send_error(404)
        self.server.requests.append(request)
        response = self.server.respond(request)
        body = response.body.encode() if isinstance(response.body, str) else response.body
        self.send_response(response.status)
        defaults = {"Content-Type": "text/html; charset=utf-8", "Content-Length": str(response.length or len(body))}
        for name, value in (defaults | response.headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)
        if response.hold:
            response.hold.wait()
        return None

    do_GET = do_POST = do_PUT = do_PATCH = answer

    def log_message(self, *_: Any) -> None:
        pass


class CredentialRig:
    def __init__(self, servers: Servers, site: Site, processes: Processes, folder: Path) -> None:
        self.servers, self.site, self.processes, self.folder = servers, site, processes, folder
        self.fleet = Fleet(servers.url, servers.gaia("token", "add", "admin", "--role", "admin").strip())
        self.django = f"http://127.0.0.1:{(port := free_port())}"
        script = str(Path(__file__).with_name("oauth_site.py"))
        django = processes.start([sys.executable, script, str(port), PASSWORD, CLIENT_SECRET], servers.plain)
        (folder / "data").mkdir()
        for name, secret in {"token": TOKEN, "password": PASSWORD, "client": CLIENT_SECRET, "hook": WEBHOOK_SECRET}.items():
            (folder / name).write_text(secret + "\n")
        self.worker = processes.start([servers.program, "worker"], servers.environment | self.settings())
        until(lambda: is_listening(port) or django.poll() is not None)
        assert django.poll() is None, processes.log(django)

    def settings(self) -> dict[str, str]:
        bound, django = self.site.bound, self.django
        token, password, client = ({"file": str(self.folder / name)} for name in ("token", "password", "client"))
        oauth = {"kind": "oauth2", "client": "fleet", "scope": "read", **client}
        credentials = {
            "token": {"kind": "header", "name": "Authorization", "value": "Bearer {}", **token, "hosts": [bound]},
            "key": {"kind": "header", "name": "X-Key", "env": "GAIA_SECRET_KEY", "hosts": [bound]},
            "basic": {"kind": "basic", "user": "ada", **password, "hosts": [bound]},
            "form": {"kind": "form", "name": "password", **password, "url": f"{bound}/login"},
            "json": {"kind": "json", "name": "/user/password", **password, "url": f"{bound}/login"},
            "query": {"kind": "query", "name": "key", **password, "url": f"{bound}/find?v=1", "parameters": ["q"]},
            "password": {"kind": "password", **password, "hosts": [bound, django]},
            "orders": {**oauth, "token_url": f"{django}/o/token/", "hosts": [django]},
            "orders-form": {**oauth, "token_url": f"{django}/o/token/", "client_auth": "form", "hosts": [django]},
            "short": {**oauth, "token_url": f"{self.site.other}/token", "hosts": [bound]},
            "upload": {**oauth, "token_url": f"{self.site.other}/token", "hosts": [bound]},
            "hook": {"kind": "webhook", "file": str(self.folder / "hook"), "hosts": [bound]},
            "variable": {"kind": "variable", "name": "TOKEN", **token, "commands": ["env"]},
        }
        allowed = {f"GAIA_{name}_ALLOW": "127.0.0.1,localhost" for name in ("API", "NETWORK", "BROWSER")}
        return allowed | {
            "GAIA_WORKER_CREDENTIALS": json.dumps(credentials),
            "GAIA_SECRET_KEY": "key-from-a-variable",
            "GAIA_BROWSER_SIGN_IN_KEY": "a key with which sign-ins are encrypted",
            "GAIA_FILE_ROOTS": f"data={self.folder / 'data'}",
            "GAIA_API_BREAKER_PERCENT": "0",
            "GAIA_LOG_LEVEL": "debug",
        }

    def send(self, job_type: str, payload: dict[str, Any], attempts: int = 1) -> Any:
        return self.fleet.type(job_type).using(key=secrets.token_hex(8), attempts=attempts, backoff="fixed 100ms").send(**payload)

    def ended(self, job: Any) -> dict[str, Any]:
        """The job's record. Neither it nor the worker's log has a secret, or a part of one."""
        until(lambda: (job.record() or {}).get("finished_at") or self.worker.poll() is not None)
        log = self.processes.log(self.worker)
        assert self.worker.poll() is None, log
        record: dict[str, Any] = job.record()
        for part in (TOKEN[:8], TOKEN[-8:], PASSWORD[:7], "from-a-variable", "client+secret", WEBHOOK_SECRET[6:]):
            assert part not in json.dumps(record | {"payload": None}) + log
        return record

    def output(self, job_type: str, attempts: int = 1, **payload: Any) -> dict[str, Any]:
        record = self.ended(self.send(job_type, payload, attempts))
        assert record["state"] == "succeeded", record
        output: dict[str, Any] = record["output"]
        return output

    def error(self, job_type: str, **payload: Any) -> tuple[str, str]:
        """The code and the message of a job that must fail."""
        record = self.ended(self.send(job_type, payload))
        assert record["state"] != "succeeded", record
        return record["errors"][0]["code"], record["errors"][0]["message"]

    def file(self, name: str) -> bytes:
        return (self.folder / "data" / name).read_bytes()


@contextlib.contextmanager
def credential_rig(folder: Path) -> Iterator[CredentialRig]:
    (own := folder / "worker").mkdir()
    processes = Processes(own)
    with private_servers(folder) as servers, Site() as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        try:
            yield CredentialRig(servers, site, processes, own)
        finally:
            processes.kill()
            site.shutdown()
