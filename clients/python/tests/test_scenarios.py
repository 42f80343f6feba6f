"""Upstream results, closed limits, and what a test can arrange for its job."""

from datetime import timedelta
from typing import Any

import handlers
import pytest
from rig import PATIENCE, Rig, ended

from gaia_fleet import Busy, Fleet, PlainJob, SignalTimedOut, Upstream, always, testing

HOUR = timedelta(hours=1)


@pytest.mark.long
def test_a_handler_reads_one_upstream_job_and_the_failures(rig: Rig) -> None:
    rig.worker()
    good, bad = rig.send("echo", {"n": 1}, key="good"), rig.send("echo", {}, key="bad", delay=HOUR)
    bad.cancel()
    review = rig.send("review", {"job": good.id}, key="review", after=[good.id, always(bad.id)])
    assert review.result(PATIENCE) == [{"n": 1}, [bad.id]]
    assert ended(rig.send("review", {"job": good.id}, key="stranger")) == ("discarded", 1, ["invalid"])


def test_a_limit_can_be_closed(rig: Rig) -> None:
    rig.fleet.close_limit(rig.subsystem, timedelta(minutes=10))
    assert rig.subsystem in rig.gaia("limit", "list")


def test_the_runner_gives_one_upstream_job_and_the_failures() -> None:
    upstream = [Upstream("a/late", "cancelled"), Upstream("a/good", "succeeded", 1), Upstream("a/bad", "discarded")]
    assert testing.run(handlers.review.new(job="a/good"), upstream=upstream).output == [1, ["a/bad", "a/late"]]
    assert testing.run(handlers.review.new(job="a/other"), upstream=upstream).state == "discarded"


def test_a_signal_can_come_late() -> None:
    @Fleet().job("test.wait.v1")
    def wait(job: PlainJob) -> Any:
        with pytest.raises(SignalTimedOut):
            job.signal("go", within=HOUR, step="first")
        return job.signal("go", within=HOUR * 2, step="second")

    result = testing.run(wait.new(), signals=[("go", 7, HOUR * 2)])
    assert (result.output, result.skipped_time) == (7, HOUR * 2)


def test_a_busy_lock_or_limit_refuses_once_and_uses_no_attempt() -> None:
    @Fleet().job("test.hold.v1")
    def hold(job: PlainJob) -> int:
        with job.lock("ledger"):
            with pytest.raises(Busy):
                job.spend("mail")
            job.spend("mail")
        return job.token

    result = testing.run(hold.new(), busy=["ledger", "mail"])
    assert (result.output, result.attempts) == (2, 1)


def test_an_operator_repeats_and_resolves_an_indeterminate_step() -> None:
    tries: list[int] = []

    def charge() -> int:
        tries.append(1)
        raise ConnectionError

    @Fleet().job("test.pay.v1")
    def pay(job: PlainJob) -> int:
        return job.step_at_most_once("charge", charge)

    assert testing.run(pay.new(), retry=["charge"], resolve={"charge": 5}).output == 5
    assert len(tries) == 2
    assert testing.run(pay.new(), retry=["charge"]).state == "indeterminate"
