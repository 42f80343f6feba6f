"""Guards the lease of a worker from a process that runs no handlers.

A handler can hold Python's global lock for minutes, and then no other thread of its process runs. Python also cannot kill a
thread. So the worker is a child of this process, which renews the lease when the worker is late. If the lease is about to end
while a handler still runs, this process kills the worker, because another worker may start the same job.
"""

import ctypes
import mmap
import os
import signal
import sys
import threading
import time
from collections.abc import Callable

from .connection import Connection, log
from .errors import FleetError

GRACE_SECONDS = 5
"""How long a handler can take to stop. After that, the worker reports it, or exits if its drain time is over."""
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_PR_SET_PDEATHSIG = 1

Owner = tuple[int, int]
"""A worker and its epoch. A worker that registers again can keep its id."""


class Lease(ctypes.Structure):
    """Memory that both processes share. Times are those of `time.monotonic` just before a request that was confirmed."""

    _fields_ = (
        ("url", ctypes.c_char * 2048),
        ("token", ctypes.c_char * 16384),
        ("worker", ctypes.c_int64),  # 0 between two epochs.
        ("epoch", ctypes.c_int64),
        ("seconds", ctypes.c_double),
        ("heartbeat_seconds", ctypes.c_double),
        ("renewed_at", ctypes.c_double),
        ("supervisor_renewed_at", ctypes.c_double),
        ("handlers", ctypes.c_int64),  # How many are running.
    )

    def age(self) -> float:
        return float(time.monotonic() - max(self.renewed_at, self.supervisor_renewed_at))

    def is_safe(self) -> bool:
        """Whether handlers can run. They then have a tenth of the lease to stop, and the last tenth is a margin."""
        return bool(self.age() < self.seconds * 0.8)

    @property
    def sweep_seconds(self) -> float:
        """How often time limits are checked. That must be a small part of the margin, but each check wakes a process."""
        return float(min(max(self.seconds / 100, 0.05), 0.2))

    @property
    def owner(self) -> Owner:
        return self.worker, self.epoch

    def send(self, verb: str, owner: Owner, timeout: float) -> None:
        connection = Connection(self.url.decode(), self.token.decode(), retry_seconds=0)
        connection.request("POST", f"/v1/workers/{owner[0]}/{verb}", {"epoch": owner[1]}, timeout=timeout)

    def leave(self) -> None:
        try:
            self.send("leave", self.owner, min(self.heartbeat_seconds / 2, GRACE_SECONDS))
        except FleetError as error:
            log.warning("cannot leave, so the fleet will wait for the end of the lease: %s", error)


def supervise(work: Callable[[Lease], None], drain_seconds: float) -> int:
    """Forks, and runs `work` in the child. Both processes return their exit status."""
    lease, supervisor = Lease.from_buffer(mmap.mmap(-1, ctypes.sizeof(Lease))), os.getpid()
    signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)  # Until the supervisor has its handlers.
    if (child := os.fork()) == 0:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
        _run_child(work, lease, supervisor)
        return 0
    signals: list[float] = []
    lost: dict[Owner, float] = {}  # When the server said that this lease had ended.
    for number in _STOP_SIGNALS:
        signal.signal(number, lambda *_: signals.append(time.monotonic()))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
    threading.Thread(target=_renew_when_late, args=(lease, lost), daemon=True).start()
    is_draining = False
    while not (ended := os.waitpid(child, os.WNOHANG))[0]:
        if signals and not is_draining:
            is_draining = True
            os.kill(child, signal.SIGTERM)
        now = time.monotonic()
        is_ending = lease.age() > lease.seconds * 0.9 or now - lost.get(lease.owner, now) > lease.seconds / 5
        is_overdue = len(signals) > 1 or any(now - at > drain_seconds + GRACE_SECONDS for at in signals)
        if (lease.handlers and is_ending) or is_overdue:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
            reason = "it has not drained in time" if is_overdue else "its lease ends"
            log.error("killed the worker with %d running handlers, because %s", lease.handlers, reason)
            if is_overdue and lease.worker:
                lease.leave()
            return os.EX_SOFTWARE
        time.sleep(lease.sweep_seconds)
    status = os.waitstatus_to_exitcode(ended[1])
    if status < 0:
        log.error("the worker has died of signal %d; its jobs go to others when its lease ends", -status)
    return status if status >= 0 else 128 - status


def _run_child(work: Callable[[Lease], None], lease: Lease, supervisor: int) -> None:
    # The kernel kills the worker when its supervisor dies. Elsewhere, the worker must notice that itself.
    if sys.platform == "linux" and ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL) != 0:
        raise OSError(ctypes.get_errno(), "cannot tie the worker to its supervisor")
    if os.getppid() == supervisor:
        work(lease)


def _renew_when_late(lease: Lease, lost: dict[Owner, float]) -> None:
    while True:
        time.sleep(lease.sweep_seconds)
        sent_at, owner = time.monotonic(), lease.owner
        if owner[0] and owner not in lost and lease.age() > lease.heartbeat_seconds * 1.2:
            try:
                lease.send("renew", owner, lease.heartbeat_seconds / 2)
                lease.supervisor_renewed_at = sent_at
            except FleetError as error:
                log.warning("the supervisor cannot renew the lease: %s", error)
                if error.code in ("stale_epoch", "unknown_worker"):
                    lost.clear()
                    lost[owner] = time.monotonic()
                time.sleep(min(1, lease.heartbeat_seconds / 4))
