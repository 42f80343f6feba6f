"""Creates the schemas of the engine and of all features from their SQL files.

`gaia migrate` does the same, but it cannot be built while the generated code is stale.
"""

import re
from pathlib import Path

import psycopg

from statements import Mistake, has_statements, read_statements

# The parts of the schema "engine", which AllCapabilities puts together. Plugins/EmbedText has the same list.
ENGINE_FOLDERS = ("Engine/FleetStore", "Capabilities", "Operations/FleetOperator")


def create_schemas(connection: psycopg.Connection, sources: Path) -> None:
    migration = read_statements(next(sources.rglob("migration.queries.sql")))
    connection.execute(next(statement.text for statement in migration if statement.name == "migrationBegin").encode())
    scripts = [script for target in sources.glob("*/*") for script in schema_scripts(target, sources)]
    connection.execute("set local check_function_bodies = off")
    # A feature can build on another one. So we repeat a script that has failed, as long as others succeed.
    while scripts:
        failures = [(script, error) for script in scripts if (error := apply(connection, script))]
        if len(failures) == len(scripts):
            raise Mistake(max(failures, key=lambda failure: len(failure[0]))[1])
        scripts = [script for script, _ in failures]
    connection.execute((Path(__file__).parent / "stand-ins.sql").read_bytes())
    check_functions(connection)


def check_functions(connection: psycopg.Connection) -> None:
    """A function can call one that is defined later, so we can check their bodies only at the end."""
    connection.execute("set local check_function_bodies = on")
    functions = connection.execute(
        """select pg_proc.oid, pg_proc.oid::regproc::text, lanvalidator::regproc::text
        from pg_proc join pg_language on pg_language.oid = prolang
        where lanname in ('sql', 'plpgsql') and pronamespace::regnamespace::text not in ('pg_catalog', 'information_schema')"""
    ).fetchall()
    for oid, name, validator in functions:
        try:
            connection.execute(f"select {validator}({oid})".encode())
        except psycopg.Error as error:
            raise Mistake(f"{name}: error: {error}") from error


def schema_scripts(target: Path, sources: Path) -> list[list[tuple[Path, str]]]:
    """For each `Schema` of a target, its SQL files in the order in which its Swift file names them."""
    folders = [sources / name for name in ENGINE_FOLDERS] if target.name == "AllCapabilities" else [target]
    paths = [path for folder in folders for path in folder.rglob("*.sql") if not has_statements(path)]
    files = {re.sub(r"[.-]", "_", path.name): path for path in paths}
    scripts = []
    for path in target.rglob("*.swift") if files else []:
        swift = path.read_text()
        names = [name for name in re.findall(r"Text\.(\w+_sql)\b", swift) if not re.match(r"migration_\d", name)]
        if names and re.search(r"\bSchema\(", swift):
            namespaces = [(path, f"create schema if not exists {name}") for name in re.findall(r'namespace: "(\w+)"', swift)]
            scripts.append(namespaces + [(files[name], files[name].read_text()) for name in names])
    return scripts


def apply(connection: psycopg.Connection, script: list[tuple[Path, str]]) -> str | None:
    """Runs all parts or none. Returns the error."""
    with connection.transaction():
        for path, text in script:
            try:
                connection.execute(text.encode())
            except psycopg.Error as error:
                failure = f"{path}: error: {error}"
                raise psycopg.Rollback() from error
        return None
    return failure
