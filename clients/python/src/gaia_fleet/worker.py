"""Claims jobs, runs them, and reports their outcomes, by the rules of docs/reference/pull-workers.md.

    claim ──▶ a thread or a task for each job ──▶ outbox ──▶ claim, which completes the last jobs and gets the next in one request
                                                     └─────▶ report, for outcomes that no claim has taken

Two more threads renew the lease and send progress. The main thread checks all time limits, and sends no request meanwhile.
A job keeps its slot until its handler has ended and its outcome is written. So the slots bound every queue here.
"""

import asyncio
import math
import os
import signal
import socket
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import thread
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from typing import Any

from . import runner, traces
from .attempt import Attempt, Outcome, failed
from .connection import log, to_json
from .errors import FleetError
from .fleet import Fleet
from .supervisor import GRACE_SECONDS, Lease

CLAIM_WAIT_SECONDS = 2  # A worker that drains must wait for its last claim.
LAST_CLAIM_SECONDS = 4  # After a signal, how long a worker without jobs waits for that answer.
BATCH_SECONDS = 0.01  # How long an outcome waits for others to share its request.
BATCH_BYTES = 1_000_000
PROGRESS_SECONDS = 1
RENEW_SECONDS = 2  # More often than the lease needs, because a renewal also tells which jobs are cancelled.

ClaimID = tuple[str, int]


@dataclass(eq=False)
class Slot:
    attempt: Attempt
    is_running: bool = True
    is_not_stopping: bool = False  # Its handler was asked to stop GRACE_SECONDS ago.
    sent_progress: object = None
    task: asyncio.Task[None] | None = None  # The loop does not keep its tasks alive.


@dataclass(eq=False)
class Report:
    """An outcome in the outbox."""

    slot: Slot
    verb: str
    entry: dict[str, Any]
    size_bytes: int
    created_at: float


class Worker:
    def __init__(self, fleet: Fleet, lease: Lease, *, name: str, slots: int, drain_seconds: float, release: str | None) -> None:
        self.fleet, self.lease, self.slots, self.drain_seconds = fleet, lease, slots, drain_seconds
        types = [definition.description for definition in fleet.definitions.values()]
        self.profile = {"name": name, "host": socket.gethostname(), "slots": slots, "types": types, "release": release}
        self.profile["instance"] = uuid.uuid4().hex
        self.draining = threading.Event()
        self.is_signalled = False
        self.supervisor = os.getppid()
        self.calls: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self.threads = 0
        self.loop = asyncio.new_event_loop()

    def run(self) -> None:
        """Works until it has drained. After a lost lease, it registers again."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: setattr(self, "is_signalled", True))  # A signal handler must take no lock.
        os.register_at_fork(after_in_child=_reset_forked_process)
        threading.Thread(target=_or_exit, args=[self.run_loop], daemon=True).start()
        connection, lease, previous = self.fleet.connection, self.lease, None
        lease.url, lease.token = connection.url.encode(), connection.token.encode()
        sent_at = 0.0

        def tries_again() -> bool:
            nonlocal sent_at
            sent_at = time.monotonic()
            return not self.is_signalled

        self.fleet.set_schedules()
        while tries_again() and not self.draining.is_set():
            try:
                me = connection.request("POST", "/v1/workers", self.profile | {"previous": previous}, retry_while=tries_again)
            except FleetError:
                if self.is_signalled:
                    return
                raise
            lease.seconds, lease.heartbeat_seconds = me["lease_ms"] / 1000, me["heartbeat_ms"] / 1000
            lease.renewed_at, lease.epoch, lease.worker = sent_at, me["epoch"], me["worker"]
            log.info("%s is worker %d, and runs %s", self.profile["name"], me["worker"], ", ".join(self.fleet.definitions))
            Epoch(self, me["worker"], me["epoch"]).run()
            previous, lease.worker = me["worker"], 0

    def call_in_thread(self, call: Callable[[], None]) -> None:
        """Keeps a thread for each handler that runs. A ThreadPoolExecutor would cost more than all else in a short job."""
        if self.threads < self.lease.handlers:
            self.threads += 1
            threading.Thread(target=_or_exit, args=[self.run_calls], daemon=True).start()
        self.calls.put(call)

    def run_calls(self) -> None:
        while True:
            self.calls.get()()

    def run_loop(self) -> None:
        """A handler can stop the loop that all share, for example with `sys.exit` in a task. That task keeps its error."""
        while True:
            with suppress(SystemExit, KeyboardInterrupt):
                self.loop.run_forever()


class Epoch:
    """One life of a worker, from its registration until it leaves or loses its lease."""

    def __init__(self, worker: Worker, worker_id: int, number: int) -> None:
        self.worker, self.lease, self.worker_id, self.number = worker, worker.lease, worker_id, number
        self.ended = threading.Event()
        self.error: FleetError | None = None
        lock = threading.RLock()  # It guards the members below, and those of the slots.
        self.changed, self.has_reports = threading.Condition(lock), threading.Condition(lock)
        self.slots: dict[ClaimID, Slot] = {}
        self.outbox: list[Report] = []
        self.claims_sent = self.claims_answered = 0

    def run(self) -> None:
        for duty in (self.claim, self.report, self.renew, self.send_progress):
            threading.Thread(target=_or_exit, args=[self.until_ended, duty], daemon=True).start()
        drain_end = math.inf  # Only a signal limits the time. If an operator drains the worker, it finishes its jobs (rule 8).
        claim_end = time.monotonic() + LAST_CLAIM_SECONDS
        while not self.ended.wait(self.lease.sweep_seconds):
            if self.worker.is_signalled and drain_end == math.inf:
                self.worker.draining.set()
                drain_end = time.monotonic() + self.worker.drain_seconds
                log.info("draining: waiting for %d jobs, at most %g s", self.lease.handlers, self.worker.drain_seconds)
            with self.changed:
                self.sweep(must_stop=not self.lease.is_safe() or time.monotonic() >= drain_end)
                if self.slots or drain_end == math.inf:
                    claim_end = time.monotonic() + LAST_CLAIM_SECONDS
                is_waiting = self.claims_sent != self.claims_answered and time.monotonic() < claim_end
                is_drained = self.worker.draining.is_set() and not self.slots and not is_waiting
            if is_drained:
                self.ended.set()
                return self.lease.leave()
        self.stop_handlers()
        if self.error and self.error.code not in ("stale_epoch", "unknown_worker"):
            raise self.error

    def sweep(self, must_stop: bool) -> None:
        if os.getppid() != self.worker.supervisor or (self.lease.handlers and self.lease.age() > self.lease.seconds):
            _exit("the supervisor has stopped working")
        for slot in list(self.slots.values()):
            attempt = slot.attempt
            if slot.is_running:
                attempt.check_time()
                if must_stop:
                    attempt.stop("handed-back")
                if attempt.stopped.done() and time.monotonic() - attempt.stopped_at > GRACE_SECONDS and not slot.is_not_stopping:
                    slot.is_not_stopping = True
                    log.warning("the handler of %s does not stop, and keeps its job; call job.check() in it", attempt.claim["id"])

    def stop_handlers(self) -> None:
        log.warning("the lease is lost, so %d jobs must stop: %s", self.lease.handlers, self.error)
        with self.changed:
            for slot in self.slots.values():
                slot.attempt.stop("lost")
            if not self.changed.wait_for(lambda: not self.lease.handlers, self.lease.seconds / 5):
                _exit("a handler still runs after the lease was lost")

    def until_ended(self, duty: Callable[[], None]) -> None:
        try:
            duty()
        except FleetError as error:
            with self.changed:
                self.error = self.error or error
                self.ended.set()

    def post(self, verb: str, body: dict[str, Any], **options: Any) -> Any:
        """Repeats the request for as long as the epoch lasts (rule 3)."""
        options.setdefault("retry_while", lambda: not self.ended.is_set())
        path = f"/v1/workers/{self.worker_id}/{verb}"
        return self.worker.fleet.connection.request("POST", path, {"epoch": self.number, **body}, **options)

    def post_for(self, attempt: Attempt, verb: str, body: dict[str, Any], wait: int) -> Any:
        return self.post(verb, body, wait=wait, traceparent=traces.traceparent(), retry_while=lambda: not attempt.has_ended)

    # Claiming and running

    def claim(self) -> None:
        """Sends one claim at a time (rule 4)."""
        while not self.ended.is_set():
            with self.changed:
                if not self.changed.wait_for(self.can_claim, self.lease.sweep_seconds):
                    continue
                self.changed.wait_for(lambda: not self.lease.handlers, BATCH_SECONDS / 2)
                if not self.can_claim():
                    continue
                batch = self.take("complete")
                claim = {"request": uuid.uuid4().hex, "max": self.worker.slots - len(self.slots) + len(batch)}
                self.claims_sent += 1
            answer = self.send_claim(batch, claim)
            if answer["status"] == "draining":
                self.worker.draining.set()
            with self.changed:
                self.start(answer["jobs"])
                self.claims_answered += 1

    def can_claim(self) -> bool:
        has_room = len(self.slots) < self.worker.slots or any(report.verb == "complete" for report in self.outbox)
        return has_room and self.lease.is_safe() and not self.worker.draining.is_set() and not self.ended.is_set()

    def send_claim(self, batch: list[Report], claim: dict[str, Any]) -> Any:
        try:
            if not batch:
                return self.post("claim", claim, wait=CLAIM_WAIT_SECONDS)
            answer = self.post("complete", {"jobs": [report.entry for report in batch], "claim": claim})
        except FleetError as error:
            # A claim is superseded if a request that had timed out reaches the server late.
            if error.code != "superseded" and not (batch and error.status in (400, 413, 422)):
                raise
            if batch:
                self.write(batch)
            return {"status": "ready", "jobs": []}
        self.settle(batch, answer["jobs"])
        return answer["claim"]

    def start(self, jobs: list[dict[str, Any]]) -> None:
        if self.ended.is_set():
            return
        worker, for_loop = self.worker, []
        can_run = not worker.draining.is_set() and self.lease.is_safe()
        for job in jobs:
            attempt = Attempt(job, worker.fleet.definitions[job["type"]], self.post_for, worker.draining)
            attempt.grace_seconds = min(attempt.grace_seconds, self.lease.seconds / 20)  # See Lease.is_safe.
            slot = self.slots[job["id"], job["token"]] = Slot(attempt, is_running=can_run, sent_progress=attempt.progress)
            if not can_run:
                self.add_outcome(slot, Outcome("release", {}))
                continue
            self.lease.handlers += 1
            if attempt.definition.is_async:
                for_loop.append(slot)
            else:
                worker.call_in_thread(partial(self.run_plain, slot))
        if for_loop:
            worker.loop.call_soon_threadsafe(_or_exit, self.start_tasks, for_loop)

    def run_plain(self, slot: Slot) -> None:
        self.finish(slot, runner.run_plain(slot.attempt, self.worker.fleet.hooks))

    def start_tasks(self, slots: list[Slot]) -> None:
        for slot in slots:
            slot.task = self.worker.loop.create_task(self.run_async(slot))
            slot.task.add_done_callback(partial(_or_exit, self.check_task, slot))

    async def run_async(self, slot: Slot) -> None:
        self.finish(slot, await runner.run(slot.attempt, self.worker.fleet.hooks))

    def check_task(self, slot: Slot, task: asyncio.Task[None]) -> None:
        slot.task = None
        if not task.cancelled():
            task.result()
        elif slot.is_running:  # Another handler has cancelled the task before its first line.
            self.finish(slot, Outcome("release", {}))

    def finish(self, slot: Slot, outcome: Outcome) -> None:
        with self.changed:
            slot.is_running = False
            self.lease.handlers -= 1
            self.add_outcome(slot, outcome)
            # To wake a thread costs more than a short job. So the first and the last outcome of a batch do it.
            if len(self.outbox) <= 1 or not self.lease.handlers:
                self.changed.notify_all()

    # Outcomes

    def add_outcome(self, slot: Slot, outcome: Outcome) -> None:
        entry = slot.attempt.identity | outcome.members | slot.attempt.unsent_lines()
        self.outbox.append(Report(slot, outcome.verb, entry, len(to_json(entry)), time.monotonic()))
        if outcome.verb != "complete" or self.claims_sent != self.claims_answered:  # Otherwise the next claim takes it.
            self.has_reports.notify()

    def take(self, verb: str) -> list[Report]:
        batch: list[Report] = []
        others, size_bytes = [], 0
        for report in self.outbox:
            if report.verb == verb and (not batch or size_bytes + report.size_bytes <= BATCH_BYTES):
                batch.append(report)
                size_bytes += report.size_bytes
            else:
                others.append(report)
        self.outbox = others
        return batch

    def report(self) -> None:
        while not self.ended.is_set():
            with self.changed:
                if not self.has_reports.wait_for(lambda: self.outbox, self.lease.sweep_seconds):
                    continue
                pause = self.outbox[0].created_at + BATCH_SECONDS - time.monotonic()
                batch = [] if pause > 0 else self.take(self.outbox[0].verb)
            if batch:
                self.write(batch)
            else:
                self.ended.wait(pause)

    def write(self, batch: list[Report]) -> None:
        try:
            receipts = self.post(batch[0].verb, {"jobs": [report.entry for report in batch]})["jobs"]
        except FleetError as error:
            if error.code == "stale_token":
                receipts = [{"id": report.entry["id"], "state": "stale"} for report in batch]
            elif error.status in (400, 403, 413, 422):
                return self.write_refused(batch, error)
            else:
                raise
        self.settle(batch, receipts)

    def write_refused(self, batch: list[Report], error: FleetError) -> None:
        """One bad outcome must cost neither the others nor the worker. Its job fails with the server's reason."""
        if len(batch) > 1:
            for report in batch:
                self.write([report])
            return
        report, attempt = batch[0], batch[0].slot.attempt
        log.warning("the outcome of %s was refused: %s", report.entry["id"], error)
        code = "output.too-large" if error.status == 413 else "outcome.invalid"
        if "log" in report.entry:
            del report.entry["log"], report.entry["log_offset"]
        elif report.entry.get("code") != code:
            outcome = failed("permanent" if attempt.definition.repeatable else "unsafe", code, error.detail)
            report.verb, report.entry = outcome.verb, attempt.identity | outcome.members
        else:
            raise error
        self.write(batch)

    def settle(self, batch: list[Report], receipts: list[dict[str, Any]]) -> None:
        for receipt in receipts:
            if receipt["state"] == "stale":
                log.warning("this worker no longer owns %s, so its outcome does not count", receipt["id"])
            elif receipt.get("log_failed"):
                log.warning("the last log lines of %s were not stored", receipt["id"])
        with self.changed:
            for report in batch:
                del self.slots[report.entry["id"], report.entry["token"]]
            self.changed.notify_all()

    # The lease and the claims

    def renew(self) -> None:
        """Renews the lease (rule 1), and compares the jobs that run here with those that the worker owns (rules 6 to 8)."""
        strays: dict[ClaimID, int] = {}  # For each, how many claims had been sent when it was first listed.
        heartbeat = self.lease.heartbeat_seconds
        interval = min(heartbeat, RENEW_SECONDS)
        due_at = self.lease.renewed_at + interval
        while not self.ended.wait(due_at - time.monotonic()):
            with self.changed:
                before, answered, sent_at = dict(self.slots), self.claims_answered, time.monotonic()
            stuck = [job for (job, _), slot in before.items() if slot.is_running and slot.is_not_stopping]
            try:
                answer = self.post(
                    "renew", {"not_stopping": stuck} if stuck else {}, timeout=heartbeat, retry_while=lambda: False
                )
            except FleetError as error:
                if 0 < error.status < 500 and error.status not in (408, 429):
                    raise
                log.warning("cannot renew the lease: %s", error)
                due_at = time.monotonic() + min(1, heartbeat / 4)
                continue
            self.lease.renewed_at, due_at = max(self.lease.renewed_at, sent_at), sent_at + interval
            if answer["status"] == "draining":
                self.worker.draining.set()
            owned = {(job["id"], job["token"]): job for job in answer["jobs"]}
            for claim, slot in before.items():
                if claim not in owned or owned[claim].get("cancel") is not None:
                    slot.attempt.stop("cancelled" if claim in owned else "lost")
            with self.changed:
                unknown = [claim for claim in owned if claim not in before and claim not in self.slots]
                certain = [claim for claim in unknown if strays.get(claim, answered + 1) <= answered]
                strays = {claim: strays.get(claim, self.claims_sent) for claim in unknown}
            if certain:
                self.try_post("release", [{"id": job, "token": token} for job, token in certain])

    def send_progress(self) -> None:
        """Sends progress and log lines. It also extends the claims of silent handlers (rule 5), until they end."""
        while not self.ended.wait(min(PROGRESS_SECONDS, self.lease.heartbeat_seconds)):
            with self.changed:
                slots = [slot for slot in self.slots.values() if slot.is_running]
            due: dict[str, tuple[Slot, object, dict[str, Any]]] = {}
            size_bytes, now = 0, time.monotonic()
            for slot in sorted(slots, key=lambda slot: slot.attempt.reported_at):
                attempt, progress = slot.attempt, slot.attempt.progress
                entry = attempt.identity | progress | attempt.unsent_lines()
                # After a deadline, the fleet ends a claim that is silent for a few seconds.
                is_old = attempt.stopped.done() or now - attempt.reported_at > attempt.claim["claim_limit_ms"] / 4000
                if size_bytes < BATCH_BYTES and (is_old or "log" in entry or progress is not slot.sent_progress):
                    due[entry["id"]] = slot, progress, entry
                    size_bytes += len(to_json(entry))
            for receipt in self.try_post("progress", [entry for _, _, entry in due.values()]) if due else []:
                slot, slot.sent_progress, entry = due[receipt["id"]]
                slot.attempt.reported_at = now
                if receipt["state"] == "stale" or receipt.get("cancel") is not None:
                    slot.attempt.stop("lost" if receipt["state"] == "stale" else "cancelled")
                elif "log" in entry and not receipt.get("log_failed"):
                    slot.attempt.forget_lines(entry["log_offset"] + len(entry["log"]))

    def try_post(self, verb: str, jobs: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """For requests that the next round sends again. The next renewal notices a lost lease."""
        try:
            return list(self.post(verb, {"jobs": jobs}, timeout=self.lease.heartbeat_seconds, retry_while=lambda: False)["jobs"])
        except FleetError as error:
            if error.code == "stale_token":
                return [{"id": job["id"], "state": "stale"} for job in jobs]
            log.warning("cannot send %s for %d jobs: %s", verb, len(jobs), error)
            return []


def _reset_forked_process() -> None:
    """A process that a handler forks, for example with `multiprocessing`, is not a worker."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Older Pythons would join the pool thread that has forked, which is the process itself, and exit with 1.
    getattr(thread, "_threads_queues", {}).clear()


def _or_exit(function: Callable[..., None], *arguments: Any) -> None:
    """Without one of its threads, a worker would keep its lease and never finish its jobs."""
    try:
        function(*arguments)
    except BaseException:
        log.exception("a thread of the worker has failed")
        _exit("it cannot go on without that thread")


def _exit(reason: str) -> None:
    log.error("the worker exits at once: %s", reason)
    os._exit(os.EX_SOFTWARE)
