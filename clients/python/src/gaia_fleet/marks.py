"""Strings that name something that jobs share. A client can send a job with such a parameter only with a grant for its value.

    @fleet.job
    def export(source: ReadPath) -> None:
        ...  # "data:orders/may.csv" needs the grant read-file:data:orders/may.csv, or a wider one.

The fleet finds them by the `format` in the type's JSON Schema. `Visible` marks a value that viewers can see.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any, TypeVar

from pydantic import Field, GetJsonSchemaHandler

ReadPath = Annotated[str, Field(json_schema_extra={"format": "gaia-read-path"})]
"""`ROOT:PATH` of a file or directory that the job only reads."""
WritePath = Annotated[str, Field(json_schema_extra={"format": "gaia-write-path"})]
"""`ROOT:PATH` of a file or directory that the job creates, changes or deletes."""
CredentialName = Annotated[str, Field(json_schema_extra={"format": "gaia-credential"})]
CommandName = Annotated[str, Field(json_schema_extra={"format": "gaia-command"})]

T = TypeVar("T")


@dataclass(frozen=True)
class _Visible:
    def __get_pydantic_json_schema__(self, core_schema: Any, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return handler(core_schema) | {"x-gaia-visible": True}


Visible = Annotated[T, _Visible()]
"""Viewers see this parameter or result, as in `Visible[int]`. Of all others, they see only names and shapes."""


def check(schema: dict[str, Any], core_schema: Any) -> None:
    """Raises TypeError if a marked value could reach the handler at a place where the fleet does not look for it."""
    if not _has_mark(schema):
        return
    definitions = schema.get("$defs", {})
    for name in definitions:
        inner = _contained(name, definitions)
        if name in inner and any(_has_mark(definitions[one]) for one in inner):
            raise TypeError(f"{name} contains itself, so the fleet cannot check its paths and names; put them in a list")
    parts = list(objects(core_schema))
    aliases = [part["validation_alias"] for part in parts if part.get("validation_alias")]
    takes_names = any(part.get("validate_by_name") or part.get("populate_by_name") for part in parts)
    if any(takes_names or not isinstance(alias, str) for alias in aliases):
        raise TypeError("a member has several spellings, so the fleet cannot check its paths and names; give it only one")


def objects(node: Any) -> Iterator[dict[str, Any]]:
    if isinstance(node, dict):
        yield node
        node = list(node.values())
    if isinstance(node, list | tuple):
        for item in node:
            yield from objects(item)


def _has_mark(schema: Any) -> bool:
    return any(isinstance(word := part.get("format"), str) and word.startswith("gaia-") for part in objects(schema))


def _contained(name: str, definitions: dict[str, Any]) -> set[str]:
    """The names of the definitions that one refers to, directly or through others."""
    found: set[str] = set()
    waiting = [name]
    while waiting:
        references = [part.get("$ref") for part in objects(definitions[waiting.pop()])]
        new = {one.rpartition("/")[2] for one in references if isinstance(one, str)} & definitions.keys() - found
        found |= new
        waiting += new
    return found
