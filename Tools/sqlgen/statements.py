"""Reads the named statements of an SQL file. docs/architecture.md describes how to write one."""

import re
from dataclasses import dataclass, field
from pathlib import Path

KINDS = ("one", "optional", "many", "count", "script")

# A parameter, or a part of SQL in which an @ means something else: a comment, a string or a quoted name.
TOKEN = re.compile(
    r"""--[^\n]* | (?<!\w)[eE]'(?:[^'\\]|\\.|'')*' | '[^']*' | "[^"]*" | \$\$.*?\$\$
    | (?<![<@])@(?P<parameter>[a-z][a-z0-9_]*) | (?P<position>\$\d+)""",
    re.VERBOSE | re.DOTALL,
)


class Mistake(Exception):
    """Something that the author of a statement must correct."""


@dataclass
class Statement:
    name: str
    kind: str
    # The file and line, for errors.
    place: str
    # Without comments, and with $1, $2 and so on for the parameters.
    text: str = ""
    parameters: list[str] = field(default_factory=list)
    # The parameters that follow `limit` or `offset`.
    row_counts: set[str] = field(default_factory=set)
    # The lines `-- null:`, `-- not null:` and `-- returns:`.
    null: set[str] = field(default_factory=set)
    not_null: set[str] = field(default_factory=set)
    returns: str | None = None


def has_statements(path: Path) -> bool:
    return re.search(r"^-- name:", path.read_text(), re.MULTILINE) is not None


def read_statements(path: Path) -> list[Statement]:
    introduction, *parts = re.split(r"^(?=-- name:)", path.read_text(), flags=re.MULTILINE)
    if re.search(r"^(?!--|$)", introduction, re.MULTILINE):
        raise Mistake(f"{path}:1: error: a statement must start with a line such as '-- name: jobShow :optional'")
    statements = []
    line = introduction.count("\n") + 1
    for part in parts:
        statements.append(parse(part, f"{path}:{line}"))
        line += part.count("\n")
    return statements


def parse(source: str, place: str) -> Statement:
    head = re.match(rf"-- name: ([a-z][A-Za-z0-9]*) :({'|'.join(KINDS)})\n", source)
    if not head:
        kinds = ", ".join(f":{kind}" for kind in KINDS)
        raise Mistake(f"{place}: error: write '-- name: NAME :KIND', with a name in lowerCamelCase and one of {kinds}")
    statement = Statement(head[1], head[2], place)
    for word, value in re.findall(r"^-- (null|not null|returns): (.*)$", source, re.MULTILINE):
        if word != "returns":
            (statement.null if word == "null" else statement.not_null).update(value.split(", "))
        elif statement.kind in ("count", "script"):
            raise Mistake(f"{place}: error: a statement of the kind :{statement.kind} reads no rows; remove '-- returns:'")
        elif statement.returns:
            raise Mistake(f"{place}: error: a statement can have only one line '-- returns:'")
        else:
            statement.returns = value

    def replace(token: re.Match[str]) -> str:
        if token["position"]:
            raise Mistake(f"{place}: error: give the parameter {token[0]} a name, such as @key")
        name = token["parameter"]
        if name is None:
            return "" if token[0].startswith("--") else token[0]
        if name not in statement.parameters:
            statement.parameters.append(name)
        if re.search(r"\b(limit|offset)\s+$", source[: token.start()]):
            statement.row_counts.add(name)
        return f"${statement.parameters.index(name) + 1}"

    lines = [line.rstrip() for line in TOKEN.sub(replace, source).splitlines()]
    statement.text = "\n".join(line for line in lines if line).removesuffix(";")
    return statement
