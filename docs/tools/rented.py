"""Servers like those that teams rent: only TLS, no superuser, and a broker without streams."""

import contextlib
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from rig import PATIENCE, ROOT, Process, Processes, free_port, is_listening, until

# To test another version, name its folder of programs.
POSTGRES = Path(os.environ.get("POSTGRES_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin")))
# The servers do not run as root.
AS_SERVER = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] if os.geteuid() == 0 else []


class Provider:
    """Runs the servers. Its customer has the database role and the broker user `gaia`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.processes, self.password = folder, Processes(folder), secrets.token_hex(12)
        self.environment = {"PATH": f"{POSTGRES}{os.pathsep}{os.environ['PATH']}", "HOME": str(folder), "LANG": "C.UTF-8"}
        self.database_port, self.amqp_port, self.management_port = free_port(), free_port(), free_port()
        self.make_certificates(folder)

    @staticmethod
    def make_certificates(folder: Path) -> None:
        subprocess.run([ROOT / "configs/tls/make-certificates", folder, "--server", "server", "localhost"], check=True)
        if AS_SERVER:
            subprocess.run(["chown", "--recursive", "postgres", folder], check=True)

    def run(self, *command: str) -> str:
        return subprocess.check_output([*AS_SERVER, *command], cwd=self.folder, env=self.environment, text=True, timeout=PATIENCE)

    def start(self, *command: str, **variables: str) -> Process:
        return self.processes.start([*AS_SERVER, *command], self.environment | variables)

    @property
    def as_superuser(self) -> list[str]:
        return [f"--host={self.folder}", f"--port={self.database_port}", "--username=postgres"]

    def sql(self, statement: str, database: str = "gaia") -> str:
        return self.run("psql", "-XAtq", *self.as_superuser, "--command", statement, database).strip()

    def create_database(self) -> None:
        self.run("initdb", "--no-sync", "--auth=trust", "--username=postgres", "primary")
        (self.folder / "primary/pg_hba.conf").write_text(
            "local all,replication postgres trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n"
        )
        self.start_database("primary")
        self.sql(f"create role gaia login createrole createdb password '{self.password}'", "postgres")
        self.sql("create database gaia owner gaia", "postgres")

    def start_database(self, name: str, certificates: Path | None = None) -> None:
        folder = certificates or self.folder
        tls = ["--ssl=on", f"--ssl_cert_file={folder}/server.pem", f"--ssl_key_file={folder}/server-key.pem"]
        options = " ".join(["-h 127.0.0.1", f"-p {self.database_port}", f"-k {self.folder}", *tls])
        self.run("pg_ctl", "start", f"--pgdata={name}", f"--log={name}.log", f"--timeout={PATIENCE}", "-o", options)

    def stop_database(self) -> None:
        for running in self.folder.glob("*/postmaster.pid"):
            self.run("pg_ctl", "stop", f"--pgdata={running.parent}", f"--timeout={PATIENCE}")

    def start_broker(self) -> None:
        (self.folder / "plugins").write_text("[rabbitmq_management].")
        (self.folder / "rabbitmq.conf").write_text(f"""
listeners.tcp = none
listeners.ssl.default = 127.0.0.1:{self.amqp_port}
ssl_options.certfile = {self.folder}/server.pem
ssl_options.keyfile = {self.folder}/server-key.pem
management.ssl.ip = 127.0.0.1
management.ssl.port = {self.management_port}
management.ssl.certfile = {self.folder}/server.pem
management.ssl.keyfile = {self.folder}/server-key.pem
default_vhost = gaia
default_user = gaia
default_pass = {self.password}
default_user_tags.administrator = true
""")
        mapper = free_port()
        self.start("epmd", "-address", "127.0.0.1", "-port", str(mapper))
        until(lambda: is_listening(mapper))
        broker = self.start(
            "/usr/lib/rabbitmq/bin/rabbitmq-server",
            ERL_EPMD_PORT=str(mapper),
            RABBITMQ_NODENAME="rented@localhost",
            RABBITMQ_DIST_PORT=str(free_port()),
            RABBITMQ_CONFIG_FILE=f"{self.folder}/rabbitmq.conf",
            RABBITMQ_ENABLED_PLUGINS_FILE=f"{self.folder}/plugins",
            RABBITMQ_MNESIA_BASE=f"{self.folder}/broker",
            RABBITMQ_LOG_BASE=f"{self.folder}/broker-log",
            RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
            # Without the flag stream_queue, RabbitMQ 3.10 refuses streams.
            RABBITMQ_FEATURE_FLAGS="quorum_queue,implicit_default_bindings,virtual_host_metadata",
        )
        until(lambda: is_listening(self.amqp_port) or broker.poll() is not None)
        assert broker.poll() is None, self.processes.log(broker)


@contextlib.contextmanager
def provider() -> Iterator[Provider]:
    # Not pytest's folder, which the servers' user cannot enter.
    with tempfile.TemporaryDirectory(prefix="gaia-rented-") as folder:
        servers = Provider(Path(folder))
        try:
            servers.create_database()
            yield servers
        finally:
            servers.processes.kill()
            servers.stop_database()
