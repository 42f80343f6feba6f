"""The HTTP server for the tests.

Prints its port when it listens, and runs until it is killed.

    /echo                  returns the request as JSON
    /status/N[?after=S]    status N with a short text, and Retry-After: S
    /bytes/N               a body of N bytes
    /binary                a body that is not text
    /headers               sends the same header twice
    /hops/N[?wait=S]       redirects to /hops/N-1 after S seconds; /hops/0 has a body
    /to?url=U[&status=N][&cookie=C]   a redirect to U, which can set a cookie
    /upload                returns the headers, and the digests of the body and of its multipart parts
    /drain                 returns the size of the body, and does not keep it
    /early/N               answers with status N and the end of the connection before it reads the body
    /open                  the number of open connections
    /endless?status=N[&to=U]   an endless body, with a redirect to U
    /bomb/N                N MiB of zeros, compressed to a thousandth
    /count                 the number of requests since the last /count, and the number of connections
    /silence               never responds
"""

import email
import email.policy
import hashlib
import http.server
import json
import threading
import urllib.parse
import zlib


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        length = int(self.headers.get("Content-Length", 0))
        url = urllib.parse.urlsplit(self.path)
        parts = url.path.strip("/").split("/")
        if parts[0] == "early":
            self.send(int(parts[1]), b"early", [("Connection", "close"), ("Location", "/echo")])
            self.drain(length)
            return
        if parts[0] == "drain":
            self.send(200, b"%d" % self.drain(length))
            return
        raw = self.rfile.read(length)
        body = raw.decode("utf-8", "replace")
        if parts[0] == "count":
            with Server.lock:
                counts = {"requests": Server.requests, "connections": Server.connections}
                Server.requests = Server.connections = 0
            self.send(200, json.dumps(counts).encode())
            return
        with Server.lock:
            Server.requests += 1
        query = dict(urllib.parse.parse_qsl(url.query))
        if parts[0] == "echo":
            asked = {
                "method": self.command,
                "headers": {name.lower(): value for name, value in self.headers.items()},
                "body": body,
            }
            self.send(200, json.dumps(asked).encode())
        elif parts[0] == "upload":
            self.send(200, json.dumps(self.upload(raw)).encode())
        elif parts[0] == "open":
            self.send(200, b"%d" % (threading.active_count() - 1))
        elif parts[0] == "status":
            after = urllib.parse.parse_qs(url.query).get("after")
            self.send(int(parts[1]), b"the kitchen is closed", [("Retry-After", after[0])] if after else [])
        elif parts[0] == "bytes":
            self.send(int(query.get("status", 200)), b"x" * int(parts[1]))
        elif parts[0] == "hops":
            left = int(parts[1])
            threading.Event().wait(float(query.get("wait", 0)))
            place = "/hops/%d?%s" % (left - 1, url.query)
            self.send(302, b"on", [("Location", place)]) if left else self.send(200, b"landed")
        elif parts[0] == "to":
            cookies = [("Set-Cookie", query["cookie"])] if "cookie" in query else []
            self.send(int(query.get("status", 302)), b"", [("Location", query["url"])] + cookies)
        elif parts[0] == "endless":
            self.send_response(int(query.get("status", 200)))
            self.send_header("Transfer-Encoding", "chunked")
            if "to" in query:
                self.send_header("Location", query["to"])
            self.end_headers()
            try:
                while True:
                    self.wfile.write(b"10000\r\n" + b"y" * 65536 + b"\r\n")
            except OSError:
                self.close_connection = True
        elif parts[0] == "bomb":
            squeeze = zlib.compressobj(9, zlib.DEFLATED, 31)
            packed = b"".join(squeeze.compress(bytes(1 << 20)) for _ in range(int(parts[1]))) + squeeze.flush()
            self.send(200, packed, [("Content-Encoding", "gzip")])
        elif parts[0] == "binary":
            self.send(200, bytes([0, 255, 254, 65]))
        elif parts[0] == "headers":
            self.send(200, b"", [("X-One", "a"), ("x-one", "b")])
        else:
            threading.Event().wait()

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_MKCOL = do_PROPFIND = answer

    def drain(self, length):
        count = 0
        while count < length and (piece := self.rfile.read1(1 << 20)):
            count += len(piece)
        return count

    def upload(self, body):
        head = "Content-Type: %s\r\n\r\n" % self.headers.get("Content-Type")
        is_multipart = "multipart/" in head
        message = email.message_from_bytes(head.encode() + body * is_multipart, policy=email.policy.HTTP)
        parts = [
            {
                "name": part["Content-Disposition"].params["name"],
                "filename": part.get_filename(),
                "type": part["Content-Type"],
                "sha256": hashlib.sha256(part.get_payload(decode=True)).hexdigest(),
            }
            for part in message.iter_parts()
        ]
        digest = hashlib.sha256(body).hexdigest()
        return {"method": self.command, "headers": self.headers.items(), "sha256": digest, "parts": parts}

    def send(self, status, body, headers=()):
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *arguments):
        pass


class Server(http.server.ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 1024
    lock = threading.Lock()
    requests = 0
    connections = 0

    def get_request(self):
        with Server.lock:
            Server.connections += 1
        return super().get_request()


server = Server(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
