"""A browser job does not take an error page or a login page for its result, and the database has no readable sign-in."""

import base64
import itertools
import json
import os
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from gaia_fleet import Fleet
from rig import Processes, ended, private_servers, record, until

from credential_rig import TOKEN, CredentialRig, Request, Response, Site, credential_rig

VISIT, SCRIPT = "browser.visit.v1", "browser.script.v1"
COOKIE, KEY = "cookie-0123456789abcdef", "a key with which sign-ins are encrypted"
FORM = "<form method=post action=/enter><input id=user name=user><input type=password name=word><button>Go</button></form>"
PAGES = {
    "/settings": "<form method=post action=/remove><input type=password name=confirm></form>",
    "/public": "<a id=link href=/redirect>Invoice</a> <a id=file href=/redirect download>Save</a>",
    "/door": FORM,
    "/users/sign_in": "Use your phone to sign in",
    "/admin": "<a id=link href=/admin/settings/sso>Single sign-on</a>",
    "/admin/settings/sso": "It is off",
    "/styled": '<style>input[type="password"] { color: red }</style>' + FORM,
    "/two-forms": FORM + FORM,
    "/address-first": "<!doctype html><form><input type=email name=user></form>",
    "/application": "<!-- built today --><html><div id=root></div>",
    "/table": "<html><table><tr><td>17</table>",
    "/xml": "<?xml version='1.0'?><posts><![CDATA[<html><input type=email>]]></posts>",
}
GUESTS = {
    "/inline": Response(FORM),
    "/redirect": Response(status=302, headers={"Location": "/door"}),
    "/phone": Response(status=302, headers={"Location": "/users/sign_in?next=/phone"}),
    "/script": Response("<script>location = '/door'</script>"),
    "/refused": Response("Who are you?", 401),
}


class Shop:
    def __init__(self, servers: Any, site: Site, processes: Processes) -> None:
        self.servers, self.site, self.processes, self.is_live = servers, site, processes, True
        self.data = processes.folder / "data"
        self.data.mkdir()
        self.worker: Any = None
        self.key: str | None = None
        site.serve(self.respond)

    def respond(self, request: Request) -> Response:
        path = request.path.partition("?")[0]
        if path.startswith("/status/"):
            return Response("<p>Sorry", int(path.removeprefix("/status/")))
        if path == "/enter":
            return Response("Welcome", headers={"Set-Cookie": f"session={COOKIE}; HttpOnly"})
        if path.startswith("/link/"):
            return Response(f"<a id=file href={path.removeprefix('/link')} download>Save</a>")
        if path == "/export":
            return Response(PAGES["/table"], headers={"Content-Disposition": "attachment; filename=report.xls"})
        if path in PAGES:
            return Response(PAGES[path])
        is_known = self.is_live and COOKIE in request.headers.get("cookie", "")
        return Response("<p id=total>17") if is_known else GUESTS[path]

    def use_key(self, key: str) -> None:
        if key == self.key:
            return
        if self.worker:
            self.worker.terminate()
            self.worker.wait()
        own = {"GAIA_BROWSER_ALLOW": "127.0.0.1", "GAIA_WORKER_SUBSYSTEMS": "browser", "GAIA_FILE_ROOTS": f"data={self.data}"}
        own |= {"GAIA_BROWSER_SIGN_IN_KEY": key} if key else {}
        self.worker, self.key = self.processes.start([self.servers.program, "worker"], self.servers.environment | own), key

    def run(self, job_type: str, attempts: int = 1, **payload: Any) -> tuple[list[str], dict[str, Any]]:
        """The codes of the job's errors, and its record."""
        key = base64.b32encode(os.urandom(10)).decode()
        sender = Fleet(self.servers.url, self.servers.token).type(job_type)
        job = sender.using(key=key, attempts=attempts, backoff="fixed 100ms").send(timeout_ms=100_000, **payload)
        return ended(job)[2], record(job)

    def script(self, path: str, *steps: dict[str, Any], **payload: Any) -> list[str]:
        first = {"do": "goto", "url": self.site.bound + path}
        return self.run(SCRIPT, steps=[first, *steps], step_timeout_ms=60_000, **payload)[0]

    def visit(self, path: str, **payload: Any) -> list[str]:
        return self.run(VISIT, url=self.site.bound + path, **payload)[0]

    def sign_in(self, name: str) -> list[str]:
        steps = [{"do": "type", "selector": "#user", "text": "a"}, {"do": "click", "selector": "button"}]
        return self.script("/door", *steps, {"do": "wait", "text": "Welcome"}, save_sign_in={"name": name})

    def stored(self, name: str) -> bytes:
        return bytes(
            self.servers.connection.execute("select content from gaia.browser_sign_in where name = %s", [name]).fetchone()[0]
        )


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    processes = Processes(tmp_path_factory.mktemp("worker"))
    with private_servers(tmp_path_factory.mktemp("servers")) as servers, Site() as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        try:
            yield Shop(servers, site, processes)
        finally:
            processes.kill()
            site.shutdown()


@pytest.fixture
def shop(running: Shop) -> Shop:
    running.use_key(KEY)
    running.is_live = True
    (running.data / "invoice.pdf").unlink(missing_ok=True)
    return running


PDF = {"file": "data:invoice.pdf"}


def test_an_error_page_fails_the_job_as_in_http_jobs_and_is_not_saved(shop: Shop) -> None:
    assert shop.visit("/status/503", attempts=2, pdf=PDF) == ["browser.status-503"] * 2
    assert shop.visit("/status/404", attempts=2, pdf=PDF) == ["browser.status-404"]
    assert shop.script("/status/503", {"do": "pdf", **PDF}) == ["browser.status-503"]
    assert not (shop.data / "invoice.pdf").exists()
    assert shop.visit("/status/503", fail_on_status=False) == []


def test_an_ended_sign_in_fails_the_job_and_its_login_page_is_not_saved(shop: Shop) -> None:
    page, failure = {"sign_in": "ends"}, ["browser.sign-in-ended"]
    assert shop.sign_in("ends") == []
    assert [shop.visit(path, page=page) for path in ("/inline", "/settings")] == [[], []]
    shop.is_live = False
    assert {path: shop.visit(path, pdf=PDF, page=page) for path in GUESTS} == dict.fromkeys(GUESTS, failure)
    assert shop.script("/public", {"do": "click", "selector": "#link"}, {"do": "pdf", **PDF}, page=page) == failure
    assert shop.script("/public", {"do": "click", "selector": "#file", "download": PDF}, page=page) == failure
    assert shop.script("/redirect", {"do": "wait", "selector": "#total", "timeout_ms": 500}, page=page) == failure
    assert not (shop.data / "invoice.pdf").exists()
    assert shop.visit("/redirect", page=page | {"ignore": ["login_pages"]}) == []


@pytest.mark.long
def test_a_web_page_is_saved_as_a_download_only_if_it_can_be_an_export(shop: Shop) -> None:
    def save(path: str, name: str) -> list[str]:
        step = {"do": "click", "selector": "#file", "download": {"file": f"data:{name}"}}
        return shop.script(f"/link{path}", step, page={"sign_in": "downloads"})

    assert shop.sign_in("downloads") == []
    exports = [("/export", "a.xls"), ("/export", "a.dat"), ("/table", "a.HTML"), ("/xml", "a.xml")]
    assert [save(*case) for case in exports] == [[]] * len(exports)
    logins = [("/styled", "b.html"), ("/two-forms", "b.pdf"), ("/address-first", "b.xls"), ("/application", "b.pdf")]
    assert [save(*case) for case in logins] == [["browser.sign-in-ended"]] * len(logins)
    assert not list(shop.data.glob("b.*"))


@pytest.mark.long
def test_a_click_can_lead_to_a_page_that_is_only_named_like_a_login_page(shop: Shop) -> None:
    assert shop.sign_in("admin") == []
    assert shop.script("/admin", {"do": "click", "selector": "#link"}, {"do": "pdf", **PDF}, page={"sign_in": "admin"}) == []


def test_the_database_has_no_readable_sign_in_and_only_its_key_opens_one(shop: Shop) -> None:
    assert shop.sign_in("secret") == []
    assert COOKIE.encode() not in shop.stored("secret")
    envelope = json.loads(shop.stored("secret"))
    assert envelope["format"] == 2 and COOKIE.encode() not in base64.b64decode(envelope["sealed"])

    cookie = {"name": "session", "value": COOKIE, "domain": "127.0.0.1", "path": "/", "httpOnly": True, "secure": False}
    plain = json.dumps({"origins": [shop.site.bound], "cookies": [cookie], "storage": {}, "secrets": [COOKIE]}).encode()
    shop.servers.fixture("add_sign_in('old', %s)", plain)
    shop.servers.fixture("add_sign_in('copy', %s)", shop.stored("secret"))
    assert shop.visit("/inline", page={"sign_in": "copy"}) == ["browser.sign-in-key"]

    # Jobs would wait for a key that the fleet knows.
    shop.use_key("")
    shop.servers.fixture("lose_roots()")
    assert shop.visit("/inline", page={"sign_in": "old"}) == []
    shop.site.requests.clear()
    assert shop.sign_in("other") == shop.visit("/inline", page={"sign_in": "secret"}) == ["browser.sign-in-key"]
    assert shop.site.requests == []

    shop.use_key(KEY.upper())
    until(lambda: COOKIE.encode() not in shop.stored("old"))
    assert shop.visit("/inline", page={"sign_in": "old"}) == []
    assert shop.visit("/inline", page={"sign_in": "secret"}) == ["browser.sign-in-key"]


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CredentialRig]:
    with credential_rig(tmp_path_factory.mktemp("credentials")) as started:
        yield started


PATIENT = {"timeout_ms": 100_000, "step_timeout_ms": 60_000}


@pytest.mark.long
def test_a_secret_goes_into_no_file_whose_path_the_fleet_chooses(rig: CredentialRig) -> None:
    url, page, body = rig.site.bound, {"credentials": ["token"]}, "word " * 300_000 + TOKEN
    rig.site.serve(f"<p hidden>{body}")
    outputs = [rig.output(VISIT, url=url, want=["html"], page=page, timeout_ms=100_000)]
    rig.site.serve(lambda _: Response(body, headers={"Content-Disposition": "attachment; filename=a.txt"}))
    outputs.append(rig.output(VISIT, url=url, download={}, page=page, timeout_ms=100_000))
    steps = [{"do": "goto", "url": url, "download": download} for download in ({}, {"file": "data:named"})]
    outputs.append(rig.output(SCRIPT, steps=steps, page=page, **PATIENT))
    assert [output.get("withheld") for output in outputs] == [["html"], ["download.file"], ["steps.0.download.file"]]
    files = [path for path in (rig.folder / "data").rglob("*") if path.is_file()]
    assert [path.name for path in files if TOKEN.encode() in path.read_bytes()] == ["named"]


@pytest.mark.long
def test_a_revoked_token_is_replaced_when_the_job_waits_for_a_selector(rig: CredentialRig) -> None:
    numbers, valid = itertools.count(), set[str]()

    def respond(request: Request) -> Response:
        if request.path == "/token":
            valid.add(f"Bearer {(token := f'access-token-{next(numbers)}')}")
            answer = {"access_token": token, "token_type": "Bearer", "expires_in": 3600}
            return Response(json.dumps(answer), headers={"Content-Type": "application/json"})
        return Response("<p id=total>17") if request.headers.get("authorization") in valid else Response("Who are you?", 401)

    rig.site.serve(respond)
    visit = {"url": rig.site.bound, "wait_until": "selector", "selector": "#total", "timeout_ms": 15_000}
    page = {"credentials": ["short"]}
    rig.output(VISIT, page=page, **visit)
    valid.clear()
    rig.output(VISIT, page=page, **visit)
    valid.clear()
    rig.output(SCRIPT, page=page, steps=[{"do": "goto", **visit}])
    assert next(numbers) == 3


@pytest.mark.long
def test_a_later_password_does_not_let_a_login_page_replace_a_file(rig: CredentialRig) -> None:
    rig.site.serve(lambda _: Response("Welcome", headers={"Set-Cookie": f"session={COOKIE}; HttpOnly"}))
    first = {"do": "goto", "url": rig.site.bound}
    rig.output(SCRIPT, steps=[first, {"do": "wait", "text": "Welcome"}], save_sign_in={"name": "shop"}, **PATIENT)
    rig.site.serve(FORM)
    confirm = [{"do": "type", "selector": "[name=word]", "credential": "password"}, {"do": "click", "selector": "button"}]
    code, _ = rig.error(SCRIPT, steps=[first, {"do": "pdf", **PDF}, *confirm], page={"sign_in": "shop"}, **PATIENT)
    assert (code, (rig.folder / "data" / "invoice.pdf").exists()) == ("browser.sign-in-ended", False)
