"""Makes small bugs for the ledger's functions. Each drops or negates one condition. plant.py tries them."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg

SOURCES = Path(__file__).parents[2] / "Sources"
FILES = [
    *(f"Engine/FleetStore/{name}" for name in ("Waking/*", "Jobs/cancelling", "Jobs/States/*")),
    *(f"Capabilities/{name}/*" for name in ("Steps", "Workflows")),
    *(f"Operations/FleetOperator/{name}" for name in ("Retry/retry", "Retry/judging", "Retry/run-retry", "Control/decisions")),
]
"""The functions that hold the rules of a job's life."""

TOKEN = re.compile(r"--[^\n]*|'(?:[^']|'')*'|[\w.]+|:=|=>|\S")
OPENERS = {"if", "elsif", "when", "where", "having", "and", "or"}
CLOSERS = {
    *("and", "or", "then", "else", "end", "loop", "when", "as", "into", "from", "where", "order", "group", "having", "limit"),
    *("offset", "for", "union", "intersect", "except", "returning", "on", "do", ",", ";", ")", "]"),
}
ROW_KEY = re.compile(r"[\w.]*(subsystem|key) = [\w.]*(subsystem|key)")
"""We leave out the conditions that find a job's rows. Without one, a statement changes other jobs, which any test notices."""


@dataclass(frozen=True)
class Function:
    name: str
    definition: str
    """As the database has it, with the settings that `gaia migrate` has added."""
    body: str
    can_mark: bool

    def with_body(self, body: str) -> bytes:
        return self.definition.replace(self.body, body).encode()

    def calls(self, other: "Function") -> bool:
        return f"gaia.{other.name}(" in self.body


@dataclass(frozen=True)
class Bug:
    name: str
    """It has no line number, so it stays the same when other code changes."""
    function: Function
    statement: bytes


def read_functions(connection: psycopg.Connection) -> list[Function]:
    rows = connection.execute("""
        select proname::text, pg_get_functiondef(pg_proc.oid), prosrc, lanname = 'plpgsql' and prosrc ~ '(?n)^begin$'
        from pg_proc join pg_language on pg_language.oid = prolang
        where pronamespace = 'gaia'::regnamespace and prokind = 'f' and lanname in ('sql', 'plpgsql') and prosrc <> ''
        order by 1, 2""")
    return [Function(*row) for row in rows]


def tokens_of(body: str) -> list[re.Match[str]]:
    return [token for token in TOKEN.finditer(body) if not token[0].startswith("--")]


def conditions(body: str) -> Iterator[tuple[int, int, str | None]]:
    """The start and the end of each condition, and the `and` or `or` that joins it to others."""
    tokens = tokens_of(body)
    words = [token[0] for token in tokens]
    for first in range(1, len(words)):
        if words[first - 1] not in OPENERS or words[first] == ";":
            continue
        depth, last = 0, first
        while last < len(words):
            word = words[last]
            if depth == 0 and word in CLOSERS and (words[last - 1], word) != ("distinct", "from"):
                break
            depth += (word in ("(", "[", "case")) - (word in (")", "]", "end"))
            last += 1
        if last > first:
            joins = {words[first - 1], *words[last : last + 1]}
            yield tokens[first].start(), tokens[last - 1].end(), "and" if "and" in joins else "or" if "or" in joins else None


def all_bugs(functions: list[Function]) -> list[Bug]:
    """In an order that looks random, and is the same each time. Some are no valid SQL, which the database finds out."""
    source = "".join(path.read_text() for pattern in FILES for path in SOURCES.glob(f"{pattern}.functions.sql"))
    bugs, seen = [], Counter[str]()
    for function in functions:
        body = function.body
        for start, end, join in conditions(body) if f"function gaia.{function.name}(" in source else []:
            text = " ".join(re.sub(r"--[^\n]*", "", body[start:end]).split())
            # A `when` with a single value belongs to `case x`, and one with an error's name to `exception`.
            is_value = body[:start].rstrip().endswith("when") and re.fullmatch(
                r"'[^']*'|\d+|others|\w+_(violation|available)", text
            )
            if is_value or ROW_KEY.fullmatch(text):
                continue
            changes = {"negate": f"(({body[start:end]}) is not true)"}
            if join:
                changes["drop"] = "true" if join == "and" else "false"
            for verb, replacement in changes.items():
                name = f"{function.name}: {verb} {text[:90]}".rstrip()
                seen[name] += 1
                name += f" ({seen[name]})" * (seen[name] > 1)
                bugs.append(Bug(name, function, function.with_body(body[:start] + replacement + body[end:])))
    return sorted(bugs, key=lambda bug: hashlib.sha256(bug.name.encode()).digest())


def marking(names: set[str], folder: Path) -> str:
    """SQL that makes each of these functions create a file with its name when it runs.

    The statistics of PostgreSQL would come seconds late, and a Swift test drops them with its database.
    """
    return f"""
        create or replace function gaia.mark(file text) returns void language plpgsql security definer as $$ begin
            if pg_stat_file(file, true) is null then
                execute format('copy (select) to %L', file);
            end if;
        end $$;
        grant execute on function gaia.mark to public;
        do $$ declare one record; begin
            for one in
                select proname, pg_get_functiondef(pg_proc.oid) as definition
                from pg_proc join pg_language on pg_language.oid = prolang
                where pronamespace = 'gaia'::regnamespace and lanname = 'plpgsql' and proname = any ('{{{",".join(names)}}}')
            loop
                execute regexp_replace(
                    one.definition, '^begin$', format('begin perform gaia.mark(%L);', '{folder}/' || one.proname), 'n');
            end loop;
        end $$"""


def witnesses(function: Function, functions: list[Function]) -> set[str] | None:
    """The functions whose mark means that this one may have run. None if it can run without any.

    A function in the language SQL cannot leave a mark, so its callers stand for it. Nor can a query that calls it.
    """
    queries = "".join(path.read_text() for path in SOURCES.rglob("*.queries.sql"))
    found, open_functions = {function}, [function]
    while open_functions:
        if not (one := open_functions.pop()).can_mark:
            callers = {caller for caller in functions if caller.calls(one)}
            if not callers or f"gaia.{one.name}(" in queries:
                return None
            open_functions += callers - found
            found |= callers
    return {one.name for one in found if one.can_mark}
