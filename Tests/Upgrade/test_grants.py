"""The grants of an application's database role cover every name that its jobs touch."""

import itertools
import json
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from gaia_fleet import Fleet

from test_rights import Connection, Ledger, private_ledger

NUMBERS = itertools.count()
MAIL, PAY = "shop.mail.v1", "shop.pay.v1"


def marked(kind: str) -> dict[str, str]:
    return {"type": "string", "format": f"gaia-{kind}"}


SCHEMA = {
    "properties": {
        "from": marked("read-path"),
        "to": {"anyOf": [marked("write-path"), {"type": "null"}]},
        "credentials": {"items": marked("credential")},
        "pair": {"prefixItems": [{"type": "string"}, marked("command")]},
        "parts": {"additionalProperties": {"$ref": "#/$defs/part"}},
        "use": marked("use-sign-in"),
        "save": marked("save-sign-in"),
        "café": marked("command"),
        "odd": {"then": {"propertyNames": marked("credential"), "patternProperties": {"^x": marked("command")}}},
    },
    "$defs": {"part": {"allOf": [{"$ref": "#/$defs/part"}, {"$ref": "#"}]}},
}


@pytest.fixture(scope="module")
def ledger() -> Iterator[Ledger]:
    with private_ledger() as ledger:
        ledger.sql("insert into gaia.subsystem (name, mode) values ('shop', 'fair'), ('bank', 'fifo'), ('untyped', 'fifo')")
        for name, schema in (MAIL, SCHEMA), (PAY, {}):
            ledger.sql("insert into gaia.job_type values (%s, '', %s, 1, null, true)", name, json.dumps(schema))
        yield ledger


class Application:
    def __init__(self, ledger: Ledger, role: str, connection: Connection) -> None:
        self.ledger, self.role, self.connection = ledger, f"{ledger.name}_{role}", connection

    def grant(self, grants: str) -> None:
        self.ledger.sql("select gaia.set_grants(%s, variadic %s::text[])", self.role, grants.split())

    def ask(self, statement: str, *values: object) -> Any:
        """The answer, or the missing grant, or the SQLSTATE and message of another error."""
        try:
            return self.connection.execute(statement.encode(), values or None).fetchall()[0][0]
        except psycopg.DatabaseError as error:
            message = error.diag.message_primary or ""
            return message.partition(" lacks the grant ")[2] or f"{error.sqlstate} {message}"

    def send(self, type: str = MAIL, payload: object = None, **options: object) -> Any:
        job = {"type": type, "key": f"{next(NUMBERS):032x}", "payload": payload or {}} | options
        return self.ask("select gaia.enqueue_json(%s)", json.dumps(job))


@pytest.fixture
def shop(ledger: Ledger) -> Iterator[Application]:
    role = f"shop{next(NUMBERS)}"
    ledger.add_application(role)
    with ledger.connect(role) as connection:
        yield Application(ledger, role, connection)


def test_an_application_can_neither_read_a_payload_nor_store_a_result(shop: Application) -> None:
    shop.grant("*")
    assert shop.send(PAY) == "scheduled"
    for statement in (
        "select payload from gaia.job",
        "select payload from gaia.job_by_key('shop', 'k')",
        "insert into gaia.job (subsystem, key, type, state, attempts_max, payload) values ('shop', 'p', 'x', 'succeeded', 1, '')",
        "select gaia.enqueue_known('shop.pay.v1', '{}', 'p')",
        "select gaia.set_grants(current_user::text, '*')",
    ):
        assert shop.ask(statement).startswith("42501 permission denied"), statement


@pytest.mark.parametrize(
    ("options", "needed", "too_narrow", "enough"),
    [
        ({"type": PAY}, f"enqueue:{PAY}", "enqueue:sho enqueue:shop.pay.v11 read:shop", "enqueue:shop"),
        ({"key": "order-7/0"}, "key:order-7/0", "enqueue:shop key:order-7 key:order_* group:*", "key:order-*"),
        ({"key": "order-7"}, "key:order-7", "enqueue:bank key:order-77", f"enqueue:{PAY}"),
        ({"key": "shop/7"}, "key:shop/7", f"enqueue:{PAY}", "enqueue:shop"),
        ({"group": "customer-7"}, "group:customer-7", "group:customer-77 group:%* key:*", "enqueue:shop"),
        ({"run": "may"}, "run:may", "enqueue:* run:May", "run:m*"),
        ({"reply_to": "answers"}, f"read:{MAIL}", f"read:{PAY}", "read:shop"),
        ({"after": ["shop/a", {"job": "bank/b", "always": True}]}, "read:bank", "read:bank.pay.v1", "read:*"),
        ({"payload": {"from": "data:./in//a"}}, "read-file:data:in/a", "read-file:data:i read-file:d:*", "write-file:data:in"),
        ({"payload": {"from": "data:in"}}, "read-file:data:in", "read-file:data:in/a", "read-file:data:in/*"),
        ({"payload": {"to": "data:out/"}}, "write-file:data:out", "write-file:data:out/* read-file:*", "write-file:data:*"),
        ({"payload": {"credentials": ["github"]}}, "credential:github", "credential:git command:*", "credential:git*"),
        ({"payload": {"use": "a"}}, "credential:use-sign-in/a", "credential:a credential:save-sign-in/a", "credential:*"),
        ({"payload": {"save": "a"}}, "credential:save-sign-in/a", "credential:a credential:use-sign-in/a", "credential:*"),
        ({"payload": {"pair": ["free", "sort"]}}, "command:sort", "command:free", "command:*"),
        ({"payload": {"parts": {"a": {"parts": {"b": {"to": "d:x"}}}}}}, "write-file:d:x", "", "write-file:*"),
        ({"payload": {"odd": {"github": 1}}}, "credential:github", "", "*"),
        ({"payload": {"odd": {"x": "sort"}}}, "command:sort", "credential:x", "*"),
        ({"payload": {"from": "data:"}}, "read-file:data:*", "read-file:data:a*", "*"),
        ({"run": "bank/May 1"}, "run:bank/May*", "enqueue:*", "enqueue:bank"),
        ({"payload": {"cafe\u0301": "brew"}}, "command:brew", "", "*"),
    ],
)
def test_each_name_needs_its_grant(shop: Application, options: Any, needed: str, too_narrow: str, enough: str) -> None:
    base = f"enqueue:{MAIL}" + (" read:shop" if "after" in options else "")
    count = "select count(*) from gaia.job"
    (before,) = shop.ledger.sql(count)
    shop.grant(f"{base} {too_narrow}")
    assert shop.send(**options) == needed
    assert shop.ledger.sql(count) == [before]
    for grant, answer in (needed, "scheduled"), (enough, "duplicate" if "key" in options else "scheduled"):
        shop.grant(f"{base} {too_narrow} {grant}")
        assert shop.send(**options) == answer, grant


def test_the_library_sends_a_built_in_job_before_any_worker_has_started(shop: Application) -> None:
    shop.ledger.sql("insert into gaia.subsystem (name) values ('api') on conflict (name) do update set since = now()")
    request = Fleet("http://127.0.0.1:1", token="unused").type("api.request.v1")
    payload = {"url": "https://example.org/", "response": "file", "file": "data:payroll.csv"}
    shop.grant("enqueue:api")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="write-file:data:payroll"), shop.connection.transaction():
        request.using(key="payroll", transaction=shop.connection).send(**payload)
    shop.grant("enqueue:api write-file:data:payroll.csv")
    with shop.connection.transaction():
        request.using(key="payroll", transaction=shop.connection).send(**payload)
    assert shop.ledger.sql("select producer from gaia.job where key = 'payroll'") == [f"sql {shop.role}"]


def test_names_that_begin_with_the_type_need_no_grant(shop: Application) -> None:
    assert shop.send() == f"enqueue:{MAIL}"
    shop.grant(f"enqueue:{MAIL}")
    assert shop.send(key=f"{MAIL}/1", group=f"{MAIL}/g", run=f"{MAIL}/r", subject="ada") == "scheduled"


@pytest.mark.parametrize("path", ["data:in/../secret", "data:in/..", "data:/in/a", "in/a", "Data:in/a", "data:in2/a"])
def test_a_path_cannot_leave_its_pattern(shop: Application, path: str) -> None:
    shop.grant(f"enqueue:{MAIL} read-file:data:in/* read-file:data:in")
    assert shop.send(payload={"from": path}) == ("read-file:data:in2/a" if path == "data:in2/a" else "read-file:*")


def test_some_jobs_need_more_than_any_pattern(shop: Application) -> None:
    shop.grant("enqueue:* read:*")
    (memory,) = shop.ledger.sql("select min(name) from gaia.job_type where name ~ '^memory' and name !~ 'embed'")
    assert shop.send(memory) == shop.send("gaia.noop.v1", {"limit": "api.all"}) == "*"
    shop.grant("*")
    assert shop.send(memory) == shop.send("gaia.noop.v1", {"limit": "api.all"}) == "scheduled"
    for type in "memory.embed.v1", "usability.review.v1":
        assert shop.send(type).startswith("42501 only the fleet")
    for option, name in itertools.product(("key", "group", "run"), ("cron/a", "call/a", f"u-{'a' * 32}-k")):
        assert shop.send(MAIL, None, **{option: name}).startswith(f"42501 the name '{name}' is reserved")
    assert shop.send(reply_to="gaia.jobs.api").startswith("42501 reply_to")
    assert shop.send(reply_to="gaia.reply.mine") == "scheduled"


def test_the_schemas_of_all_live_workers_count_and_an_unknown_one_refuses(shop: Application) -> None:
    shop.grant("enqueue:*")
    assert shop.send("shop.mial.v1").startswith("22023 no worker has a handler")
    assert shop.send("untyped.a.v1").startswith("42501 the fleet has no schema")
    assert shop.send(PAY, {"with": "bank"}) == "scheduled"
    shop.ledger.sql(
        """insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, types, types_hash)
        values ('w', 'h', 1, '9.0.0', '{shop}', 1, now() + '1 hour', %s, 'hash')""",
        json.dumps({PAY: json.dumps({"properties": {"with": marked("credential")}})}),
    )
    assert shop.send(PAY, {"with": "bank"}) == "credential:bank"
    shop.grant("enqueue:* write-file:* credential:* command:*")
    assert shop.send("untyped.a.v1") == "scheduled"


def test_the_ledger_checks_a_task_of_an_application(shop: Application) -> None:
    shop.ledger.sql("insert into gaia.subsystem (name) values ('session') on conflict (name) do update set since = now()")
    shop.grant("*")
    assert shop.send("session.task.v1", {"titel": "a"}).startswith("22023 the payload is not valid")


def test_a_repeat_tells_nothing_about_the_job_of_another_producer(shop: Application) -> None:
    shop.ledger.sql("""select gaia.enqueue('shop.pay.v1', '{"pin": 1}', 'theirs')""")
    shop.grant(f"enqueue:{PAY} key:*")
    right, wrong = (shop.send(PAY, {"pin": pin}, key="theirs") for pin in (1, 2))
    assert right == wrong and right.startswith("23505")
    assert shop.send(PAY, {"pin": 1}, key="theirs", reply_to="mine") == f"read:{PAY}"
    assert shop.ledger.sql("select key from gaia.waiter where key = 'theirs'") == []
    assert [shop.send(PAY, {"pin": pin}, key="mine")[:9] for pin in (1, 1, 2)] == ["scheduled", "duplicate", "23505 the"]
    shop.grant(f"enqueue:{PAY} key:* read:{PAY}")
    assert shop.send(PAY, {"pin": 1}, key="theirs") == "duplicate"


def test_a_caller_cannot_have_the_plans_with_our_rows_printed(shop: Application) -> None:
    shop.ledger.sql("select gaia.enqueue('shop.pay.v1', '{}', 'printed')")
    shop.grant("signal:shop")
    plans: list[str] = []
    shop.connection.add_notice_handler(lambda notice: plans.append(notice.context or ""))
    shop.connection.execute("set debug_print_plan = on; set client_min_messages = log")
    assert shop.ask("select gaia.signal('shop/printed', 'go')") == "sent"
    assert plans and not [context for context in plans if "gaia.send_signal" in context]


def test_a_signal_needs_the_grant_for_its_job(shop: Application) -> None:
    shop.ledger.sql("select gaia.enqueue(%s, '{}', 'mail'), gaia.enqueue(%s, '{}', 'pay')", MAIL, PAY)
    signal = "select gaia.signal(%s, 'go')"
    shop.grant(f"signal:{MAIL} enqueue:* read:*")
    assert [shop.ask(signal, f"shop/{key}") for key in ("mail", "pay", "later")] == ["sent", "signal:shop", "signal:shop"]
    shop.grant("signal:shop")
    assert [shop.ask(signal, job) for job in ("shop/pay", "shop/later", "bank/a")] == ["sent", "sent", "signal:bank"]


def test_a_step_needs_the_grant_to_work_for_its_subsystem(shop: Application) -> None:
    shop.ledger.sql(
        """insert into gaia.job (subsystem, key, type, state, attempts_max, payload, token, claimed_at)
        values ('shop', 'running', 'shop.pay.v1', 'running', 1, '{}', 1, now())"""
    )
    record = "select gaia.record_step('shop/running', 1, 'book')"
    shop.grant("work:bank enqueue:* signal:*")
    assert shop.ask(record) == "work:shop"
    shop.grant("work:shop")
    assert shop.ask(record) == ""
    assert shop.ledger.sql("select name from gaia.step") == ["book"]


def test_each_function_for_locks_needs_the_grant_for_the_name(shop: Application) -> None:
    (token,) = shop.ledger.sql("select gaia.lock_try('bank/invoice', 'the bank', '1 hour')")
    shop.grant("lock:report/* enqueue:shop enqueue:bank.pay.v1 work:video lock:BANK/INVOICE")
    calls = ["try(%s, 'me', '1s')", "queue(%s, 'me', '1s', '1s')", f"renew(%s, {token}, '1s')"]
    for call in calls + [f"{verb}(%s, {token})" for verb in ("poll", "check", "release")]:
        assert shop.ask(f"select gaia.lock_{call}", "bank/invoice") == "lock:bank/invoice"
    assert shop.ask("select gaia.lock_try('bank.pay.v1/a', 'me', '1s')") == "lock:bank.pay.v1/a"
    for name in "report/may", "shop/a", "video/a":
        assert shop.ask("select gaia.lock_release(%s, gaia.lock_try(%s, 'me', '1 hour'))", name, name) is True
    shop.connection.execute("create collation pg_temp.loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false)")
    assert shop.ask(f"select gaia.lock_release('BANK/INVOICE' collate pg_temp.loose, {token})").startswith("22023 the collation")


def test_the_grants_are_those_of_the_role_that_the_session_acts_as(shop: Application) -> None:
    ledger = shop.ledger
    shop.grant("enqueue:shop")
    assert shop.send(key="shared") == "scheduled"
    ledger.sql(f"create role {ledger.name}_member in role {shop.role}")
    with ledger.connect("member") as connection:
        assert Application(ledger, "member", connection).send(key="shared") == "duplicate"
    # A pooler logs in with one role, and sets another for each transaction.
    other = ledger.add_application("other")
    ledger.sql(f"create role {ledger.name}_pooler noinherit in role {shop.role}, {other}")
    with ledger.connect("pooler") as pooler, psycopg.connect(ledger.url) as superuser:
        for connection, (role, answer) in itertools.product(
            (pooler, superuser), ((shop.role, "scheduled"), (other, f"enqueue:{MAIL}"), (shop.role, "scheduled"))
        ):
            with connection.transaction(force_rollback=True):
                connection.execute(f"set local role {role}".encode())
                assert Application(ledger, "", connection).send() == answer
    for role in "worker", "owner":
        with ledger.connect(role) as connection:
            assert Application(ledger, role, connection).send(key=f"cron/{role}", run="any") == "scheduled"


def test_an_operator_sets_only_grants_that_have_an_effect(shop: Application) -> None:
    with shop.ledger.connect("operator") as connection:
        operator, statement = Application(shop.ledger, "operator", connection), "select gaia.set_grants(%s, %s)"
        for grant in (
            *("view", "cancel:shop", "enqueue", "enqueue:shop.*", "work:shop@a", "key:a*b", "lock:a b", "", None),
            *("read-file:data", "read-file:data*", "read-file:data:", "read-file:data:a/", "write-file:data:a/../*"),
        ):
            assert operator.ask(statement, shop.role, grant).startswith("22023 the grant"), grant
        assert operator.ask(statement, "nobody", "*").startswith("22023 there is no role")
        assert operator.ask(statement, f"{shop.ledger.name}_web", "run:a").startswith("22023 grants would not restrict")
        listed = "select array(select unnest(grants) from gaia.role_grant where role = %s)"
        operator.ask("select gaia.set_grants(%s, 'run:a', 'read-file:data:.*')", shop.role)
        assert operator.ask(listed, shop.role) == ["read-file:data:.*", "run:a"]
        operator.ask("select gaia.set_grants(%s)", shop.role)
        assert operator.ask(listed, shop.role) == []
