"""Senders and handlers, with a fleet in which nothing breaks."""

import asyncio
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from opentelemetry.sdk.trace import TracerProvider
from rig import PATIENCE, ROOT, Rig, ended, free_port, record, until

from gaia_fleet import Fleet, FleetError, JobError, __version__


def test_an_order_is_charged_once_waits_for_its_signal_and_calls_a_child(rig: Rig) -> None:
    rig.worker()
    job = rig.send("order", {"id": 17}, key="orders/17 ü?", subject="acme")
    until(lambda: record(job).get("wait") == "awaiting-signal")
    with pytest.raises(TimeoutError):
        job.result(timeout=0)
    job.signal("approved")
    assert job.result(PATIENCE) == {"text": "order 17 for acme: 1700 cents"}
    assert rig.send("order", {"id": 17}, key="orders/17 ü?", subject="acme").result(PATIENCE) == job.result()
    assert (rig.events(), record(job)["attempt"], record(job)["max_attempts"]) == (["charge"], 1, 5)


@pytest.mark.long
def test_async_code_sends_jobs_while_many_of_its_tasks_wait_for_results(rig: Rig) -> None:
    async def main() -> None:
        plain, echo = (rig.fleet.type(f"{rig.subsystem}.{name}.v1") for name in ("plain", "echo"))
        slow = await plain.using(key="slow").send_async(how="checks")
        # These are more than the threads of `asyncio.to_thread`.
        cancelled, *waits = (asyncio.create_task(slow.result_async(PATIENCE)) for _ in range(40))
        assert await (await echo.using(key="k", priority=1).send_async(n=1)).result_async() == {"n": 1}
        with pytest.raises(FleetError, match="key_conflict"):
            await echo.using(key="k").send_async(n=2)
        with pytest.raises(TimeoutError, match="it goes on"):
            await slow.result_async(timeout=0)
        assert cancelled.cancel() and not any(wait.done() for wait in waits)
        rig.open()
        assert await asyncio.gather(*waits) == [slow.result(PATIENCE)] * 39

    rig.worker("--threads", "2")
    asyncio.run(main())


def test_a_task_that_gather_leaves_behind_stops_before_its_lock_is_free(rig: Rig) -> None:
    rig.worker()
    job = rig.send("beside-lock")
    rig.wait_for("start")
    rig.open("fail")
    assert (ended(job), rig.events()) == (("discarded", 1, ["error"]), ["start", "end"])


def test_a_refused_job_raises_an_error(rig: Rig) -> None:
    rig.worker()
    rig.send("echo", {"n": 1}).result(PATIENCE)
    with pytest.raises(FleetError, match="key_conflict"):
        rig.send("echo", {"n": 2})
    echo = rig.fleet.type(f"{rig.subsystem}.echo.v1")
    with pytest.raises(FleetError, match="1 of 2 jobs"):
        rig.fleet.send([echo.using(key="new").new(), echo.using(key="k").new(n=2)])
    with pytest.raises(FleetError, match="invalid_job"):
        rig.fleet.schedule(echo.using(delay=timedelta(seconds=1)).new(), name="late", every="@daily")
    with pytest.raises(FleetError, match="no_answer"):
        Fleet(f"http://127.0.0.1:{free_port()}", "token", retry_for=timedelta(0)).handle("a/b").result()


def test_the_key_of_a_job_that_waits_in_the_broker_is_taken(rig: Rig) -> None:
    rig.subsystem += "b"
    rig.gaia("subsystem", "add", rig.subsystem)  # No Swift worker runs, so the job stays in the broker.
    first = rig.send("echo", {"n": 1})
    with pytest.raises(FleetError, match="key_conflict"):
        rig.send("echo", {"n": 2})
    rig.gaia("subsystem", "set", rig.subsystem, "--pull")
    rig.worker()
    assert first.result(PATIENCE) == {"n": 1}


def test_the_fleet_has_the_schemas_that_the_types_command_prints(rig: Rig) -> None:
    rig.worker()
    command = [sys.executable, "-m", "gaia_fleet", "types", "handlers:fleet"]
    text = subprocess.check_output(command, env=rig.environment, cwd=ROOT / "clients/python/tests", text=True)
    check = ["types", "check", "--subsystem", rig.subsystem, str(rig.folder / "types.json")]
    (rig.folder / "types.json").write_text(text)
    assert "no schema has changed" in rig.gaia(*check)
    schemas = json.loads(text)
    schemas[f"{rig.subsystem}.order.v1"]["$defs"]["output"]["properties"]["text"] = {"type": "integer"}
    (rig.folder / "types.json").write_text(json.dumps(schemas))
    assert "breaks" in rig.gaia(*check, status=1)


def test_errors_end_a_job_as_in_a_swift_worker(rig: Rig) -> None:
    expected = {
        ("fail", "error"): ("discarded", 2, ["KeyError"] * 2),
        ("fail", "exit"): ("discarded", 2, ["SystemExit"] * 2),
        ("fail", "permanent"): ("discarded", 1, ["mine"]),
        ("fail", "unsafe"): ("indeterminate", 1, ["mine"]),
        ("fail", "output"): ("succeeded", 1, ["output.unstorable"]),
        ("fail-once", "error"): ("indeterminate", 1, ["KeyError"]),
        ("fail-once", "transient"): ("discarded", 2, ["mine"] * 2),
        ("fail-step", "error"): ("indeterminate", 1, ["step.indeterminate"]),
        ("fail-step", "transient"): ("discarded", 2, ["mine"] * 2),
        ("hasty", "checks"): ("discarded", 2, ["timeout"] * 2),
        ("twice", ""): ("discarded", 1, ["step.repeated"]),
    }
    rig.worker()
    jobs = {(name, how): rig.send(name, {"how": how} if how else {}, key=f"{name}-{how}") for name, how in expected}
    assert {case: ended(job) for case, job in jobs.items()} == expected
    with pytest.raises(JobError, match="is discarded: no"):
        jobs["fail", "permanent"].result()
    with pytest.raises(JobError, match=r"is discarded: 'lost' \(KeyError\)"):
        jobs["fail", "error"].result()
    with pytest.raises(FleetError, match="has succeeded, but its output was not stored"):
        jobs["fail", "output"].result()
    rig.open()
    rig.gaia("job", "retry", jobs["fail", "permanent"].id)
    assert jobs["fail", "permanent"].result(PATIENCE) == "mended"


@pytest.mark.parametrize("how", ["snooze", pytest.param("throttled", marks=pytest.mark.long)])
def test_a_pause_that_a_handler_asks_for_uses_no_attempt(rig: Rig, how: str) -> None:
    rig.worker()
    assert ended(rig.send("fail-step", {"how": how}))[:2] == ("succeeded", 1)
    assert rig.events() == ["start"] * 2


@pytest.mark.long
def test_a_batch_runs_each_job_once_although_some_outputs_are_too_large(rig: Rig) -> None:
    echo, sizes = rig.fleet.type(f"{rig.subsystem}.echo.v1"), {100: 2_000_000, 200: 10_000_000}
    jobs = rig.fleet.send([echo.using(key=str(number)).new(bytes=sizes.get(number, 1)) for number in range(300)])
    rig.worker("--threads", "100")
    for number, job in enumerate(jobs):
        assert ended(job) == ("succeeded", 1, ["output.unstorable"] if number in sizes else [])
    assert sorted(map(int, rig.events())) == list(range(300))


@pytest.mark.long
def test_a_step_can_return_what_a_job_can(rig: Rig) -> None:
    rig.worker()
    largest = (1 << 20) - 2  # JSON adds two quotes.
    assert rig.send("answers", {"sizes": [largest] * 12}, key="fits").result(PATIENCE) == [largest] * 12
    for size in (largest + 1, 10_000_000):
        with pytest.raises(JobError, match=r"step '0'.*limits\.output_bytes") as error:
            rig.send("answers", {"sizes": [size]}, key=str(size)).result(PATIENCE)
        assert (error.value.state, error.value.code) == ("discarded", "step.unstorable")


@pytest.mark.long
def test_text_that_is_not_ascii_counts_with_its_size_in_utf_8(rig: Rig) -> None:
    rig.worker()
    text = {"text": "я" * 400_000, "damaged": "\ud800"}
    assert rig.send("echo", text).result(PATIENCE) == text


def test_waits_that_fail_can_be_caught(rig: Rig) -> None:
    rig.worker()
    assert rig.send("waits").result(PATIENCE) == ["signal.timed-out", "call.failed"]


def test_a_wait_lets_the_steps_beside_it_finish(rig: Rig) -> None:
    rig.worker()
    job = rig.send("together")
    until(lambda: record(job).get("wait") == "awaiting-signal")
    assert rig.events() == ["asked"]
    job.signal("answer", {"id": 7})
    assert job.result(PATIENCE) == [7, sum(range(40))]
    assert len(rig.events()) == 41


@pytest.mark.parametrize("parts", [3, pytest.param(510, marks=pytest.mark.long)])
def test_a_job_reads_the_results_of_all_its_parts(rig: Rig, parts: int) -> None:
    rig.worker("--threads", "100")
    rig.send("fan", {"parts": parts}, run=rig.subsystem)
    assert rig.fleet.handle(f"{rig.subsystem}/sum").result(PATIENCE) == sum(range(parts))
    assert rig.fleet.run(rig.subsystem).show()["run"]["jobs"] == parts + 2


@pytest.mark.long
def test_the_jobs_of_a_group_run_in_order(rig: Rig) -> None:
    jobs = [rig.send("echo", key=str(number), group="g") for number in range(10)]
    rig.worker()
    jobs[-1].result(PATIENCE)
    assert rig.events() == [str(number) for number in range(10)]


@pytest.mark.parametrize("by", ["lock", pytest.param("permit", marks=pytest.mark.long)])
def test_one_job_at_a_time_holds_a_lock_or_a_permit(rig: Rig, by: str) -> None:
    rig.gaia("limit", "set", rig.subsystem, "--concurrency", "1")
    rig.worker()
    jobs = [rig.send("guarded", {"by": by}, key=key) for key in "ab"]
    rig.wait_for("start")
    until(lambda: rig.events().count("asks") >= 2 and any(record(job)["state"] != "running" for job in jobs))
    rig.open()
    assert [ended(job) for job in jobs] == [("succeeded", 1, [])] * 2
    assert [event for event in rig.events() if event != "asks"] == ["start", "end"] * 2


def test_progress_and_log_lines_arrive_while_the_job_runs(rig: Rig) -> None:
    rig.worker()
    job = rig.send("talk")

    def lines() -> list[tuple[str, str]]:
        return [(line["level"], line["text"]) for line in rig.fleet.connection.request("GET", f"/v1/jobs/{job.id}/logs")["lines"]]

    until(lambda: record(job).get("progress", {}).items() >= {"fraction": 0.5, "note": "half"}.items() and lines())
    rig.open()
    job.result(PATIENCE)
    assert lines() == [("info", "first"), ("warning", "second")]


def test_the_fleet_shows_a_workers_release_and_time_limits_and_the_time_of_each_line(rig: Rig) -> None:
    rig.worker("--name", rig.subsystem, "--release", "r7")
    job = rig.send("diary")
    times = job.result(PATIENCE)
    lines = rig.fleet.connection.request("GET", f"/v1/jobs/{job.id}/logs")["lines"]
    stored = [datetime.fromisoformat(line["at"]).timestamp() for line in lines]
    assert stored == pytest.approx(times, abs=0.002)
    [worker] = [worker for worker in json.loads(rig.gaia("worker", "list", "--json")) if worker["name"] == rig.subsystem]
    assert (worker["release"], worker["version"]) == ("r7", f"gaia-fleet {__version__}")
    rows = {line.split()[0]: line for line in rig.gaia("types", "list").splitlines()}
    assert " 1 h" in rows[f"{rig.subsystem}.diary.v1"]
    assert " 5 min" in rows[f"{rig.subsystem}.talk.v1"]


def test_a_handler_continues_the_trace_of_the_sender(rig: Rig) -> None:
    rig.worker()
    with TracerProvider().get_tracer("test").start_as_current_span("send") as span:
        job = rig.send("trace")
    assert job.result(PATIENCE) == span.get_span_context().trace_id


@pytest.mark.long
def test_a_job_in_a_psycopg_transaction_exists_only_after_the_commit(rig: Rig) -> None:
    rig.worker()
    second = timedelta(seconds=1)
    options: dict[str, Any] = {"subject": "acme", "priority": 3, "group": "g", "group_failure": "skip", "attempts": 4}
    options |= {"deadline": second * 600, "backoff": "fixed 1s", "debounce": second / 10, "debounce_max": second}
    options |= {"expires_in": second * 3600}
    with psycopg.connect(rig.servers.database_url) as connection:
        dropped = rig.send("echo", key="dropped", transaction=connection)
        connection.rollback()
        kept = rig.send("echo", {"n": 1}, key="kept", transaction=connection, **options)
        last = rig.send("echo", key="last", transaction=connection, after=[kept.id], delay=second / 10, run="r")
        unreadable = rig.send("order", {"id": "seventeen"}, transaction=connection)
        past = datetime(2020, 1, 1, tzinfo=UTC)
        late = [
            rig.send("echo", key="late", transaction=connection, expires_at=past),
            rig.send("echo", key="sent", expires_at=past),
        ]
        assert kept.record() is None
        connection.commit()
        with pytest.raises(psycopg.errors.UniqueViolation):
            rig.send("echo", {"n": 2}, key="kept", transaction=connection)
    last.result(PATIENCE)
    assert (rig.events(), dropped.record()) == (["kept", "last"], None)
    assert [record(kept)[name] for name in ("subject", "priority", "group", "max_attempts")] == ["acme", 3, "g", 4]
    assert ended(unreadable) == ("discarded", 1, ["payload.invalid"])
    assert [ended(job) for job in late] == [("discarded", 0, ["expired"])] * 2
