"""Runs docs/examples/nightly.py, the code at the start of docs/reference/python.md, and the task file of migrating.md."""

import json
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from rig import PATIENCE, ROOT, Rig, until


class Site(ThreadingHTTPServer):
    """Serves the pages, and takes the webhook."""

    request_queue_size = 100

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Page)
        self.url, self.missing, self.is_open = f"http://127.0.0.1:{self.server_port}", "", threading.Event()
        self.fetched: list[str] = []
        self.reports: list[Any] = []


class Page(BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        self.server.fetched.append(self.path)
        self.server.is_open.wait(PATIENCE)
        self.answer(404 if self.path == self.server.missing else 200)

    def do_POST(self) -> None:
        self.server.reports.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.answer(200)

    def answer(self, status: int) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(b"one two three")


@pytest.fixture
def site() -> Iterator[Site]:
    with Site() as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        yield site
        site.is_open.set()
        site.shutdown()


@pytest.mark.long
def test_the_nightly_run_reports_a_failed_part_and_can_be_retried_and_cancelled(rig: Rig, site: Site, root: Path = ROOT) -> None:
    example = (root / "docs/examples/nightly.py").read_text()
    assert len(example.splitlines()) <= 40
    (rig.folder / "nightly.py").write_text(example)
    (rig.folder / "pages.json").write_text(json.dumps([{"customer": f"c{n % 3}", "url": f"{site.url}/{n}"} for n in range(20)]))
    settings = {"GAIA_API_ALLOW": "127.0.0.1", "GAIA_WORKER_SUBSYSTEMS": "api"}
    rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | settings)
    rig.gaia("limit", "set", "subject.nightly.*", "--concurrency", "2")
    rig.worker(fleet="nightly:fleet", folder=rig.folder)
    subprocess.run([sys.executable, "nightly.py", "pages.json", site.url], env=rig.environment, cwd=rig.folder, check=True)
    rig.gaia("cron", "pause", "nightly")

    def wait_until(run: str, state: str, reports: int) -> None:
        until(lambda: len(site.reports) == reports and rig.fleet.run(run).show()["run"]["state"] == state)

    site.missing = "/7"
    site.is_open.set()
    rig.gaia("cron", "run", "nightly", "--id", "1")
    wait_until("cron/nightly/run-1", "failed", reports=1)
    assert (len(site.reports[0]["pages"]), site.reports[0]["failed"]) == (19, ["nightly/cron/nightly/run-1/7"])
    until(lambda: rig.fleet.handle("nightly/cron/nightly/run-1/partial").result(PATIENCE) is None)

    site.missing = ""
    rig.gaia("run", "retry", "cron/nightly/run-1", "--repeat", "nightly/cron/nightly/run-1/partial", "--yes")
    wait_until("cron/nightly/run-1", "succeeded", reports=2)
    assert ([page["words"] for page in site.reports[1]["pages"]], site.reports[1]["failed"]) == ([3] * 20, [])
    assert json.loads((rig.folder / "report.json").read_text()) == site.reports[1]
    assert sorted(site.fetched) == sorted(f"/{n}" for n in [*range(20), 7])

    site.is_open.clear()
    rig.gaia("cron", "run", "nightly", "--id", "2")
    rig.fleet.handle("nightly/cron/nightly/run-2").result(PATIENCE)
    rig.gaia("run", "cancel", "cron/nightly/run-2")
    wait_until("cron/nightly/run-2", "cancelled", reports=3)
    assert (site.reports[2]["pages"], len(site.reports[2]["failed"])) == ([], 20)


@pytest.mark.long
def test_a_limit_for_subjects_holds_for_python_handlers(rig: Rig) -> None:
    rig.gaia("limit", "set", f"subject.{rig.subsystem}.*", "--concurrency", "2")
    jobs = [rig.send("plain", {"how": "checks"}, key=str(number), subject="acme") for number in range(4)]
    rig.worker("--processes", "3", "--preload")
    rig.wait_for("start", 2)
    rig.send("echo", key="other", subject="other").result(PATIENCE)
    assert rig.events() == ["start", "start", "other"]
    rig.open()
    assert all(job.result(PATIENCE) for job in jobs)


def test_the_first_code_of_the_guide_works(rig: Rig, root: Path = ROOT) -> None:
    app, sender, *_ = re.findall(r"```python\n(.*?)```", (root / "docs/reference/python.md").read_text(), re.DOTALL)
    (rig.folder / "app.py").write_text(app)
    rig.worker(fleet="app:fleet", folder=rig.folder)
    assert subprocess.check_output([sys.executable, "-c", sender], env=rig.environment, cwd=rig.folder) == b"Hello, Ada!\n"


SHOP = """
import json, os
from contextvars import ContextVar
from types import SimpleNamespace as Module

tenant = ContextVar("tenant", default="")

def note(*event):
    with open("events", "a") as file:
        file.write(json.dumps([tenant.get(), *event]) + "\\n")

def send(address, url, message_id):
    if not os.path.exists("gate"):
        raise ConnectionError("the mailer is down")
    note("mail", address, url)

images = Module(resize=lambda one, size: f"{tenant.get()}/{one}-{size}", new_uploads=lambda: [9, 9])
albums = Module(images=lambda album: (3, 1, 2), make_page=lambda album, urls: " ".join(urls))
mailer = Module(send=send, send_digest=lambda period: note("digest", period))
audit = Module(succeeded=lambda *what: note("succeeded", *what), failed=lambda kind, error: note("failed", kind, str(error)))
"""


def test_the_migrated_task_file_works(rig: Rig, root: Path = ROOT) -> None:
    _, after = re.findall(r"```python\n(.*?)```", (root / "docs/how-to/migrating.md").read_text(), re.DOTALL)
    shop = f"{rig.subsystem}_shop"
    (rig.folder / "tasks.py").write_text(after.replace('subsystem="shop"', f"subsystem={shop!r}"))
    (rig.folder / "shop.py").write_text(SHOP)
    token = rig.gaia("token", "add", shop, f"--grant=work:{shop}", f"--grant=enqueue:{shop}", "--grant=operate").strip()
    command, environment = [sys.executable, "-m", "gaia_fleet", "worker", "tasks:fleet"], rig.environment | {"GAIA_TOKEN": token}
    worker = rig.processes.start(command, environment)
    until(lambda: " is worker " in rig.processes.log(worker) or worker.poll() is not None)
    for name in ("import_uploads", "send_digest"):
        rig.gaia("cron", "run", f"{shop}.{name}", "--id", "1")
        assert rig.fleet.remove_schedule(f"{shop}.{name}")
    view = "import shop, tasks; shop.tenant.set('acme'); tasks.publish_album.send(7, 'ada@example.org')"
    subprocess.run([sys.executable, "-c", view], env=environment, cwd=rig.folder, check=True)

    def wait_for(*event: object, count: int = 1) -> None:
        until(lambda: list(map(json.loads, rig.events())).count(list(event)) >= count)

    def jobs(name: str) -> list[Any]:
        return rig.sql("select key, state::text from gaia.job where type = %s", f"{shop}.{name}.v1")

    wait_for("acme", "failed", f"{shop}.notify.v1", "the mailer is down")
    [(key, _)] = until(lambda: [job for job in jobs("notify") if job[1] == "retrying"])
    rig.open()
    rig.fleet.handle(f"{shop}/{key}").reschedule(timedelta(0))
    wait_for("acme", "mail", "ada@example.org", "acme/3-m acme/1-m acme/2-m")
    wait_for("acme", "succeeded", f"{shop}.resize.v1", {"image_id": 3}, "acme/3-m")
    wait_for("", "succeeded", f"{shop}.resize.v1", {"image_id": 9, "size": "s"}, "/9-s", count=2)
    wait_for("", "digest", "daily")
    wait_for("acme", "succeeded", f"{shop}.publish_album.v1", {"album_id": 7, "address": "ada@example.org"}, None)
    assert ([state for _, state in jobs("ask_for_review")], len(jobs("notify"))) == (["scheduled"], 1)
