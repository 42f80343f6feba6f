"""Stands between a command and the broker, and interrupts the command at a step of a move."""

import contextlib
import socket
import struct
import threading
from collections.abc import Callable
from urllib.parse import urlsplit

# Declaring, deleting, binding and unbinding of exchanges and of queues; basic.ack.
CHANGES = {struct.pack(">HH", kind, method) for kind in (40, 50) for method in (10, 20, 30, 40, 50)}
CHANGES.add(struct.pack(">HH", 60, 80))
METHOD_FRAME, HEADER_FRAME = 1, 2
CLOSE = struct.pack(">BHIHHHBHHB", METHOD_FRAME, 0, 11, 10, 50, 200, 0, 0, 0, 0xCE)


class Cutter:
    """A step is a request of a connection that moves a queue: a change, or the start of a message."""

    def __init__(self, amqp_url: str) -> None:
        self.broker, self.listener = urlsplit(amqp_url), socket.create_server(("127.0.0.1", 0))
        own = f"{self.broker.username}:{self.broker.password}@127.0.0.1:{self.listener.getsockname()[1]}"
        self.url = self.broker._replace(netloc=own).geturl()
        #: Gets the frame of each step. With true, the broker gets this frame, and then the connection ends.
        self.cuts: Callable[[bytes], bool] = lambda _: False
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, server = self.listener.accept()[0], socket.create_connection((self.broker.hostname, self.broker.port))
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for copy in self.copy_requests, self.copy_answers:
                threading.Thread(target=copy, args=(client, server), daemon=True).start()

    def copy_requests(self, client: socket.socket, server: socket.socket) -> None:
        is_mover = False
        with contextlib.suppress(OSError), client.makefile("rb") as frames:
            server.sendall(frames.read(8))
            while len(head := frames.read(7)) == 7:
                rest = frames.read(int.from_bytes(head[3:], "big") + 1)
                is_mover = is_mover or b".lock" in rest
                is_step = head[0] == HEADER_FRAME or (head[0] == METHOD_FRAME and rest[:4] in CHANGES)
                if is_mover and is_step and self.cuts(rest):
                    # The broker can drop the requests of a connection that breaks. It works them off before connection.close.
                    client.shutdown(socket.SHUT_RDWR)
                    server.sendall(head + rest + CLOSE)
                    return
                server.sendall(head + rest)
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_WR)

    def copy_answers(self, client: socket.socket, server: socket.socket) -> None:
        with client, server, contextlib.suppress(OSError):
            while data := server.recv(1 << 16):
                with contextlib.suppress(OSError):
                    client.sendall(data)
