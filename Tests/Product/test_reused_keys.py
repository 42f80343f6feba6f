"""A job that works on files tells its own work from that of an earlier job with its key."""

import functools
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from gaia_fleet import Fleet
from rig import Rig, ended, private_servers, record, until


class Files(Rig):
    def run(self, job_type, key, **payload):
        job = self.fleet.type(f"{job_type}.v1").using(key=key).send(**payload)
        state, _, errors = ended(job)
        return record(job)["output"] if state == "succeeded" else errors[-1]

    def forget(self):
        self.fixture("lose_jobs()")

    def restore(self):
        """The leader notices that the database has gone back in time."""
        count = self.sql("select count(*) from gaia.timeline")
        self.fixture("pretend_restore()")
        until(lambda: self.sql("select count(*) from gaia.timeline") > count)


@pytest.fixture
def files(tmp_path):
    for name in "servers", "data":
        (tmp_path / name).mkdir()
    with private_servers(tmp_path / "servers") as servers:
        rig = Files(servers, tmp_path)
        rig.data = tmp_path / "data"
        rig.fleet = Fleet(servers.url, servers.gaia("token", "add", "all", "--role=admin").strip())
        settings = {
            "GAIA_FILE_ROOTS": f"data={rig.data}",
            "GAIA_WORKER_SUBSYSTEMS": "file,network",
            "GAIA_NETWORK_ALLOW": "127.0.0.1",
        }
        worker = rig.processes.start([servers.program, "worker"], servers.environment | settings)
        until(lambda: " serves " in rig.processes.log(worker))
        yield rig
        rig.processes.kill()


@pytest.mark.parametrize("was_restored", [False, True], ids=["first claim", "high tokens"])
def test_a_key_that_is_used_again_after_its_retention_is_a_new_job(files, tmp_path, was_restored):
    if was_restored:
        files.restore()
    (tmp_path / "report").write_text("report")
    (files.data / "source").write_text("source")
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=tmp_path)) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{site.server_port}/report"
        jobs = {
            "file.append": {"path": "data:log", "content": "line\n"},
            "file.write": {"path": "data:written", "content": "text"},
            "file.copy": {"from": "data:source", "to": "data:copied"},
            "file.move": {"from": "data:moving", "to": "data:moved"},
            "network.download": {"url": url, "path": "data:downloaded", "if_exists": "fail"},
        }
        (files.data / "moving").write_text("moving")
        assert all(isinstance(files.run(name, name, **payload), dict) for name, payload in jobs.items())
        for name in "written", "copied":
            (files.data / name).write_text("edited")
        files.forget()
        again = {name: files.run(name, name, **payload) for name, payload in jobs.items()}
        site.shutdown()
    assert [again[name]["repeated"] for name in ("file.append", "file.write", "file.copy")] == [False] * 3
    assert [(files.data / name).read_text() for name in ("log", "written", "copied")] == ["line\nline\n", "text", "source"]
    assert (again["file.move"], again["network.download"]) == ("file.not-found", "file.exists")


def test_a_job_that_a_restore_has_lost_does_not_append_twice(files):
    line = {"path": "data:log", "content": "line\n"}
    assert not files.run("file.append", "k", **line)["repeated"]
    files.forget()
    files.restore()
    files.fixture("age('commits lost', '1 hour')")
    assert files.run("file.append", "k", **line)["repeated"]
    assert (files.data / "log").read_text() == "line\n"
