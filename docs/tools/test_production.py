"""Follows production.md, hardening.md and rented.md of how-to, on servers with the restrictions of rented ones."""

import json
import os
import re
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import urllib3
from rig import PATIENCE, ROOT, Processes, free_port, is_listening, until

from rented import POSTGRES, Provider, provider

pytestmark = pytest.mark.long
GAIA = Path(os.environ["GAIA_TEST_BINARY"])
TIMELINE_FUNCTIONS = ["pg_current_wal_lsn", "pg_walfile_name", "pg_control_system"]
ALL_FUNCTIONS = [*TIMELINE_FUNCTIONS, "pg_last_xact_replay_timestamp"]


class Machine:
    """A machine of the fleet. Its folder stands in for /etc/gaia."""

    def __init__(self, servers: Provider, folder: Path) -> None:
        self.servers, self.folder, self.units, self.web_port = servers, folder, Processes(folder), free_port()
        self.environment = {
            "PATH": os.pathsep.join([str(GAIA.parent), str(POSTGRES), os.environ["PATH"]]),
            "PGPASSWORD": servers.password,
            "GAIA_HTTP_LISTEN": f"127.0.0.1:{self.web_port}",
        }
        (folder / "configs").symlink_to(ROOT / "configs")
        (folder / "gaia.yaml").write_text(self.block("production", "Configure", "yaml"))
        self.store_passwords("secrets")

    def store_passwords(self, folder: str) -> None:
        (self.folder / folder).mkdir()
        for name in "amqp", "database":
            (self.folder / folder / name).write_text(self.servers.password)

    def localized(self, text: str) -> str:
        for shown, real in {
            "broker.internal:5671": f"localhost:{self.servers.amqp_port}",
            "broker.internal:15671": f"localhost:{self.servers.management_port}",
            "db.internal:5432": f"localhost:{self.servers.database_port}",
            "db.internal PGPORT=5432": f"localhost PGPORT={self.servers.database_port}",
            "--user gaia": f"--user gaia:{self.servers.password}",
            "--user admin": f"--user provider:{self.servers.password}",
            "/etc/gaia/tls": str(self.servers.folder),
            "/etc/gaia": str(self.folder),
            "/usr/local/bin/gaia": str(GAIA),
        }.items():
            text = text.replace(shown, real)
        return text

    def block(self, page: str, heading: str, language: str = "sh") -> str:
        """The first block of code after a heading."""
        text = (ROOT / f"docs/how-to/{page}.md").read_text().split(f"# {heading}\n")[1]
        return self.localized(text.split(f"```{language}\n")[1].split("```")[0])

    def run(self, script: str, status: int = 0) -> str:
        command = ["sh", "-ec", f"exec 2>&1\n{self.block('production', 'Configure')}{script}"]
        done = subprocess.run(command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == status, done.stdout
        return done.stdout

    def sql(self, statement: str) -> str:
        return self.run(f'psql -XAt --command "{statement}"').strip()

    def set_user(self, name: str, tags: str, by: str = "provider") -> None:
        pool = urllib3.PoolManager(ssl_context=ssl.create_default_context(cafile=self.servers.folder / "ca.pem"))
        headers = urllib3.make_headers(basic_auth=f"{by}:{self.servers.password}")
        url = f"https://localhost:{self.servers.management_port}/api/users/{name}"
        body = {"password": self.servers.password, "tags": tags}
        assert pool.request("PUT", url, json=body, headers=headers, timeout=PATIENCE).status < 300

    def start(self, has_own_roles: bool = False) -> None:
        """Does what systemd does with the units that the page starts."""
        for name in re.findall(r"gaia-(\w+)(@?)", self.block("production", "Start")):
            unit = self.localized((ROOT / f"configs/systemd/gaia-{''.join(name)}.service").read_text())
            if has_own_roles:
                unit += self.block("hardening", "Use them", "ini").replace("worker", name[0])
            variables = dict(re.findall(r"^Environment=(\w+)=(.+)", unit.replace("%H-%i", "one"), re.MULTILINE))
            # A mount needs root, so we name the files instead.
            for folder in re.findall(r"^BindReadOnlyPaths=(.+):.+/secrets$", unit, re.MULTILINE):
                variables |= {"GAIA_AMQP_PASSWORD_FILE": f"{folder}/amqp", "GAIA_DATABASE_PASSWORD_FILE": f"{folder}/database"}
            self.units.start(re.findall(r"ExecStart=(.+)", unit)[0].split(), self.environment | variables)
        until(lambda: is_listening(self.web_port))
        until(lambda: self.sql("select count(*) from gaia.leader, gaia.worker where state = 'live'") == "2")

    def stop(self) -> None:
        for unit in self.units.started:
            unit.terminate()
        assert {unit.wait(PATIENCE) for unit in self.units.started} == {0}

    def findings(self) -> list[str]:
        # The doctor rightly warns about the feature flags with which the test turns streams off.
        report = json.loads(self.run("gaia doctor --json --without feature-flag || true"))
        assert report["unreachable"] == []
        return [f"{finding['code']} {finding['place']}" for finding in report["findings"]]


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with provider() as servers:
        machine = Machine(servers, tmp_path)
        yield machine
        machine.units.kill()
        for unit in machine.units.started:
            print(machine.units.log(unit)[-4000:])


def revoke(servers: Provider, function: str) -> None:
    servers.sql(f"revoke execute on function {function} from public")


def make_unsupported(servers: Provider, function: str) -> None:
    """PostgreSQL finds its own functions by their ids, so another function must take the name."""
    head = servers.sql(f"select pg_get_functiondef('{function}'::regproc)").split("LANGUAGE")[0]
    servers.sql(f"alter function {function} rename to hidden_{function}")
    servers.sql(f"{head} language plpgsql as $$ begin raise feature_not_supported; end $$")


def test_one_role_and_one_user_run_a_fleet_that_can_be_hardened_later(machine: Machine) -> None:
    servers = machine.servers
    servers.start_broker()
    for function in ALL_FUNCTIONS:
        revoke(servers, function)
    machine.set_user("provider", "administrator", by="gaia")
    machine.set_user("gaia", "monitoring,policymaker")

    assert "add live to features.off" in machine.run(machine.block("production", "Prepare the servers"))
    machine.start()
    assert "add live to features.off" in "".join(machine.units.log(unit) for unit in machine.units.started)
    machine.run("gaia enqueue --type gaia.noop.v1 --key later --delay 100ms --wait; gaia status")
    token = machine.run("gaia token add browser --grant topic:news 2>/dev/null").strip()
    url, headers = f"http://127.0.0.1:{machine.web_port}/v1/events?topic=news", {"Authorization": f"Bearer {token}"}
    assert "the broker has no stream" in urllib3.request("GET", url, headers=headers, timeout=PATIENCE).data.decode()
    # The management plugin reports policies and consumers with a delay.
    until(lambda: machine.findings() == ["queue-missing queue gaia.live"])

    with (machine.folder / "gaia.yaml").open("a") as settings:
        settings.write(machine.block("rented", "RabbitMQ", "yaml"))
    machine.run(machine.block("production", "Check"))
    assert machine.findings() == []
    # An administrator lets the doctor see the user's permissions too.
    machine.set_user("gaia", "administrator")
    assert machine.findings() == []

    machine.run(machine.block("hardening", "Create them"))
    machine.run("gaia enqueue --type gaia.noop.v1 --key during --wait")
    assert {"user-shared user gaia", "database-role-shared role gaia"} <= set(machine.findings())
    # This user may be the broker's only administrator.
    assert not re.search("set_user_tags gaia |set_user_tags gaia$", machine.run("gaia doctor || true"), re.MULTILINE)
    for part in "worker", "dispatcher", "web":
        machine.sql(f"alter role gaia_{part} password '{servers.password}'")
        machine.set_user(f"gaia-{part}", "monitoring" if part == "web" else "")
        machine.store_passwords(f"secrets/{part}")
    machine.stop()
    machine.start(has_own_roles=True)
    machine.run("gaia enqueue --type gaia.noop.v1 --key hardened --delay 100ms --wait")
    until(lambda: machine.findings() == [])

    machine.sql(f"alter role gaia_owner password '{servers.password}'")
    machine.set_user("gaia-admin", "monitoring")
    settings = machine.folder / "gaia.yaml"
    settings.write_text(settings.read_text().replace("amqps://gaia@", "amqps://gaia-admin@").replace("//gaia@", "//gaia_owner@"))
    machine.run("gaia migrate; gaia topology apply; gaia status; gaia enqueue --type gaia.noop.v1 --key owner --wait")
    assert machine.findings() == []

    # After a restore, the broker can have a subsystem that the ledger does not know.
    machine.stop()
    machine.run("gaia subsystem add late --pull; gaia enqueue --type late.a.v1 --key late")
    machine.sql("delete from gaia.subsystem where name = 'late'")
    machine.start(has_own_roles=True)
    until(lambda: "queue-unserved queue gaia.jobs.late" in machine.findings())


def test_running_processes_read_the_certificate_of_a_new_authority(machine: Machine) -> None:
    servers, units = machine.servers, machine.units
    servers.start_broker()
    machine.run(machine.block("production", "Prepare the servers"))
    machine.start()

    servers.stop_database()
    servers.make_certificates(servers.folder / "new")
    servers.start_database("primary", certificates=servers.folder / "new")
    until(lambda: all("certificate verify failed" in units.log(unit) for unit in units.started))

    # The broker still needs the old authority.
    with (servers.folder / "ca.pem").open("a") as authorities:
        authorities.write((servers.folder / "new/ca.pem").read_text())
    # A delayed job needs the dispatcher too.
    machine.run(f"gaia enqueue --type gaia.noop.v1 --delay 100ms --wait --timeout {PATIENCE}s")
    token = machine.run("gaia token add reader --grant view 2>/dev/null").strip()
    url, headers = f"http://127.0.0.1:{machine.web_port}/v1/status", {"Authorization": f"Bearer {token}"}
    until(lambda: urllib3.request("GET", url, headers=headers, timeout=PATIENCE).status == 200)
    machine.stop()


def test_the_owner_gets_everything_whoever_migrates(machine: Machine) -> None:
    machine.run("GAIA_FEATURES_OFF=memory gaia migrate; psql --file configs/postgresql/roles.sql; gaia migrate")
    owned = "pg_shdepend, pg_identify_object(classid, objid, 0) where refobjid = 'gaia'::regrole and deptype = 'o'"
    in_fleet = "schema in (select namespace from gaia.migration)"
    assert machine.sql(f"select identity from {owned} and dbid <> 0 and {in_fleet}") == ""


@pytest.mark.parametrize("has_own_roles", [False, True])
def test_a_restore_brings_back_the_jobs_of_the_backup_and_is_noticed(machine: Machine, has_own_roles: bool) -> None:
    migrate = "gaia migrate"
    if has_own_roles:
        machine.run("psql --file configs/postgresql/roles.sql")
        machine.sql(f"alter role gaia_owner password '{machine.servers.password}'")
        migrate = machine.localized("GAIA_DATABASE_URL=postgres://gaia_owner@db.internal:5432/gaia gaia migrate")
    machine.run(migrate)
    machine.sql("select gaia.enqueue('gaia.noop.v1', '{}', 'before')")
    machine.run(machine.block("production", "Back up"))
    machine.sql("select gaia.enqueue('gaia.noop.v1', '{}', 'later')")
    machine.run(machine.block("production", "Restore"))
    machine.run(migrate)

    assert machine.sql("select key from gaia.job") == "before"
    assert machine.servers.sql("select count(*) from gaia.job", "gaia_old") == "2"
    # This is how the leading dispatcher notices a restore.
    assert machine.sql("select cause from gaia.check_timeline()") == "restore"


@pytest.mark.parametrize("function", TIMELINE_FUNCTIONS)
def test_tokens_rise_after_a_failover_although_a_function_is_not_supported(machine: Machine, function: str) -> None:
    servers, next_token = machine.servers, "select gaia.next_number('gaia.lock_number')"
    make_unsupported(servers, function)
    make_unsupported(servers, "pg_last_xact_replay_timestamp")
    machine.run("gaia migrate")
    assert machine.sql("select cause from gaia.check_timeline()") == ""

    # The standby misses the commits after its backup.
    servers.run("pg_basebackup", *servers.as_superuser, "--pgdata=standby", "--checkpoint=fast", "--no-sync")
    (servers.folder / "standby/standby.signal").touch()
    lost = int(machine.sql(f"select max(next_number) from ({next_token} from generate_series(1, 1000)) tokens"))
    assert machine.sql(f"select gaia.may_have_ended({lost})") == "f"
    servers.stop_database()
    servers.start_database("standby")
    assert servers.sql(f"select pg_promote(true, {PATIENCE})") == "t"

    # Both hold even before the leader has noticed the failover.
    assert int(machine.sql(next_token)) > lost
    assert machine.sql(f"select gaia.may_have_ended({lost})") == "t"
    assert machine.sql("select cause from gaia.check_timeline()") == "failover"
    assert machine.sql("select gaia.serving_since() = max(noticed_at) from gaia.timeline") == "t"

    servers.stop_database()
    servers.start_database("standby")
    assert machine.sql("select cause from gaia.check_timeline()") == "failover"


def test_a_refused_function_that_the_fleet_needs_is_not_blamed_on_a_role(machine: Machine) -> None:
    revoke(machine.servers, "pg_postmaster_start_time")
    output = machine.run("gaia migrate", status=69)
    assert "pg_postmaster_start_time" in output and "docs/how-to/rented.md" in output
