"""Writes a Swift function for a statement, and a type for its rows."""

import re

from describing import Description, Value
from statements import Statement

# For each type of the driver: its Swift type, its cases in PostgresValue, and the method of PostgresRow that reads it.
TYPES = {
    "bool": ("Bool", "bool", "bool"),
    "int4": ("Int", "integer", "integer"),
    "int8": ("Int64", "int64", "integer"),
    "float8": ("Double", "double", "double"),
    "text": ("String", "text", "text"),
    "jsonb": ("String", "text", "json"),
    "bytea": ("[UInt8]", "bytes", "bytes"),
    "timestamptz": ("PostgresTimestamp", "timestamp", "time"),
    "tid": ("PostgresRowAddress", "rowAddress", "get"),
    "real[]": ("[Float]", "", "floats"),
}
INITIALISMS = {"id": "ID", "ids": "IDs", "url": "URL", "urls": "URLs", "json": "JSON"}
KEYWORD = re.compile(
    "as|break|case|catch|class|continue|default|defer|do|else|enum|extension|false|for|func|guard|if|import|in|init|internal|is"
    "|let|nil|operator|private|protocol|public|repeat|return|self|static|struct|subscript|super|switch|throw|true|try|var"
    "|where|while"
)
WIDTH = 120


def is_duration(value: Value) -> bool:
    return value.name.endswith("_ms") and value.type in ("int4", "int8", "float8")


def label(value: Value) -> str:
    first, *rest = (value.name.removesuffix("_ms") if is_duration(value) else value.name).split("_")
    return first + "".join(INITIALISMS.get(word, word.capitalize()) for word in rest)


def identifier(name: str) -> str:
    return f"`{name}`" if KEYWORD.fullmatch(name) else name


def swift_type(value: Value, is_row_count: bool = False) -> str:
    name = "Duration" if is_duration(value) else "Int" if is_row_count else TYPES[value.type][0]
    if value.is_array:
        name = f"[{name}{'?' * value.has_null_elements}]"
    return name + "?" * value.is_nullable


def encoded(value: Value, is_row_count: bool) -> str:
    """The expression that turns a parameter into a PostgresValue."""
    conversion = "{}"
    if is_duration(value):
        conversion = "{}.milliseconds" if value.type == "int8" else TYPES[value.type][0] + "({}.milliseconds)"
    elif is_row_count and value.type == "int8":
        conversion = "Int64({})"
    given = "$0" if value.is_nullable else identifier(label(value))
    if not value.is_array:
        expression = f".{TYPES[value.type][1]}({conversion.format(given)})"
    elif not value.has_null_elements:
        expression = f".{TYPES[value.type][1]}Array({given}.map {{ .some({conversion.format('$0')}) }})"
    elif conversion != "{}":
        expression = f".{TYPES[value.type][1]}Array({given}.map {{ $0.map {{ {conversion.format('$0')} }} }})"
    else:
        expression = f".{TYPES[value.type][1]}Array({given})"
    return f".orNull({identifier(label(value))}) {{ {expression} }}" if value.is_nullable else expression


def decoded(at: int, column: Value) -> str:
    """The expression that reads a column. It compiles only for a Swift type that can hold the column's values."""
    if column.is_array:
        return f"row.get({at}, as: {swift_type(column)}.self)"
    method = "duration" if is_duration(column) else TYPES[column.type][2]
    return f"row.{method}({at})" + " as _?" * column.is_nullable


def listed(start: str, items: list[str], end: str, indent: int) -> str:
    """On one line if that fits, and otherwise with one line for each item."""
    margin = " " * indent
    line = f"{margin}{start}{', '.join(items)}{end}"
    if len(line) <= WIDTH:
        return line
    return f"{margin}{start}\n" + ",\n".join(f"{margin}    {item}" for item in items) + f"\n{margin}{end}"


def literal(text: str, indent: int) -> str:
    return '###"""\n' + "".join(f"{' ' * indent}{line}\n" for line in text.splitlines()) + " " * indent + '"""###'


def script(statement: Statement) -> str:
    return f"    static let {identifier(statement.name)} = {literal(statement.text, 8)}\n"


def function(statement: Statement, description: Description, target: str) -> str:
    columns, lines = description.columns, []
    row, reading = "Int", ""
    if len(columns) == 1 and not statement.returns:
        ((at, column),) = columns.items()
        row, reading = swift_type(column), f"            try {decoded(at, column)}"
    elif columns:
        row = statement.returns or f"{statement.name[0].upper()}{statement.name[1:]}Row"
        reading = listed(f"try {row}(", [f"{label(column)}: {decoded(at, column)}" for at, column in columns.items()], ")", 12)
        if not statement.returns:
            members = [f"        let {identifier(label(column))}: {swift_type(column)}" for column in columns.values()]
            lines += [f"    struct {row}: Sendable {{", *members, "    }", ""]

    answer = {"many": f"[{row}]", "optional": f"{row}?"}.get(statement.kind, row)
    counts = [value.name in statement.row_counts for value in description.parameters]
    parameters = list(zip(description.parameters, counts, strict=True))
    declarations = [f"{label(value)}: {swift_type(value, is_row_count)}" for value, is_row_count in parameters]
    # Targets share connections, so the name of a prepared statement includes its target.
    lines += [
        listed(f"static func {identifier(statement.name)}(", declarations, f") -> PostgresQuery<{answer}> {{", 4),
        f'        let _statement = PostgresStatement(name: "{target}.{statement.name}", sql: {literal(statement.text, 12)})',
        listed("let _values: [PostgresValue] = [", [encoded(*parameter) for parameter in parameters], "]", 8),
    ]
    call = f"        return _statement.{statement.kind}(_values)"
    lines += [f"{call} {{ row throws(PostgresError) -> {row} in", reading, "        }"] if reading else [call]
    return "\n".join([*lines, "    }", ""])
