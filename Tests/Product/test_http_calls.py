"""HTTP calls and downloads have no effect twice, save no wrong bytes, and show no secret."""

import base64
import gzip
import hashlib
import json
import random
import secrets
import signal
import threading
import zlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from gaia_fleet import Fleet
from rig import PATIENCE, free_port, until

from credential_rig import PASSWORD, TOKEN, CredentialRig, Request, Response, credential_rig

API, DOWNLOAD = "api.request.v1", "network.download.v1"
SETTINGS = {"GAIA_WORKER_DRAIN_MS": "0", "GAIA_WORKER_LEASE_MS": "5000", "GAIA_NETWORK_DOWNLOAD_BYTES": "2000000"}
ROWS = "".join(f"{number},{number * number}\n" for number in range(30_000)).encode()
PACKED = gzip.compress(ROWS)


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CredentialRig]:
    with credential_rig(tmp_path_factory.mktemp("http-calls")) as rig:
        # The site breaks connections by raising an error.
        rig.site.handle_error = lambda *_: None
        replace_worker(rig, signal.SIGTERM)
        yield rig


def replace_worker(rig: CredentialRig, how: signal.Signals, **settings: str) -> None:
    rig.worker.send_signal(how)
    rig.worker.wait(PATIENCE)
    environment = rig.servers.environment | rig.settings() | SETTINGS | settings
    rig.worker = rig.processes.start([rig.servers.program, "worker"], environment)


def settled(job: Any) -> dict[str, Any]:
    until(lambda: (job.record() or {}).get("state") in ("succeeded", "discarded", "indeterminate"))
    return job.record()


def broken(_: Request) -> Response:
    raise ConnectionAbortedError


def post(rig: CredentialRig, *first: Response | Callable[[Request], Response], **payload: Any) -> tuple[str, int]:
    """The job's state, and how many POSTs or PATCHes have arrived. The site answers 200 after the given answers."""
    answers = list(first)

    def respond(request: Request) -> Response:
        answer = answers.pop(0) if answers else Response()
        return answer(request) if callable(answer) else answer

    rig.site.serve(respond)
    payload = {"url": rig.site.bound, "method": "POST"} | ({} if "body_file" in payload else {"body": "a"}) | payload
    record = settled(rig.send(API, payload, attempts=5))
    return record["state"], sum(request.method != "GET" for request in rig.site.requests)


# A POST with an unknown outcome


@pytest.mark.parametrize(
    "answer",
    [
        broken,
        Response(status=500),
        Response(status=504),
        Response(status=502, headers={"Retry-After": "1"}),
        Response("cut", length=100),
        Response(status=303, headers={"Location": "/done"}, length=100),
    ],
)
def test_a_post_that_may_have_run_is_not_sent_again(rig: CredentialRig, answer: Any) -> None:
    assert post(rig, answer, follow_redirects=1) == ("indeterminate", 1)


def test_the_same_holds_for_a_timeout_a_patch_and_an_upload(rig: CredentialRig) -> None:
    release = threading.Event()

    def silent(_: Request) -> Response:
        release.wait()
        return Response()

    state, count = post(rig, silent, timeout_ms=2_000)
    release.set()
    assert state == "indeterminate" and count <= 1
    assert post(rig, broken, method="PATCH") == ("indeterminate", 1)
    (rig.folder / "data/upload").write_bytes(bytes(2_000_000))
    assert post(rig, broken, body_file="data:upload") == ("indeterminate", 1)


def test_a_post_is_not_sent_again_when_a_kept_connection_breaks(rig: CredentialRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rig.site.RequestHandlerClass, "protocol_version", "HTTP/1.1")
    moved = Response(status=307, headers={"Location": "/new"})
    assert post(rig, moved, broken, follow_redirects=1) == ("indeterminate", 2)


def test_a_post_that_has_not_run_is_retried(rig: CredentialRig) -> None:
    assert post(rig, Response(status=503), Response(status=429), Response(status=503, length=9)) == ("succeeded", 4)
    assert post(rig, Response(status=500), retry_status=[500]) == ("succeeded", 2)
    record = settled(rig.send(API, {"url": f"http://127.0.0.1:{free_port()}", "method": "POST"}, attempts=2))
    assert (record["state"], [error["code"] for error in record["errors"]]) == ("discarded", ["api.connect"] * 2)


def test_a_post_is_repeated_if_its_server_honours_the_key(rig: CredentialRig) -> None:
    failures = (broken, Response(status=504))
    for payload in ({"idempotent": True}, {"credentials": ["hook"]}, {"method": "PUT"}):
        assert post(rig, *failures, **payload) == ("succeeded", 3)
        assert len({request.headers["idempotency-key"] for request in rig.site.requests}) == 1
    away = Response(status=307, headers={"Location": rig.site.other})
    assert post(rig, away, broken, credentials=["hook"], follow_redirects=1) == ("indeterminate", 2)
    replace_worker(rig, signal.SIGTERM, GAIA_API_IDEMPOTENT_HOSTS="127.0.0.1")
    try:
        assert post(rig, *failures) == ("succeeded", 3)
        assert post(rig, *failures, idempotent=False) == ("indeterminate", 1)
        assert post(rig, *failures, url=rig.site.other) == ("indeterminate", 1)
        assert post(rig, away, broken, follow_redirects=1) == ("indeterminate", 2)
    finally:
        replace_worker(rig, signal.SIGTERM)


@pytest.mark.parametrize("how", [signal.SIGTERM, pytest.param(signal.SIGKILL, marks=pytest.mark.long)])
def test_a_post_is_not_sent_again_after_its_worker_has_gone(rig: CredentialRig, how: signal.Signals) -> None:
    release = threading.Event()

    def respond(request: Request) -> Response:
        if request.path == "/redirecting":
            return Response(status=303, headers={"Location": "/result"})
        release.wait()
        return Response()

    rig.site.serve(respond)
    payloads = {"plain": {}, "redirecting": {"follow_redirects": 1}, "hook": {"credentials": ["hook"]}}
    jobs = [rig.send(API, {"url": f"{rig.site.bound}/{name}", "method": "POST"} | more, 5) for name, more in payloads.items()]
    until(lambda: len(rig.site.requests) == 4)
    replace_worker(rig, how)
    release.set()
    assert [settled(job)["state"] for job in jobs] == ["indeterminate", "indeterminate", "succeeded"]
    assert sorted(request.path for request in rig.site.requests) == ["/hook", "/hook", "/plain", "/redirecting", "/result"]


def test_different_keys_give_different_ascii_headers(rig: CredentialRig) -> None:
    def sent(key: str) -> tuple[str, str]:
        job = rig.fleet.type(API).using(key=key).send(url=rig.site.bound, method="POST", credentials=["hook"])
        job.result(PATIENCE)
        return rig.site.requests[-1].headers["idempotency-key"], rig.site.requests[-1].headers["webhook-id"]

    rig.site.serve("")
    ordinary = ["pay", "pay%20", "pay 1/a:b", "p%C3%BCy"]
    headers = [sent(key) for key in [*ordinary, "pay ", " pay", "püy", "pu\u0308y"]]
    headers.append(sent(headers[-1][0]))
    assert [key for key, _ in headers[: len(ordinary)]] == ordinary
    for values in zip(*headers, strict=True):
        assert len({value.strip() for value in values}) == len(headers) and "".join(values).isascii()


# Retry-After


@pytest.mark.parametrize("job_type", [API, DOWNLOAD])
def test_a_429_pauses_only_the_calls_with_its_credential_or_sender(rig: CredentialRig, job_type: str) -> None:
    def fleet() -> Fleet:
        grants = [f"enqueue:{job_type}", f"read:{job_type}", "credential:basic", "credential:key", "write-file:data:paused"]
        options = [part for grant in grants for part in ("--grant", grant)]
        return Fleet(rig.servers.url, rig.servers.gaia("token", "add", secrets.token_hex(4), *options).strip())

    def call(sender: Fleet, path: str, *credentials: str) -> Any:
        payload = {"url": rig.site.bound + path, "credentials": list(credentials)}
        more = {"path": "data:paused"} if job_type == DOWNLOAD else {}
        return sender.type(job_type).using(key=f"{job_type}/{secrets.token_hex(8)}").send(**payload, **more)

    def waits(job: Any) -> bool:
        until(job.record)
        until(lambda: job.record()["state"] == "succeeded" or ".127.0.0.1" in rig.servers.gaia("job", "explain", job.id))
        return job.record()["state"] != "succeeded"

    refusal = Response(status=429, headers={"Retry-After": "3000"})
    rig.site.serve(lambda request: refusal if request.path == "/much" else Response())
    eve, ada = fleet(), fleet()
    jobs = [call(eve, "/much"), call(eve, "/much", "key")]
    until(lambda: all((job.record() or {}).get("errors") for job in jobs))
    assert not waits(call(ada, "/free")) and not waits(call(eve, "/free", "basic"))
    jobs += [call(eve, "/paused"), call(ada, "/paused", "key")]
    assert all(waits(job) for job in jobs[2:])
    assert sorted(request.path for request in rig.site.requests) == ["/free", "/free", "/much", "/much"]


# Secrets that come back


def saved_files(rig: CredentialRig) -> list[bytes]:
    return [path.read_bytes() for path in (rig.folder / "data").rglob("*") if path.is_file()]


@pytest.mark.parametrize(("credential", "secret"), [("token", TOKEN), ("basic", PASSWORD)])
def test_an_encoded_secret_is_withheld(rig: CredentialRig, credential: str, secret: str) -> None:
    plain = secret.encode()
    bodies = [
        *(base64.b64encode(b"x" * count + plain + b"y") for count in range(3)),
        base64.urlsafe_b64encode(b"?>" + plain).rstrip(b"="),
        json.dumps(base64.encodebytes(b"x" * 50 + json.dumps({"a": secret}).encode()).decode()),
        plain.hex(),
        plain.hex(":").upper(),
    ]
    for body in bodies:
        rig.site.serve(body)
        assert rig.output(API, url=rig.site.bound, credentials=[credential]).get("withheld") == ["body"], body
    rig.site.serve(lambda _: Response(f"bad {plain.hex()}", 400))
    assert rig.error(API, url=rig.site.bound, credentials=[credential])[1].endswith("bad [secret]")
    rig.site.serve(base64.b64encode(plain[:-2]))
    assert "withheld" not in rig.output(API, url=rig.site.bound, credentials=[credential])


def test_a_secret_in_a_large_or_compressed_body_is_withheld(rig: CredentialRig) -> None:
    token, call = TOKEN.encode(), {"url": rig.site.bound, "credentials": ["token"]}
    for body in (token + ROWS, ROWS[: (256 << 10) - 9] + token + ROWS, ROWS + base64.b64encode(token)):
        rig.site.serve(body)
        output = rig.output(API, **call)
        assert (output.get("withheld"), output["bytes"], "file" in output) == (["file"], len(body), False)
    rig.site.serve(token)
    assert rig.output(API, response="file", **call)["withheld"] == ["file"]
    assert not [content for content in saved_files(rig) if token in content or base64.b64encode(token) in content]
    rig.site.serve(ROWS)
    assert rig.file(rig.output(API, **call)["file"]["path"].removeprefix("data:")) == ROWS
    for body, coding, is_withheld in (token * 9, "gzip", True), (b"harmless", "gzip", False), (b"unknown", "br", True):
        rig.site.serve(lambda _: Response(gzip.compress(body), headers={"Content-Encoding": coding}))  # noqa: B023
        assert ("withheld" in rig.output(API, headers={"Accept-Encoding": coding}, **call)) == is_withheld


# Downloads


def ranged(request: Request, content: bytes, headers: dict[str, str], is_cut: bool = False) -> Response:
    headers = headers | {"ETag": '"same"'}
    if is_cut:
        return Response(content[: len(content) // 2], headers=headers, length=len(content))
    if "range" not in request.headers:
        return Response(content, headers=headers)
    first = int(request.headers["range"].removeprefix("bytes=").rstrip("-"))
    return Response(content[first:], 206, headers | {"Content-Range": f"bytes {first}-{len(content) - 1}/{len(content)}"})


@pytest.mark.parametrize("has_checksum", [False, True])
def test_a_download_never_joins_two_files_with_one_etag(rig: CredentialRig, has_checksum: bool) -> None:
    # They differ only at both ends, so no overlap at the cut could tell them apart.
    middle = random.Random(1).randbytes(400_000)
    files = {"/file?id=1": b"1" + middle + b"1", "/file?id=2": b"2" + middle + b"2"}

    def respond(request: Request) -> Response:
        if request.path == "/latest":
            return Response(status=302, headers={"Location": f"/file?id={1 if len(rig.site.requests) == 1 else 2}"})
        return ranged(request, files[request.path], {}, is_cut=request.path.endswith("1"))

    rig.site.serve(respond)
    more = {"checksum": f"sha256:{hashlib.sha256(files['/file?id=2']).hexdigest()}"} if has_checksum else {}
    rig.output(DOWNLOAD, attempts=2, url=f"{rig.site.bound}/latest", path="data:latest", **more)
    assert rig.file("latest") == files["/file?id=2"]


@pytest.mark.parametrize(
    ("name", "coding", "sent", "saved"),
    [
        ("a.csv", "gzip", PACKED, ROWS),
        ("a.csv", "Deflate", zlib.compress(ROWS), ROWS),
        ("a.csv", "aws-chunked", ROWS, ROWS),
        ("a.csv.gz", "gzip", PACKED, PACKED),
        ("a.csv.gz", "gzip", gzip.compress(PACKED), PACKED),
    ],
    ids=["gzip", "deflate", "no compression", "archive", "archive twice"],
)
def test_a_download_saves_what_a_browser_would(rig: CredentialRig, name: str, coding: str, sent: bytes, saved: bytes) -> None:
    rig.site.serve(lambda request: ranged(request, sent, {"Content-Encoding": coding}, is_cut=len(rig.site.requests) == 1))
    digest = hashlib.sha256(saved).hexdigest()
    output = rig.output(DOWNLOAD, url=rig.site.bound, path=f"data:{name}", size=len(saved), checksum=f"sha256:{digest}")
    assert (output["bytes"], output["sha256"], output["resumed_bytes"]) == (len(saved), digest, len(sent) // 2)
    assert rig.file(name) == saved


@pytest.mark.parametrize(
    ("coding", "sent", "code"),
    [
        ("gzip", gzip.compress(bytes(9_000_000)), "too-large"),
        ("gzip", PACKED[:-20], "bad-answer"),
        ("gzip", ROWS, "bad-answer"),
        ("br", PACKED, "bad-answer"),
    ],
    ids=["too large", "incomplete", "invalid", "unsupported"],
)
def test_a_download_that_cannot_be_decompressed_saves_nothing(rig: CredentialRig, coding: str, sent: bytes, code: str) -> None:
    rig.site.serve(lambda _: Response(sent, headers={"Content-Encoding": coding}))
    assert rig.error(DOWNLOAD, url=rig.site.bound, path="data:never")[0] == f"network.{code}"
    assert not (rig.folder / "data/never").exists()
