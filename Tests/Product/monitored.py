"""A fleet that a real Prometheus watches, for test_alerts.py."""

import contextlib
import os
import re
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import urllib3
from gaia_fleet import Fleet
from rig import PATIENCE, ROOT, Process, Processes, Rig, Servers, free_port, is_listening, private_urls, until


def kill(process: Process) -> None:
    os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def replaced(text: str, replacements: dict[str, str]) -> str:
    for old, new in replacements.items():
        assert old in text, old
        text = text.replace(old, new)
    return text


class Prometheus:
    """Runs configs/prometheus.yml with other addresses and shorter times. alerts-test.yml tests the real times."""

    HOUR_AGO_S = 30

    def __init__(self, rig: Rig, ports: dict[str, int], pending: str = "10s") -> None:
        """`ports` has the admin ports of the processes by name, and perhaps that of `haproxy`. `pending` replaces each `for`."""
        self.port, self.names = free_port(), {f"127.0.0.1:{port}": name for name, port in ports.items()}
        shutil.copytree(ROOT / "configs/prometheus", rig.folder / "prometheus")
        rules = rig.folder / "prometheus/alerts.yml"
        windows = {"[2m]": "[10s]", "[5m]": "[16s]", "[10m]": "[24s]", "[1h]": "[3m]"}
        offsets = {"offset 10m": "offset 24s", "offset 15m": "offset 36s", "offset 1h": f"offset {self.HOUR_AGO_S}s"}
        rules.write_text(re.sub(r" for: \w+", f" for: {pending}", replaced(rules.read_text(), windows | offsets)))
        (rig.folder / "prometheus.yml").write_text(self.settings(rig))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=metrics", f"--web.listen-address=127.0.0.1:{self.port}"]
        rig.processes.start(["prometheus", *options], rig.servers.plain)
        until(lambda: is_listening(self.port) and self.get("-/ready").status == 200)

    def settings(self, rig: Rig) -> str:
        fleet = [address for address, name in self.names.items() if name != "haproxy"]
        text = re.sub(r'( +- "127.0.0.1:94\d\d".*\n)+', f"          {fleet}\n", (ROOT / "configs/prometheus.yml").read_text())
        return replaced(
            text,
            {
                "targets: []": f"targets: {[address for address in self.names if address not in fleet]}",
                "127.0.0.1:15692": urlsplit(os.environ["GAIA_TEST_BROKER_METRICS_URL"]).netloc,
                "vhost: [gaia]": f"vhost: [{urlsplit(rig.servers.environment['GAIA_AMQP_URL']).path[1:]}]",
                "127.0.0.1:9090": f"127.0.0.1:{self.port}",
                # Nothing listens there, so no real Alertmanager gets the alerts of a test.
                "127.0.0.1:9093": f"127.0.0.1:{free_port()}",
                "scrape_interval: 15s": "scrape_interval: 4s",
                "evaluation_interval: 15s": "evaluation_interval: 1s",
            },
        )

    def get(self, path: str, **fields: str) -> urllib3.BaseHTTPResponse:
        return urllib3.request("GET", f"http://127.0.0.1:{self.port}/{path}", fields=fields, timeout=PATIENCE)

    def series(self, query: str) -> list[dict[str, str]]:
        return [found["metric"] for found in self.get("api/v1/query", query=query).json()["data"]["result"]]

    def firing(self) -> list[str]:
        """Each alert is written as its name and what it is about."""

        def words(alert: dict[str, str]) -> Iterator[str]:
            for label in (
                "alertname",
                "type" if "type" in alert else "subsystem",
                "schedule",
                "queue",
                "instance",
                "bound",
                "method",
            ):
                if label in alert:
                    yield self.names.get(alert[label], alert[label])

        return sorted(" ".join(words(alert)) for alert in self.series('ALERTS{alertstate="firing"}'))

    def wait_for(self, *expected: str) -> None:
        """Waits until exactly these alerts fire."""
        try:
            until(lambda: self.firing() == sorted(expected) and self.series("gaia_subsystem_indeterminate_jobs"))
        except AssertionError:
            assert self.firing() == sorted(expected), self.firing()
            raise

    def wait_for_each(self, *expected: str) -> None:
        """Waits until each of these alerts has fired. One cause can fire others too."""
        seen: set[str] = set()

        def has_seen_all() -> bool:
            seen.update(self.firing())
            return seen >= set(expected)

        with contextlib.suppress(AssertionError):
            until(has_seen_all)
        assert seen >= set(expected), f"only these have fired: {sorted(seen)}"

    @contextlib.contextmanager
    def staying_silent(self, names: str = ".+") -> Iterator[None]:
        """Checks that no alert with such a name fires during the block."""
        begin = time.monotonic()
        yield
        window_ms = int((time.monotonic() - begin) * 1000)
        fired = self.series(f'last_over_time(ALERTS{{alertname=~"{names}",alertstate="firing"}}[{window_ms}ms])')
        assert not fired, fired


class Monitored:
    """Starts processes with admin addresses, and then a Prometheus for them. A dispatcher already runs."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.web_port = rig, free_port()
        self.client = Fleet(f"http://127.0.0.1:{self.web_port}", rig.servers.token)
        self.ports: dict[str, int] = {}
        self.processes: dict[str, Process] = {}
        kill(rig.servers.dispatcher)
        self.start("dispatcher")

    def start(self, command: str, name: str | None = None, /, **settings: str) -> None:
        servers, port = self.rig.servers, free_port()
        process = self.rig.processes.start(
            [servers.program, command], servers.environment | settings | {"GAIA_ADMIN_LISTEN": str(port)}
        )
        self.ports[name or command], self.processes[name or command] = port, process

        def is_ready() -> bool:
            assert process.poll() is None, self.rig.processes.log(process)
            return (
                is_listening(port) and urllib3.request("GET", f"http://127.0.0.1:{port}/readyz", timeout=PATIENCE).status == 200
            )

        until(is_ready)

    def start_web(self, **settings: str) -> None:
        """Starts the `gaia web` for `client` and for the Python workers."""
        self.start("web", GAIA_HTTP_LISTEN=f"127.0.0.1:{self.web_port}", **settings)
        self.rig.worker_url = f"http://127.0.0.1:{self.web_port}"

    def start_gateway(self, **settings: str) -> int:
        """Returns the port for clients."""
        port, self.ports["haproxy"] = free_port(), free_port()
        addresses = {
            "GAIA_GATEWAY_LISTEN": f"127.0.0.1:{port}",
            "GAIA_GATEWAY_STATS_LISTEN": f"127.0.0.1:{self.ports['haproxy']}",
        }
        self.start("gateway", **addresses, **settings)
        return port

    def watch(self) -> Prometheus:
        """Starts Prometheus, and waits until it has scraped all targets and has no alert."""
        prometheus = Prometheus(self.rig, self.ports)
        until(lambda: len(prometheus.series('up{job!="prometheus"} == 1')) == len(self.ports) + 1)
        until(lambda: prometheus.series("gaia_dispatcher_leads == 1") and not prometheus.series("ALERTS"))
        return prometheus

    def send(self, job_type: str, parameters: dict[str, Any], count: int = 1) -> None:
        self.client.send([self.client.type(job_type).using(key=secrets.token_hex(8)).new(**parameters) for _ in range(count)])

    def stop(self) -> None:
        # HAProxy, browsers and programs would survive if their parent were killed, so these processes stop in order.
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(PATIENCE)


@contextlib.contextmanager
def monitored(folder: Path, database_url: str | None = None) -> Iterator[Monitored]:
    (folder / "servers").mkdir()
    processes = Processes(folder / "servers")
    with private_urls() as urls, contextlib.ExitStack() as cleanup:
        cleanup.callback(processes.kill)
        servers = Servers(processes, urls[0], database_url or urls[1], GAIA_WORKER_DRAIN_MS="100")
        cleanup.enter_context(servers.connection)
        rig = Rig(servers, folder)
        cleanup.callback(rig.processes.kill)
        fleet = Monitored(rig)
        cleanup.callback(fleet.stop)
        yield fleet


@contextlib.contextmanager
def small_database(folder: Path, connections: int) -> Iterator[str]:
    """The URL of a PostgreSQL server for one test. Using up the connections of the shared one would make other tests fail."""
    programs = os.environ.get("POSTGRES_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin"))
    # PostgreSQL does not run as root.
    user, port = "postgres" if os.geteuid() == 0 else None, free_port()
    url = f"postgres://gaia@127.0.0.1:{port}/postgres"

    def answers() -> bool:
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url):
            return True
        return False

    with tempfile.TemporaryDirectory() as data, (folder / "postgres.log").open("w") as log:
        if user:
            shutil.chown(data, user)
        initdb = [f"{programs}/initdb", "--username=gaia", "--auth=trust", "--encoding=UTF8", "--no-sync", data]
        subprocess.run(initdb, user=user, cwd=data, stdout=log, stderr=log, check=True)
        command = [f"{programs}/postgres", "-D", data, "-k", data, "-h", "127.0.0.1", "-p", str(port), "-N", str(connections)]
        with subprocess.Popen(command, user=user, cwd=data, stdout=log, stderr=log) as server:
            try:
                until(answers)
                yield url
            finally:
                server.send_signal(signal.SIGINT)
