"""The children of a pull job, when the database forgets them.

RecoveryTests promotes a real standby. These tests share their server, so they only make the effects of a failover.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
from rig import Rig, ended, private_servers, record, until
from wire import Client, Worker


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Rig]:
    (tmp_path / "rig").mkdir()
    with private_servers(tmp_path) as servers:
        rig = Rig(servers, tmp_path / "rig")
        yield rig
        rig.processes.kill()


def lose_children(rig: Rig) -> None:
    # One transaction, so that the fleet does not see half of the loss.
    rig.fixture(
        """lose_dependencies();
        select fixture.lose_scheduled_rows(array(select key from gaia.scheduled_job where key like '%/%'));
        select fixture.lose_jobs(array(select key from gaia.job where key like '%/%'));
        create or replace function gaia.wal_timeline() returns text language sql security definer as $$ select '00000002' $$"""
    )


def test_a_handler_enqueues_its_lost_children_again(own: Rig) -> None:
    own.worker("--threads", "4")
    jobs = [own.send("plan", {"jobs": 1}, "plain"), own.send("plan-async", {}, "async")]
    jobs += [own.send("plan", {"jobs": 1, "in_step": True}, "step")]
    own.wait_for("enqueued", 3)
    lose_children(own)
    own.open()
    assert [ended(job) for job in jobs] == [("succeeded", 1, [])] * 3
    for key in "plain", "async", "step":
        own.wait_for(f"{key}/0")
    assert own.events().count("enqueued") == 3


@pytest.mark.long
def test_a_handler_with_too_many_children_to_remember_runs_again(own: Rig) -> None:
    own.worker()
    job = own.send("plan", {"jobs": 1500, "bytes": 6000})
    own.wait_for("enqueued")
    lose_children(own)
    own.open()
    assert ended(job) == ("succeeded", 1, ["workflow.lost"])
    assert own.sql("select count(*) from gaia.job where key like 'k/%%'") == [(1500,)]


@pytest.mark.long
def test_a_success_does_not_count_if_its_worker_leaves_the_children_lost(own: Rig) -> None:
    own.gaia("subsystem", "add", "once", "--pull", "--no-repeatable")
    client, claims = Client(own.servers.url, own.servers.token), []
    for subsystem in own.subsystem, "once":
        worker = Worker(client, subsystem)
        handle = own.fleet.type(f"{subsystem}.a.v1").using(key="k").send()
        children = [{"type": f"{own.subsystem}.b.v1", "key": f"k/{subsystem}", "payload": {}}]
        job = worker.claim()
        server = {"enqueued_on": worker.ask("enqueue", job, jobs=children).json["enqueued_on"]}
        assert worker.ask("enqueue", job, jobs=[], **server).status == 200
        claims.append((worker, job, handle, server))
    lose_children(own)
    for worker, job, _, server in claims:
        for answer in worker.ask("enqueue", job, jobs=[], **server), worker.ask("step", job, action="record", name="a", **server):
            assert (answer.status, answer.json["code"]) == (409, "enqueue_again")
        worker.report("complete", job, **server)
    assert until(lambda: record(claims[0][2]).get("errors"))[0]["code"] == "workflow.lost"
    assert claims[0][0].claim()["attempt"] == 1
    assert ended(claims[1][2]) == ("indeterminate", 1, ["workflow.lost"])
