"""Work that is done stays done, whatever it returns. Also the last progress, sleeps until a time, and deadlines in tests."""

import math
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from rig import PATIENCE, Rig, ended, record, until

from gaia_fleet import Fleet, FleetError, PlainJob, StepError, testing
from gaia_fleet.job import _upstream

START = datetime(2030, 1, 1, tzinfo=UTC)


def declare(own: Fleet, subsystem: str, effects: list[str]) -> dict[str, Any]:
    def measure(job: PlainJob) -> float:
        effects.append("measure")
        return math.nan

    child = own.job(f"{subsystem}.measure.v1")(measure)

    def use(job: PlainJob, **params: Any) -> str:
        try:
            if params["how"] == "call":
                job.call("measure", child.new())
            else:
                getattr(job, params["how"])("measure", measure, job)
        except StepError as error:
            job.sleep("pause", timedelta(milliseconds=1))
            return error.code
        return "stored"

    def remind(job: PlainJob, **params: Any) -> None:
        job.step("reserve", lambda: 1, undo=lambda _: effects.append("undo"))
        job.progress(0.5, "reserved")
        job.sleep_until("due", datetime.fromisoformat(params["at"]))

    return {"measure": child, "use": own.job(f"{subsystem}.use.v1")(use), "remind": own.job(f"{subsystem}.remind.v1")(remind)}


def test_a_job_whose_output_cannot_be_stored_has_succeeded() -> None:
    effects: list[str] = []
    result = testing.run(declare(Fleet(), "a", effects)["measure"].new())
    assert (result.state, effects) == ("succeeded", ["measure"])
    with pytest.raises(FleetError, match=r"its output was not stored: .*NaN"):
        _ = result.output


@pytest.mark.parametrize("how", ["step", "step_at_most_once", "call"])
def test_a_step_whose_result_cannot_be_stored_runs_once(how: str) -> None:
    effects: list[str] = []
    result = testing.run(declare(Fleet(), "a", effects)["use"].new(how=how), crash_after_each_step=True)
    assert (result.output, result.steps["measure"]["state"], effects) == ("step.unstorable", "unstorable", ["measure"])


def test_an_upstream_job_without_an_output_has_a_state_and_a_reason() -> None:
    job = _upstream({"id": "a/k", "state": "succeeded", "output_error": "it is NaN"})
    assert (job.id, job.state, job.error) == ("a/k", "succeeded", None)
    for read in (lambda: job.output, lambda: job.output_as(float)):
        with pytest.raises(StepError, match="it is NaN"):
            read()


@pytest.mark.parametrize(("at", "days"), [("2030-01-03T01:00+01:00", 2), ("2020-01-01T00:00Z", 0), ("0001-01-01T00:00+01:00", 0)])
def test_a_sleep_until_a_time_skips_to_that_time(at: str, days: int) -> None:
    result = testing.run(declare(Fleet(), "a", [])["remind"].new(at=at), start_time=START)
    assert (result.state, result.skipped_time) == ("succeeded", timedelta(days))


@pytest.mark.parametrize("at", ["2030-01-02T00:00", "2050-01-01T00:00Z"])
def test_a_sleep_needs_a_time_zone_and_a_time_within_ten_years(at: str) -> None:
    error = testing.run(declare(Fleet(), "a", [])["remind"].new(at=at), start_time=START).error
    assert error and error.code == "step.invalid"


@pytest.mark.parametrize("moment", [{"deadline_at": "due"}, {"deadline_after": "reserve"}])
def test_a_job_undoes_its_steps_at_its_deadline(moment: Any) -> None:
    effects: list[str] = []
    result = testing.run(declare(Fleet(), "a", effects)["remind"].new(at="2030-02-01T00:00Z"), start_time=START, **moment)
    assert (result.state, result.error and result.error.code, effects) == ("discarded", "deadline", ["undo"])


APP = """
import sys
sys.path.append({tests!r})
from gaia_fleet import Fleet
from test_results import declare
fleet = Fleet()
declare(fleet, {subsystem!r}, [])
"""


def test_a_worker_reports_unstorable_values_and_the_progress_before_a_wait(rig: Rig) -> None:
    (rig.folder / "app.py").write_text(APP.format(tests=__file__.rpartition("/")[0], subsystem=rig.subsystem))
    rig.worker(fleet="app:fleet", folder=rig.folder)
    assert ended(rig.send("measure", {}, key="job")) == ("succeeded", 1, ["output.unstorable"])
    for how in ("step_at_most_once", "call"):
        assert rig.send("use", {"how": how}, key=how).result(PATIENCE) == "step.unstorable"
    assert ended(rig.send("remind", {"at": "2020-01-01T00:00Z"}, key="past"))[0] == "succeeded"
    waiting = rig.send("remind", {"at": (datetime.now(UTC) + timedelta(1)).isoformat()}, key="later")
    until(lambda: (waiting.record() or {}).get("wait") == "sleeping")
    assert record(waiting)["progress"]["note"] == "reserved"


@pytest.mark.parametrize(
    ("key", "tick"),
    [
        ("cron/a/b/2030-01-01T00:00Z", START),
        ("cron/a/2030-01-01T00:00:10Z", START + timedelta(seconds=10)),
        ("cron/a/run-1", None),
        ("cron/a/2030-13-01T00:00Z", None),
        ("order-17", None),
    ],
)
def test_a_scheduled_job_knows_its_tick(key: str, tick: datetime | None) -> None:
    ticks: list[datetime | None] = []

    def report(job: PlainJob) -> None:
        ticks.append(job.tick)

    testing.run(Fleet().job("a.report.v1")(report).using(key=key).new())
    assert ticks == [tick]


@pytest.mark.parametrize("goes_on", [True, False])
def test_a_replay_does_not_move_the_progress_backwards(goes_on: bool) -> None:
    def work(job: PlainJob) -> None:
        job.progress(0.1)
        job.step("work", lambda: job.progress(0.8))
        job.sleep("pause", timedelta(hours=1))
        if goes_on:
            job.progress(0.9)

    assert testing.run(Fleet().job("a.work.v1")(work).new()).progress["fraction"] == (0.9 if goes_on else 0.8)
