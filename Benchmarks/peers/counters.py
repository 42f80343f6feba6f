"""Counts finished jobs without asking the broker and at next to no cost for the handler.

Each worker process maps an 8-byte file of its own into its memory, and peers.py adds them up. With a process for each job,
there would be thousands of files to read. So the first job of a process only appends a byte to a file that all share.
"""

import mmap
import os
import sys
import tempfile
import threading

LOOPS = int(os.environ.get("PEER_LOOPS", "0"))
FIRST_JOBS = "first-jobs"
_lock = threading.Lock()
_counter = None
_has_counted = threading.Event()
os.register_at_fork(after_in_child=_has_counted.clear)  # Otherwise two processes would share a counter.


def count_job():
    global _counter
    for _ in range(LOOPS):
        pass
    with _lock:
        if not _has_counted.is_set():
            _counter = None
            _has_counted.set()
            with open(os.path.join(os.environ["PEER_COUNTERS"], FIRST_JOBS), "ab", buffering=0) as file:
                file.write(b".")
            return
        _counter = _counter or _new_counter()
        _counter[0] += 1


def _new_counter():
    descriptor, _ = tempfile.mkstemp(dir=os.environ["PEER_COUNTERS"])
    os.truncate(descriptor, 8)
    mapped = mmap.mmap(descriptor, 8)
    os.close(descriptor)
    return memoryview(mapped).cast("Q")


def jobs_counted(directory):
    return sum(
        file.stat().st_size if file.name == FIRST_JOBS else int.from_bytes(file.read_bytes(), sys.byteorder)
        for file in directory.iterdir()
    )
