"""The SQL in a release's guides works in today's database, with the roles of that release. So does that of today's guides."""

import http.server
import json
import re
import subprocess
import threading
from datetime import UTC, datetime
from urllib.parse import urlsplit

import pytest
from rig import PATIENCE, ROOT, Rig, ended, private_servers, record, until
from wire import Client, Worker

from releases import RELEASES, blocks, guides

# The pages whose SQL the tests below run. The others have none, or only statements of PostgreSQL itself.
PAGES = {
    "database",
    "erasing",
    "locks",
    "managing-jobs",
    "steps",
    "swift-client",
    "upgrading-postgresql",
    "usability",
    "workflows",
}
PAGES |= {"browser", "sql"}


@pytest.fixture(
    scope="module", params=[*RELEASES, pytest.param(ROOT, marks=pytest.mark.long, id="today")], ids=lambda folder: folder.name
)
def root(request):
    return request.param


def psql(url, script, *options):
    command = ["psql", url, "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", *options]
    done = subprocess.run(command, input=script, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    return [line for line in done.stdout.splitlines() if line]


@pytest.fixture(scope="module")
def servers(root, tmp_path_factory):
    """roles.sql runs before the migration, so the objects that later releases add must get their rights without it."""

    def add_roles(url):
        name = urlsplit(url).path[1:]
        psql(url, (root / "configs/postgresql/roles.sql").read_text(), f"--set=prefix={name}")
        psql(url, f"create role {name}_shop; create role {name}_analyst; alter database {name} set role = {name}_owner")
        psql(url, f"set role none; create schema app; grant all on schema app to {name}_shop")

    with private_servers(tmp_path_factory.mktemp("servers"), add_roles) as servers:
        servers.gaia("subsystem", "add", "shop", "--pull")
        servers.gaia("subsystem", "add", "mail", "--pull")
        yield servers


@pytest.fixture(scope="module")
def rig(servers, tmp_path_factory):
    """Its worker has no subsystem `api`, so the job that a guide sends to example.org never runs."""
    rig = Rig(servers, tmp_path_factory.mktemp("rig"))
    settings = {"GAIA_WORKER_SUBSYSTEMS": "gaia,browser,usability", "GAIA_BROWSER_ALLOW": "127.0.0.1"}
    settings["GAIA_BROWSER_SIGN_IN_KEY"] = "a key with which sign-ins are encrypted"
    rig.processes.start([servers.program, "worker"], servers.environment | settings)
    yield rig
    rig.processes.kill()


@pytest.fixture
def run(rig):
    """Runs a script as a role. Roles belong to the whole server, so ours begin with the name of the database."""
    name = urlsplit(rig.servers.database_url).path[1:]

    def run(script, role="operator"):
        script = re.sub(r"\bgaia(?=_(enqueue|signal|lock|step)\b)", name, script)
        script = re.sub(r"(?<=to )(shop|analyst)(?=;)|(?<=set_grants\(')shop", rf"{name}_\g<0>", script)
        start = f"set role {'none' if role == 'administrator' else f'{name}_{role}'}; set search_path = app;"
        return [line.removeprefix(f"{name}_") for line in psql(rig.servers.database_url, start + script)]

    return run


def statement(page, beginning):
    """A statement within a sentence or a command."""
    return re.findall(rf"[`\"]({re.escape(beginning)}[^`]*?)(?:`|\"\n)", page.read_text())[0]


def test_each_page_with_sql_has_a_test(root):
    pattern = r"```sql\n|select [^|\n]*\b(gaia|usability)\.\w"
    assert {re.findall(r"([\w-]+)\.md", name)[0] for name, text in guides(root) if re.search(pattern, text)} <= PAGES


def test_a_role_gets_grants_and_loses_them(root, run):
    give, manage = blocks(root / "docs/how-to/database.md", "sql")
    run(give, "administrator")
    # The guide selects `*`, and a release can add columns.
    assert [row.split("|")[:2] for row in run(manage)] == [["shop", "{enqueue:mail,read-file:data:invoices/*,signal:mail}"]]
    assert run(manage) == []


def test_a_job_is_enqueued_once_and_cancelled(root, rig, run):
    page = root / "docs/how-to/managing-jobs.md"
    (enqueue,) = blocks(page, "sql")
    assert run(enqueue + enqueue) == ["scheduled", "duplicate"]
    cancel = statement(page, "select gaia.cancel(")
    assert run(f"{cancel}; {cancel.replace('order-17', 'order-18')}") == ["noted", "cancelled"]
    assert ended(rig.fleet.handle("api/order-18"))[0] == "cancelled"


def test_a_job_waits_for_two_others(root, rig, run):
    run(statement(root / "docs/how-to/workflows.md", "select gaia.enqueue_after("))
    report = rig.fleet.handle("gaia/report")
    assert record(report)["wait"] == "waiting"
    run("select gaia.enqueue('gaia.noop.v1', '{}', 'a')")
    enqueue_json = statement(root / "docs/reference/swift-client.md", "select gaia.enqueue_json(")
    run(f"""prepare send as {enqueue_json}; execute send('{{"type": "gaia.noop.v1", "key": "b", "payload": {{}}}}')""")
    assert ended(report)[0] == "succeeded"


def test_a_run_is_cancelled_and_retried(rig, run):
    job = rig.fleet.type("mail.send.v1").using(key="in-run", run="may").send()
    until(job.record)
    run("select gaia.cancel_run('may', 'wrong file')")
    assert ended(job)[0] == "cancelled"
    run("select gaia.retry_run('may')")
    assert record(job)["state"] in ("scheduled", "queued")


def test_a_limit_is_set_closed_opened_and_removed(rig, run):
    run("select gaia.limit_set('smtp', rate => 10); select gaia.limit_close('smtp', interval '1 hour')")
    assert '"smtp"' in rig.gaia("limit", "list", "--json")
    assert run("select gaia.limit_open('smtp'); select gaia.limit_remove('smtp')") == ["t", "t"]


def test_an_application_writes_under_a_lock(root, run):
    run("grant gaia_lock to shop; select gaia.set_grants('shop', 'lock:report/*');", "administrator")
    (script,) = blocks(root / "docs/how-to/locks.md", "sql")
    assert run(f"create table report (month text, total int); {script} table report", "shop") == ["t", "t", "2024-11|1700"]
    run("select gaia.set_grants('shop')")


def test_an_application_signals_a_job_and_records_its_step(root, rig, run):
    run("grant gaia_step, gaia_signal to shop; select gaia.set_grants('shop', 'work:shop', 'signal:shop');", "administrator")
    worker = Worker(Client(rig.servers.url, rig.servers.token), "shop.order.v1")
    job = rig.fleet.type("shop.order.v1").using(key="order-17").send()
    (script,) = blocks(root / "docs/how-to/steps.md", "sql")
    claim = worker.claim()
    run("create table booking (order_id int, cents int);" + script.replace(", 3, ", f", {claim['token']}, "), "shop")
    assert run("""select gaia.signal('shop/order-17', 'approved', '{"by": "ada"}', 'approval-4711')""", "shop") == ["sent"]
    steps = json.loads(rig.gaia("job", "steps", job.id, "--json"))
    assert [(step["name"], step["state"], step["output"]) for step in steps] == [("book", "succeeded", {"cents": 700})]
    assert [signal["name"] for signal in record(job)["signals"]] == ["approved"]
    worker.report("complete", claim)
    assert ended(job)[0] == "succeeded"
    run("select gaia.set_grants('shop')")


def test_the_jobs_of_a_declared_person_are_erased(root, rig, run):
    (declare,) = blocks(root / "docs/how-to/erasing.md", "sql")
    run(declare, "owner")
    Worker(Client(rig.servers.url, rig.servers.token), "shop.invoice.v1")
    run("""select gaia.enqueue('shop.invoice.v1', '{"customer": "noor"}', 'invoice', delay => interval '1 hour')""")
    rig.gaia("forget", "noor")
    assert ended(rig.fleet.handle("shop/invoice"))[::2] == ("cancelled", ["erased"])
    assert run(f"select {statement(root / 'docs/how-to/erasing.md', 'gaia.erased_among(')}") == ["{noor}"]


def test_the_data_of_learners_can_be_queried(root, rig, run):
    (add_partitions,) = blocks(root / "docs/how-to/upgrading-postgresql.md", "sql")
    run(add_partitions, "administrator")
    learner = {"class": "7b", "learner": "mina", "lesson": "fractions"}
    event = learner | {"id": "e1", "at": datetime.now(UTC).isoformat(), "kind": "help", "item": "5"}
    for job_type, payload in ("record", {"events": [event]}), ("rate", learner | {"rating": 2}):
        rig.gaia("enqueue", f"--type=usability.{job_type}.v1", "--payload", json.dumps(payload | {"app": "maths"}), "--wait")
    page = root / "docs/how-to/usability.md"
    (struggling,) = run(statement(page, "select class"), "monitor")
    assert struggling.startswith("7b|mina|")
    named = re.findall(r"`(\w+)`", re.findall(r"You can query .*", page.read_text())[0])
    relations = {*named, "events", "alerts", "ratings"} - {"usability"}
    for name in sorted(relations):
        assert run(f"select learner from usability.{name}", "monitor") == ["mina"], name

    answer = statement(page, "select usability.answer_alert(").replace("17", "(select id from usability.alerts)")
    assert run(f"{answer}; select state, teacher, intervention from usability.alerts") == ["t", "helped|kim|a note"]

    # A view can be opened without its table.
    run(blocks(ROOT / "docs/reference/sql.md", "sql")[1], "owner")
    assert run("select rating from usability.ratings", "analyst") == ["2"]


class SignInPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Set-Cookie", "session=a-cookie-of-a-test")
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<p>Welcome</p>")


def test_a_sign_in_is_listed_and_deleted(root, rig, run):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), SignInPage) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        origin = f"http://127.0.0.1:{site.server_port}"
        steps = [{"do": "goto", "url": origin}, {"do": "wait", "text": "Welcome"}]
        rig.fleet.type("browser.script.v1").send(steps=steps, save_sign_in={"name": "admin"}).result(PATIENCE)
        site.shutdown()
    assert [run("select name from gaia.sign_ins", role) for role in ("operator", "monitor")] == [["admin"], []]
    (list_and_delete,) = blocks(root / "docs/reference/jobs/browser.md", "sql")
    (listed,) = run(list_and_delete, "owner")
    assert listed.startswith(f"admin|{{{origin}}}|")
    assert run(list_and_delete, "owner") == []


def test_each_view_has_the_listed_columns_and_only_the_roles_of_the_fleet_read_it(rig, run):
    views = re.findall(r"(?m)^\| `([\w.]+)` \| an? .* \| (.*) \|$", (ROOT / "docs/reference/sql.md").read_text())
    assert len(views) >= 6
    for view, columns in views:
        found = rig.servers.connection.execute(f"table {view} limit 0").description
        assert [column.name for column in found] == re.findall(r"\w+", columns)
        for role in "operator", "monitor":
            run(f"table {view}", role)
        with pytest.raises(AssertionError, match="permission denied"):
            run(f"table {view}", "enqueue")
