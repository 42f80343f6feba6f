"""Counts finished jobs without asking the broker and at next to no cost for the handler.

Each worker process maps an 8-byte file of its own into its memory, and peers.py adds them up.
"""

import mmap
import os
import sys
import tempfile
import threading

LOOPS = int(os.environ.get("PEER_LOOPS", "0"))
_lock = threading.Lock()
_counters = []
os.register_at_fork(after_in_child=_counters.clear)  # Otherwise two processes would share a counter.


def count_job():
    for _ in range(LOOPS):
        pass
    with _lock:
        if not _counters:
            _counters.append(_new_counter())
        _counters[0][0] += 1


def _new_counter():
    descriptor, _ = tempfile.mkstemp(dir=os.environ["PEER_COUNTERS"])
    os.truncate(descriptor, 8)
    mapped = mmap.mmap(descriptor, 8)
    os.close(descriptor)
    return memoryview(mapped).cast("Q")


def jobs_counted(directory):
    return sum(int.from_bytes(file.read_bytes(), sys.byteorder) for file in directory.iterdir())
