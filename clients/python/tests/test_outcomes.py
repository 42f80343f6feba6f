"""What senders and hooks learn about a job: results without a type, errors with their tracebacks, arguments and headers."""

import copy
import logging
import math
import os
import pickle
import threading
import uuid
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus
from typing import Any
from zoneinfo import ZoneInfo

import psycopg
import pydantic
import pytest
from rig import PATIENCE, Rig, record

from gaia_fleet import Fleet, FleetError, Hooks, Job, JobError, JobFacts, NewJob, PlainJob, errors, testing

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
tenant = ContextVar("tenant", default="nobody")


class Tenants(Hooks):
    @contextmanager
    def send(self, new_job: NewJob[Any]) -> Iterator[None]:
        new_job.headers.setdefault("tenant", tenant.get())
        yield

    @contextmanager
    def job(self, job: JobFacts) -> Iterator[None]:
        token = tenant.set(job.headers["tenant"])
        try:
            yield
        finally:
            tenant.reset(token)


fleet = Fleet(subsystem=os.environ.get("TEST_SUBSYSTEM", "shop"), hooks=[Tenants()])


@dataclass
class Point:
    x: Decimal


class Model(pydantic.BaseModel):
    at: datetime = NOON


@pytest.mark.parametrize(
    "value",
    [(1, 2), NOON, NOON.astimezone(ZoneInfo("Europe/Berlin")), uuid.uuid4(), Decimal("0.10"), {3}, b"a", timedelta(1), {1: (2,)},
     Point(Decimal(1)), Model(), [Model(), {"a": NOON.date()}]],
)  # fmt: skip
def test_a_result_without_a_type_is_converted_as_pydantic_would(value: Any) -> None:
    expected, seen = pydantic.TypeAdapter[Any](Any).dump_python(value, mode="json"), []

    def partly(job: PlainJob) -> dict[str, Any]:
        seen.append(job.step("step", lambda: value))
        job.sleep("pause", timedelta(1))
        return {"it": value}

    assert testing.run(Fleet().job("a.b.v1")(lambda: value).new()).output == expected
    assert testing.run(Fleet().job(partly).new()).output == {"it": expected}
    assert seen == [expected] * 2


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [(dict[str, int], Counter("aab"), {"a": 2, "b": 1}), (dict[int, list[int]], defaultdict(list, {1: [2]}), {1: [2]}),
     (list[dict[str, int]], [OrderedDict(a=1)], [{"a": 1}]), (list[int], (1, 2), [1, 2]), (int, HTTPStatus.OK, 200),
     (str, uuid.UUID(int=0), "00000000-0000-0000-0000-000000000000")],
)  # fmt: skip
def test_a_result_is_converted_to_its_declared_type(kind: Any, value: Any, expected: Any) -> None:
    def handler() -> Any:
        return value

    handler.__annotations__["return"] = kind
    output = testing.run(Fleet().job("a.b.v1")(handler).new()).output
    assert (type(output), output) == (type(expected), expected)


@pytest.mark.parametrize("value", [object(), [math.nan], b"\xff", threading.Lock(), {"a": iter([1])}])
def test_a_result_that_cannot_be_converted_is_a_success_without_an_output(value: object) -> None:
    result = testing.run(Fleet().job("a.b.v1")(lambda: value).new())
    assert (result.state, result.attempts) == ("succeeded", 1)
    with pytest.raises(FleetError, match="not stored"):
        _ = result.output


class LockedError(Exception):
    def __init__(self, first: str, second: str) -> None:
        super().__init__(f"{first} {second}")
        self.lock = threading.Lock()


class MuteError(Exception):
    def __str__(self) -> str:
        raise SystemExit


class OddError(Exception):
    def __getattr__(self, name: str) -> Any:
        raise KeyError(name)


ERRORS: dict[str, Callable[[], Exception]] = {
    "locked": lambda: LockedError("no", "paper"),
    "mute": lambda: MuteError("no paper"),
    "odd": lambda: OddError("no paper"),
    "long": lambda: ValueError("no paper\0\ud800" + "x" * 100_000),
}


def jam(how: str) -> None:
    raise ERRORS[how]()


@fleet.job(attempts=1)
def print_page(job: PlainJob, how: str, in_step: bool = False) -> None:
    job.step("print", jam, how) if in_step else jam(how)


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("how", ERRORS)
def test_any_exception_keeps_its_text_and_its_traceback(how: str, in_step: bool, caplog: pytest.LogCaptureFixture) -> None:
    # pytest-xdist cannot send a captured log with half a surrogate pair to its main process.
    caplog.set_level(logging.CRITICAL, "gaia_fleet")
    error = testing.run(print_page.using(headers={"tenant": "a"}).new(how, in_step)).error
    assert error and "no paper" in error.message and "in jam" in (error.traceback or "")


def test_all_our_exceptions_survive_pickle_and_copy() -> None:
    every = [
        errors.FleetError(403, "code", "detail", "grant"),
        errors.JobError("a/b", "discarded", "code", "message", "traceback"),
        errors.Failure("later", kind="throttled", code="code", retry_after=timedelta(1)),
        errors.Snooze(timedelta(1)),
        errors.Busy("busy", {"for_ms": 1}),
        *(kind("code", "message") for kind in (errors.StepError, errors.StepFailed, errors.SignalTimedOut, errors.CallFailed)),
        *(kind("reason") for kind in (errors.Suspended, errors.Cancelled, errors.Stopped)),
    ]
    for error in every:
        for other in (pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)):
            assert (type(other), str(other), vars(other)) == (type(error), str(error), vars(error))


def test_hooks_see_arguments_headers_and_results() -> None:
    seen: list[Any] = []

    class Audit(Hooks):
        @contextmanager
        def send(self, new_job: NewJob[Any]) -> Iterator[None]:
            seen.append((new_job.type, new_job.arguments, dict(new_job.headers)))
            yield

        @contextmanager
        def job(self, job: JobFacts) -> Iterator[None]:
            with pytest.raises(LookupError):
                _ = job.output
            yield
            seen.append((job.arguments, job.headers, job.output))

    own = Fleet(hooks=[Audit()])

    @own.job
    def later(at: datetime, days: int = 1) -> Any:
        return (at + timedelta(days),)

    with testing.recording(own):
        later.using(headers={"a": "1"}).using(headers={"b": "2"}).send(NOON).result()
    headers = {"a": "1", "b": "2"}
    assert seen == [("default.later.v1", {"at": NOON}, headers), ({"at": NOON}, headers, (NOON + timedelta(1),))]


def test_a_header_that_is_no_text_is_refused_also_from_a_hook() -> None:
    mistake: Any = 7
    with pytest.raises(TypeError, match="must be texts"):
        whose.using(headers={"tenant": mistake})
    token = tenant.set(mistake)
    with testing.recording(fleet), pytest.raises(TypeError, match="must be texts"):
        whose.send()
    tenant.reset(token)


@fleet.job
def whose():  # type: ignore[no-untyped-def]
    return tenant.get(), NOON


@fleet.job
async def family(job: Job) -> list[Any]:
    sent = await job.step("send", lambda: whose.send().id)
    return [sent, *await job.enqueue([whose.new()]), await job.call("call", whose.new())]


def test_a_real_fleet_carries_tenants_converted_results_and_tracebacks(rig: Rig) -> None:
    rig.worker(fleet="test_outcomes:fleet")
    expected, headers = ["acme", "2030-01-01T12:00:00Z"], {"tenant": "acme"}
    with psycopg.connect(rig.servers.database_url) as connection:
        parent = rig.send("family", headers=headers, transaction=connection)
    *children, called = parent.result(PATIENCE)
    assert [called, *(rig.fleet.handle(child).result(PATIENCE) for child in children)] == [expected] * 3
    for how in ERRORS:
        with pytest.raises(JobError, match="no paper") as raised:
            (job := rig.send("print_page", {"how": how}, key=how, headers=headers)).result(PATIENCE)
        assert raised.value.traceback == record(job)["errors"][-1]["traceback"]
        assert "in jam" in (raised.value.traceback or "")
