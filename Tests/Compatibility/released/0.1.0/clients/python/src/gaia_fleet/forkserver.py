"""The process that starts the children, and kills them and their programs if the supervisor dies or hangs until the lease ends.

It has its own session, so that it outlives a signal to the supervisor's process group. Each child runs boot.py in a new
interpreter. With `--preload`, this process imports the application, and each child is a copy of it.
"""

import gc
import json
import math
import os
import re
import select
import signal
import socket
import struct
import sys
import threading
import time
import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NoReturn

from . import boot, child, system
from .connection import log, to_json
from .fleet import Fleet

_ORDER = struct.Struct("d")  # With descriptors, an order asks for a child. Without, it has the time to kill all children.


class ForkServer:
    """The supervisor's end. Make it before any thread, and outside of `try`: the new process leaves through SystemExit."""

    def __init__(self, path: str, preloads: bool) -> None:
        memory = system.SharedMemory.create()
        self.memory = system.SharedMemory(memory)
        self._socket, theirs = socket.socketpair()
        self.pid = os.fork()
        if self.pid == 0:
            self._socket.close()
            _serve(path, preloads, theirs, memory)
        theirs.close()

    def events(self) -> Iterator[Any]:
        """`started` or `failed` for each fork in order, and `ended` for each child."""
        with suppress(ConnectionError):
            yield from map(json.loads, self._socket.makefile("rb"))

    def fork(self, tickets: system.Tickets) -> socket.socket:
        """Returns the socket to a new child."""
        ours, theirs = socket.socketpair()
        with theirs, suppress(ConnectionError):  # The reader of the events notices that the fork server has died.
            socket.send_fds(self._socket, [_ORDER.pack(0)], [theirs.fileno(), tickets.reader])
        return ours

    def kill_children_at(self, moment: float) -> None:
        """Replaces the earlier moment. All processes of a machine share `time.monotonic`."""
        with suppress(ConnectionError):
            self._socket.sendall(_ORDER.pack(moment))

    def close(self, seconds: float) -> int:
        """Gives it this time to exit, and returns its status."""
        with suppress(OSError):  # It has exited.
            self._socket.shutdown(socket.SHUT_WR)
        end = time.monotonic() + seconds
        while not (ended := os.waitpid(self.pid, os.WNOHANG))[0]:
            if time.monotonic() >= end:
                system.kill_with_programs(self.pid)
            time.sleep(0.01)
        system.kill_group(self.pid)
        return os.waitstatus_to_exitcode(ended[1])


def _serve(path: str, preloads: bool, supervisor: socket.socket, memory: int) -> NoReturn:
    os.setsid()
    boot.ignore_stop_signals()
    fleet = _preload(path) if preloads else None
    finalizers = [one for one in gc.get_objects() if type(one) is weakref.finalize] if fleet else []
    gc.freeze()  # Otherwise the collector of each child would copy the memory that they share.
    if descriptors := _Server(supervisor).run():
        os.setsid()
        system.die_with_parent(True)
        system.adopt_orphans()
        for descriptor in (*descriptors, memory):
            os.set_inheritable(descriptor, fleet is None)
        if fleet is None:
            command = [sys.executable, *_interpreter_options(), "-P", boot.__file__, path, *map(str, (*descriptors, memory))]
            os.execve(sys.executable, command, os.environ | {boot.PATH_VARIABLE: json.dumps(sys.path)})
        for finalizer in finalizers:  # What the import has made, such as a TemporaryDirectory, must outlive this child.
            finalizer.atexit = False
        child.run(fleet, descriptors[0], descriptors[1], memory)
    system.exit_despite_threads(0)


def _interpreter_options() -> list[str]:
    """Those of this process, such as `-X dev`."""
    options = sys.orig_argv[1 : -len(sys.argv)]
    if options and re.fullmatch(r"-[bBdEiIOPqRsSuvx]*[cm]", options[-1]):
        options[-1] = options[-1][:-1]
    return [option for option in options if option != "-"] + ["-B"] * sys.dont_write_bytecode


def _preload(path: str) -> Fleet:
    system.die_with_parent(True)  # During the import, nothing reads the socket.
    before = system.connections()
    fleet = boot.load_for_worker(path)
    advice = "do that in Hooks.process, or leave out --preload"
    if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_anything_patched():
        problem = "gevent must patch a new interpreter; leave out --preload"
    elif peers := system.connections() - before:
        problem = f"the import has connected to {min(peers)[1]}, and all processes would share that connection; {advice}"
    else:
        for thread in set(threading.enumerate()) - {threading.current_thread()}:
            log.warning("the import has started the thread %s, which a forked process does not have; %s", thread.name, advice)
        system.die_with_parent(False)
        return fleet
    print(f"gaia-fleet: {problem}", file=sys.stderr)
    system.exit_despite_threads(os.EX_CONFIG)


class _Server:
    def __init__(self, supervisor: socket.socket) -> None:
        self.supervisor, self.pid = supervisor, os.getpid()
        self.children: dict[int, bool] = {}  # For each, whether it was killed because the lease ends.
        self.helpers = system.children()  # The import has started these. All others are programs of dead children.
        system.adopt_orphans()
        self.kill_at = math.inf
        self.signals, self.signal_writer = socket.socketpair()
        self.signal_writer.setblocking(False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self.signal_writer.fileno(), warn_on_full_buffer=False)

    def run(self) -> list[int]:
        """Returns in each new child, with its descriptors. The server returns none, when the supervisor has ended."""
        try:
            with suppress(ConnectionError, EOFError):
                while not (descriptors := self.serve()):
                    pass
                return descriptors
            return []
        finally:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            if os.getpid() == self.pid:
                for pid in self.children:
                    system.kill_with_programs(pid)
                for pid in self.children:
                    os.waitpid(pid, 0)
                system.kill_children(spared=self.helpers)
            for own in (self.supervisor, self.signals, self.signal_writer):
                own.close()

    def serve(self) -> list[int]:
        seconds = min(max(self.kill_at - time.monotonic(), 0), 60)
        readable = select.select([self.supervisor, self.signals], [], [], seconds)[0]
        if self.signals in readable:
            self.signals.recv(4096)
            self.reap()
        if self.supervisor in readable:
            order, descriptors, _, _ = socket.recv_fds(self.supervisor, _ORDER.size, 2)
            if not order:
                raise EOFError
            if descriptors:
                return self.fork(descriptors)
            [self.kill_at] = _ORDER.unpack(order)
        elif time.monotonic() >= self.kill_at:
            self.kill_at, self.children = math.inf, dict.fromkeys(self.children, True)
            for pid in self.children:
                system.kill_with_programs(pid)
        return []

    def fork(self, descriptors: list[int]) -> list[int]:
        sys.stdout.flush()
        sys.stderr.flush()
        try:
            pid = os.fork()
        except OSError as error:
            self.tell(event="failed", error=str(error))
        else:
            if pid == 0:
                return descriptors
            self.children[pid] = False
            self.tell(event="started", pid=pid)
        for descriptor in descriptors:
            os.close(descriptor)
        return []

    def reap(self) -> None:
        for pid in list(self.children):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                is_for_lease = self.children.pop(pid)
                if status == 0:
                    system.kill_group(pid)  # The search for other programs would cost more than a short job.
                else:
                    system.kill_with_programs(pid)
                system.kill_children(spared=self.helpers | set(self.children))
                self.tell(event="ended", pid=pid, status=os.waitstatus_to_exitcode(status), is_for_lease=is_for_lease)

    def tell(self, **event: Any) -> None:
        self.supervisor.sendall(to_json(event) + b"\n")
