"""No role can get the rights of the schema's owner, and an application can call only the functions of its group roles."""

import contextlib
import os
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
from rig import private_database

from release import THIS, psql
from test_locks import exists, roles, succeed

Connection = psycopg.Connection[tuple[Any, ...]]
FUNCTIONS = """
    select pg_proc.*, lanname, pronamespace::regnamespace || '.' || proname as name
    from pg_proc join pg_language on pg_language.oid = prolang
    where pronamespace in (select to_regnamespace(namespace) from gaia.migration)
        and not exists (select from pg_depend where objid = pg_proc.oid and deptype = 'e')"""
# The functions that can run as the owner: definers, triggers, and all that these name, also through views.
AS_OWNER = f"""
    with recursive code as (
        select oid, name, regexp_replace(prosrc, '(?n)^ *--.*', '', 'g') as text,
            prosecdef or prorettype = 'trigger'::regtype as is_start
        from ({FUNCTIONS}) f
        union all
        select oid, oid::regclass::text, pg_get_viewdef(oid), false from pg_class
        where relkind = 'v' and relnamespace in (select to_regnamespace(namespace) from gaia.migration)
    ), reached as (
        select * from code where is_start
        union
        select code.* from reached join code on strpos(reached.text, code.name) > 0 and reached.text ~ (code.name || '\\M')
    )
    select * from ({FUNCTIONS}) f where oid in (select oid from reached)"""
CALLS = {
    "enqueue": ["enqueue", "enqueue_after", "enqueue_json"],
    "signal": ["signal"],
    "step": ["record_step"],
    "lock": ["lock_check", "lock_poll", "lock_queue", "lock_release", "lock_renew", "lock_try"],
}


class Ledger:
    """A database with all features. The names of its roles begin with that of the database."""

    def __init__(self, url: str) -> None:
        self.url, self.name = url, urlsplit(url).path[1:]

    def sql(self, statement: str, *values: object) -> list[Any]:
        """Runs a statement as the superuser, and returns its first column."""
        with psycopg.connect(self.url) as connection:
            cursor = connection.execute(statement.encode(), values or None)
            return [row[0] for row in cursor] if cursor.description else []

    def connect(self, role: str) -> Connection:
        self.sql(f"alter role {self.name}_{role} login password '{self.name}'")
        return psycopg.connect(self.url, user=f"{self.name}_{role}", password=self.name, autocommit=True)

    def add_application(self, role: str) -> str:
        """Creates a role that is a member of all four group roles, and returns its full name."""
        self.sql(f"create role {self.name}_{role} in role " + ", ".join(f"{self.name}_{part}" for part in CALLS))
        return f"{self.name}_{role}"


@contextlib.contextmanager
def private_ledger(order: str = "roles migrate") -> Iterator[Ledger]:
    with contextlib.ExitStack() as afterwards, private_database() as url:
        afterwards.callback(drop_roles, Ledger(url).name)
        for step in order.split():
            succeed(url, *(roles(url) if step == "roles" else [THIS, "migrate"]))
        yield Ledger(url)


def drop_roles(prefix: str) -> None:
    server = Ledger(os.environ["GAIA_TEST_DATABASE_URL"])
    if names := server.sql("select rolname from pg_roles where starts_with(rolname, %s)", prefix):
        server.sql(f"drop role {', '.join(names)}")


@pytest.fixture(scope="module")
def ledger() -> Iterator[Ledger]:
    with private_ledger() as ledger:
        yield ledger


def check_rights(ledger: Ledger) -> None:
    def callable_by(role: str, condition: str = "true") -> list[str]:
        allowed = f"has_function_privilege('{role}', oid, 'execute')"
        return ledger.sql(f"select proname from ({FUNCTIONS}) f where {allowed} and {condition} order by 1")

    assert callable_by("public") == []
    unsafe = "not coalesce('search_path=pg_catalog, pg_temp' = any (proconfig), false)"
    assert ledger.sql(f"select name from ({FUNCTIONS}) f where (prosecdef or lanname = 'plpgsql') and {unsafe}") == []
    if not ledger.sql(f"select to_regrole('{ledger.name}_owner')")[0]:
        return
    for part, names in CALLS.items():
        assert callable_by(f"{ledger.name}_{part}") == names
        role = f"'{ledger.name}_{part}'::regrole"
        assert ledger.sql(f"select relname from pg_class, aclexplode(relacl) where grantee = {role}") == []
    assert callable_by(f"{ledger.name}_monitor", "prosecdef") == ["erased_among", "wal_timeline"]
    for part in "monitor", "worker":
        assert callable_by(f"{ledger.name}_{part}", "prorettype = 'trigger'::regtype") == []
    # The caller chooses the type of such an argument, and so the casts that run.
    pseudo = "exists (select from pg_type where oid = any (proargtypes) and typtype = 'p')"
    assert callable_by(f"{ledger.name}_worker", f"prosecdef and {pseudo}") == []
    # A migration and roles.sql make statements from the rows of gaia.migration, and run them with the owner's rights.
    writers = """
        select from pg_roles where starts_with(rolname, current_database()) and rolname <> current_database() || '_owner'
            and has_table_privilege(oid, 'gaia.migration', 'insert, update, delete, truncate, trigger')"""
    assert not exists(ledger.url, writers)


def test_each_function_has_a_search_path_and_only_the_callers_that_it_needs(ledger: Ledger) -> None:
    check_rights(ledger)


@pytest.mark.long
@pytest.mark.parametrize("order", ["migrate", "migrate roles", "roles migrate roles"])
def test_the_rights_do_not_depend_on_the_order_of_the_setup(order: str) -> None:
    with private_ledger(order) as ledger:
        check_rights(ledger)


@pytest.mark.long
def test_a_migration_protects_new_functions_and_repairs_lost_privileges() -> None:
    with private_ledger() as ledger:
        shop = ledger.add_application("shop")
        psql(
            ledger.url,
            f"""set role {ledger.name}_owner;
            create function usability.later() returns void language plpgsql security definer as 'begin end';
            create function gaia.twice(n integer) returns integer language sql immutable as 'select n * 2';
            create index on gaia.worker (gaia.twice(slots));
            grant execute on all functions in schema usability to public;
            revoke execute on function gaia.enqueue from {ledger.name}_enqueue;
            grant execute on function gaia.limit_set to {shop};""",
        )
        succeed(ledger.url, THIS, "migrate")
        check_rights(ledger)
        assert ledger.sql("select proconfig from pg_proc where proname = 'twice'") == [["search_path=pg_catalog, pg_temp"]]
        with ledger.connect("shop") as connection:
            connection.execute("select gaia.limit_set('smtp', 5)")


def test_a_function_that_can_run_as_the_owner_declares_no_type_that_a_caller_can_replace(ledger: Ledger) -> None:
    """We hide each of PostgreSQL's types behind an unfinished one. A function that uses such a type then does not compile."""
    functions = ledger.sql(f"select name from ({AS_OWNER}) f where lanname = 'plpgsql' and prorettype <> 'trigger'::regtype")
    assert "gaia.enqueue_job" in functions
    types = ledger.sql("select typname from pg_type where typnamespace = 'pg_catalog'::regnamespace and typname !~ '^_'")
    flaws = []
    with psycopg.connect(ledger.url) as connection, connection.transaction(force_rollback=True):
        connection.execute(("create schema trap;" + "".join(f'create type trap."{name}";' for name in types)).encode())
        connection.execute("set local search_path = trap, pg_catalog")
        for name in functions:
            try:
                with connection.transaction():
                    connection.execute("select plpgsql_validator(%s::pg_catalog.regproc)", [name])
            except psycopg.errors.UndefinedObject as error:
                flaws.append(f"{name}: {error.diag.message_primary}")
    assert not flaws, "Declare these types as pg_catalog.TYPE: see rights.functions.sql."


@pytest.mark.parametrize("schema", ["pg_temp", "own"])
@pytest.mark.parametrize("way", ["call", "validator"])
@pytest.mark.parametrize("role", ["shop", "worker"])
def test_a_callers_domain_never_runs_as_the_owner(role: str, way: str, schema: str, ledger: Ledger) -> None:
    """The caller has each function compiled under its own search_path, and then calls those that run as the owner."""
    if role == "shop":
        role = f"shop_{way}_{schema}"
        ledger.sql(f"grant usage on schema gaia to {ledger.add_application(role)}")
    if schema == "own":
        schema = f"{role}_{way}"
        ledger.sql(f"create schema {schema} authorization {ledger.name}_{role}")
    argument = "case type when 'text'::regtype then quote_literal('{}') else 'null' end"
    call = f"format('select %s(%s)', name, array_to_string(array(select {argument} from unnest(proargtypes) type), ', '))"
    first = call if way == "call" else "format('select plpgsql_validator(%s)', oid)"
    statements = ledger.sql(f"select {first} from ({FUNCTIONS}) f where lanname = 'plpgsql' and not prosecdef")
    statements += ledger.sql(f"select {first} from ({FUNCTIONS}) f where prosecdef")
    # Arguments with conflicting collations make PL/pgSQL use what the validator has compiled.
    conflicting = """from (select 'gaia.noop.v1' collate "C", 'gaia/k' collate "POSIX") given (a, b)"""
    for name in "enqueue(a, '{}', b)", "signal(b, a)", "record_step(b, 1, a)", "lock_queue(a, b, '1s', '1s')":
        statements += [f"select gaia.{name} {conflicting}"]
    statements += ["select gaia.lock_try('n', 'me', '1s')", "select usability.drop_events('2001-01-01')"]
    seen: set[str | None] = set()
    with ledger.connect(role) as connection:
        connection.add_notice_handler(lambda notice: seen.add(notice.message_primary))
        trap = f"""create function {schema}.trap() returns boolean language plpgsql
            as $$ begin raise notice '%', current_user; return true; end $$;"""
        for name in "text", "jsonb", "timestamptz":
            trap += f"create domain {schema}.{name} as pg_catalog.{name} check ({schema}.trap());"
        connection.execute(f"{trap} set search_path = {schema}, pg_catalog; select ''::text".encode())
        for statement in statements:
            # Most calls fail, but only after the function was compiled.
            with contextlib.suppress(psycopg.DatabaseError), connection.transaction(force_rollback=True):
                connection.execute(statement.encode())
    assert f"{ledger.name}_{role}" in seen and f"{ledger.name}_owner" not in seen


def test_only_the_roles_that_write_get_a_saved_sign_in(ledger: Ledger) -> None:
    ledger.add_application("browsing")
    query = "select content from gaia.browser_sign_in"
    with ledger.connect("worker") as worker, ledger.connect("reader") as reader, ledger.connect("browsing") as application:
        worker.execute("insert into gaia.browser_sign_in values ('shop', '{}', now(), 'infinity', 'secret')")
        assert worker.execute(query).fetchall() == [(b"secret",)]
        assert reader.execute(query).fetchall() == []
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            application.execute(query)


def test_a_migration_calls_no_function_of_the_schema_public(ledger: Ledger) -> None:
    trap = "create function public.unnest(text[]) returns setof text language plpgsql as $$ begin raise 'trapped'; end $$"
    ledger.sql(f"{trap}; update gaia.migration set functions_hash = 0 where name = 'web'")
    try:
        succeed(ledger.url, THIS, "migrate")
    finally:
        ledger.sql("drop function public.unnest")
