"""The program of the part `faults`. It runs `gaia-lab chaos run`, which starts servers of its own.

The short run injects one fault of each kind. The long run injects each fault once, then those of a cluster, and then each once
more through PgBouncer.
"""

import os
import subprocess
import sys
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from tempfile import TemporaryDirectory

from checkout import LAB, PYTHON, ROOT
from console import say

SHORT_FAULTS = "worker-kill,worker-freeze,leader-kill,web-kill,broker-kill,database-crash,commit-cut,link-reset"
# These faults take long, because the run waits for each recovery.
RECOVERY_FAULTS = "broker-disk-lost,database-restore,database-failover,database-switch,leader-cut,open-transaction"
CLUSTER_FAULTS = "node-kill,node-freeze,majority-loss"


def short_run() -> bool:
    return chaos("short", f"--seed 1 --jobs 600 --workers 3 --dispatchers 2 --only {SHORT_FAULTS}", with_python=True) is None


def long_run() -> bool:
    skipped, cluster_faults = RECOVERY_FAULTS, CLUSTER_FAULTS
    if not can_mount():
        say("skipping the fault database-disk-full, because this process is not allowed to mount a volume")
        skipped += ",database-disk-full"
    if can_unshare():
        cluster_faults += ",node-partition"
    else:
        say("skipping the fault node-partition, because this process is not allowed to create a network namespace")
    # The runs mostly wait, so they run at the same time.
    with ThreadPoolExecutor() as pool:
        runs = [
            pool.submit(chaos, "node", f"--seed 1 --jobs 3000 --without {skipped}", with_python=True),
            pool.submit(chaos, "recovery", f"--seed 3 --jobs 1000 --workers 2 --dispatchers 2 --only {RECOVERY_FAULTS}"),
            pool.submit(chaos, "cluster", f"--seed 2 --jobs 1000 --nodes 3 --only {cluster_faults}"),
        ]
    results = [run.result() for run in runs]
    results.append(chaos("pgbouncer", "--seed 4 --jobs 2000 --pgbouncer --without database-disk-full"))
    # The log ends with the reports of the runs that failed.
    reports = [report for report in results if report is not None]
    write(b"".join(reports))
    return not reports


def chaos(name: str, options: str, with_python: bool = False) -> bytes | None:
    """Prints the output of one run, with its name before each line. If the run fails, returns its last lines."""
    arguments = [str(LAB), "chaos", "run", *options.split(), *(["--python", str(PYTHON)] if with_python else [])]
    environment = {**os.environ, "PYTHONPATH": f"{ROOT}/clients/python/src:{ROOT}/Tests/Support/Python"}
    last_lines: deque[bytes] = deque(maxlen=50)
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment) as process:
        assert process.stdout
        for line in process.stdout:
            last_lines.append(f"{name}| ".encode() + line)
            write(last_lines[-1])
    return None if process.returncode == 0 else b"".join(last_lines)


def write(output: bytes) -> None:
    sys.stdout.buffer.write(output)
    sys.stdout.buffer.flush()


def can_mount() -> bool:
    with TemporaryDirectory() as place:
        return succeeds("mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", place) and succeeds("umount", place)


def can_unshare() -> bool:
    return succeeds("unshare", "--net", "sh", "-c", "ip link set lo up && iptables --wait --list-rules INPUT")


def succeeds(*arguments: str) -> bool:
    try:
        return subprocess.run(arguments, capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


if __name__ == "__main__":
    has_passed = long_run() if os.environ.get("GAIA_TEST_LONG") else short_run()
    sys.exit(0 if has_passed else 1)
