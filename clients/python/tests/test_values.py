"""A value arrives as it was sent, or it is refused."""

import itertools
import json
import math
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import IntEnum, StrEnum
from pathlib import Path
from types import GenericAlias
from typing import Annotated, Any, Generic, Literal, NamedTuple, NotRequired, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import psycopg
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from rig import PATIENCE, Rig

from gaia_fleet import Fleet, FleetError, Job, PlainJob, testing, values

fleet = Fleet()
SUBSYSTEM = os.environ.get("TEST_SUBSYSTEM", "shop")
T = TypeVar("T")
NOON = datetime(2030, 1, 2, 12)


@dataclass(frozen=True)
class Charge:
    id: int


@dataclass(frozen=True)
class Refund:
    id: int
    cents: int


@dataclass(frozen=True)
class Void:
    id: int


@dataclass(frozen=True)
class LateCharge(Charge):
    days: int


class Size(StrEnum):
    SMALL = "s"


class Level(IntEnum):
    LOW = 1


class Point(NamedTuple):
    x: int
    y: int


class Named(TypedDict):
    title: str


class Row(Named):
    at: NotRequired[datetime]


class Tree(TypedDict, Generic[T], total=False):
    leaf: T
    branches: "list[Tree[T]]"


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"
    tricks: set[str] = set()


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Lossy(pydantic.BaseModel):
    hidden: int = pydantic.Field(default=0, exclude=True)
    rounded: Annotated[float, pydantic.PlainSerializer(round)] = 0
    blob: bytes = b""
    _note: str = ""


class Prepared(pydantic.BaseModel):
    at: datetime
    level: Level
    pair: tuple[UUID, Charge]
    names: dict[int, str]

    @pydantic.model_validator(mode="before")
    @classmethod
    def prepare(cls, data: Any) -> Any:
        return data


@dataclass
class Derived:
    cents: int
    double: int = field(init=False)

    def __post_init__(self) -> None:
        self.double = 2 * self.cents


@dataclass
class Parcel:
    event: Charge | Refund
    path: Path
    pair: tuple[int, str]
    tags: set[str]
    blob: bytes
    wait: timedelta
    row: Row
    names: dict[int, str]
    price: Decimal
    pet: Annotated[Cat | Dog, pydantic.Field(discriminator="kind")]
    extra: Any
    limit: float | None = math.inf


PARCEL = Parcel(
    Refund(7, 500), Path("/a/b"), (1, "x"), {"a", "b"}, b"\xff\x00", timedelta(days=-400, microseconds=1),
    {"title": "t", "at": NOON}, {1: "one"}, Decimal("0.10"), Dog(tricks={"sit", "beg"}),
    [10**30, 1.0, 1e22, 1.5e300, 1e-7, "1e+22"], None,
)  # fmt: skip


@fleet.job(f"{SUBSYSTEM}.child.v1")
def child(job: PlainJob, parcel: Parcel) -> Parcel:
    return parcel


@fleet.job(f"{SUBSYSTEM}.relay.v1", attempts=1)
async def relay(job: Job, parcel: Parcel) -> list[Parcel]:
    def keep() -> Parcel:
        return parcel

    return [parcel, await job.step("keep", keep), await job.signal("go", Parcel), await job.call("child", child.new(parcel))]


def with_note() -> Lossy:
    model = Lossy()
    model._note = "hunter2"
    return model


def arrive(kind: Any, value: Any) -> Any:
    return values.decode(kind, json.loads(json.dumps(values.encode(kind, value, "it"), allow_nan=False)), "it")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Parcel, PARCEL),
        (Charge | Refund, Charge(7)),
        (Charge | LateCharge, LateCharge(7, 2)),
        (Named | Row, {"title": "t", "at": NOON}),
        (frozenset[Charge] | None, frozenset({Charge(1), Charge(2)})),
        (set[int] | str, {1, 2}),
        (Tree[bytes], {"branches": [{"leaf": b"\xff"}]}),
        (Point, Point(1, 2)),
        (Derived, Derived(2)),
        (Counter[str], Counter("aab")),
        (Prepared, Prepared(at=NOON, level=Level.LOW, pair=(UUID(int=1), Charge(1)), names={1: "a"})),
        (Lossy, Lossy(blob=b"text")),
        (float, 5),
        (int, -(10**4000)),
        (datetime, NOON),
        (datetime, NOON.replace(tzinfo=ZoneInfo("UTC"))),
        (datetime, NOON.replace(tzinfo=timezone(timedelta(hours=-3)))),
        (Annotated[int, []], 1),
        (dict[str, Any], {"half": "\ud83d"}),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_value_arrives_as_it_was_sent(kind: Any, value: Any) -> None:
    assert arrive(kind, value) == value


@pytest.mark.parametrize(
    ("kind", "value", "message"),
    [
        (list[Charge | Void], [Void(7)], r"it\.0 is Void, but would arrive as Charge.*Literal"),
        (Charge, LateCharge(7, 2), "is LateCharge, but would arrive as Charge; convert"),
        (Charge, {"id": 7}, "is dict, but would arrive as Charge"),
        (Charge, Charge(True), r"it\.id"),
        (Login, Login(password=pydantic.SecretStr("hunter2")), r"it\.password .*name of the secret"),
        (Lossy, Lossy(hidden=1), r"it\.hidden .*exclude"),
        (Lossy, Lossy(rounded=1.5), r"it\.rounded .*serializer"),
        (Lossy, Lossy(blob=b"\xff"), r"it\.blob is not UTF-8.*base64"),
        (Lossy, with_note(), r"it\._note"),
        (Row, {"title": "t", "other": 1}, r"it\.other would be lost"),
        (int, "hunter2", "valid integer"),
        (str, Size.SMALL, "is Size"),
        (set[str], {Size.SMALL}, "is Size"),
        (dict[str, int], {Size.SMALL: 1}, "is Size"),
        (str | Path, Path("a"), "would arrive as str"),
        (float | None, math.nan, "NaN"),
        (float, 2**53 + 1, "is int"),
        (datetime, NOON.replace(tzinfo=ZoneInfo("Europe/Berlin")), r"time zone.*astimezone\(datetime.UTC\)"),
        (date, NOON, "it"),
        (Any, {"a": [(1, 2)]}, r"it\.a\.0 is tuple, but would arrive as list; declare"),
        (Any, {1: "a", "1": "b"}, r"dict\[int, str\]"),
        (Any, [math.inf], "infinite"),
        (Any, [10**5000], "digits"),
        (Any, Charge(1), "would arrive as dict"),
        (Any, [object()], r"it\.0 is object"),
        (Any, itertools.count(), "iterator"),
        (Any, "\ud83d\ude00", "another value"),
        (values.OWN_CLASS, {"at": NOON}, r"it\.at is datetime"),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_value_that_would_change_is_refused_with_its_place(kind: Any, value: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message) as error:
        values.encode(kind, value, "it")
    assert "hunter2" not in str(error.value)


def test_the_order_of_a_union_counts_although_python_calls_both_orders_equal() -> None:
    assert (arrive(Charge | Void, Charge(1)), arrive(Void | Charge, Void(1))) == (Charge(1), Void(1))


def test_decoding_skips_unknown_members_and_takes_no_type_for_another() -> None:
    assert values.decode(Charge | Refund, {"id": 7.0, "cents": 5, "new": 1}, "it") == Refund(7, 5)
    assert values.decode(Row, {"title": "t", "new": 1}, "it") == {"title": "t"}
    wrong = [(int, "1"), (int, True), (float, "1"), (bool, 1), (bool, 1.0), (bool, "no"), (str, 1), (datetime, 0), (timedelta, 5)]
    for kind, data in [*wrong, (Lossy, {"hidden": "1"}), (Level, "1")]:
        with pytest.raises(ValueError):
            values.decode(kind, data, "it")


def test_a_type_without_json_is_refused_when_it_is_declared() -> None:
    for kind in (Rig, Callable[[], int], list["Unknown"]):  # type: ignore[name-defined]  # noqa: F821
        with pytest.raises(TypeError, match="cannot be read from JSON"):
            fleet.type("a.b.v1", kind)


@pytest.mark.long
def test_a_set_has_the_same_json_in_every_process() -> None:
    program = """if True:
        import dataclasses, pydantic
        from gaia_fleet import values
        Group = dataclasses.make_dataclass("Group", [("names", frozenset[str])], frozen=True)
        class Model(pydantic.BaseModel):
            groups: list[set[Group] | None]
        groups = {Group(frozenset(word)) for word in "the quick brown fox jumps over a lazy dog".split()}
        print(values.encode(Model, Model(groups=[groups]), "it"))
    """
    first, second = (
        subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": seed}) for seed in "12"
    )
    assert first == second


LEAVES: dict[Any, st.SearchStrategy[Any]] = {
    int: st.integers(),
    bool: st.booleans(),
    str: st.text('a1 "\\\0é😀'),
    bytes: st.binary(),
    float: st.floats(allow_nan=False, allow_infinity=False),
    Decimal: st.decimals(allow_nan=False, allow_infinity=False),
    datetime: st.datetimes(timezones=st.none() | st.just(UTC)),
    date: st.dates(),
    timedelta: st.timedeltas(timedelta(days=-(10**8)), timedelta(days=10**8)),
    UUID: st.uuids(),
    Path: st.text("ab/.").map(Path),
} | {kind: st.from_type(kind) for kind in (Size, Level, Point, Charge, Refund, Void)}
Typed = tuple[Any, st.SearchStrategy[Any]]


def typed(has_unions: bool) -> st.SearchStrategy[Typed]:
    """Types, each with a strategy for its values."""
    leaves = st.sampled_from(list(LEAVES.items()))

    def combine(one: Typed, other: Typed, leaf: Typed) -> st.SearchStrategy[Typed]:
        choices: list[Typed] = [
            (GenericAlias(list, one[0]), st.lists(one[1], max_size=3)),
            (GenericAlias(tuple, (one[0], other[0])), st.tuples(one[1], other[1])),
            (GenericAlias(set, leaf[0]), st.sets(leaf[1], max_size=1)),
            (GenericAlias(dict, (int, one[0])), st.dictionaries(st.integers(), one[1], max_size=3)),
        ]
        unions: list[Typed] = [(one[0] | other[0], one[1] | other[1]), (Any, one[1]), (one[0], other[1])]
        return st.sampled_from(choices + unions * has_unions)

    return st.recursive(leaves, lambda inner: st.tuples(inner, inner, leaves).flatmap(lambda all: combine(*all)), max_leaves=4)


@pytest.mark.parametrize("has_unions", [False, True])
@settings(
    max_examples=1000 if "GAIA_TEST_LONG" in os.environ else 25,
    deadline=None,
    database=None,
    suppress_health_check=list(HealthCheck),
)
@given(st.data())
def test_only_an_unclear_type_refuses_a_value_and_none_changes_it(has_unions: bool, data: st.DataObject) -> None:
    kind, strategy = data.draw(typed(has_unions))
    value = data.draw(strategy)
    try:
        arrived = arrive(kind, value)
    except ValueError:
        assert has_unions
        return
    assert arrived == value
    if "float" not in repr(kind):  # An int can become a float.
        assert repr(arrived).replace("TzInfo(0)", repr(UTC)) == repr(value).replace(", fold=1", "")


def test_every_way_of_sending_refuses_before_it_sends() -> None:
    def handler(job: PlainJob, event: Charge | Void) -> None: ...

    own = Fleet("http://127.0.0.1:1", "token", retry_for=timedelta(0))
    event, void = own.job("a.b.v1")(handler), Void(1)
    with testing.recording(own):
        handle = event.using(key="k").send(Charge(1))
        [of_batch] = own.send([event.using(key="k").new(Charge(1))])
    assert (of_batch.output, of_batch.parameters) == (handle.output, handle.parameters)
    ways: list[Callable[[], object]] = [
        lambda: event.using(key="k").new(void),
        lambda: event.using(key="k").send(void),
        lambda: own.schedule(event.new(void), name="n", every="* * * * *"),
        lambda: testing.run(event.new(void)),
        lambda: handle.retry(payload={"event": void}),
        lambda: handle.retry(patch={"id": (1,)}),
        lambda: handle.signal("go", {"event": void}),
        lambda: handle.signal("go", void, Charge | Void),
        lambda: own.type("c.d.v1").using(key="k").send(event=void),
        lambda: own.type("c.d.v1", parameters=make_dataclass("Event", [("event", Charge | Void)])).send(void),
    ]
    for way in ways:
        with pytest.raises(ValueError, match="would arrive as"):
            way()
    assert own.type("c.d.v1", parameters=Void).new(1).document["payload"] == {"id": 1}


@pytest.mark.parametrize("repeatable", [True, False])
def test_a_result_that_is_refused_after_its_effect_does_not_run_again(repeatable: bool) -> None:
    effects = []

    def pay(job: PlainJob) -> Charge | Void:
        effects.append("pay")
        return Void(1)

    def in_step(job: PlainJob) -> None:
        (job.step if repeatable else job.step_at_most_once)("pay", pay, job)

    own = Fleet()
    output, step = own.job("a.output.v1", repeatable=repeatable)(pay), own.job("a.step.v1")(in_step)
    assert (testing.run(output.new()).state, testing.run(step.new()).state, effects) == ("succeeded", "discarded", ["pay", "pay"])


def test_the_runner_passes_values_as_the_fleet_does() -> None:
    assert testing.run(relay.new(PARCEL), signals=[("go", PARCEL)], crash_after_each_step=True).output == [PARCEL] * 4


def test_values_pass_through_the_fleet_and_its_check_of_schemas(rig: Rig) -> None:
    rig.worker(fleet="test_values:fleet")
    name = f"{rig.subsystem}.relay.v1"
    remote = rig.fleet.type(name, list[Parcel], parameters=make_dataclass("Relay", [("parcel", Parcel)]))
    with psycopg.connect(rig.servers.database_url) as connection:
        jobs = [remote.using(key="http").send(PARCEL), remote.using(key="sql", transaction=connection).send(PARCEL)]
    for job in jobs:
        job.signal("go", PARCEL)
    for job in jobs:
        parcels = job.result(PATIENCE)
        assert [repr(parcel.extra) for parcel in parcels] == [repr(PARCEL.extra)] * 4, job.id
        assert parcels == [PARCEL] * 4
    with pytest.raises(FleetError, match=r"'parcel\.price' is not of type string"):
        rig.fleet.type(name).using(key="wrong").send(parcel=values.encode(Parcel, PARCEL, "it") | {"price": 0.1})
    schema = values.schema(Parcel)
    assert "$" not in json.dumps(schema)
    assert schema["properties"]["row"]["properties"]["title"] == {"type": "string"}
    assert schema["properties"]["pet"]["anyOf"][0]["properties"]["kind"] == {"type": "string", "enum": ["cat"]}


def test_an_int_that_other_processes_cannot_read_is_refused_also_without_the_limit_of_python() -> None:
    limit = sys.get_int_max_str_digits()
    sys.set_int_max_str_digits(0)
    try:
        assert values.encode(Any, ["1" * 5000, 10**4299], "output") == ["1" * 5000, 10**4299]
        with pytest.raises(ValueError, match="4,300 digits"):
            values.encode(Any, [10**4300], "output")
    finally:
        sys.set_int_max_str_digits(limit)
