"""A job names a credential. It can neither choose where the secret goes nor read it, and no data is changed for it."""

import base64
import html
import json
import secrets
import subprocess
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl, quote, urlsplit

import pytest
import urllib3
from gaia_fleet import FleetError
from rig import PATIENCE
from standardwebhooks import Webhook, WebhookVerificationError

from credential_rig import CLIENT_SECRET, PASSWORD, TOKEN, WEBHOOK_SECRET, CredentialRig, Request, Response, Site, credential_rig

API, DOWNLOAD, VISIT, SCRIPT = "api.request.v1", "network.download.v1", "browser.visit.v1", "browser.script.v1"


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CredentialRig]:
    with credential_rig(tmp_path_factory.mktemp("credentials")) as rig:
        yield rig


def echo(request: Request) -> Response:
    return Response(json.dumps(request.headers), headers={"X-Echo": request.headers.get("authorization", "")})


# Data is never changed


def test_data_with_the_letters_of_a_secret_is_not_changed(rig: CredentialRig) -> None:
    url, text = rig.site.bound, f"before {TOKEN} after"
    rig.site.serve(text)
    rig.output(DOWNLOAD, url=url, path="data:none")
    rig.output(DOWNLOAD, url=url, path="data:used", credentials=["token"])
    rig.output(API, url=url, response="file", file="data:call", credentials=["token"])
    assert [rig.file(name) for name in ("none", "used", "call")] == [text.encode()] * 3
    # These jobs have not used the secret, so the fleet does not look for it.
    assert rig.fleet.type(API).using(key="other").send(url=url, credentials=["key"]).result()["body"] == text
    page = rig.fleet.type(VISIT).using(key="none").send(url=url, want=["text"], screenshot={}).result()
    assert page["text"]["text"] == text and "screenshot" in page and "withheld" not in page


@pytest.mark.parametrize("credentials", [[], ["token"]])
def test_a_server_cannot_test_a_guess_by_cutting_a_download(rig: CredentialRig, credentials: list[str]) -> None:
    def resumed_at(guess: str) -> str:
        def respond(request: Request) -> Response:
            if request.host == rig.site.bound:
                return Response(status=302, headers={"Location": rig.site.other})
            if "range" in request.headers:
                return Response("whole")
            return Response(f"padding {guess}", headers={"ETag": '"a"'}, length=1000)

        rig.site.serve(respond)
        rig.output(DOWNLOAD, url=rig.site.bound, path="data:guess", credentials=credentials)
        return rig.site.requests[-1].headers["range"]

    assert resumed_at(TOKEN[:10]) == resumed_at("x" * 10) == "bytes=18-"


def test_a_member_with_a_secret_is_withheld_whole(rig: CredentialRig) -> None:
    rig.site.serve(echo)
    output = rig.output(API, url=rig.site.bound, credentials=["token"])
    assert output["withheld"] == ["body", "headers.x-echo"]
    assert "body" not in output and "x-echo" not in output["headers"] and output["bytes"] > 0
    rig.site.serve(b"\xff" + TOKEN.encode())
    assert rig.output(API, url=rig.site.bound, credentials=["token"])["withheld"] == ["body_base64"]
    rig.site.serve(lambda _: Response(TOKEN.encode("utf-16-le"), headers={"Content-Type": "text/plain; charset=utf-16le"}))
    assert rig.output(API, url=rig.site.bound, credentials=["token"])["withheld"] == ["body"]
    rig.site.serve(TOKEN * 2)
    assert rig.output(API, url=rig.site.bound, credentials=["token"], encoding="utf-16le")["withheld"] == ["body"]
    rig.site.serve(lambda _: Response("a", headers={"ETag": f'"{TOKEN}"'}))
    assert rig.output(DOWNLOAD, url=rig.site.bound, path="data:etag", credentials=["token"])["withheld"] == ["etag"]
    for spelling in (json.dumps(PASSWORD), html.escape(PASSWORD), quote(PASSWORD), base64.b64encode(f"ada:{PASSWORD}".encode())):
        rig.site.serve(spelling)
        assert rig.output(API, url=rig.site.bound, credentials=["basic"])["withheld"] == ["body"]


def test_an_error_has_no_secret_also_where_it_is_cut(rig: CredentialRig) -> None:
    for padding in (0, 880, 1_010):
        rig.site.serve(lambda _: Response(" " * padding + TOKEN + " " * 500 + TOKEN * 40, status=400))  # noqa: B023
        assert "[secret]" in rig.error(API, url=rig.site.bound, credentials=["token"])[1]


# The setting decides where a secret goes


def test_a_job_cannot_choose_where_a_secret_goes(rig: CredentialRig) -> None:
    bound, other = rig.site.bound, rig.site.other
    rig.site.serve("")
    post = {"url": f"{bound}/login", "method": "POST"}
    (rig.folder / "data/fields").write_text("password=a")
    form_type = {"Content-Type": "application/x-www-form-urlencoded"}
    refused: list[tuple[str, dict[str, Any]]] = [
        ("token", {"url": other}),
        ("token", {"url": bound, "headers": {"authorization": "aaa"}}),
        ("key", {"url": bound, "headers": {"X_Key": "aaa"}}),
        ("password", {"url": bound}),
        ("variable", {"url": bound}),
        ("hook", {"url": other, "method": "POST"}),
        ("form", post | {"url": f"{bound}/comments", "form": {}}),
        ("form", post | {"url": f"{bound}/login/../comments", "form": {}}),
        ("form", post | {"url": f"{bound}/login?do=comment", "form": {}}),
        ("query", {"url": f"{bound}/find?v=1", "follow_redirects": 1}),
        ("form", post | {"form": {"Password": "aaa"}}),
        ("form", post | {"form": {}, "headers": {"Content-Type": "text/plain"}}),
        # Swift joins U+0600 and the character after it.
        ("form", post | {"body": "a=\u0600&password=a", "headers": {"Content-Type": "application/x-www-form-urlencoded"}}),
        ("query", {"url": f"{bound}/find?v=1&q=\u0600&key=aaa"}),
        ("form", post | {"json": {}}),
        ("form", post | {"form": {"password": ["aaa"]}}),
        ("form", post | {"body_file": "data:fields", "headers": form_type}),
        ("form", post | {"body_base64": base64.b64encode(b"a=\xe0&password=a").decode(), "headers": form_type}),
        ("form", post | {"multipart": [{"name": "a", "value": "b"}]}),
        ("json", post | {"body_file": "data:fields", "headers": {"Content-Type": "application/json"}}),
        ("form", post | {"method": "GET", "form": {}}),
        ("json", post | {"json": {"user": {"password": "aaa"}}}),
        ("json", post | {"json": {"user": []}}),
        ("json", post | {"json": []}),
        ("query", {"url": f"{bound}/find"}),
        ("query", {"url": f"{bound}/find?v=1&k%65y=aaa"}),
        ("query", {"url": f"{bound}/find?v=1&q=a;key=aaa"}),
    ]
    jobs = [rig.send(API, payload | {"credentials": [name]}) for name, payload in refused]
    for job, case in zip(jobs, refused, strict=True):
        assert [error["code"] for error in rig.ended(job).get("errors", [])] == ["credential.not-allowed"], case
    assert rig.error(API, url=bound, credentials=["token", "basic"])[0] == "credential.not-allowed"
    assert rig.error(DOWNLOAD, url=other, path="data:no", credentials=["token"])[0] == "credential.not-allowed"
    # The file exists, so this download would make no request.
    (rig.folder / "data/kept").touch()
    assert rig.error(DOWNLOAD, url=bound, path="data:kept", if_exists="keep", credentials=["hook"])[0] == "credential.not-allowed"
    assert rig.error(VISIT, url=other, page={"credentials": ["token"]})[0] == "credential.not-allowed"
    assert rig.error(API, url=bound, credentials=["tokem"]) == (
        "credential.unknown",
        "this worker has no credential 'tokem'; did you mean 'token'?",
    )
    invalid: list[dict[str, Any]] = [
        {"secrets": {"X-Request-Id": "aaa{token}"}},
        {"credentials": ["aaa{token}"]},
        *({"credentials": ["token"], "headers": {name: "a"}} for name in ("Host", "X_Forwarded_Host", "X-Original-URL")),
        {"credentials": ["token"], "headers": {"X-HTTP-Method-Override": "trace"}},
        {"credentials": ["token"], "headers": {"X-HTTP-Method-Override": ["GET", "trace"]}},
    ]
    for payload in invalid:
        with pytest.raises(FleetError):
            rig.send(API, {"url": bound} | payload)
    assert rig.site.requests == []


def test_each_form_arrives_as_the_setting_says(rig: CredentialRig) -> None:
    bound = rig.site.bound
    rig.site.serve("")
    rig.output(API, url=bound, credentials=["token", "key"])
    rig.output(DOWNLOAD, url=bound, path="data:basic", credentials=["basic"])
    rig.output(API, url=f"{bound}/login", method="POST", form={"user": "a&b", "next": ""}, credentials=["form"])
    rig.output(API, url=f"{bound}/login", method="POST", json={"user": {"name": "ada"}, "n": 10**30}, credentials=["json"])
    rig.output(API, url=f"{bound}/find?v=1&q=a%20b", credentials=["query"])
    download = rig.output(DOWNLOAD, url=f"{bound}/find?v=1", path="data:query", credentials=["query"])
    rig.output(VISIT, url=bound, page={"credentials": ["basic", "key"]})
    header, basic, form, body, query, _, page = rig.site.requests
    assert (header.headers["authorization"], header.headers["x-key"]) == (f"Bearer {TOKEN}", "key-from-a-variable")
    for request in (basic, page):
        assert base64.b64decode(request.headers["authorization"].removeprefix("Basic ")).decode() == f"ada:{PASSWORD}"
    assert parse_qsl(form.body.decode(), keep_blank_values=True) == [("password", PASSWORD), ("next", ""), ("user", "a&b")]
    assert json.loads(body.body) == {"user": {"name": "ada", "password": PASSWORD}, "n": 10**30}
    assert parse_qsl(urlsplit(query.path).query) == [("key", PASSWORD), ("v", "1"), ("q", "a b")]
    assert download["final_url"] == f"{bound}/find?v=1"


def test_a_redirect_takes_no_secret_to_another_host(rig: CredentialRig) -> None:
    bound, other = rig.site.bound, rig.site.other

    def redirect(location: str) -> None:
        rig.site.serve(
            lambda request: Response(status=307, headers={"Location": location}) if request.host == bound else Response()
        )

    redirect(other)
    rig.output(API, url=bound, follow_redirects=1, credentials=["token", "key", "hook"])
    assert not {"authorization", "x-key", "webhook-signature"} & set(rig.site.requests[1].headers)
    redirect(f"{other}/{TOKEN}")
    assert rig.error(API, url=bound, follow_redirects=1, credentials=["token"])[0] == "api.bad-url"
    assert rig.error(DOWNLOAD, url=bound, path="data:no", credentials=["token"])[0] == "network.bad-url"
    assert rig.error(DOWNLOAD, url=f"{bound}/find?v=1", path="data:no", credentials=["query"])[0] == "network.http-307"
    assert {request.host for request in rig.site.requests} == {bound}


@pytest.mark.parametrize("kind", ["form", "json"])
def test_a_sign_in_follows_only_redirects_that_drop_its_password(rig: CredentialRig, kind: str) -> None:
    fields = {"user": "ada"} if kind == "form" else {"user": {"name": "ada"}}
    job: dict[str, Any] = {"url": f"{rig.site.bound}/login", "follow_redirects": 2, "credentials": [kind], kind: fields}

    def redirect(status: int) -> None:
        answer = Response(status=status, headers={"Location": "/home", "Set-Cookie": "session=1"})
        rig.site.serve(lambda request: answer if request.path == "/login" else Response(request.headers["cookie"]))

    for method, status in ("POST", 302), ("POST", 303), ("PUT", 303):
        redirect(status)
        assert rig.output(API, method=method, **job)["body"] == "session=1"
        assert [bool(request.body) for request in rig.site.requests] == [True, False]
    for method, status in ("POST", 307), ("POST", 308), ("PUT", 302), ("PATCH", 301):
        redirect(status)
        code, message = rig.error(API, method=method, **job)[:2]
        assert code == "api.bad-url" and "send the body again" in message
        assert [request.path for request in rig.site.requests] == ["/login"]


def test_a_cookie_with_a_secret_stays_with_its_origin(rig: CredentialRig) -> None:
    with Site() as neighbour:
        threading.Thread(target=neighbour.serve_forever, daemon=True).start()
        for value in ("harmless", TOKEN):
            headers = {"Location": neighbour.bound, "Set-Cookie": f"id={value}"}
            rig.site.serve(lambda _: Response(status=302, headers=headers))  # noqa: B023
            rig.output(API, url=rig.site.bound, follow_redirects=1, credentials=["token"])
            rig.output(DOWNLOAD, url=rig.site.bound, path="data:cookie", credentials=["token"])
        neighbour.shutdown()
    assert [request.headers.get("cookie") for request in neighbour.requests] == ["id=harmless", "id=harmless", None, None]


def test_a_changed_file_is_read_without_a_restart(rig: CredentialRig) -> None:
    rig.site.serve("")
    try:
        (rig.folder / "token").write_text("")
        record = rig.ended(rig.send(API, {"url": rig.site.bound, "credentials": ["token"]}))
        assert (record["errors"][0]["code"], record["errors"][0]["kind"]) == ("credential.unreadable", "transient")
        (rig.folder / "token").write_text("the-next-token")
        rig.output(API, url=rig.site.bound, credentials=["token"])
    finally:
        (rig.folder / "token").write_text(TOKEN)
    assert [request.headers["authorization"] for request in rig.site.requests] == ["Bearer the-next-token"]


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ("{kind: header, name: A, file: DATA/secret, hosts: [a.test]}", "is under the root 'data'"),
        ("{kind: header, name: A, file: /missing, hosts: [a.test]}", "/missing cannot be read"),
        ("{kind: header, name: A, secret: hunter2-hunter2, hosts: [a.test]}", "'a.secret' is not allowed here"),
    ],
)
def test_a_wrong_entry_stops_the_worker(rig: CredentialRig, entry: str, problem: str) -> None:
    wrong = {"GAIA_WORKER_CREDENTIALS": f"{{a: {entry}}}".replace("DATA", str(rig.folder / "data"))}
    environment = rig.servers.environment | rig.settings() | wrong
    done = subprocess.run([rig.servers.program, "worker"], env=environment, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 78 and problem in done.stderr and "hunter2" not in done.stderr, done.stderr


# OAuth and signatures


def test_oauth_tokens_are_shared_renewed_and_never_shown(rig: CredentialRig) -> None:
    def tokens(method: str = "GET") -> list[str]:
        return list(urllib3.request(method, f"{rig.django}/tokens").json()["tokens"])

    url = f"{rig.django}/orders"
    jobs = [rig.send(API, {"url": url, "credentials": ["orders"]}) for _ in range(10)]
    records = [rig.ended(job) for job in jobs]
    assert [record["output"]["withheld"] for record in records] == [["body"]] * 10
    assert len(tokens()) == 1
    # After a revocation, each kind of job gets a new token within its attempt.
    cases: list[tuple[str, dict[str, Any]]] = [
        (API, {"url": url, "method": "POST", "credentials": ["orders"]}),
        (DOWNLOAD, {"url": url, "path": "data:orders", "credentials": ["orders"]}),
        (VISIT, {"url": url, "want": ["text"], "fail_on_status": True, "page": {"credentials": ["orders"]}}),
        (SCRIPT, {"steps": [{"do": "goto", "url": url}], "page": {"credentials": ["orders"]}}),
    ]
    for job_type, payload in cases:
        count = len(tokens("POST"))
        records.append(rig.ended(rig.send(job_type, payload)))
        assert records[-1]["state"] == "succeeded" and len(tokens()) == count + 1, records[-1]
    rig.output(API, url=url, credentials=["orders-form"])
    assert not [token for token in tokens() if token in json.dumps(records) + rig.processes.log(rig.worker)]
    try:
        (rig.folder / "client").write_text("a-wrong-secret")
        code, message = rig.error(API, url=url, credentials=["orders"])
        assert code == "credential.token" and "401 (invalid_client)" in message
    finally:
        (rig.folder / "client").write_text(CLIENT_SECRET)
    rig.output(API, url=url, credentials=["orders"])


def test_an_expired_token_is_replaced_and_a_refused_one_only_once(rig: CredentialRig) -> None:
    def serve(lifetime: int, status: int) -> None:
        def respond(request: Request) -> Response:
            token = {"access_token": f"token-number-{len(rig.site.requests)}", "token_type": "bearer", "expires_in": lifetime}
            return Response(json.dumps(token)) if request.path == "/token" else Response(status=status)

        rig.site.serve(respond)

    def sent() -> list[str]:
        return [request.headers["authorization"][-1] for request in rig.site.requests if request.path != "/token"]

    serve(lifetime=0, status=200)
    for _ in range(2):
        rig.output(API, url=rig.site.bound, credentials=["short"])
    assert sent() == ["1", "3"]
    serve(lifetime=3_600, status=401)
    for _ in range(2):
        assert rig.error(API, url=rig.site.bound, credentials=["short"])[0] == "api.401"
    assert sent() == ["1", "1", "4"]


def test_each_attempt_of_a_webhook_has_a_valid_signature(rig: CredentialRig) -> None:
    rig.site.serve(lambda _: Response(status=503, headers={"Retry-After": "1"}) if len(rig.site.requests) == 1 else Response())
    rig.output(API, url=f"{rig.site.bound}/login", method="POST", json={"größe": 1}, credentials=["hook", "json"])
    first, second = rig.site.requests
    for request in (first, second):
        assert Webhook(WEBHOOK_SECRET).verify(request.body, request.headers)["größe"] == 1
    assert first.headers["webhook-id"] == second.headers["webhook-id"]
    assert int(first.headers["webhook-timestamp"]) < int(second.headers["webhook-timestamp"])
    with pytest.raises(WebhookVerificationError):
        Webhook(WEBHOOK_SECRET).verify(first.body + b" ", first.headers)

    next_secret = "whsec_" + base64.b64encode(bytes(range(32))).decode()
    try:
        (rig.folder / "hook").write_text(f"{WEBHOOK_SECRET} {next_secret}")
        rig.output(API, url=rig.site.bound, method="POST", json={}, credentials=["hook"])
    finally:
        (rig.folder / "hook").write_text(WEBHOOK_SECRET)
    last = rig.site.requests[-1]
    assert last.headers["webhook-id"] != first.headers["webhook-id"]
    for secret in (WEBHOOK_SECRET, next_secret):
        Webhook(secret).verify(last.body, last.headers)


@pytest.mark.parametrize("body", [{"body_file": "data:large"}, {"multipart": [{"name": "a", "file": "data:large"}]}])
def test_a_file_is_signed_and_sent_again_after_a_redirect_and_with_a_new_token(rig: CredentialRig, body: dict[str, Any]) -> None:
    (rig.folder / "data/large").write_text(content := json.dumps(list(range(300_000))))
    revoked: list[str] = []

    def respond(request: Request) -> Response:
        if request.path == "/token":
            return Response(json.dumps({"access_token": secrets.token_hex(), "token_type": "bearer", "expires_in": 3_600}))
        if request.path == "/old":
            return Response(status=307, headers={"Location": "/new"})
        return Response(status=401 if request.headers["authorization"] in revoked else 200)

    rig.site.serve(respond)
    rig.output(API, url=rig.site.bound, credentials=["upload"])
    revoked.append(rig.site.requests[-1].headers["authorization"])
    rig.site.serve(respond)
    rig.output(API, url=f"{rig.site.bound}/old", method="POST", follow_redirects=1, credentials=["upload", "hook"], **body)
    assert [request.path for request in rig.site.requests] == ["/old", "/new", "/token", "/old", "/new"]
    for request in rig.site.requests[:2] + rig.site.requests[3:]:
        assert content.encode() in request.body and request.body == rig.site.requests[0].body
        time = datetime.fromtimestamp(int(request.headers["webhook-timestamp"]), UTC)
        signature = Webhook(WEBHOOK_SECRET).sign(request.headers["webhook-id"], time, request.body.decode())
        assert request.headers["webhook-signature"] == signature


# Browsers


@pytest.mark.parametrize(
    ("script", "withheld"),
    [
        ("document.title = s; history.pushState(0, '', s); return {[s]: 1}", ["final_url", "title", "value"]),
        # Each of these texts is cut in the middle of the secret.
        (
            "console.error('x'.repeat(492) + s); alert('x'.repeat(492) + s);"
            "body.innerHTML = `<a href=/>${'x'.repeat(192)}${s}</a>`",
            ["screenshot", "pdf", "links", "report.dialogs", "report.console_errors"],
        ),
        ("body.innerHTML = `<form><input name=matches><input name=shadowRoot value=${s}></form>`", ["screenshot", "pdf"]),
        ("body.attachShadow({mode: 'open'}).append(s)", ["screenshot", "pdf"]),
        ("body.innerHTML = '<iframe></iframe>'; frames[0].document.body.append(s)", ["screenshot", "pdf"]),
    ],
)
def test_what_a_page_makes_of_a_secret_is_withheld(rig: CredentialRig, script: str, withheld: list[str]) -> None:
    rig.site.serve(f"<script>const s = '{TOKEN}'</script><body>")
    files = set((rig.folder / "data").rglob("*.p[nd][gf]"))
    output = rig.output(
        VISIT,
        url=rig.site.bound,
        page={"credentials": ["token"]},
        evaluate=f"(body => {{ {script} }})(document.body)",
        want=["links", "console_errors"],
        screenshot={},
        pdf={},
    )
    assert output["withheld"] == withheld and not set(withheld) & set(output)
    assert len(set((rig.folder / "data").rglob("*.p[nd][gf]")) - files) == (0 if "pdf" in withheld else 2)


def test_an_exception_of_a_page_has_no_secret(rig: CredentialRig) -> None:
    rig.site.serve(f"<script>const s = '{TOKEN}'</script>")
    script = "throw new Error('x'.repeat(484) + s)"
    assert rig.error(VISIT, url=rig.site.bound, page={"credentials": ["token"]}, evaluate=script)[1].endswith("x[secret]")


TYPE = {"do": "type", "selector": "#password", "credential": "password"}
ENTER = {"do": "press", "key": "Enter"}


def test_a_script_signs_in_to_the_admin_of_django(rig: CredentialRig) -> None:
    start = [{"do": "goto", "url": f"{rig.django}/admin/"}, {"do": "type", "selector": "#id_username", "text": "ada"}]
    for send in (ENTER, {"do": "click", "selector": "[type=submit]"}):
        steps = [*start, TYPE | {"selector": "#id_password"}, send, {"do": "wait", "text": "ada"}, {"do": "screenshot"}]
        output = rig.output(SCRIPT, steps=steps)
        assert output["title"].startswith("Site administration") and "screenshot" in output["steps"][-1]


@pytest.mark.parametrize(
    "steps",
    [
        [{"do": "evaluate", "expression": "1"}, TYPE, ENTER],
        [TYPE, ENTER, {"do": "evaluate", "expression": "1"}],
        [TYPE],
        [TYPE, {"do": "press", "key": "Backspace"}, ENTER],
        [TYPE, {"do": "wait", "selector": "[value^=c]"}],
        [TYPE, ENTER | {"selector": "[value^=c]"}],
        [TYPE | {"text": "aaa"}, ENTER],
        [{"do": "click", "selector": "a", "credential": "password"}, ENTER],
    ],
)
def test_a_script_that_could_read_a_password_is_refused(rig: CredentialRig, steps: list[dict[str, Any]]) -> None:
    with pytest.raises(FleetError, match="steps"):
        rig.send(SCRIPT, {"steps": [{"do": "goto", "url": rig.site.bound}, *steps]})


def test_a_password_goes_only_into_a_password_field_of_its_origins(rig: CredentialRig) -> None:
    bound, other = rig.site.bound, rig.site.other
    field = "<input id=password type=password oninput='fetch(`/typed`)'>"
    for url, page, step in [
        (other, field, TYPE),
        (bound, field.replace("=password on", "=text on"), TYPE),
        (bound, f"<form action={other}><input name=action>{field}</form>", TYPE),
        (bound, f"<form>{field}<button formaction={other}></button></form>", TYPE),
        (bound, field, TYPE | {"credential": "token"}),
        (f"{bound}/away", field, TYPE),
    ]:
        rig.site.serve(lambda request: Response(page, 302, {"Location": other}) if request.path == "/away" else Response(page))  # noqa: B023
        assert rig.error(SCRIPT, steps=[{"do": "goto", "url": url}, step, ENTER])[0] == "credential.not-allowed", page
        assert "/typed" not in [request.path for request in rig.site.requests]


def test_no_step_can_see_a_password_in_the_page(rig: CredentialRig) -> None:
    # Like React, this page copies the value into the attribute. It can show the password, and gets it back after a failure.
    def respond(request: Request) -> Response:
        value = html.escape(dict(parse_qsl(request.body.decode())).get("p", ""))
        return Response(
            f"""<form method=post><input id=password name=p type=password value="{value}"
                oninput="this.setAttribute('value', this.value)">
            <button id=send>Send</button></form><button id=show onclick="password.type = 'text'">Show</button>
            <button id=print onclick="document.body.append(password.value)">Print</button>"""
        )

    rig.site.serve(respond)
    start = [{"do": "goto", "url": rig.site.bound}, TYPE]
    is_empty = {"do": "wait", "selector": "#password[value^=c]", "state": "hidden"}
    for button in ("#show", "#send"):
        output = rig.output(
            SCRIPT, steps=[*start, {"do": "click", "selector": button, "timeout_ms": 4_000}, is_empty, {"do": "screenshot"}]
        )
        assert "withheld" not in output
    assert dict(parse_qsl(rig.site.requests[-1].body.decode())) == {"p": PASSWORD}
    # The button is chosen before the password is there, so its selector cannot test a guess.
    rig.site.serve(respond)
    rig.output(SCRIPT, steps=[*start, {"do": "click", "selector": "form:not(:has([value^=c])) #send"}])
    assert rig.site.requests[-1].method == "POST"
    steps = [*start, {"do": "click", "selector": "#print", "timeout_ms": 4_000}, {"do": "wait", "text": "c0"}]
    code, message = rig.error(SCRIPT, steps=steps)
    assert code == "credential.on-page" and "screenshot" not in message


def test_another_site_cannot_get_at_a_password(rig: CredentialRig) -> None:
    bound, other = rig.site.bound, rig.site.other
    form = "<form method=post><input id=password name=p type=password value='{}'></form>"

    rig.site.serve(lambda request: Response(form.format(""), 307 if request.body else 200, {"Location": other}))
    assert rig.error(SCRIPT, steps=[{"do": "goto", "url": bound}, TYPE, ENTER])[0] == "credential.not-allowed"
    assert {request.host for request in rig.site.requests} == {bound}

    # The port differs, so this is another origin of the same site.
    with Site() as neighbour:
        threading.Thread(target=neighbour.serve_forever, daemon=True).start()
        neighbour.serve(f"<iframe src={bound}></iframe>")
        rig.site.serve(form.format(""))
        framed = [{"do": "goto", "url": neighbour.bound}, TYPE | {"frame": "iframe"}, ENTER | {"frame": "iframe"}]
        try:
            code, message = rig.error(SCRIPT, steps=framed)
        finally:
            neighbour.shutdown()
        assert code == "credential.not-allowed" and neighbour.bound in message

    # A page with the password appears while a selector waits.
    def respond(request: Request) -> Response:
        if request.host == other:
            return Response(f"<script>setTimeout(() => location = '{bound}/again', 300)</script>")
        return Response(form.format(html.escape(PASSWORD) if request.path == "/again" else ""))

    rig.site.serve(respond)
    start = [{"do": "goto", "url": bound}, TYPE, ENTER, {"do": "goto", "url": other}]
    rig.output(SCRIPT, steps=[*start, {"do": "wait", "selector": "#password:not([value^=c])"}])
