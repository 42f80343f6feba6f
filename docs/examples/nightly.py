"""Each night: fetch pages, count their words, write a report and call a webhook. See docs/how-to/runs.md to run it."""

import json
import sys
from pathlib import Path

from gaia_fleet import Fleet, PlainJob, on_failure

fleet = Fleet()
request = fleet.type("api.request.v1")


@fleet.job("nightly.transform.v1")
def transform(page: dict[str, str], job: PlainJob) -> dict[str, object]:
    response = job.call("fetch", request, {"url": page["url"]})
    return {**page, "words": len(response["body"].split())}


@fleet.job("nightly.report.v1")
def report(settings: dict[str, str], job: PlainJob) -> None:
    parts = list(job.upstream())
    summary = {"pages": [part.output for part in parts if part.output], "failed": [part.id for part in parts if not part.output]}
    job.step("write", Path("report.json").write_text, json.dumps(summary))
    job.call("notify", request, {"url": settings["webhook"], "method": "POST", "json": summary})


@fleet.job("nightly.plan.v1")
def plan(settings: dict[str, str], job: PlainJob) -> None:
    pages = job.step("read", lambda: json.loads(Path(settings["pages"]).read_text()))
    parts = job.enqueue([transform.new(page, key=f"{job.key}/{n}", subject=page["customer"]) for n, page in enumerate(pages)])
    job.enqueue([report.new(settings, key=f"{job.key}/report")], after=parts)
    job.enqueue([report.new(settings, key=f"{job.key}/partial")], after=[on_failure(part) for part in parts])


if __name__ == "__main__":
    plan.schedule({"pages": sys.argv[1], "webhook": sys.argv[2]}, name="nightly", every="30 2 * * *")
