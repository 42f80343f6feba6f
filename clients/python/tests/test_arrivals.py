"""What `send` says about a job, how a handle moves it, and the results of recorded jobs."""

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from gaia_fleet import Failure, Fleet, FleetError, JobError, PlainJob, always, on_failure, testing

fleet = Fleet()
runs: list[str] = []


@fleet.job("shop.add.v1")
def add(job: PlainJob, **parameters: Any) -> int:
    if parameters.get("fails"):
        raise Failure("it is bad", kind="permanent", code="bad")
    more = job.signal("more", int) if parameters.get("waits") else 0
    runs.append(job.key)
    return more + 1 + sum(one.output or 0 for one in job.upstream())


def test_a_recorded_job_runs_once_when_its_result_is_needed() -> None:
    runs.clear()
    with testing.recording(fleet):
        last = add.using(key="last", after=["shop/a/first"]).send()
        with pytest.raises(TimeoutError, match="would wait for ever"):
            last.result()
        first = add.using(key="a/first").send(waits=True)
        first.signal("more", 10)
        assert (runs, first.record()) == ([], {"state": "queued"})
        assert (asyncio.run(last.result_async()), last.result(), first.result()) == (12, 12, 11)
        assert runs == ["a/first", "last"]
        with pytest.raises(TimeoutError, match="was not sent"):
            fleet.handle("shop/never").result()


def test_a_recorded_failure_blocks_jobs_and_starts_clean_ups() -> None:
    with testing.recording(fleet):
        bad, good = add.using(key="bad").send(fails=True), add.using(key="good").send()
        blocked = add.using(key="blocked", after=[bad.id]).send()
        with pytest.raises(JobError, match="it is bad"):
            bad.result()
        with pytest.raises(TimeoutError):
            blocked.result()
        assert add.using(key="tidy", after=[always(blocked.id)]).send().result() == 1
        with pytest.raises(JobError, match="not-needed"):
            add.using(key="alarm", after=[on_failure(good.id)]).send().result()


def test_a_repeat_keeps_its_delay_and_a_handle_moves_it() -> None:
    with testing.recording(fleet) as sent:
        first, again = (add.using(key="k", delay=timedelta(hours=hours)).send() for hours in (1, 2))
        assert (first.arrival, again.arrival, again.repeated_state) == ("new", "repeated", "scheduled")
        assert sent[0]["delay_ms"] == 3_600_000
        again.reschedule(timedelta(hours=2))
        assert sent[0]["delay_ms"] == 7_200_000
        with pytest.raises(TypeError, match="time zone"):
            again.reschedule(datetime(2030, 1, 1, tzinfo=UTC).replace(tzinfo=None))
        plain = add.using(key="plain").send()
        assert plain.arrival == "unknown"
        with pytest.raises(FleetError, match="cannot be moved"):
            plain.reschedule(datetime.now(UTC))
