"""After roles.sql, the fleet's other roles cannot get the rights of the schema's owner."""

from urllib.parse import urlsplit

import psycopg
import pytest
from rig import private_database

from release import psql
from test_dumps import THIS, migrate
from test_locks import ended, exists, roles, started, succeed

pytestmark = pytest.mark.long


@pytest.mark.parametrize("order", ["roles migrate", "migrate roles", "roles migrate roles"])
def test_only_the_owner_can_write_the_history_of_migrations(order: str) -> None:
    """A migration and roles.sql make statements from its rows, and run them with the owner's rights."""
    writers = """
        select from pg_roles where starts_with(rolname, current_database()) and rolname <> current_database() || '_owner'
            and has_table_privilege(oid, 'gaia.migration', 'insert, update, delete, truncate, trigger')"""
    with private_database() as url:
        for step in order.split():
            succeed(url, *(roles(url) if step == "roles" else [THIS, "migrate"]))
        assert not exists(url, writers)


def test_only_other_applications_keep_their_temporary_objects() -> None:
    """With a temporary type, a role can make a security definer function run its code."""
    with private_database() as url:
        migrate(THIS, url)
        name = urlsplit(url).path[1:]
        psql(url, f"create role {name}_shop; create table orders (); grant select on orders to {name}_shop")
        psql(url, f"grant usage on schema gaia to {name}_shop")
        allowed = f"""select rolname from pg_roles
            where starts_with(rolname, '{name}') and has_database_privilege(oid, current_database(), 'temporary')"""
        for _ in range(2):
            with started(url, *roles(url)) as process:
                status, output = ended(process)
            assert status == 0 and f"revoke temporary on database {name} from {name}_shop" in output, output
            with psycopg.connect(url) as connection:
                assert connection.execute(allowed.encode()).fetchall() == [(f"{name}_shop",)]
