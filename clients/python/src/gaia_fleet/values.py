"""Converts between Python values and JSON with Pydantic.

Every value that leaves this process passes through `encode`. It reads its own JSON again, as the receiver will,
and refuses the value unless the same one comes back. Only a result is converted, because its work is done.
No error quotes a value, because it can be a secret.
"""

import copy
import dataclasses
import json
import math
import re
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime, time
from decimal import Decimal
from functools import lru_cache
from types import GenericAlias, NoneType, new_class
from typing import Any, Literal, NewType, cast, get_args, get_origin, get_type_hints, is_typeddict

import pydantic
import pydantic_core
import typing_extensions

from . import marks, schemas

DEPTH_MAX = 200  # Pydantic reads no deeper JSON.
RESULT_DEPTH_MAX = 97  # The fleet reads 100 levels, and the request with an output uses three of them.
OWN_CLASS: Any = object()
"""In place of a type: only another program knows the type, so the value must come back as its own class."""

_PLAIN = frozenset({NoneType, bool, int, str})
_CONTAINERS = (list, dict, set, frozenset, tuple)
_OBJECTS = (dict, dict[str, Any])
_CONFIG = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")  # A model has its own configuration.
_MISSING = object()
_NUMBER = re.compile(r'"(?:[^"\\]++|\\.)*+"|([0-9]+)')  # It skips strings.


def encode(kind: Any, value: Any, place: str) -> Any:
    """Returns a `kind` as JSON data. Raises ValueError if `decode` would not make the same value of it."""
    return _encode(type(value) if kind is OWN_CLASS else kind, value, place, DEPTH_MAX)


def encode_result(kind: Any, value: Any, place: str) -> Any:
    """As `encode`, for what a handler or a step has returned. A part that has another type is converted as Pydantic does."""
    if kind is Any and not _is_json_scalar(value):
        return _convert(value, place)
    try:
        return _encode(kind, value, place, RESULT_DEPTH_MAX)
    except ValueError as error:
        refusal = error
    try:
        data = _convert(value, place)
        _compare(value, _arrived(kind, data, place), place, converts=True)
    except ValueError:
        if _allows_anything(_adapter(kind)):
            raise  # The first error may be about a part that can be converted.
        raise refusal from None
    return data


def _encode(kind: Any, value: Any, place: str, depth_max: int) -> Any:
    if (type(value) is kind or kind is Any) and _is_json_scalar(value):
        return value
    if type(value) is dict and not value and kind in _OBJECTS:
        return {}
    data = _dump(_adapter(kind), value, place, depth_max)
    _compare(value, _arrived(kind, data, place), place)
    return data


def _is_json_scalar(value: Any) -> bool:
    """Whether JSON surely keeps it as it is. Many jobs return such a value, and this spares them the way through Pydantic."""
    if type(value) is float:
        return math.isfinite(value)
    if type(value) is int:
        return value.bit_length() < 64
    return value is None or type(value) is bool or (type(value) is str and value.isascii())


def _arrived(kind: Any, data: Any, place: str) -> Any:
    try:
        return decode(kind, data, place)
    except ValueError as error:
        raise ValueError(f"{error}; send a value of the declared type, and exclude no member from its JSON") from None


def decode(kind: Any, data: Any, place: str) -> Any:
    """Returns JSON data as a `kind`, or raises ValueError. It skips unknown members, such as those of a newer output."""
    if kind is Any or type(data) is kind or (type(data) is dict and kind in _OBJECTS):
        return data
    adapter = _adapter(kind)
    try:
        return _validate(adapter, json.dumps(data))
    except pydantic.ValidationError as error:
        problems = [f"{'.'.join(map(str, (place, *one['loc'])))}: {one['msg']}" for one in error.errors()[:5]]
        raise ValueError("; ".join(problems)) from None
    except Exception as error:  # Validators and `__post_init__` can raise anything.
        raise ValueError(f"{place} cannot be read: {type(error).__name__}: {error}") from error


def schema(kind: Any, generator: type[schemas.Generator] = schemas.Generator) -> dict[str, Any]:
    """Returns the JSON Schema of a type, in the form that the fleet understands."""
    return schemas.describe(_adapter(kind), generator)


def check(kind: Any) -> None:
    """Raises TypeError if `decode` cannot make this type."""
    if kind is not OWN_CLASS:
        _adapter(kind)


def _convert(value: Any, place: str) -> Any:
    return _dump(None, value, place, RESULT_DEPTH_MAX)


def _dump(adapter: pydantic.TypeAdapter[Any] | None, value: Any, place: str, depth_max: int) -> Any:
    """Without an adapter, the classes of the value decide."""
    parts = list(_walk(value, place, depth_max))
    try:
        if adapter is None:
            data = pydantic_core.to_jsonable_python(_prepared(value, parts, {}))
        else:
            models = [part for _, part in parts if isinstance(part, pydantic.BaseModel)]
            needed = {id(one): names for one in models if (names := _needed_although_unset(one, _has_union(adapter)))}
            # A part that does not fit its type needs no warning, because `encode` then finds it and names its place.
            lenient: dict[str, Any] = {"warnings": False, "fallback": lambda _: None}
            prepared = _prepared(value, parts, needed)
            data = adapter.dump_python(prepared, mode="json", by_alias=True, round_trip=True, exclude_unset=True, **lenient)
        text = json.dumps(data, allow_nan=False)
        if not 0 < sys.get_int_max_str_digits() <= 4300 and any(len(digits) > 4300 for digits in _NUMBER.findall(text)):
            raise ValueError("other processes read no int of more than 4,300 digits; send a str")
        return json.loads(text)
    except Exception as error:  # Serializers can raise anything.
        binary = [at for at, part in parts if isinstance(part, bytes) and part.decode(errors="ignore").encode() != part]
        if binary and "utf-8" in str(error):  # Pydantic has one class for all such errors. Only its text has the cause.
            advice = "set ser_json_bytes and val_json_bytes to 'base64' in the model_config of its model"
            raise ValueError(f"{binary[0]} is not UTF-8; {advice}") from error
        raise ValueError(f"{place} cannot be written as JSON: {error}") from error


def _validate(adapter: pydantic.TypeAdapter[Any], text: str) -> Any:
    """Strict mode refuses too much: 1.0 as an int, and the text of a date or a UUID behind a "before" validator.

    So lax mode gets a try, unless it would take one type of JSON for another, such as "1" or true for 1, or 1 for a date.
    """
    try:
        return adapter.validate_json(text, strict=True)
    except pydantic.ValidationError as error:
        for problem in error.errors():
            wanted, given = problem["type"], type(problem["input"])
            if wanted in ("int_type", "float_type", "bool_type", "enum") and given is not float and "[key]" not in problem["loc"]:
                raise
            if wanted.startswith(("bool", "date", "time")) and given in (bool, int, float):
                raise
    return adapter.validate_json(text)


def members_of(value: Any) -> Mapping[Any, Any] | None:
    """The parts of a container by name, key or index. The items of a set are their own keys."""
    if isinstance(value, dict):
        return value
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    if isinstance(value, set | frozenset):
        return {item: item for item in value}
    if isinstance(value, pydantic.BaseModel):
        declared = {name: vars(value).get(name, _MISSING) for name in type(value).model_fields}
        return declared | (value.model_extra or {}) | (value.__pydantic_private__ or {})
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, _MISSING) for field in dataclasses.fields(value)}
    return None


def _place(place: str, container: Any, key: Any) -> str:
    return f"{place}.*" if isinstance(container, set | frozenset) else f"{place}.{key}"


def _walk(value: Any, place: str, depth_max: int) -> Iterator[tuple[str, Any]]:
    """Yields each part that is not plain, with its place, before the parts within it. Refuses what JSON can never hold."""
    waiting = [(place, value, 1)]
    while waiting:
        at, part, depth = waiting.pop()
        if type(part) is float and not math.isfinite(part):
            raise ValueError(f"{at} is NaN or infinite, which JSON cannot hold; send None or a str in its place")
        if isinstance(part, Iterator):
            raise ValueError(f"{at} is an iterator, which can be read only once; make a list of it")
        yield at, part
        if (members := members_of(part)) is not None:
            if depth > depth_max:
                raise ValueError(f"{place} is nested more than {depth_max} levels deep, or contains itself")
            waiting += [(_place(at, part, key), item, depth + 1) for key, item in members.items() if type(item) not in _PLAIN]


def _compare(sent: Any, arrived: Any, place: str, converts: bool = False) -> None:
    """Raises ValueError at the first difference. With `converts`, a part can also arrive as its JSON data."""
    try:
        _compare_parts(sent, arrived, place, converts)
    except ValueError:
        if not converts or not _is_same(_convert(sent, place), arrived):
            raise


def _compare_parts(sent: Any, arrived: Any, place: str, converts: bool) -> None:
    """`==` is not enough: it takes True for 1, and a class can redefine it."""
    if type(sent) is int and type(arrived) is float and sent == arrived:
        return  # For Python's type checkers, an int is a valid float.
    is_widened = converts and type(arrived) in _CONTAINERS and isinstance(sent, type(arrived))  # Such as a Counter for a dict.
    if type(sent) is not type(arrived) and not is_widened:
        raise ValueError(f"{place} is {_name(sent)}, but would arrive as {_name(arrived)}; {_advice(sent, arrived)}")
    if (members := members_of(sent)) is None:
        if isinstance(sent, datetime | time) and sent.tzinfo and sent.tzinfo.utcoffset(None) is None:
            raise ValueError(
                f"{place} would lose its time zone, because JSON keeps only the offset; send value.astimezone(datetime.UTC), "
                "and if the handler needs local time, send the name of the zone as another member"
            )
        if sent != arrived or (isinstance(sent, Decimal) and str(sent) != str(arrived)):
            raise ValueError(f"{place} would arrive with another value; {_advice(sent, arrived)}")
        return
    others = members_of(arrived) or {}
    keys = {key: key for key in others}
    for key, item in members.items():
        if key in keys and _is_same_plain(key, keys[key]) and _is_same_plain(item, others[key]):
            continue  # Most parts end here, which makes a large value faster.
        at = _place(place, sent, key)
        if key not in keys:
            raise ValueError(f"{at} would be lost or renamed; declare it, or the type of the keys, as in dict[int, str]")
        _compare(key, keys[key], f"the key of {at}")
        _compare(item, others[key], at, converts)
    if len(others) != len(members):
        raise ValueError(f"{place} would arrive with more members; check its validators and its defaults")


def _is_same_plain(sent: Any, arrived: Any) -> bool:
    return type(sent) in _PLAIN and type(sent) is type(arrived) and sent == arrived


def _name(value: Any) -> str:
    return "nothing" if value is _MISSING else type(value).__name__


def _advice(sent: Any, arrived: Any) -> str:
    if hasattr(sent, "get_secret_value"):
        return "the fleet stores and shows what you send, so send the name of the secret, and look it up in the handler"
    if any(base.__module__ == "django.db.models.base" for base in type(sent).__mro__):
        return "JSON cannot hold a Django model, so use its primary key, and load the row where you need it"
    if type(sent) is type(arrived):
        return "do not exclude it from the JSON, and let no serializer or validator change it"
    if isinstance(sent, type(arrived)):
        return f"convert it to {_name(arrived)}, or declare {_name(sent)} as its type"
    if dataclasses.is_dataclass(sent) or isinstance(sent, pydantic.BaseModel):
        return f"declare {_name(sent)} as its type, and give each class of a union a tag, such as kind: Literal['refund']"
    return "declare its exact type in place of Any, a union or no annotation, or convert it to the declared type"


class _SortedSet(set[Any]):
    def __iter__(self) -> Iterator[Any]:
        return iter(sorted(super().__iter__(), key=_sort_key))


class _SortedFrozenSet(frozenset[Any]):
    def __iter__(self) -> Iterator[Any]:
        return iter(sorted(super().__iter__(), key=_sort_key))


_SORTED: dict[type, type] = {set: _SortedSet, frozenset: _SortedFrozenSet}


def _sort_key(item: Any) -> bytes:
    return pydantic_core.to_json(item, bytes_mode="hex", serialize_unknown=True)


def _prepared(value: Any, parts: list[tuple[str, Any]], needed: dict[int, set[str]]) -> Any:
    """Returns a copy whose sets are sorted, and in whose models the `needed` fields count as set.

    The order of a set differs between processes, but a repeated send must have the same payload.
    """
    sets = [part for _, part in parts if type(part) in _SORTED]
    if not sets and not needed:
        return value
    copies: dict[int, Any] = {}  # `deepcopy` takes these in place of the originals, and adds its own.
    for one in reversed(sets):
        copies[id(one)] = _SORTED[type(one)](copy.deepcopy(item, copies) for item in one)
    prepared = copy.deepcopy(value, copies)
    for model, names in needed.items():
        copies[model].model_fields_set.update(names)
    return prepared


def _needed_although_unset(model: pydantic.BaseModel, needs_tags: bool) -> set[str]:
    """A field that was not set stays out of the JSON, unless the receiver could not restore it, or needs it to choose a class."""
    needed = set()
    for name, field in type(model).model_fields.items():
        if name not in model.model_fields_set and name in vars(model):
            is_tag = get_origin(field.annotation) is Literal and len(get_args(field.annotation)) == 1
            if (is_tag and needs_tags) or not _is_default(field, vars(model)[name]):
                needed.add(name)
    return needed


def _is_default(field: pydantic.fields.FieldInfo, value: Any) -> bool:
    """A factory such as `uuid4` gives another value each time. And code can change a default in place, as with `append`."""
    if field.default_factory is None:
        return _is_same(field.default, value)
    if isinstance(value, pydantic.BaseModel):
        is_untouched = not value.model_fields_set and not _needed_although_unset(value, needs_tags=False)
        return field.default_factory is type(value) and is_untouched
    is_container = type(value) in _CONTAINERS
    return is_container and not field.default_factory_takes_validated_data and _is_same(cast(Any, field.default_factory)(), value)


def _is_same(one: Any, other: Any) -> bool:
    try:
        _compare(one, other, "")
    except ValueError:
        return False
    return True


@lru_cache(maxsize=1024)
def _has_union(adapter: pydantic.TypeAdapter[Any]) -> bool:
    return any(part.get("type") in ("union", "tagged-union") for part in marks.objects(adapter.core_schema))


@lru_cache(maxsize=1024)
def _allows_anything(adapter: pydantic.TypeAdapter[Any]) -> bool:
    return any(part.get("type") == "any" for part in marks.objects(adapter.core_schema))


def _adapter(kind: Any) -> pydantic.TypeAdapter[Any]:
    try:
        hash(kind)
    except TypeError:  # `Annotated` can contain anything.
        return _build.__wrapped__(kind, "")
    return _build(kind, repr(kind))


@lru_cache(maxsize=1024)
def _build(kind: Any, spelling: str) -> pydantic.TypeAdapter[Any]:
    """The cache needs `spelling`, because `A | B` equals `B | A`, although Pydantic prefers the first type that fits."""
    if sys.version_info < (3, 12):
        _adopt_typed_dicts(kind, set())
    # Pydantic takes no configuration for a bare dataclass or TypedDict, but does for a NewType of it.
    wrapped = cast(Any, NewType)("Value", kind)
    try:
        adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(wrapped, config=_CONFIG)
        adapter.json_schema(schema_generator=schemas.Generator)  # Refuses types without JSON, such as Callable.
    except pydantic.PydanticUserError as error:
        reason = error.message.partition(". ")[0]
        raise TypeError(f"{kind} cannot be read from JSON ({reason}); use a dataclass, or a type that Pydantic knows") from error
    return adapter


def _adopt_typed_dicts(kind: Any, seen: set[type]) -> None:
    """Pydantic refuses the `typing.TypedDict` of Python 3.11. So each one in `kind` gets a hook that names an equal class."""
    origin, inner = get_origin(kind) or kind, list(get_args(kind))
    if isinstance(origin, NewType):
        inner.append(origin.__supertype__)
    has_members = isinstance(origin, type) and (dataclasses.is_dataclass(origin) or issubclass(origin, dict | tuple))
    if has_members and origin not in seen:
        seen.add(origin)
        with suppress(NameError):  # Pydantic reports a name that it cannot find either.
            inner += get_type_hints(origin, localns={origin.__name__: origin}).values()
        if is_typeddict(origin):
            _add_twin(origin)
    for one in inner:
        _adopt_typed_dicts(one, seen)


def _add_twin(kind: Any) -> None:
    twin: Any = new_class(kind.__name__, (typing_extensions.TypedDict,))
    for name in ("__module__", "__annotations__", "__required_keys__", "__optional_keys__"):
        setattr(twin, name, getattr(kind, name))
    twin.__parameters__ = getattr(kind, "__parameters__", ())

    def describe(source: Any, handler: pydantic.GetCoreSchemaHandler) -> Any:
        return handler.generate_schema(GenericAlias(twin, get_args(source)) if get_args(source) else twin)

    kind.__get_pydantic_core_schema__ = describe
