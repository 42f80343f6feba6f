"""Each night: fetch pages, count their words, write a report and call a webhook. See docs/how-to/runs.md to run it."""

import json
import sys
from pathlib import Path

from gaia_fleet import Fleet, PlainJob, on_failure

fleet = Fleet(subsystem="nightly")
request = fleet.type("api.request.v1")


@fleet.job
def transform(job: PlainJob, url: str, customer: str) -> dict[str, object]:
    response = job.call("fetch", request.new(url=url))
    return {"url": url, "customer": customer, "words": len(response["body"].split())}


@fleet.job
def report(job: PlainJob, webhook: str) -> None:
    parts = list(job.upstream())
    summary = {"pages": [part.output for part in parts if part.output], "failed": [part.id for part in parts if not part.output]}
    job.step("write", Path("report.json").write_text, json.dumps(summary))
    # The receiver drops repeats by their Idempotency-Key. Without `idempotent`, an interrupted POST waits for an operator.
    job.call("notify", request.new(url=webhook, method="POST", json=summary, idempotent=True))


@fleet.job
def plan(job: PlainJob, file: str, webhook: str) -> None:
    pages = enumerate(job.step("read", lambda: json.loads(Path(file).read_text())))
    parts = job.enqueue([transform.using(key=f"{job.key}/{n}", subject=page["customer"]).new(**page) for n, page in pages])
    job.enqueue([report.using(key=f"{job.key}/report").new(webhook)], after=parts)
    job.enqueue([report.using(key=f"{job.key}/partial").new(webhook)], after=[on_failure(part) for part in parts])


if __name__ == "__main__":
    fleet.schedule(plan.new(sys.argv[1], sys.argv[2]), name="nightly", every="30 2 * * *")
