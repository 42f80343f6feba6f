"""Types, declarations, and the runner for users' tests."""

import re
import subprocess
import sys
import threading
import tomllib
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Literal
from unittest.mock import Mock

import handlers
import pydantic
import pytest
from handlers import Order, Receipt
from rig import PATIENCE, ROOT

import gaia_fleet
from gaia_fleet import Fleet, FleetError, Job, JobError, PlainJob, StepError, Upstream, testing, values
from gaia_fleet.attempt import Attempt
from gaia_fleet.enqueued import BYTES_MAX, EnqueuedJobs
from gaia_fleet.fleet import set_schedule


@pytest.fixture(autouse=True)
def events(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(handlers, "FOLDER", tmp_path)
    return tmp_path / "events"


class Colour(Enum):
    RED = "red"


class Address(pydantic.BaseModel):
    postal_code: int = pydantic.Field(alias="zip", ge=0)


class Customer(pydantic.BaseModel):
    address: Address
    friends: list["Customer"] = []


@dataclass
class Everything:
    at: datetime
    price: Decimal
    colour: Colour
    size: Literal["s", "m"]
    customer: Customer
    orders: dict[str, list[Order]] = field(default_factory=dict)
    next: "Everything | None" = None


def test_the_version_is_that_of_the_fleet() -> None:
    [version] = re.findall(r'let version = "(.*)"', (ROOT / "Sources/Engine/FleetModel/FleetModel.swift").read_text())
    project = tomllib.loads((ROOT / "clients/python/pyproject.toml").read_text())["project"]
    assert gaia_fleet.__version__ == project["version"] == version


def test_values_come_back_from_json_with_their_types() -> None:
    inner = Everything(datetime.now(UTC), Decimal("0.10"), Colour.RED, "s", Customer(address=Address(zip=1)))
    value = Everything(inner.at, inner.price, inner.colour, "m", inner.customer, {"a": [Order(1)]}, inner)
    assert values.decode(Everything, values.encode(Everything, value, "it") | {"unknown": 1}, "it") == value
    schema = values.schema(Everything)
    assert schema["required"] == ["at", "price", "colour", "size", "customer"]
    assert schema["properties"]["customer"]["properties"]["address"]["properties"]["zip"]["minimum"] == 0
    assert "$ref" not in str(schema)


def test_choices_and_optional_members_have_the_type_that_a_form_needs() -> None:
    class Model(pydantic.BaseModel):
        nullable: str | None
        colour: Colour | None = pydantic.Field(None, description="of the box")

    @dataclass
    class Plain:
        nullable: str | None
        colour: Colour | None = None

    for kind in (Plain, Model):
        members = values.schema(kind)["properties"]
        assert members["colour"].items() >= {"type": "string", "enum": ["red"]}.items()
        assert "type" not in members["nullable"]  # The fleet would refuse null for a required member with a type.
    assert members["colour"]["description"] == "of the box"


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (Order, {}),
        (Order, {"id": True}),
        (Order, {"id": 1.5}),
        (list[str], "ab"),
        (Decimal, "x"),
        (Address, {"zip": -1}),
        (str, None),
    ],
)
def test_data_of_another_type_is_refused(kind: Any, data: Any) -> None:
    with pytest.raises(ValueError):
        values.decode(kind, data, "it")


def test_mistakes_in_declarations_and_options_are_refused_at_once() -> None:
    def wrong_job(job: Job, params: Order) -> None: ...
    def wrong_type(job: PlainJob, params: Fleet) -> None: ...

    declare: Any = Fleet().job("a.b.v1")
    for handler in (wrong_job, wrong_type):
        with pytest.raises(TypeError):
            declare(handler)
    with pytest.raises(TypeError):
        handlers.fleet.type("a.b.v1").new("text", key="k")
    wrong: list[dict[str, Any]] = [{"dely": timedelta(1)}, {"delay": 5}, {"after": [handlers.fleet.handle("a/b")]}]
    for options in wrong:
        with pytest.raises(TypeError):
            handlers.order.using(key="k", **options).new(1)
    mistake: Any = [Order(1)]
    with pytest.raises(TypeError, match="Upstream"):
        testing.run(handlers.order.new(1), upstream=mistake)
    with pytest.raises(TypeError, match="cron"):
        handlers.fleet.schedule(handlers.order.new(1), name="often", every=mistake)


@pytest.mark.parametrize("url", ["localhost:1", "127.0.0.1:1", "amqp://localhost:1", "http://", "http://localhost:port"])
def test_an_address_that_is_not_an_http_url_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match=r"GAIA_URL.*http://"):
        Fleet(url, "token", retry_for=timedelta(0)).handle("a/b").record()


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (b"429 Wait\r\nRetry-After: 60\r\n\r\n", "no_answer"),
        (b'200 OK\r\nX-Gaia-Fleet: 1\r\n\r\n{"state": "succeeded"}', "missing_grant"),
    ],
)
def test_a_long_pause_of_a_proxy_and_a_hidden_output_end_a_wait_at_once(answer: bytes, code: str) -> None:
    requests: list[str] = []

    class Answer(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(self.path)
            self.wfile.write(b"HTTP/1.0 " + answer)

    with HTTPServer(("127.0.0.1", 0), Answer) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        with pytest.raises(gaia_fleet.FleetError) as caught:
            Fleet(f"http://127.0.0.1:{server.server_port}", "token", retry_for=timedelta(seconds=59)).handle("a/b").result()
        server.shutdown()
    assert (caught.value.code, len(requests)) == (code, 1)


@pytest.mark.parametrize(
    ("path", "text", "status"),
    [
        ("nowhere:fleet", "no module 'nowhere'", 64),
        pytest.param("nowhere.app:fleet", "no module 'nowhere.app'", 64, marks=pytest.mark.long),
        pytest.param("app.py:fleet", "no module 'app.py'", 64, marks=pytest.mark.long),
        pytest.param("./app:fleet", "MODULE:NAME", 64, marks=pytest.mark.long),
        pytest.param(":fleet", "MODULE:NAME", 64, marks=pytest.mark.long),
        pytest.param("app:flet", "'app' has no 'flet'", 64, marks=pytest.mark.long),
        pytest.param("app:fleet", "not a Fleet with handlers", 64, marks=pytest.mark.long),
        ("broken:fleet", 'broken.py", line 1', 1),
    ],
)
def test_only_an_error_inside_the_module_shows_a_traceback(tmp_path: Path, path: str, text: str, status: int) -> None:
    (tmp_path / "app.py").write_text("fleet = 1")
    (tmp_path / "broken.py").write_text("import nowhere")
    command = [sys.executable, "-m", "gaia_fleet", "worker", path]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, text in done.stderr, "Traceback" in done.stderr) == (status, True, status == 1), done.stderr


@pytest.mark.parametrize("crashes", [False, True])
def test_the_runner_runs_steps_signals_and_children(events: Path, crashes: bool) -> None:
    result = testing.run(
        handlers.order.using(subject="acme").new(17), signals=[("approved", None)], crash_after_each_step=crashes
    )
    assert result.output == Receipt("order 17 for acme: 1700 cents")
    assert (list(result.steps), result.attempts, events.read_text()) == (["charge", "approved", "ship"], 1, "charge\n")


def test_a_crash_in_the_runner_reveals_an_effect_outside_of_steps(events: Path) -> None:
    (events.parent / "gate").touch()
    testing.run(handlers.pay_later.new(how="checks"), crash_after_each_step=True)
    assert events.read_text().split() == ["start", "end", "pay", "start", "end"]


def test_the_runner_skips_time_and_ends_jobs_as_the_fleet_does() -> None:
    result = testing.run(handlers.order.new(17))
    assert (result.state, result.skipped_time) == ("discarded", timedelta(days=3))
    with pytest.raises(JobError, match=r"signal\.timed-out"):
        _ = result.output
    assert testing.run(handlers.waits.new()).output == ["signal.timed-out", "call.failed"]
    assert testing.run(handlers.waits.new(), calls={"child": 1}).output == ["signal.timed-out"]
    assert testing.run(handlers.together.new()).state == "scheduled"
    assert testing.run(handlers.failing.new(how="error")).attempts == 2
    assert testing.run(handlers.hasty.new(how="checks")).state == "discarded"
    assert testing.run(handlers.failing_once.new(how="error")).state == "indeterminate"
    assert testing.run(handlers.failing_step.new(how="error")).state == "indeterminate"


def test_an_upstream_job_gives_its_output_as_a_type() -> None:
    assert Upstream("shop/a", "succeeded", {"id": 3}).output_as(Order) == Order(3)
    for job in (Upstream("shop/a", "succeeded", {}), Upstream("shop/a", "discarded")):
        with pytest.raises(StepError, match="shop/a has"):
            job.output_as(Order)


def test_an_enqueue_names_the_innermost_step_around_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """A corrected retry keeps the children of the steps that it keeps, so the fleet must know those steps."""
    enqueue = Mock()
    monkeypatch.setattr(Attempt, "enqueue", enqueue)

    @Fleet().job("shop.notify.v1")
    async def notify(job: Job) -> None:
        async def send(key: str) -> None:
            await job.enqueue([handlers.echo.using(key=key).new()])

        async def outer() -> None:
            await job.step("inner", send, "a")
            await send("b")

        await job.step("outer", outer)
        await send("c")

    assert testing.run(notify.new()).state == "succeeded"
    assert [call.args[0].get("within") for call in enqueue.call_args_list] == ["inner", "outer", None]


def test_the_runner_has_children_upstream_jobs_and_a_recording() -> None:
    assert [job["key"] for job in testing.run(handlers.fan_out.new(parts=2)).enqueued] == ["sum", "part-0", "part-1"]
    assert testing.run(handlers.add_up.new(), upstream=[Upstream("shop/a", "succeeded", {"n": 3})]).output == 3
    with testing.recording(handlers.fleet) as sent:
        for _ in range(2):
            handlers.order.using(key="k").send(1)
        handlers.fleet.handle("shop/a b/c").signal("approved", Order(2))
    assert sent.signals == [("shop/a b/c", "approved", {"id": 2})]
    assert sent == [{"type": "shop.order.v1", "key": "k", "payload": {"id": 1}}]


def test_children_that_were_forgotten_during_a_failover_are_not_taken_as_stored() -> None:
    """One thread learns of the failover just when another one enqueues more than the attempt can remember."""

    jobs = EnqueuedJobs(lambda _: {"enqueued_on": "old"})
    jobs.add({"jobs": ["first"]})
    lock = jobs._lock

    class Overtaken:
        def __enter__(self) -> None:
            jobs._lock = lock
            jobs.add({"jobs": ["x" * BYTES_MAX]})

        def __exit__(self, *_: object) -> None: ...

    def write_step(request: dict[str, Any]) -> None:
        if request.get("enqueued_on") == "old":
            raise FleetError(409, "enqueue_again", "the server is another one")

    jobs._lock = Overtaken()  # type: ignore[assignment]
    with pytest.raises(FleetError, match="enqueue_again"):
        jobs.rely(write_step, {})


@pytest.mark.parametrize(
    ("grant", "is_explained"), [("operate", True), ("enqueue:shop", True), ("read-file:a:grant operate", False)]
)
def test_the_advice_for_a_refused_schedule_follows_the_missing_grant_and_not_the_message(grant: str, is_explained: bool) -> None:
    connection = Mock(**{"request.side_effect": FleetError(403, "missing_grant", f"this token lacks the grant {grant}", grant)})
    with pytest.raises(FleetError) as refusal:
        set_schedule(connection, {"key": "nightly", "type": "shop.tidy.v1"})
    assert ("needs the grants operate and enqueue:shop.tidy.v1" in refusal.value.detail) == is_explained
