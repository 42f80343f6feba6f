"""The generated code matches the SQL, and each change of a column reaches the Swift compiler."""

import os
import re
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from sqlgen import generate, stale_files
from statements import Mistake

ROOT = Path(__file__).resolve().parents[2]
TABLE = "create table gaia.note (id bigint primary key, title text not null, body text);"
STATEMENT = "-- name: noteShow :optional\nselect * from gaia.note where id = @id;\n"


@pytest.fixture(scope="module")
def database() -> Iterator[psycopg.Connection]:
    url, name = os.environ["GAIA_TEST_DATABASE_URL"], f"sqlgen_{uuid.uuid4().hex}"
    with psycopg.connect(url, autocommit=True) as server:
        server.execute(f"create database {name}".encode())
        try:
            with psycopg.connect(url, dbname=name, autocommit=True) as connection:
                yield connection
        finally:
            server.execute(f"drop database {name}".encode())


class Project:
    """One target with a table and a file of statements."""

    def __init__(self, database: psycopg.Connection, directory: Path) -> None:
        self.database, self.sources, self.target = database, directory, directory / "Features/Notes"
        self.target.mkdir(parents=True)
        (self.target / "Notes.swift").write_text('Schema(name: "notes", tables: EmbeddedText.tables_sql)')
        (self.target / "migration.queries.sql").write_text("-- name: migrationBegin :script\ncreate schema gaia;\n")

    def generate(self, table: str = TABLE, statement: str = STATEMENT) -> dict[Path, str]:
        (self.target / "tables.sql").write_text(table)
        (self.target / "notes.sql").write_text(statement)
        return generate(self.database, self.sources)

    def swift(self, table: str = TABLE, statement: str = STATEMENT) -> str:
        return self.generate(table, statement)[self.target / "Generated/notes.sql.swift"]

    def save(self) -> None:
        (self.target / "Generated").mkdir()
        for path, text in self.generate().items():
            path.write_text(text)

    def embed(self) -> subprocess.CompletedProcess[str]:
        """Runs the step of the build that reads the SQL files."""
        command: list[str | Path] = ["sh", ROOT / "Plugins/EmbedText/embed", self.sources / "output.swift", self.target]
        return subprocess.run([*command, *self.target.glob("*.sql")], capture_output=True, text=True, check=False)


@pytest.fixture
def project(database: psycopg.Connection, tmp_path: Path) -> Project:
    return Project(database, tmp_path)


def test_the_generated_files_are_current(database: psycopg.Connection) -> None:
    sources = ROOT / "Sources"
    assert stale_files(generate(database, sources), sources) == [], "run ./gaia sql"


def test_only_generated_code_makes_statements() -> None:
    """Rows come only from statements, so no other code can read a column by its position. The lab asks questions of its own."""
    paths = [path for path in (ROOT / "Sources").rglob("*.swift") if not {"Generated", "Drivers", "Lab"} & set(path.parts[-5:])]
    assert len(paths) > 100
    assert [path for path in paths if re.search(r"\bPostgres(Statement|Rows|Value)\b", path.read_text())] == []


def test_each_statement_is_used() -> None:
    generated = "".join(path.read_text() for path in ROOT.glob("Sources/*/*/Generated/*.swift"))
    written = "".join(path.read_text() for path in (ROOT / "Sources").rglob("*.swift") if path.parent.name != "Generated")
    used = set(re.findall(r"(?<!`)\bSQL\.`?(\w+)", written))
    assert set(re.findall(r"^    static (?:func|let) `?(\w+)", generated, re.MULTILINE)) - used == set()


@pytest.mark.parametrize(
    ("columns", "reading"),
    [
        ("heading text not null, body text", "heading: row.text(1), body: row.text(2) as _?"),
        ("body text, title text not null", "body: row.text(1) as _?, title: row.text(2)"),
        ("title integer not null, body text", "title: row.integer(1), body: row.text(2) as _?"),
        ("title text, body text", "title: row.text(1) as _?, body: row.text(2) as _?"),
    ],
    ids=["renamed", "reordered", "retyped", "nullable"],
)
def test_a_changed_column_of_a_table_makes_the_code_stale(project: Project, columns: str, reading: str) -> None:
    project.save()
    assert stale_files(project.generate(), project.sources) == []
    changed = TABLE.replace("title text not null, body text", columns)
    assert stale_files(project.generate(changed), project.sources) == [project.target / "Generated/notes.sql.swift"]
    assert f"NoteShowRow(id: row.integer(0), {reading})" in project.swift(changed)


def test_a_changed_statement_stops_the_build(project: Project) -> None:
    project.save()
    assert project.embed().returncode == 0
    (project.target / "notes.sql").write_text(STATEMENT.replace("*", "body, title"))
    build = project.embed()
    assert build.returncode == 1
    assert re.search(r"notes\.sql:1: error: .*\./gaia sql", build.stderr)


def test_a_row_can_be_a_type_of_a_capability(project: Project) -> None:
    capability = project.sources / "Capabilities/Titles"
    capability.mkdir(parents=True)
    (capability / "Title.swift").write_text("package struct Title {}\n")
    assert "import TitlesCapability" not in project.swift()
    assert "import TitlesCapability" in project.swift(statement=STATEMENT.replace("select", "-- returns: Title\nselect"))


def test_the_engine_has_the_tables_of_its_capabilities(project: Project) -> None:
    for name, text in {
        "Titles/titles.tables.sql": "create table gaia.title (text text not null);",
        "AllCapabilities/EngineSchema.swift": 'Schema(name: "engine", tables: EmbeddedText.titles_tables_sql)',
    }.items():
        (path := project.sources / "Capabilities" / name).parent.mkdir(parents=True)
        path.write_text(text)
    assert "PostgresQuery<String>" in project.swift(statement="-- name: title :one\nselect text from gaia.title;\n")


def test_parameters_get_names_and_types(project: Project) -> None:
    statement = """-- name: noteFind :many
-- null: @title, @tags[]
-- A comment about @nothing and $1.
select id from gaia.note
where (@title::text is null or title = @title) and body <> '@home -- $2' and array[body] <@ @tags and body::jsonb @> @part::jsonb
  and @age_ms::int8 > 0
limit @limit;
"""
    swift = " ".join(project.swift(statement=statement).split())
    assert "title: String?, tags: [String?], part: String, age: Duration, limit: Int" in swift
    assert "-> PostgresQuery<[Int64]>" in swift
    assert "($1::text is null or title = $1) and body <> '@home -- $2' and array[body] <@ $2 and body::jsonb @> $3" in swift


@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        ("-- name: a\nselect 1;", "one of :one, :optional"),
        ("select 1;\n-- name: a :one\nselect 1;", "must start with a line"),
        ("-- name: a :one\nselect $1;", r"give the parameter \$1 a name"),
        ("-- name: a :one\nselect heading from gaia.note;", 'column "heading" does not exist'),
        ("-- name: a :one\nselect 1, 2;", "give each column a name"),
        ("-- name: a :many\ndelete from gaia.note;", "must be :count"),
        ("-- name: a :one\n-- null: boddy\nselect body from gaia.note;", "name boddy, which the statement does not have"),
        ("-- name: a :one\nselect interval '1 s' as wait;", "cannot read the interval"),
        ("-- name: a :one\n-- returns: A\n-- returns: B\nselect 1;", "only one line"),
        ("-- name: a :count\n-- returns: Note\ndelete from gaia.note;", "reads no rows"),
    ],
)
def test_a_mistake_is_refused_with_its_place(project: Project, statement: str, problem: str) -> None:
    with pytest.raises(Mistake, match=rf"notes\.sql:1: error: .*{problem}"):
        project.generate(statement=statement)
