"""A parameter that is a path, a credential or a command needs a grant."""

from dataclasses import dataclass, field

import pydantic
import pytest
from gaia_fleet import CommandName, CredentialName, ReadPath, WritePath, values
from rig import Rig
from wire import Client


@dataclass
class Page:
    file: WritePath


@dataclass
class Export:
    sources: list[ReadPath] = field(default_factory=list)
    sizes: dict[ReadPath, int] = field(default_factory=dict)
    pair: tuple[int, WritePath] | None = None
    page: Page | int | None = None
    login: CredentialName | None = None
    tool: CommandName = "zip"


def test_each_marked_parameter_needs_its_grant(rig: Rig) -> None:
    admin, name = Client(rig.servers.url, rig.servers.token), f"{rig.subsystem}.export.v1"
    types = [{"name": name, "schema": values.schema(Export)}]
    admin.ok("POST", "/v1/workers", {"name": rig.subsystem, "host": "h", "types": types})
    client = admin.having(rig, f"enqueue:{name}")
    for payload, grant in [
        ({"sources": ["data:a"]}, "read-file:data:a"),
        ({"sizes": {"data:a": 1}}, "read-file:data:a"),
        ({"pair": [1, "data:a"]}, "write-file:data:a"),
        ({"page": {"file": "data:a"}}, "write-file:data:a"),
        ({"login": "bank"}, "credential:bank"),
        ({"tool": "sh"}, "command:sh"),
        ({"page": 1, "login": None}, None),
    ]:
        answer = client.send("POST", "/v1/jobs", {"type": name, "key": "k", "payload": payload})
        assert (answer.status, answer.json.get("grant")) == (403 if grant else 202, grant), payload


@dataclass
class Folder:
    path: ReadPath
    folders: "list[Folder]"


class ByName(pydantic.BaseModel, populate_by_name=True):
    path: ReadPath = pydantic.Field(alias="file")


class Choices(pydantic.BaseModel):
    path: ReadPath = pydantic.Field(validation_alias=pydantic.AliasChoices("file", "name"))


class Renamed(pydantic.BaseModel):
    path: ReadPath = pydantic.Field(alias="file")


def test_a_type_is_refused_if_a_path_could_pass_unseen() -> None:
    for kind in (Folder, ByName, Choices):
        with pytest.raises(TypeError, match="cannot check its paths"):
            values.schema(kind)
    assert values.schema(Renamed)["properties"]["file"]["format"] == "gaia-read-path"
