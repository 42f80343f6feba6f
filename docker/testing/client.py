"""A producer in Python that uses only the documented message format."""
import json
import random
import ssl
import threading
import time

import pika
import pika.exceptions

from .system import Failure, System

# After an error, the client waits for this time and connects to another node.
PAUSE_SECONDS = 0.5
LOST = (pika.exceptions.AMQPError, OSError)


def connect(system: System, user: str, port: int, password: str | None = None) -> pika.BlockingConnection:
    """Connects with TLS and verifies the server's certificate."""
    context = ssl.create_default_context(cafile=system.secrets / "ca.pem")
    secret = password or system.secret("amqp-" + user.removeprefix("gaia-"))
    return pika.BlockingConnection(
        pika.ConnectionParameters(
            "localhost", port, "gaia", pika.PlainCredentials(user, secret), heartbeat=10, socket_timeout=5,
            blocked_connection_timeout=20, stack_timeout=10, ssl_options=pika.SSLOptions(context, "localhost")))


class Client:
    """Publishes jobs until it is stopped, and collects their results. Jobs that are not confirmed are published again."""

    # More than the default, because the page of browser jobs is unavailable while gaia web is killed.
    attempts_max = 20
    # Without a limit, an outage would queue more jobs than a small machine can run before the test ends.
    interval_seconds = 0.01

    def __init__(self, system: System, ports: list[int], run: str, files: int = 8):
        self.system, self.ports, self.run, self.files = system, ports, run, files
        self.queue = f"gaia.reply.{run}"
        # The keys of confirmed jobs.
        self.published: list[str] = []
        # For each key, the outcomes and ids of its results.
        self.outcomes: dict[str, set[str]] = {}
        self.ids: dict[str, set[str]] = {}
        # When each result arrived.
        self.arrivals: list[float] = []
        self.reconnections = 0
        self._stopping, self._enough = threading.Event(), threading.Event()
        self._threads = [
            threading.Thread(target=self._run_with_reconnects, args=(role,), daemon=True)
            for role in (self._publish, self._consume)
        ]

    def __enter__(self):
        connection = connect(self.system, "gaia-producer", self.ports[0])
        # A quorum queue, so that it survives the loss of a node.
        connection.channel().queue_declare(self.queue, durable=True, arguments={"x-queue-type": "quorum"})
        connection.close()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._enough.set()
        self._stopping.set()
        for thread in self._threads:
            thread.join(timeout=30)

    @staticmethod
    def appends(number: int) -> bool:
        """Every fourth job appends a line to a file, so that its effects can be counted."""
        return number % 4 == 0

    def writes(self, number: int) -> bool:
        """Every twentieth job writes its key to a file in the bucket."""
        return number % 20 == 2

    def visits(self, number: int) -> bool:
        """Every hundredth job opens a page, if there are browsers."""
        return self.system.has_browser and number % 100 == 1

    def job(self, number: int) -> tuple[str, str, dict]:
        key = f"{self.run}-{number}"
        if self.visits(number):
            return key, "browser.visit.v1", {"url": "http://web:8080/healthz", "want": ["text"]}
        if self.appends(number):
            path = f"logs:{self.run}/{number % self.files}.log"
            return key, "file.append.v1", {"path": path, "content": f"{key}\n", "parents": True}
        if self.writes(number):
            return key, "file.write.v1", {"path": f"data:{self.run}/{number}", "content": key, "parents": True}
        # The payload must depend only on the key. The same key with another payload would be a conflict.
        return key, "gaia.noop.v1", {"ms": number * 37 % 100}

    def publish_until(self, count: int, seconds: float = 120) -> None:
        """Waits until the total number of confirmed jobs reaches `count`."""
        self._await(lambda: len(self.published) >= count, seconds, lambda: f"{len(self.published)} of {count} jobs confirmed")

    def finish(self, seconds: float = 240) -> None:
        """Stops publishing and waits for all results."""
        self._enough.set()
        self._threads[0].join(timeout=60)
        self._await(
            lambda: len(self.outcomes) >= len(self.published), seconds,
            lambda: f"{len(self.outcomes)} of {len(self.published)} results received, missing: "
            f"{[key for key in self.published if key not in self.outcomes][:5]}")

    def _await(self, condition, seconds: float, describe) -> None:
        deadline = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > deadline:
                raise Failure(f"after {seconds:.0f} s: {describe()}")
            time.sleep(0.2)

    # Publisher and consumer run on their own threads and connections, and reconnect when a connection is lost.

    def _run_with_reconnects(self, role) -> None:
        turn = random.randrange(len(self.ports))
        while not self._stopping.is_set():
            turn += 1
            try:
                connection = connect(self.system, "gaia-producer", self.ports[turn % len(self.ports)])
                role(connection)
                connection.close()
                return
            except LOST:
                self.reconnections += 1
                self._stopping.wait(PAUSE_SECONDS)

    def _publish(self, connection) -> None:
        channel = connection.channel()
        channel.confirm_delivery()
        while not self._enough.wait(self.interval_seconds):
            key, job_type, payload = self.job(len(self.published))
            # If this fails, the job is published again. That is harmless, because it has the same key.
            channel.basic_publish(
                "gaia.jobs", job_type, json.dumps(payload), mandatory=True,
                properties=pika.BasicProperties(
                    type=job_type, message_id=key, correlation_id=key, reply_to=self.queue,
                    content_type="application/json", delivery_mode=2,
                    headers={"x-gaia-max-attempts": self.attempts_max}))
            self.published.append(key)

    def _consume(self, connection) -> None:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=200)
        for method, properties, body in channel.consume(self.queue, inactivity_timeout=0.5):
            if self._stopping.is_set():
                return
            if method is None:
                continue
            event = json.loads(body)
            self.arrivals.append(time.monotonic())
            self.outcomes.setdefault(properties.correlation_id, set()).add(event["data"]["state"])
            self.ids.setdefault(properties.correlation_id, set()).add(event["id"])
            channel.basic_ack(method.delivery_tag)
