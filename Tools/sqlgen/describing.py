"""Asks PostgreSQL for the types of a statement's parameters and columns."""

from dataclasses import dataclass

import psycopg
from psycopg import pq
from psycopg.pq.abc import PGresult

from statements import Mistake, Statement

# The types that the driver sends and receives. It sends JSON and all others as text, so a statement must cast: `@a::jsonb`.
DRIVER_TYPES = {
    **{name: name for name in ("bool", "int4", "int8", "float8", "text", "bytea", "timestamptz", "tid", "jsonb", "void")},
    **dict.fromkeys(("varchar", "bpchar", "name", "char"), "text"),
    **{"int2": "int4", "oid": "int8", "float4": "float8", "numeric": "float8", "timestamp": "timestamptz", "json": "jsonb"},
}


@dataclass(frozen=True)
class Value:
    """A parameter or a column."""

    name: str
    # One of the values of DRIVER_TYPES, or "real[]" for a column.
    type: str
    is_array: bool
    is_nullable: bool
    has_null_elements: bool


@dataclass(frozen=True)
class Description:
    parameters: list[Value]
    # By position. It leaves out the columns that are only there for their effect: see `is_read`.
    columns: dict[int, Value]


def is_read(name: str, type_name: str) -> bool:
    return type_name != "void" and not name.startswith("_")


class Describer:
    def __init__(self, connection: psycopg.Connection) -> None:
        self.connection = connection
        self.types = {
            oid: (name, category, base, element)
            for oid, name, category, base, element in connection.execute(
                "select oid, typname, typcategory, typbasetype, typelem from pg_type"
            )
        }
        self.oids = {name: oid for oid, (name, *_) in self.types.items()}
        # A view and a function say nothing about null, so only the columns of our own tables count.
        self.nullable = set(
            connection.execute(
                """select attrelid, attnum from pg_attribute join pg_class on pg_class.oid = attrelid
                where relkind in ('r', 'p') and not attnotnull and relnamespace <> 'pg_catalog'::regnamespace"""
            )
        )

    def describe(self, statement: Statement) -> Description:
        inferred = self.prepare(statement, None)
        parameters = [self.parameter(statement, name, inferred.param_type(at)) for at, name in enumerate(statement.parameters)]
        # The driver names the type of each parameter, and that is not always the type that PostgreSQL has inferred.
        result = self.prepare(statement, [self.oids["_" * value.is_array + value.type] for value in parameters])
        columns = {}
        for at in range(result.nfields if statement.kind != "count" else 0):
            name = (result.fname(at) or b"").decode()
            type_name, is_array = self.resolve(result.ftype(at))
            if not is_read(name, type_name):
                continue
            if type_name not in DRIVER_TYPES:
                raise Mistake(f"{statement.place}: error: the driver cannot read the {type_name} in '{name}'; cast it")
            is_nullable = name in statement.null or (result.ftable(at), result.ftablecol(at)) in self.nullable
            is_nullable = is_nullable and name not in statement.not_null
            # Such arrays are embeddings. As [Double], they would be slow to read and twice as large.
            read_as, is_array = ("real[]", False) if is_array and type_name == "float4" else (DRIVER_TYPES[type_name], is_array)
            columns[at] = Value(name, read_as, is_array, is_nullable, f"{name}[]" in statement.null)
        description = Description(parameters, columns)
        check_names(statement, description)
        return description

    def parameter(self, statement: Statement, name: str, oid: int) -> Value:
        type_name, is_array = self.resolve(oid)
        sent_as = DRIVER_TYPES.get(type_name, "text").replace("jsonb", "text")
        return Value(name, sent_as, is_array, f"@{name}" in statement.null, f"@{name}[]" in statement.null)

    def resolve(self, oid: int) -> tuple[str, bool]:
        """The name of a type or of its elements, without domains, and whether it is an array. An enum counts as text."""
        name, category, base, element = self.types[oid]
        if base:
            return self.resolve(base)
        if category == "A":
            return self.resolve(element)[0], True
        return "text" if category == "E" else name, False

    def prepare(self, statement: Statement, types: list[int] | None) -> PGresult:
        prepared = self.connection.pgconn.prepare(b"", statement.text.encode(), types)
        if prepared.status != pq.ExecStatus.COMMAND_OK:
            names = ", ".join(f"${at} is @{name}" for at, name in enumerate(statement.parameters, 1))
            raise Mistake(f"{statement.place}: error: {statement.name}: {prepared.get_error_message()}\n{names}".strip())
        return self.connection.pgconn.describe_prepared(b"")


def check_names(statement: Statement, description: Description) -> None:
    def refuse(problem: str) -> Mistake:
        return Mistake(f"{statement.place}: error: {statement.name}: {problem}")

    columns = [column.name for column in description.columns.values()]
    if statement.kind != "count" and not columns:
        raise refuse("it returns no column, so its kind must be :count")
    if len(columns) > 1 and ("?column?" in columns or len(set(columns)) < len(columns)):
        raise refuse(f"give each column a name of its own with 'as'; they are now {', '.join(columns)}")
    values = {f"@{value.name}": value for value in description.parameters}
    values |= {value.name: value for value in description.columns.values()}
    known = values.keys() | {f"{name}[]" for name, value in values.items() if value.is_array}
    if unknown := (statement.null - known) | (statement.not_null - set(columns)):
        raise refuse(f"the lines about null name {', '.join(sorted(unknown))}, which the statement does not have")
