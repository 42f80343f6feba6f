"""Starts the shop and a fleet on this machine, runs the export, and prints a link to its run."""

import argparse
import base64
import collections
import contextlib
import json
import os
import secrets
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
RUN = "orders"
PATIENCE = 120
# Settings in your environment must not reach these processes.
PLAIN = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}


class Example:
    """The shop, a dispatcher and the dashboard. Workers are separate, because docs/tools/test_export.py starts its own."""

    def __init__(self, folder, programs, amqp_url, database_url, shop_port, web_port):
        self.folder, self.programs, self.processes = folder, programs, {}
        self.shop, self.web = f"127.0.0.1:{shop_port}", f"127.0.0.1:{web_port}"
        self.settings = PLAIN | {"GAIA_AMQP_URL": amqp_url, "GAIA_DATABASE_URL": database_url}
        self.secrets = {
            "SHOP_PASSWORD": secrets.token_hex(),
            "SHOP_CLIENT": secrets.token_hex(),
            "SHOP_WEBHOOK": "whsec_" + base64.b64encode(secrets.token_bytes()).decode(),
        }
        self.worker_secrets = {f"GAIA_SECRET_{name}": value for name, value in self.secrets.items()}
        self.worker_secrets["GAIA_BROWSER_SIGN_IN_KEY"] = secrets.token_hex()
        self.worker_yaml = (HERE / "worker.yaml").read_text().replace("127.0.0.1:8765", self.shop)

    def start(self, name, command, environment):
        """The log is NAME.log. The process has a group of its own, so that Ctrl-C reaches only this script."""
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def close(self):
        for process in reversed(self.processes.values()):
            process.terminate()
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def check(self):
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"{name} has ended:\n{(self.folder / f'{name}.log').read_text()[-3000:]}")

    def await_listener(self, address):
        host, port = address.split(":")
        for _ in range(PATIENCE * 10):
            self.check()
            with socket.socket() as client:
                if client.connect_ex((host, int(port))) == 0:
                    return
            time.sleep(0.1)
        raise RuntimeError(f"nothing listens on {address} after {PATIENCE} s")

    def gaia(self, *arguments):
        return output([self.programs / "gaia", *arguments], self.settings)

    def start_shop(self, rows, megabytes):
        (self.folder / "shop").mkdir(mode=0o700)
        environment = PLAIN | self.secrets | {"SHOP_FOLDER": str(self.folder / "shop"), "SHOP_KEY": secrets.token_hex()}
        manage = [sys.executable, HERE / "site/manage.py"]
        output([*manage, "prepare", f"--rows={rows}", f"--megabytes={megabytes}"], environment)
        # --insecure serves the admin's style sheets although DEBUG is off.
        self.start("shop", [*manage, "runserver", "--noreload", "--insecure", self.shop], environment)
        self.await_listener(self.shop)

    def start_fleet(self, root):
        """`root` has the variables that say where the root `data` is."""
        self.settings |= root
        self.gaia("migrate")
        self.gaia("subsystem", "add", "export")
        self.gaia("topology", "apply")
        self.start("dispatcher", [self.programs / "gaia", "dispatcher"], self.settings)
        self.start("web", [self.programs / "gaia", "web"], self.settings | {"GAIA_HTTP_LISTEN": self.web})
        self.await_listener(self.web)

    def start_workers(self):
        """One worker for the five built-in subsystems, which alone has the secrets, and one for the handler."""
        (config := self.folder / "worker.yaml").write_text(self.worker_yaml)
        self.start("worker", [self.programs / "gaia", "worker", "--config", config], self.settings | self.worker_secrets)
        self.start("export-service", [self.programs / "export-service"], self.settings)

    def send(self):
        payload = json.dumps({"shop": f"http://{self.shop}"})
        self.gaia("enqueue", "--type", "export.orders.v1", "--key", RUN, "--run", RUN, "--payload", payload)

    def shop_rows(self, query):
        with contextlib.closing(sqlite3.connect(self.folder / "shop/shop.sqlite3", timeout=PATIENCE)) as database:
            return database.execute(query).fetchall()

    def link(self):
        """A fragment never reaches a server, so the token is in no log."""
        return f"http://{self.web}/run?name={RUN}#token={self.gaia('token', 'add', 'demo', '--role', 'admin').strip()}"


def output(command, environment):
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=5 * PATIENCE)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def free_ports(count):
    with contextlib.ExitStack() as listeners:
        return [listeners.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def follow(example, say):
    """Names each job when it has succeeded. Returns whether all have."""
    shown = set()
    while True:
        example.check()
        jobs = json.loads(example.gaia("job", "list", "--run", RUN, "--limit", "1000", "--json"))
        for job in sorted(reversed(jobs), key=lambda job: job["key"] == RUN):
            if job["state"] == "succeeded" and job["key"] not in shown:
                shown.add(job["key"])
                say(f"{job['type']:23}{job['key'].rpartition('/')[2]}")
        if RUN in shown:
            return True
        if any(job["state"] in ("discarded", "indeterminate", "cancelled") for job in jobs):
            print(example.gaia("run", "show", RUN))
            return False
        time.sleep(0.5)


def demonstrate(example, options, say):
    example.start_shop(options.rows, options.megabytes)
    say(f"the shop has {options.rows:,} orders and a catalogue of {options.megabytes:,} MB")
    (data := example.folder / "data").mkdir()
    example.start_fleet({"GAIA_FILE_ROOTS": f"data={data}"})
    example.start_workers()
    example.send()
    link = example.link()
    say(f"the export is enqueued; watch it at {link}")
    has_succeeded = follow(example, say)

    effects = collections.Counter(kind for (kind,) in example.shop_rows("select kind from shop_effect order by id"))
    print(f"\nThe shop has received: {', '.join(f'{kind} {count}' for kind, count in effects.items()) or 'nothing'}")
    print(f"The files: {data}/exports/{RUN}")
    print(f"The shop:  http://{example.shop}/admin/ (user fleet, password {example.secrets['SHOP_PASSWORD']})")
    print(f"The run:   {link}")
    if not options.exit:
        print("\nPress Ctrl-C to stop the servers and remove their files.")
        with contextlib.suppress(KeyboardInterrupt):
            signal.pause()
    return has_succeeded


def main():
    parser = argparse.ArgumentParser(prog="./gaia demo export", description=__doc__)
    parser.add_argument("--rows", type=int, default=3_000, help="the number of orders (default: %(default)s)")
    parser.add_argument("--megabytes", type=int, default=50, help="the size of the download (default: %(default)s)")
    parser.add_argument("--exit", action="store_true", help="stop at the end, and do not wait for Ctrl-C")
    parser.add_argument("--programs", type=Path, required=True, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not (0 <= options.rows <= 100_000 and 0 <= options.megabytes <= 5_000):
        parser.error("--rows must be from 0 to 100,000, and --megabytes from 0 to 5,000")
    sys.stdout.reconfigure(line_buffering=True)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    began = time.monotonic()

    def say(text):
        print(f"{time.monotonic() - began:6.1f} s  {text}")

    with contextlib.ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="gaia-export-", dir="/var/tmp")))
        # The servers run as other users, who must be able to enter it.
        folder.chmod(0o755)
        stack, place = [options.programs / "gaia-lab", "stack"], ["--directory", folder / "servers"]
        say("starting RabbitMQ and PostgreSQL")
        cleanup.callback(output, [*stack, "down", *place], PLAIN)
        servers = json.loads(output([*stack, "up", "--json", *place], PLAIN))
        example = Example(folder, options.programs, servers["amqp_url"], servers["database_url"], *free_ports(2))
        cleanup.callback(example.close)
        return 0 if demonstrate(example, options, say) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except RuntimeError as error:
        sys.exit(f"gaia: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
