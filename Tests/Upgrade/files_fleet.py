"""A fleet whose workers have a directory and a bucket, for writing the samples of files and for opening them."""

import itertools
import secrets
from typing import Any

from gaia_fleet import Fleet, Handle
from rig import Process, Processes, Servers, ended, until
from wire import Client

from files_roots import Bucket, Root

Document = dict[str, Any]
PATIENT = {"timeout_ms": 240_000}


class FileFleet:
    def __init__(self, servers: Servers, processes: Processes, roots: dict[str, Root]) -> None:
        self.servers, self.processes, self.roots = servers, processes, roots
        token = servers.gaia("token", "add", secrets.token_hex(4), "--grant=*").strip()
        self.http, self.fleet = Client(servers.url, token), Fleet(servers.url, token)

    def start_worker(self, subsystems: str = "gaia,file,api,network,browser", program: str = "", **settings: str) -> Process:
        own = {f"GAIA_{name}_ALLOW": "127.0.0.1" for name in ("API", "NETWORK", "BROWSER")}
        own["GAIA_FILE_ROOTS"] = ",".join(f"{name}={root.location}" for name, root in self.roots.items())
        own["GAIA_WORKER_SUBSYSTEMS"] = subsystems
        if not program:
            own["GAIA_BROWSER_SIGN_IN_KEY"] = "the key of the sign-ins in all samples"
        for root in self.roots.values():
            own |= root.settings if isinstance(root, Bucket) else {}
        worker = self.processes.start([program or self.servers.program, "worker"], self.servers.environment | own | settings)
        until(lambda: " serves " in self.processes.log(worker) or worker.poll() is not None)
        assert worker.poll() is None, self.processes.log(worker)
        return worker

    def send(self, job_type: str, payload: Document, key: str = "", **options: Any) -> Handle[Any]:
        return self.fleet.type(job_type).using(key=key or secrets.token_hex(8), **options).send(**payload)

    def record(self, job: str) -> Document:
        """The record of SUBSYSTEM/KEY, which is empty while the job is only in the broker."""
        answer = self.http.send("GET", f"/v1/jobs/{job}")
        return dict(answer.json) if answer.status == 200 else {}

    def output(self, job_type: str, payload: Document, key: str = "") -> Document:
        job = self.send(job_type, payload, key, attempts=1)
        assert ended(job)[0] == "succeeded", job.record()
        return dict((job.record() or {})["output"])

    def pages(self, job_type: str, payload: Document, count: int = 3) -> list[Document]:
        """The next pages from the payload's cursor on, without their own cursors."""
        pages = [self.output(job_type, payload)]
        while (cursor := pages[-1].pop("next_cursor", None)) and len(pages) < count:
            pages.append(self.output(job_type, payload | {"cursor": cursor}))
        return pages


def publish_events(http: Client) -> None:
    for number in range(3):
        http.ok("POST", "/v1/events?topic=sample", {"number": number})


def events_after(http: Client, offset: int, count: int) -> list[tuple[int, Any]]:
    with http.events(f"sample&after={offset}") as events:
        return [(event["offset"], event["data"]) for event in itertools.islice(events, count)]
