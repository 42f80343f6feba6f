"""A dict keeps its order on every way through the fleet."""

import json
import os
from datetime import timedelta
from typing import Any

import psycopg
from rig import PATIENCE, Rig

from gaia_fleet import Fleet, PlainJob

fleet = Fleet()
SUBSYSTEM = os.environ.get("TEST_SUBSYSTEM", "shop")
# Sorted neither by name, nor by length as jsonb does.
ROW = {"name": 1, "id": 2, "zip": [{"y": 1, "x": 2}], "amount": {"net": 3, "a": 4}}
TEXT = json.dumps(ROW)


@fleet.job(f"{SUBSYSTEM}.echo.v1")
def echo(row: dict[str, Any]) -> dict[str, Any]:
    return row


@fleet.job(f"{SUBSYSTEM}.gather.v1")
def gather(job: PlainJob) -> list[Any]:
    return [one.output for one in job.upstream()]


@fleet.job(f"{SUBSYSTEM}.relay.v1")
def relay(job: PlainJob) -> dict[str, Any]:
    """The signal comes late, so all but it is replayed."""
    job.enqueue([echo.using(key="enqueued").new(ROW)])
    return {
        "step": job.step("step", lambda: ROW),
        "branches": job.all("all", lambda: job.step("branch", lambda: ROW))[0],
        "call": job.call("call", echo.new(ROW)),
        "signal": job.signal("go", dict[str, Any]),
    }


def test_a_dict_keeps_its_order(rig: Rig) -> None:
    rig.worker(fleet="test_member_order:fleet")
    remote = rig.fleet.type(f"{rig.subsystem}.echo.v1")
    jobs = {"http": remote.using(key="http").send(row=ROW)}
    jobs["delayed"] = remote.using(key="delayed", delay=timedelta(milliseconds=1)).send(row=ROW)
    jobs["after"] = remote.using(key="after", after=[jobs["http"].id]).send(row=ROW)
    with psycopg.connect(rig.servers.database_url) as connection:
        jobs["sql"] = remote.using(key="sql", transaction=connection).send(row=ROW)
        jobs["sql after"] = remote.using(key="sql-after", after=[jobs["sql"].id], transaction=connection).send(row=ROW)
    relaying = rig.send("relay")
    relaying.signal("go", ROW)
    arrived = relaying.result(PATIENCE)
    jobs["enqueued"] = rig.fleet.handle(f"{rig.subsystem}/enqueued")
    arrived |= {way: job.result(PATIENCE) for way, job in jobs.items()}
    arrived["upstream"] = rig.send("gather", key="gather", after=[jobs["http"].id]).result(PATIENCE)[0]
    arrived["record"] = jobs["http"].record()["payload"]["row"]
    assert [way for way, row in arrived.items() if json.dumps(row) != TEXT] == []


def test_a_repeat_can_have_another_order(rig: Rig) -> None:
    remote = rig.fleet.type(f"{rig.subsystem}.echo.v1")
    rig.worker(fleet="test_member_order:fleet")
    with psycopg.connect(rig.servers.database_url) as connection:
        sends = [remote.using(key="k", transaction=connection).send(row=row) for row in (ROW, dict(reversed(ROW.items())))]
    assert [job.arrival for job in sends] == ["new", "repeated"]
    assert json.dumps(sends[1].result(PATIENCE)) == TEXT
