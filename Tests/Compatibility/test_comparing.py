"""The comparison of names notices each kind of break, and lets additions pass. Each test edits a copy."""

import functools
import json
import shutil

import pytest
from rig import ROOT

import interfaces
import swift_names
from comparing import FILES, compare
from releases import RELEASED

GONE = object()
JOB = ["components", "schemas", "Job"]
BODY = "POST /v1/jobs application/json body{Job}"
STAT = ["file.stat.v1", "$defs", "output"]
OPTION = {"kind": "option", "names": ["--why"], "is_optional": True, "is_repeating": False, "values": []}
KEYWORD = {"name": "why", "kind": "keyword_only", "is_optional": True}
ARGUMENT = {"name": "why", "type": "text", "is_optional": True}
NEEDED = {"is_optional": False}
RESULT = ["gaia_fleet.Handle.result", "parameters"]
CANCEL = ["functions", '"gaia.cancel"', "parameters"]
SLEEP = "func sleep(_ name: String, for duration: Duration, formerly: String? = nil, isInserted: Bool = false) async throws"
REQUIREMENT = {"name": "JobMiddleware.stop", "product": "GAIAFleetJobs", "is_requirement": True, "text": "func stop()"}

# A file, a path in it, the new value, and a part of the complaint.
BREAKS = [
    ("openapi.json", ["paths", "/v1/jobs", "post"], GONE, "POST /v1/jobs is gone"),
    ("openapi.json", ["paths", "/v1/jobs", "post", "parameters", '"wait"'], GONE, "query parameter wait is gone"),
    ("openapi.json", ["paths", "/v1/jobs", "post", "parameters", '"wait"', "required"], True, "needs the query parameter wait"),
    ("openapi.json", ["paths", "/v1/jobs", "post", "responses", "202"], GONE, "POST /v1/jobs 202 is gone"),
    ("openapi.json", [*JOB, "properties", "subject"], GONE, f"{BODY}.subject is gone"),
    ("openapi.json", [*JOB, "required", "+"], "subject", f"{BODY} now needs the member subject"),
    ("openapi.json", [*JOB, "properties", "key"], {"type": "integer"}, f"{BODY}.key has lost the type string"),
    ("openapi.json", ["components", "schemas", "Key", "maxLength"], 9, f"{BODY}.key has a stricter maxLength"),
    ("openapi.json", ["components", "schemas", "ClaimedJob", "properties", "token"], GONE, "answer.jobs[].token is gone"),
    ("openapi.json", ["components", "schemas", "State", "enum", "queued"], GONE, 'has lost the value "queued"'),
    ("asyncapi.json", ["channels", "jobs", "bindings", "amqp", "exchange", "name"], "jobs", "the exchange's name gaia.jobs"),
    ("asyncapi.json", ["channels", "events", "parameters", "event", "enum", "job.snoozed"], GONE, "the event job.snoozed"),
    ("asyncapi.json", ["components", "schemas", "JobHeaders", "properties", "x-gaia-run"], GONE, "headers.x-gaia-run is gone"),
    ("asyncapi.json", ["x-queues", "gaia.dead"], GONE, "queue gaia.dead is gone"),
    ("job-types.json", ["file.stat.v1"], GONE, "file.stat.v1 payload is gone"),
    ("job-types.json", ["file.stat.v1", "required", "+"], "why", "file.stat.v1 payload now needs the member why"),
    ("job-types.json", [*STAT, "required", "exists"], GONE, "file.stat.v1 output has lost the guarantee of the member exists"),
    ("job-types.json", [*STAT, "properties", "bytes", "type"], "string", "output.bytes now can be of the type string"),
    ("error-codes.json", ["problem", "key_conflict"], GONE, "problem code key_conflict is gone"),
    ("error-codes.json", ["built-in job", "file.not-found"], GONE, "file.not-found is gone"),
    ("settings.json", ["amqp.url"], GONE, "setting amqp.url is gone"),
    ("settings.json", ["amqp.url"], "GAIA_BROKER", "setting amqp.url has lost the variable GAIA_AMQP_URL"),
    ("chart.json", ["properties", "bucket", "properties", "region"], GONE, "values.bucket.region is gone"),
    ("commands.json", ["gaia job cancel"], GONE, "gaia job cancel is gone"),
    ("commands.json", ["gaia job cancel", "--reason"], GONE, "gaia job cancel --reason is gone"),
    ("commands.json", ["gaia job cancel", "+"], OPTION | NEEDED, "gaia job cancel now needs --why"),
    ("outputs.json", ["lock list", "[].holder"], GONE, "gaia lock list --json [].holder is gone"),
    ("outputs.json", ["lock list", "[].token"], ["string"], "[].token now can be of the type string"),
    ("metrics.json", ["gaia_jobs_total"], GONE, "gaia_jobs_total is gone"),
    ("metrics.json", ["gaia_jobs_total", "labels", "outcome"], GONE, "gaia_jobs_total has lost the label outcome"),
    ("sql.json", ["functions", "gaia.lock_poll"], GONE, "function gaia.lock_poll is gone"),
    ("sql.json", [*CANCEL, "the_reason", "name"], "reason", "gaia.cancel has lost argument 3, the_reason text"),
    ("sql.json", [*CANCEL, "+"], ARGUMENT | NEEDED, "gaia.cancel now needs the argument why"),
    ("sql.json", ["columns", "gaia.browser_sign_in.origins"], GONE, "column gaia.browser_sign_in.origins is gone"),
    ("python.json", ["gaia_fleet.PlainJob.step"], GONE, "gaia_fleet.PlainJob.step is gone"),
    ("python.json", [*RESULT, "timeout", "name"], "limit", "Handle.result has lost the keyword timeout"),
    ("python.json", [*RESULT, "timeout", "kind"], "keyword_only", "Handle.result has lost argument 1, timeout"),
    ("python.json", [*RESULT, "+"], KEYWORD | NEEDED, "Handle.result now needs why"),
    ("python.json", ["gaia_fleet.Handle.result", "is_async"], True, "Handle.result has lost its plain call"),
    ("swift.json", ['"JobContext.key"'], GONE, "JobContext.key is gone"),
    ("swift.json", ['"JobContext.key"', "product"], "GAIAFleet", "JobContext.key has changed"),
    ("swift.json", ['"JobOptions.delay"', "text"], "let delay: Duration?", "JobOptions.delay has changed"),
    ("swift.json", [SLEEP, "text"], SLEEP.replace("for duration", "during duration"), "JobContext.sleep has changed"),
    ("swift.json", [SLEEP, "text"], SLEEP.replace(" = nil", ""), "JobContext.sleep has changed"),
    ("swift.json", [SLEEP, "text"], SLEEP.replace(")", ", why: String)"), "JobContext.sleep has changed"),
    ("swift.json", ['"JobState"', "text"], "enum JobState: Sendable", "JobState has changed"),
    ("swift.json", ["+"], REQUIREMENT, "JobMiddleware.stop is a new requirement"),
    ("swift-package.json", ["trait Monitoring"], GONE, "trait Monitoring is gone"),
]
ADDITIONS = [
    ("openapi.json", [*JOB, "properties", "why"], {"type": "string"}),
    ("openapi.json", [*JOB, "required", "payload"], GONE),
    ("openapi.json", ["components", "schemas", "Key", "maxLength"], 100_000),
    ("asyncapi.json", ["channels", "events", "parameters", "event", "enum", "+"], "job.new"),
    ("job-types.json", [*STAT, "required", "+"], "bytes"),
    ("commands.json", ["gaia job cancel", "+"], OPTION),
    ("outputs.json", ["lock list", "[].why"], ["string"]),
    ("metrics.json", ["gaia_jobs_total", "labels", "+"], "why"),
    ("sql.json", [*CANCEL, "+"], ARGUMENT),
    ("python.json", [*RESULT, "+"], KEYWORD),
    ("swift.json", [SLEEP, "text"], SLEEP.replace("formerly", 'why: String = "a, b", formerly').replace(" duration", " pause")),
    ("swift.json", ['"JobContext.key"', "text"], "var key: String { get }"),
]


@functools.cache
def released(file):
    document = json.loads((RELEASED / "0.1.0/names" / file).read_text())
    if file == "openapi.json":
        # To compare all routes would take seconds for each case.
        document["paths"] = {path: one for path, one in document["paths"].items() if path.endswith(("/v1/jobs", "/claim"))}
    return document


def edited(document, path, value):
    """Replaces the value at a path. In a list, a step is a part of the item's text, or `+` for a new item."""
    parent = document = json.loads(json.dumps(document))
    for number, step in enumerate(path, 1):
        if isinstance(parent, list):
            if step == "+":
                parent.append(None)
            step = -1 if step == "+" else next(index for index, item in enumerate(parent) if step in json.dumps(item))
        if number < len(path):
            parent = parent[step]
    if value is GONE:
        del parent[step]
    else:
        parent[step] = value
    return document


@pytest.mark.parametrize(("file", "path", "value", "complaint"), BREAKS, ids=[one[3] for one in BREAKS])
def test_a_break_is_named(file, path, value, complaint):
    found = compare(file, released(file), edited(released(file), path, value))
    assert [one for one in found if complaint in one], found


@pytest.mark.parametrize(("file", "path", "value"), ADDITIONS)
def test_an_addition_passes(file, path, value):
    assert compare(file, released(file), edited(released(file), path, value)) == []


def test_each_file_of_a_release_is_compared_and_has_a_case(release):
    assert {file.name for file in (release / "names").glob("*.json")} == set(FILES) == {one[0] for one in BREAKS}


def replace(folder, pattern, old, new):
    files = [file for file in folder.rglob(pattern) if old in file.read_text()]
    assert files
    for file in files:
        file.write_text(file.read_text().replace(old, new))


def test_a_method_that_is_renamed_in_a_copy_of_the_python_package_is_named(tmp_path):
    shutil.copytree(ROOT / "clients/python/src", tmp_path / "clients/python/src")
    replace(tmp_path, "*.py", "def remove_schedule(", "def delete_schedule(")
    found = compare("python.json", released("python.json"), interfaces.python(tmp_path))
    assert found == ["gaia_fleet.Fleet.remove_schedule is gone"]


def test_a_declaration_that_is_renamed_in_a_copy_of_the_swift_reference_is_named():
    page = (ROOT / "docs/reference/swift-api.md").read_text().replace("func removeSchedule(", "func deleteSchedule(")
    (found,) = compare("swift.json", released("swift.json"), swift_names.declarations(page))
    assert found.startswith("FleetClient.removeSchedule is gone")


@pytest.mark.long
def test_a_metric_that_is_renamed_in_a_copy_of_the_sources_is_named(tmp_path):
    for folder in "Sources", "docs/tools":
        shutil.copytree(ROOT / folder, tmp_path / folder)
    replace(tmp_path, "*.swift", '"gaia_jobs_total"', '"gaia_tasks_total"')
    assert compare("metrics.json", released("metrics.json"), interfaces.scan(tmp_path)["metrics"]) == ["gaia_jobs_total is gone"]


def test_a_function_that_is_renamed_in_a_database_is_named(servers):
    with servers.connection.transaction(force_rollback=True):
        servers.connection.execute("alter function gaia.lock_poll rename to lock_look")
        assert compare("sql.json", released("sql.json"), interfaces.sql(servers)) == ["function gaia.lock_poll is gone"]
