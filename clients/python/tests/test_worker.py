"""A worker that is cancelled, stopped, killed or cut off."""

import os
import re
import signal
import sys
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest
from rig import PATIENCE, SHORT_LEASE_MS, Process, Rig, ended, free_port, record, until


def is_draining(rig: Rig, worker: Process) -> bool:
    return "draining" in rig.processes.log(worker)


def worker_id(rig: Rig, worker: Process) -> int:
    return int(re.findall(r"is worker (\d+)", rig.processes.log(worker))[-1])


def wait_on_server_clock(rig: Rig, milliseconds: float) -> None:
    """For tests whose subject is that something outlasts a lease or a claim."""
    [(end,)] = rig.sql("select now() + %s", timedelta(milliseconds=milliseconds))
    until(lambda: rig.sql("select now() > %s", end)[0][0])


def test_cancelling_and_deadlines_stop_handlers(rig: Rig) -> None:
    rig.worker("--processes", "3", "--preload")
    jobs = [rig.send(name, {"how": "checks"}, key=name) for name in ("plain", "async", "once")]
    rig.wait_for("start", 3)
    for job in jobs:
        job.cancel("never mind")
    assert [ended(job) for job in jobs] == [("cancelled", 1, ["cancelled"])] * 3
    assert rig.events().count("end") == 3
    late = rig.send("async", {"how": "checks"}, deadline=timedelta(seconds=1))
    assert ended(late) == ("discarded", 1, ["deadline"])
    until(lambda: rig.events().count("end") == rig.events().count("start"))


@pytest.mark.long
@pytest.mark.parametrize("reason", ["cancel", "deadline"])
def test_a_handler_that_does_not_stop_keeps_its_job_and_its_group_and_has_an_alarm(rig: Rig, reason: str) -> None:
    rig.worker("--grace", "10m")
    job = rig.send("plain", {"how": "deaf"}, group="g", deadline=timedelta(seconds=1 if reason == "deadline" else 3600))
    rig.wait_for("start")
    later = rig.send("echo", key="later", group="g")
    if reason == "cancel":
        job.cancel()
    else:
        wait_on_server_clock(rig, 15_000)
    until(lambda: "was asked to stop" in rig.gaia("job", "explain", job.id))
    assert (record(job)["state"], rig.events()) == ("running", ["start"])
    rig.open()
    later.result(PATIENCE)
    assert (ended(job)[0], rig.events()) == ("succeeded", ["start", "end", "later"])


@pytest.mark.long
def test_a_job_whose_task_is_cancelled_before_it_begins_runs_later(rig: Rig) -> None:
    trouble = rig.fleet.type(f"{rig.subsystem}.async-trouble.v1")
    jobs = rig.fleet.send([trouble.using(key=key).new(how="cancel-all") for key in "ab"])
    until(lambda: all(job.record() for job in jobs))
    rig.worker()
    assert [ended(job)[:2] for job in jobs] == [("succeeded", 1)] * 2


@pytest.mark.long
def test_a_paused_type_waits_until_it_is_resumed(rig: Rig) -> None:
    rig.worker()
    rig.open()
    rig.gaia("pause", f"{rig.subsystem}.echo.v1")
    paused = rig.send("echo", key="paused")
    rig.send("plain", {"how": "checks"}).result(PATIENCE)
    rig.gaia("resume", f"{rig.subsystem}.echo.v1")
    paused.result(PATIENCE)
    assert rig.events() == ["start", "end", "paused"]


def test_sigterm_finishes_running_jobs_and_begins_no_job_and_no_at_most_once_step(rig: Rig) -> None:
    worker = rig.worker("--drain", "10m", "--processes", "2")
    running, paying = rig.send("plain", {"how": "checks"}), rig.send("pay-later", {"how": "checks"}, key="pay")
    rig.wait_for("start", 2)
    worker.terminate()
    until(lambda: is_draining(rig, worker))
    later = rig.send("echo", key="later")
    rig.open()
    assert worker.wait(PATIENCE) == 0
    assert (record(running)["state"], rig.events()) == ("succeeded", ["start", "start", "end", "end"])
    rig.worker()
    assert [ended(later), ended(paying)] == [("succeeded", 1, [])] * 2
    assert rig.events().count("pay") == 1


@pytest.mark.long
def test_a_draining_worker_reports_an_outcome_that_no_claim_can_take(rig: Rig) -> None:
    worker = rig.worker("--slots", "1", "--drain", "10m")  # A full worker has no claim in progress.
    job = rig.send("once", {"how": "checks"})
    rig.wait_for("start")
    worker.terminate()
    until(lambda: is_draining(rig, worker))
    rig.open()
    assert worker.wait(PATIENCE) == 0
    assert ended(job) == ("succeeded", 1, [])


@pytest.mark.long
def test_a_drain_does_not_interrupt_an_at_most_once_step_because_another_one_begins(rig: Rig) -> None:
    worker = rig.worker("--drain", "10m")
    job = rig.send("pay-both")
    rig.wait_for("start")
    worker.terminate()
    until(lambda: is_draining(rig, worker))
    rig.open("second")
    until(lambda: len(rig.events()) > 1)
    rig.open()
    assert ended(job) == ("succeeded", 1, [])
    assert rig.events() == ["start", "second", "end"]


def test_after_the_drain_time_jobs_go_back_unless_they_are_not_repeatable(rig: Rig) -> None:
    worker = rig.worker("--drain", "0s", "--threads", "3")
    job, once = rig.send("async", {"how": "checks"}), rig.send("once", {"how": "checks"}, key="once")
    step = rig.send("steps", {"how": "checks", "repeatable": False}, key="step")
    rig.wait_for("start", 3)
    worker.terminate()
    worker.wait(PATIENCE)
    rig.open()
    rig.worker()
    assert [ended(one)[:2] for one in (job, once, step)] == [("succeeded", 1), ("indeterminate", 1), ("indeterminate", 1)]
    assert rig.events().count("start") == 4


@pytest.mark.long
def test_a_second_signal_kills_handlers_that_do_not_stop(rig: Rig) -> None:
    worker = rig.worker("--drain", "10m", "--processes", "2")
    job, once = rig.send("plain", {"how": "deaf"}), rig.send("once", {"how": "deaf"}, key="once")
    rig.wait_for("start", 2)
    worker.terminate()
    until(lambda: is_draining(rig, worker))
    worker.terminate()
    assert worker.wait(PATIENCE) == 70
    rig.open()
    rig.worker()
    assert [ended(job)[:2], ended(once)[:2]] == [("succeeded", 1), ("indeterminate", 1)]


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_an_idle_worker_exits_with_0_after_sigterm_although_the_fleet_is_down(rig: Rig, fault: int) -> None:
    web = rig.own_web(lease_ms=3_600_000)
    worker = rig.worker("--drain", "1h")
    web.send_signal(fault)
    until(lambda: fault == signal.SIGSTOP or "repeating" in rig.processes.log(worker))
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


@pytest.mark.long
def test_a_worker_that_has_never_reached_the_fleet_exits_with_0_after_sigterm(rig: Rig) -> None:
    environment = rig.environment | {"GAIA_URL": f"http://127.0.0.1:{free_port()}"}
    command = [sys.executable, "-m", "gaia_fleet", "worker", "handlers:fleet"]
    worker = rig.processes.start(command, environment, Path(__file__).parent)
    until(lambda: "repeating" in rig.processes.log(worker))
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


def test_a_worker_leaves_when_an_operator_drains_it(rig: Rig) -> None:
    worker = rig.worker("--name", rig.subsystem)
    rig.gaia("session", "drain", rig.subsystem)
    assert worker.wait(PATIENCE) == 0


def test_after_a_kill_steps_continue_and_an_at_most_once_step_waits_for_an_operator(rig: Rig) -> None:
    worker = rig.worker("--name", rig.subsystem)
    again, once = (rig.send("steps", {"how": "deaf", "repeatable": flag}, key=str(flag)) for flag in (True, False))
    rig.wait_for("start", 2)
    child = Path(f"/proc/{Path(f'/proc/{worker.pid}/task/{worker.pid}/children').read_text().strip()}/cmdline")
    worker.kill()
    with suppress(FileNotFoundError, ProcessLookupError):  # The child has ended and is gone.
        until(lambda: not child.read_bytes())
    rig.open()
    rig.worker("--name", rig.subsystem)
    assert [ended(again)[:2], ended(once)[:2]] == [("succeeded", 1), ("indeterminate", 1)]
    rig.gaia("job", "resolve", once.id, "--step", "second", "--as", "succeeded", "--output", "42")
    assert once.result(PATIENCE) == 42
    assert (rig.events().count("first"), rig.events().count("start")) == (2, 3)


@pytest.mark.long
def test_under_load_and_kills_no_job_is_lost_and_no_payment_happens_twice(rig: Rig) -> None:
    web, pay = rig.own_web(lease_ms=300_000), rig.fleet.type(f"{rig.subsystem}.pay.v1")
    jobs = rig.fleet.send([pay.using(key=str(number)).new() for number in range(300)])
    worker = rig.worker("--name", rig.subsystem)
    until(lambda: len(rig.events()) >= 50)
    worker.kill()
    rig.worker("--name", rig.subsystem)
    until(lambda: len(rig.events()) >= 150)
    web.kill()
    web.wait()
    rig.own_web(lease_ms=300_000)
    states = [ended(job)[0] for job in jobs]
    payments = Counter(map(int, rig.events()))
    assert set(payments.values()) == {1}
    assert all(state == "indeterminate" or (state == "succeeded" and payments[number]) for number, state in enumerate(states))
    assert states.count("indeterminate") <= 10  # The slots of the killed worker.


@pytest.mark.long
def test_the_lease_is_kept_while_handlers_block_the_loop_and_hold_the_global_lock(rig: Rig) -> None:
    rig.own_web()
    worker = rig.worker("--processes", "2")
    jobs = [rig.send("async", {"how": "deaf"}, key="loop")]
    rig.wait_for("start")
    jobs.append(rig.send("plain", {"how": "frozen"}))
    rig.wait_for("start", 2)
    wait_on_server_clock(rig, SHORT_LEASE_MS * 1.25)
    rig.open()
    assert worker.poll() is None
    assert [ended(job) for job in jobs] == [("succeeded", 1, [])] * 2
    assert rig.events() == ["start", "start", "end", "end"]


@pytest.mark.long
def test_a_silent_handler_outlasts_the_claim_limit(rig: Rig) -> None:
    rig.gaia("subsystem", "set", rig.subsystem, "--claim-limit", "24s")
    rig.worker()
    job = rig.send("plain", {"how": "checks"})
    rig.wait_for("start")
    wait_on_server_clock(rig, 30_000)
    rig.open()
    assert ended(job) == ("succeeded", 1, [])


@pytest.mark.long
@pytest.mark.parametrize(("name", "how"), [("async", "checks"), ("plain", "checks"), ("plain", "deaf"), ("plain", "frozen")])
def test_a_worker_that_is_cut_off_stops_its_handler_before_another_worker_starts_the_job(rig: Rig, name: str, how: str) -> None:
    web = rig.own_web()
    worker = rig.worker()
    job = rig.send(name, {"how": how})
    rig.wait_for("start")
    rig.worker_url = rig.servers.url
    other = rig.worker()
    web.send_signal(signal.SIGSTOP)
    until(lambda: rig.events().count("start") == 2 or "overlap" in rig.events())
    assert "overlap" not in rig.events()
    assert worker.poll() is None
    rig.open()
    assert ended(job)[:2] == ("succeeded", 1)
    assert rig.events() == (["start", "end", "start", "end"] if how == "checks" else ["start", "start", "end"])
    other.terminate()
    other.wait(PATIENCE)
    web.send_signal(signal.SIGCONT)
    rig.send("echo", key="later").result(PATIENCE)
    assert rig.processes.log(worker).count(" is worker ") == 2


@pytest.mark.long
def test_a_worker_goes_on_after_it_was_frozen_until_its_lease_ended(rig: Rig) -> None:
    rig.own_web()
    worker = rig.worker()
    os.killpg(worker.pid, signal.SIGSTOP)
    until(lambda: rig.sql("select state = 'gone' from gaia.worker where id = %s", worker_id(rig, worker))[0][0])
    worker.send_signal(signal.SIGCONT)
    until(lambda: "stale_epoch" in rig.processes.log(worker))
    job = rig.send("plain", {"how": "checks"})
    rig.wait_for("start")
    wait_on_server_clock(rig, SHORT_LEASE_MS / 4)
    assert worker.poll() is None
    rig.open()
    assert ended(job) == ("succeeded", 1, [])


def test_an_outcome_survives_a_restart_of_gaia_web(rig: Rig) -> None:
    web = rig.own_web(lease_ms=300_000)
    worker = rig.worker()
    job = rig.send("plain", {"how": "checks"})
    rig.wait_for("start")
    web.kill()
    web.wait()
    rig.open()
    until(lambda: "/complete" in rig.processes.log(worker))
    rig.own_web(lease_ms=300_000)
    assert ended(job) == ("succeeded", 1, [])
    rig.send("echo", key="later").result(PATIENCE)
    assert rig.events() == ["start", "end", "later"]


def test_a_worker_stops_a_job_that_it_no_longer_owns_and_releases_one_that_it_does_not_run(rig: Rig) -> None:
    worker = rig.worker("--slots", "1")  # A full worker has no claim in progress, which could take the job.
    job = rig.send("plain", {"how": "checks"})
    rig.wait_for("start")
    # Requests in the worker's name take the job from it, and claim it again without its knowledge.
    path, token = f"/v1/workers/{worker_id(rig, worker)}", record(job)["token"]
    os.killpg(worker.pid, signal.SIGSTOP)
    for verb, body in ("claim", {"request": "ends-the-wait"}), ("release", {"jobs": [{"id": job.id, "token": token}]}):
        rig.fleet.connection.request("POST", f"{path}/{verb}", {"epoch": 1, **body})
    assert rig.fleet.connection.request("POST", f"{path}/claim", {"epoch": 1, "request": "stray"}, wait=20)["jobs"]
    os.killpg(worker.pid, signal.SIGCONT)
    rig.wait_for("end")
    until(lambda: len(rig.events()) == 3)
    rig.open()
    assert job.result(PATIENCE) > token + 1


def test_a_worker_with_a_wrong_token_exits_with_78(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rig.servers, "token", "gaia_wrong")
    assert rig.worker().wait(PATIENCE) == 78
