"""What `send` says about a job, how a handle moves it, and the results of recorded jobs."""

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from gaia_fleet import Failure, Fleet, FleetError, JobError, PlainJob, always, on_failure, testing

fleet = Fleet()
runs: list[str] = []


@fleet.job("shop.add.v1")
def add(parameters: dict[str, Any], job: PlainJob) -> int:
    if parameters.get("fails"):
        raise Failure("it is bad", kind="permanent", code="bad")
    more = job.signal("more", int) if parameters.get("waits") else 0
    runs.append(job.key)
    return more + 1 + sum(one.output or 0 for one in job.upstream())


def test_a_recorded_job_runs_once_when_its_result_is_needed() -> None:
    runs.clear()
    with testing.recording(fleet):
        last = add.send({}, key="last", after=["shop/a/first"])
        with pytest.raises(TimeoutError, match="would wait for ever"):
            last.result()
        first = add.send({"waits": True}, key="a/first")
        first.signal("more", 10)
        assert (runs, first.record()) == ([], {"state": "queued"})
        assert (asyncio.run(last.result_async()), last.result(), first.result()) == (12, 12, 11)
        assert runs == ["a/first", "last"]
        with pytest.raises(TimeoutError, match="was not sent"):
            fleet.handle("shop/never").result()


def test_a_recorded_failure_blocks_jobs_and_starts_clean_ups() -> None:
    with testing.recording(fleet):
        bad, good = add.send({"fails": True}, key="bad"), add.send({}, key="good")
        blocked = add.send({}, key="blocked", after=[bad.id])
        with pytest.raises(JobError, match="it is bad"):
            bad.result()
        with pytest.raises(TimeoutError):
            blocked.result()
        assert add.send({}, key="tidy", after=[always(blocked.id)]).result() == 1
        with pytest.raises(JobError, match="not-needed"):
            add.send({}, key="alarm", after=[on_failure(good.id)]).result()


def test_a_repeat_keeps_its_delay_and_a_handle_moves_it() -> None:
    with testing.recording(fleet) as sent:
        first, again = (add.send({}, key="k", delay=timedelta(hours=hours)) for hours in (1, 2))
        assert (first.arrival, again.arrival, again.repeated_state) == ("new", "repeated", "scheduled")
        assert sent[0]["delay_ms"] == 3_600_000
        again.reschedule(timedelta(hours=2))
        assert sent[0]["delay_ms"] == 7_200_000
        with pytest.raises(TypeError, match="time zone"):
            again.reschedule(datetime(2030, 1, 1, tzinfo=UTC).replace(tzinfo=None))
        plain = add.send({}, key="plain")
        assert plain.arrival == "unknown"
        with pytest.raises(FleetError, match="cannot be moved"):
            plain.reschedule(datetime.now(UTC))
