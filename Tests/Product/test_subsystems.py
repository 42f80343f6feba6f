"""`gaia subsystem remove` never takes a confirmed job with it."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest
from rig import PATIENCE, Processes, Servers, free_port, private_servers, until

pytestmark = pytest.mark.long


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    with private_servers(tmp_path) as servers:
        servers.gaia("subsystem", "add", "shop", "--pull")
        yield servers


def consumers(servers: Servers, queue: str = "gaia.jobs.shop") -> int | None:
    """None if there is no such queue."""
    with pika.BlockingConnection(pika.URLParameters(servers.environment["GAIA_AMQP_URL"])) as connection:
        try:
            return int(connection.channel().queue_declare(queue, passive=True).method.consumer_count)
        except pika.exceptions.ChannelClosedByBroker:
            return None


def test_the_queue_does_not_come_back(servers: Servers) -> None:
    until(lambda: consumers(servers))
    servers.gaia("subsystem", "remove", "shop")
    # `gaia web` has noticed the removal when it serves a later subsystem.
    servers.gaia("subsystem", "add", "later", "--pull")
    until(lambda: consumers(servers, "gaia.jobs.later"))
    assert consumers(servers) is None


def test_a_job_that_a_frozen_web_holds_keeps_its_subsystem(servers: Servers, tmp_path: Path) -> None:
    (folder := tmp_path / "frozen").mkdir()
    frozen = servers.web(processes := Processes(folder), free_port())
    try:
        until(lambda: consumers(servers) == 2)
        frozen.send_signal(signal.SIGSTOP)
        # The broker gives them to the two consumers in turn.
        for key in "ab":
            servers.gaia("enqueue", "--type", "shop.a.v1", "--key", key)
        until(lambda: servers.connection.execute("select from gaia.backlog").fetchall())
        ((stored,),) = servers.connection.execute("select key from gaia.backlog").fetchall()
        servers.gaia("job", "cancel", f"shop/{stored}")
        until(lambda: not servers.connection.execute("select from gaia.backlog union select from gaia.scheduled_job").fetchall())
        servers.gaia("subsystem", "remove", "shop", status=65)
    finally:
        processes.kill()
    until(lambda: servers.connection.execute("select from gaia.backlog where key <> %s", [stored]).fetchall())


def test_a_job_that_waits_for_a_dispatcher_keeps_its_subsystem(servers: Servers) -> None:
    servers.dispatcher.terminate()
    servers.dispatcher.wait(PATIENCE)
    with pika.BlockingConnection(pika.URLParameters(servers.environment["GAIA_AMQP_URL"])) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        properties = pika.BasicProperties(message_id="k", headers={"x-gaia-group": "g"})
        channel.basic_publish("gaia.jobs", "ordered.shop.a.v1", "{}", properties)
    servers.gaia("subsystem", "remove", "shop", status=65)
    until(lambda: consumers(servers))
