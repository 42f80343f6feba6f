"""`gaia file`, `/v1/files` and the methods of Fleet, on a directory and on a bucket."""

import contextlib
import hashlib
import os
import pty
import secrets
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import pytest
import urllib3
from gaia_fleet import Fleet, FleetError
from rig import PATIENCE, Process, Rig, ended, free_port, private_servers, record, until
from wire import Client

# More than the kernel's buffers hold, and more than one part of an upload to a bucket.
LARGE = secrets.token_bytes(1 << 20) * 17 + b"end"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    """A worker and a `gaia web` with the same roots."""
    folder = tmp_path_factory.mktemp("files")
    for name in "data", "scratch", "rig":
        (folder / name).mkdir()
    settings = {"GAIA_FILE_ROOTS": f"data={folder}/data,scratch={folder}/scratch:local", "GAIA_WORKER_SUBSYSTEMS": "file"}
    if url := os.environ.get("GAIA_TEST_S3_URL"):
        store = urlsplit(url)
        settings["GAIA_FILE_ROOTS"] += f",bucket=s3://gaia-test/{secrets.token_hex(6)}"
        settings["GAIA_S3_ENDPOINT"] = f"{store.scheme}://{store.hostname}:{store.port}"
        settings |= {"GAIA_S3_ACCESS_KEY": store.username or "", "GAIA_S3_SECRET_KEY": store.password or ""}
    with private_servers(folder, **settings) as servers:
        rig = Rig(servers, folder / "rig")
        try:
            rig.processes.start([servers.program, "worker"], servers.environment)
            until(lambda: rig.sql("select from gaia.root where name = 'data' and identity is not null"))
            yield rig
        finally:
            rig.processes.kill()


@pytest.fixture(params=["data", "bucket"])
def path(request: pytest.FixtureRequest) -> str:
    if request.param == "bucket" and "GAIA_TEST_S3_URL" not in os.environ:
        pytest.skip("needs an object store")
    return f"{request.param}:{secrets.token_hex(4)}/é +%#?.bin"


def admin(rig: Rig) -> Client:
    return Client(rig.servers.url, rig.servers.token)


def ask(client: Client, method: str, path: str, body: Any = None, query: str = "", **headers: str) -> urllib3.BaseHTTPResponse:
    fields = {name.replace("_", "-"): value for name, value in headers.items()} | {"Authorization": f"Bearer {client.token}"}
    url = f"{client.url}/v1/files/{quote(path)}{query}"
    return urllib3.request(method, url, body=body, headers=fields, timeout=PATIENCE, retries=False)


@contextlib.contextmanager
def begun(client: Client, method: str, path: str, rest: bytes = b"\r\n") -> Iterator[socket.socket]:
    """A connection on which a request has begun."""
    with socket.create_connection(("127.0.0.1", urlsplit(client.url).port or 0), PATIENCE) as connection:
        head = f"{method} /v1/files/{quote(path)} HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {client.token}\r\n"
        connection.sendall(head.encode() + rest)
        yield connection


def command(rig: Rig, *arguments: str, client: Client | None = None, **options: Any) -> Process:
    remote = rig.servers.plain | {"GAIA_URL": client.url, "GAIA_TOKEN": client.token} if client else None
    options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | options
    return subprocess.Popen([rig.servers.program, "file", *arguments], env=remote or rig.servers.environment, **options)


def finished(process: Process, given: bytes = b"", status: int = 0) -> bytes:
    """The output, or the message of an error."""
    output, errors = process.communicate(given, PATIENCE)
    assert process.returncode == status, errors
    return errors if status else output


def unfinished(rig: Rig) -> list[Path]:
    files = (rig.folder.parent / "data").rglob("*")
    return [file for file in files if ".gaia-" in str(file) and not file.name.startswith(".gaia-root") and file.is_file()]


@pytest.mark.parametrize("is_remote", [False, True])
def test_the_commands_copy_files_and_pipes(site: Rig, path: str, tmp_path: Path, is_remote: bool) -> None:
    def run(*arguments: str, given: bytes = b"", status: int = 0) -> bytes:
        return finished(command(site, *arguments, client=admin(site) if is_remote else None, cwd=tmp_path), given, status)

    folder, _, name = path.rpartition("/")
    (file := tmp_path / name).write_bytes(LARGE)
    digest = hashlib.sha256(LARGE).hexdigest()
    assert digest.encode() in run("put", "--json", "--new", name, f"{folder}/")
    job = site.fleet.type("file.hash.v1").using(key=secrets.token_hex(6)).send(path=path)
    assert ended(job)[0] == "succeeded" and digest in record(job)["output"].values()

    file.write_bytes(b"old")
    file.chmod(0o600)
    assert b"exists" in run("put", "--new", name, path, status=65)
    assert b"does not exist" in run("get", f"{path}.none", name, status=66) and file.read_bytes() == b"old"
    run("get", path)
    assert file.read_bytes() == LARGE and file.stat().st_mode & 0o777 == 0o600 and os.listdir(tmp_path) == [name]
    for content in b"from a pipe", b"":
        run("put", "-", path, given=content)
        assert run("get", path, "-") == content


def test_python_gets_and_puts_files(site: Rig, path: str, tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(LARGE)
    site.fleet.put_file(tmp_path / "a", path)
    site.fleet.get_file(path, tmp_path / "b")
    with pytest.raises(FleetError, match="does not exist"):
        site.fleet.get_file(f"{path}.none", tmp_path / "b")
    with pytest.raises(FleetError, match="lacks the grant write-file"):
        Fleet(site.servers.url, admin(site).having(site, "read-file:*").token).put_file(tmp_path / "a", path)
    assert (tmp_path / "b").read_bytes() == LARGE and sorted(os.listdir(tmp_path)) == ["a", "b"]


def test_ranges_and_conditions(site: Rig, path: str) -> None:
    client = admin(site)
    assert ask(client, "PUT", path, iter([b"01234", b"56789"])).json()["bytes"] == 10
    head = ask(client, "HEAD", path)
    assert (head.status, head.headers["Content-Length"], head.headers["Accept-Ranges"], head.data) == (200, "10", "bytes", b"")
    huge, tag = "9" * 30, head.headers["ETag"]
    for asked, expected in [("2-4", "234"), ("7-", "789"), ("-2", "89"), (f"8-{huge}", "89"), (f"-{huge}", "0123456789")]:
        answer = ask(client, "GET", path, Range=f"bytes={asked}", If_Range=tag)
        assert (answer.status, answer.data.decode()) == (206, expected)
        assert answer.headers["Content-Range"] == f"bytes {expected[0]}-{expected[-1]}/10"
    for asked in "10-", "-0", f"{huge}-":
        answer = ask(client, "GET", path, Range=f"bytes={asked}")
        assert (answer.status, answer.headers["Content-Range"]) == (416, "bytes */10")
    assert {ask(client, "GET", path, Range=asked).status for asked in ("bytes=4-2", "bytes=0-1,3-4", "lines=1-2")} == {200}
    assert ask(client, "GET", path, If_None_Match=tag).status == 304

    assert ask(client, "PUT", path, b"x", If_None_Match="*").status == 412
    assert ask(client, "PUT", path, b"x", f"?sha256={'0' * 64}").status == 422
    assert ask(client, "PUT", path, b"x", Content_Encoding="gzip").status == 415
    assert [ask(client, "PUT", path, b"x", **{name: "x"}).status for name in ("Content_Range", "If_Match")] == [400, 400]
    assert ask(client, "GET", path, If_Match=tag).data == b"0123456789"
    assert ask(client, "PUT", path, b"changed").status == 200
    assert ask(client, "GET", path, Range="bytes=2-", If_Match=tag).status == 412
    assert ask(client, "GET", path, Range="bytes=2-", If_Range=tag).data == b"changed"


def test_a_connection_takes_the_next_request_as_soon_as_a_file_has_arrived(site: Rig) -> None:
    for content in b"", b"a":
        ask(admin(site), "PUT", "data:small", content)
        assert {ask(admin(site), "GET", "data:small").data for _ in range(50)} == {content}


def test_a_path_needs_its_grant_however_it_is_spelt(site: Rig) -> None:
    assert ask(admin(site), "PUT", "data:payroll/may", b"secret").status == 200
    client = admin(site).having(site, "write-file:data:in/*", "read-file:data:out")
    for method, path, status in [
        ("GET", "data:payroll/may", 403),
        ("HEAD", "data:payroll/none", 403),
        ("GET", "other:a", 403),
        ("GET", "data:in%2F..%2Fpayroll%2Fmay", 400),
        ("GET", "data:in/.gaia-root", 400),
        ("PUT", "data:in/%00", 400),
        ("PUT", "data:out/a", 403),
        ("PUT", "data:in/a/", 400),
        ("PUT", "data:in//.%2Fa", 200),
        ("GET", "data:in/a", 200),
        ("GET", "data:in", 409),
        ("GET", "data:out/a", 404),
    ]:
        assert client.send(method, f"/v1/files/{path}", "text" if method == "PUT" else None).status == status, path


def test_an_upload_that_breaks_off_changes_nothing(site: Rig) -> None:
    client, path = admin(site), "data:broken/a"
    ask(client, "PUT", path, b"old")
    for rest in b"Content-Length: 400000\r\n\r\n", b"Transfer-Encoding: chunked\r\n\r\n493e0\r\n":
        for is_answered in True, False:
            with begun(client, "PUT", path, rest + bytes(300_000)) as connection:
                until(lambda: unfinished(site))
                assert ask(client, "GET", path).data == b"old"
                if is_answered:
                    connection.shutdown(socket.SHUT_WR)
                    assert connection.recv(12) in (b"HTTP/1.1 400", b"")
            until(lambda: not unfinished(site))
            assert ask(client, "GET", path).data == b"old"


def test_a_client_has_a_few_transfers_and_they_end_with_its_token(site: Rig) -> None:
    ask(admin(site), "PUT", "data:bounds/large", LARGE)
    client = Client(site.servers.url, site.gaia("token", "add", "greedy", "--grant=write-file:data:bounds").strip())
    with contextlib.ExitStack() as stack:
        for number in range(8):
            stack.enter_context(begun(client, "PUT", f"data:bounds/{number}", b"Content-Length: 9\r\n\r\n"))
        until(lambda: len([file for file in unfinished(site) if file.parent.name == "bounds"]) == 8)
        downloads = [stack.enter_context(begun(client, "GET", "data:bounds/large")) for _ in range(32)]
        assert {connection.recv(12) for connection in downloads} == {b"HTTP/1.1 200"}
        for sender, status in (client, 429), (admin(site), 200):
            assert [ask(sender, method, "data:bounds/a", b"").status for method in ("PUT", "GET")] == [status] * 2
        site.gaia("token", "remove", "greedy")
        until(lambda: not unfinished(site))
        assert len(downloads[0].makefile("rb").read()) < len(LARGE)


def test_a_web_without_the_fleets_root_says_so(site: Rig, tmp_path: Path) -> None:
    ask(admin(site), "PUT", "data:shared", b"text")
    assert ask(admin(site), "GET", "scratch:a").json()["code"] == "root_local"
    assert ask(admin(site), "GET", "unknown:a").json()["code"] == "root_missing"
    client = Client.of_new_web(site, GAIA_FILE_ROOTS=f"data={tmp_path}/data,scratch={tmp_path}", GAIA_HTTP_UPLOAD_BYTES="5")
    assert ask(client, "GET", "scratch:a").json()["code"] == "root_local"
    assert ask(client, "GET", "data:shared").json()["code"] == "root_missing"
    (tmp_path / "data").mkdir()
    assert [ask(client, method, "data:shared", b"").json()["code"] for method in ("GET", "PUT")] == ["root_differs"] * 2
    assert b"gaia root list" in finished(command(site, "get", "data:shared", "-", client=client), status=78)
    assert ask(client, "PUT", "data:a", b"123456").status == 413


@pytest.mark.long
def test_a_get_continues_after_a_restart_and_a_killed_one_leaves_nothing(site: Rig, path: str, tmp_path: Path) -> None:
    ask(admin(site), "PUT", path, LARGE)
    web = site.servers.web(site.processes, port := free_port())
    client = Client(f"http://127.0.0.1:{port}", site.servers.token)
    getting = command(site, "get", path, "-", client=client, bufsize=0)
    assert getting.stdout and getting.stdout.read(1) == LARGE[:1]
    # The download is stuck, because nobody reads the pipe. It must not hold up the shutdown.
    web.terminate()
    assert web.wait(30) == 0
    web = site.servers.web(site.processes, port)
    assert finished(getting) == LARGE[1:]

    web.send_signal(signal.SIGSTOP)
    getting = command(site, "get", path, str(tmp_path), client=client)
    until(lambda: any(str(tmp_path) in os.path.realpath(link) for link in Path(f"/proc/{getting.pid}/fd").iterdir()))
    getting.kill()
    finished(getting, status=-signal.SIGKILL)
    web.kill()
    assert os.listdir(tmp_path) == []


@pytest.mark.long
def test_a_large_file_needs_little_memory_and_shows_its_progress(site: Rig, path: str, tmp_path: Path) -> None:
    def peak(process: Process) -> int:
        return int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10

    with (tmp_path / "a").open("wb") as file:
        file.writelines([LARGE] * 30)
    web = site.servers.web(site.processes, port := free_port())
    client = Client(f"http://127.0.0.1:{port}", site.servers.token)
    for arguments in ("put", "a", path), ("get", path, "b"):
        terminal, other_end = pty.openpty()
        process = command(site, *arguments, client=client, cwd=tmp_path, stderr=other_end)
        os.close(other_end)
        shown, megabytes = b"", 0
        # Reading a terminal fails when its program has ended, and so does reading the program's memory.
        with contextlib.suppress(OSError, IndexError), open(terminal, "rb", buffering=0, closefd=False) as output:
            while text := output.read(1000):
                shown, megabytes = shown + text, peak(process)
        finished(process)
        os.close(terminal)
        print(f"{arguments[0]}: {megabytes} MB in the command, {peak(web)} MB in gaia web")
        assert b" of 534.8 MB" in shown and 0 < megabytes < 150 and peak(web) < 200
    assert subprocess.run(["cmp", "a", "b"], cwd=tmp_path).returncode == 0
    assert ask(client, "PUT", path, b"").status == 200
