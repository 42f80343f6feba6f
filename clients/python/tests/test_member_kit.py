"""Which members a handler declares, and that the test kit refuses the others as the fleet does."""

from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict

import pydantic
import pytest

from gaia_fleet import Fleet, testing


@dataclass
class Plain:
    size: int = 0
    total: int = field(init=False, default=0)


class Keys(TypedDict):
    size: int


class Cat(pydantic.BaseModel):
    kind: Literal["cat"]


class Dog(pydantic.BaseModel):
    kind: Literal["dog"]
    barks: bool = False


class Spelt(pydantic.BaseModel, populate_by_name=True):
    page_size: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("pageSize", "limit"))


class Ignoring(pydantic.BaseModel, extra="ignore"):
    size: int = 0


class Allowing(pydantic.BaseModel, extra="allow"):
    size: int = 0


class Converting(pydantic.BaseModel):
    size: int = 0

    @pydantic.model_validator(mode="before")
    @classmethod
    def convert(cls, data: Any) -> Any:
        return {"size": data.get("former", 0)}


class Wrapping(pydantic.BaseModel):
    size: int = 0

    @pydantic.model_validator(mode="wrap")
    @classmethod
    def convert(cls, data: Any, handler: Any) -> Any:
        return handler({"size": data.get("former", 0)})


def runs(handler: Any, **payload: Any) -> bool:
    fleet = Fleet()
    name = fleet.job("shop.test.v1")(handler).name
    result = testing.run(fleet.type(name).new(**payload))
    assert result.error is None or (result.error.code, "is not allowed" in result.error.message) == ("payload.invalid", True)
    return result.error is None


def test_only_a_handler_with_keywords_takes_other_members() -> None:
    def bare() -> None: ...
    def named(days: int = 0) -> None: ...
    def anything(**others: Any) -> None: ...
    def more(days: int = 0, **others: Any) -> None: ...
    def flags(days: int = 0, **others: bool) -> None: ...

    assert [runs(one, dry_run=True) for one in (bare, named, anything, more, flags)] == [False, False, True, True, True]
    assert runs(bare) and runs(named, dry_run=None)


@pytest.mark.parametrize(
    ("kind", "value", "is_taken"),
    [
        (Plain, {"size": 1, "total": 2}, True),
        (Plain, {"other": 1}, False),
        (Plain | None, {"other": 1}, False),
        (list[Keys], [{"size": 1, "other": 1}], False),
        (dict[str, Plain], {"a": {"other": 1}}, False),
        (tuple[int, Plain], [1, {"other": 1}], False),
        (Cat | Dog, {"kind": "dog", "barks": True}, True),
        (Cat | Dog, {"kind": "cat", "barks": True}, False),
        (Spelt, {"page_size": 1, "limit": 1}, True),
        (Spelt, {"other": 1}, False),
        (Ignoring, {"other": 1}, True),
        (Allowing, {"other": 1}, True),
        (Converting, {"former": 1}, True),
        (Wrapping, {"former": 1}, True),
        (dict[str, Any], {"other": 1}, True),
    ],
)
def test_nested_objects_refuse_other_members(kind: Any, value: Any, is_taken: bool) -> None:
    def handler(it: Any) -> None: ...

    handler.__annotations__["it"] = kind
    assert runs(handler, it=value) == is_taken
