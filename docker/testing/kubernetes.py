"""Runs the system under test on Kubernetes: the chart in configs/helm, and the servers of kubernetes.yaml."""
import contextlib
import json
import os
import pathlib
import socket

from .system import DIRECTORY, Failure, System, background, free_port, say, wait_until

CONFIGS = DIRECTORY.parent / "configs"
SERVER_FILES = {
    "rabbitmq": [
        DIRECTORY / "rabbitmq/start", DIRECTORY / "rabbitmq/container.conf", CONFIGS / "rabbitmq/rabbitmq.conf",
        CONFIGS / "rabbitmq/advanced.config", CONFIGS / "rabbitmq/tls.conf"],
    "postgres": [DIRECTORY / "postgresql/first-start.sh", CONFIGS / "postgresql/roles.sql", CONFIGS / "postgresql/postgresql.conf"],
    "store": [DIRECTORY / "store/start"],
}
TIMEOUT = "--timeout=240s"


class Kubernetes(System):
    """The namespace `gaia` of a cluster."""

    tool = "kubectl"

    def __init__(self, context: str, broker_image: str, secrets: pathlib.Path):
        self.name = f"gaia-test-{os.getpid()}-kubernetes"
        self.secrets, self.broker_image = secrets, broker_image
        self.command = ["kubectl", "--context", context, "--namespace", "gaia"]
        self.environment = dict(os.environ)
        self.ports = [free_port()]
        self.helm_command = ["helm", "--kube-context", context, "--namespace", "gaia"]
        self.owns_namespace = False

    def start_servers(self) -> None:
        if self.run("get", "namespace", "gaia", "--ignore-not-found"):
            raise Failure("the cluster already has a namespace gaia; use a cluster without one, because the test deletes it")
        self.run("create", "namespace", "gaia")
        self.owns_namespace = True
        self.run("create", "secret", "generic", "servers", f"--from-file={self.secrets}")
        for name, files in SERVER_FILES.items():
            self.run("create", "configmap", name, *(f"--from-file={file}" for file in files))
        servers = (DIRECTORY / "testing/kubernetes.yaml").read_text()
        self.run("apply", "--filename=-", input=servers.replace("BROKER-IMAGE", self.broker_image))
        self.await_deployments()
        say("RabbitMQ, PostgreSQL and the store are ready")

    def helm(self, *arguments: str, values: dict | None = None) -> str:
        """Runs Helm. The values are its standard input, for `--values=-`."""
        return self.execute(f"helm {' '.join(arguments)}", [*self.helm_command, *arguments], json.dumps(values))

    def await_deployments(self) -> None:
        self.run("rollout", "status", TIMEOUT, "deployment")

    @contextlib.contextmanager
    def forward_broker(self):
        def is_open() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.ports[0])) == 0

        with background([*self.command, "port-forward", "service/rabbitmq", f"{self.ports[0]}:5671"], self.environment):
            wait_until("the port of RabbitMQ", is_open)
            yield

    def ready(self, service: str) -> list[str]:
        component = "worker-builtin" if service == "worker" else service
        pods = json.loads(self.run("get", "pods", f"--selector=app.kubernetes.io/component={component}", "--output=json"))["items"]
        return [
            pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]
            and any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", []))]

    def inside(self, service: str, *command: str, input: str | None = None) -> str:
        pods = self.ready(service)
        if not pods:
            raise Failure(f"no pod of {service} is ready")
        return self.run("exec", "--stdin", pods[0], "--", *command, input=input or "")

    def logs(self) -> str:
        if not self.owns_namespace:
            raise Failure("the test has started none")
        pods = self.run("get", "pods", "--field-selector=status.phase!=Pending", "--output=name").split()
        every = ["--all-containers", "--ignore-errors"]
        return self.run("get", "pods,events") + "".join(self.run("logs", "--prefix", "--timestamps", *every, pod) for pod in pods)

    def down(self) -> None:
        if self.owns_namespace:
            self.run("delete", "namespace", "gaia")
