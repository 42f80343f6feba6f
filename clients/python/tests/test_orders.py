"""The orders of orders.py end well, however they end. test_order_kit.py shows the same without servers."""

from datetime import timedelta
from typing import Any

import orders
import pytest
from rig import PATIENCE, Rig, ended, record, until

from gaia_fleet import FleetError, Handle, testing

FORMS = ["", pytest.param("-plain", marks=pytest.mark.long)]
BOUGHT = ["charge", "reserve", "pack"]
UNDONE = ["undo reserve", "undo charge"]


@pytest.fixture(autouse=True)
def worker(rig: Rig) -> None:
    rig.worker(fleet="orders:fleet")


def end(job: Handle[Any]) -> tuple[str, str | None]:
    """The final state, and the code of the last error."""
    state, _, codes = ended(job)
    return state, codes[-1] if codes else None


def waiting(job: Handle[Any]) -> Handle[Any]:
    until(lambda: record(job).get("wait") == "awaiting-signal")
    return job


@pytest.mark.parametrize("form", FORMS)
def test_finally_does_not_turn_one_error_of_a_step_into_its_failure(rig: Rig, form: str) -> None:
    state, _, codes = ended(rig.send(f"upload{form}", {"failures": 1}))
    assert (state, codes, rig.events()) == ("succeeded", ["unavailable"], ["upload", "upload", "release"])


def test_a_step_fails_for_good_after_its_own_attempts(rig: Rig) -> None:
    assert end(rig.send("upload", {"failures": 3})) == ("discarded", "unavailable")
    assert rig.events() == ["upload"] * 3 + ["release"]


def test_a_failed_step_has_the_same_error_after_a_sleep(rig: Rig) -> None:
    assert (rig.send("bounce").result(PATIENCE), rig.events()) == ("unavailable", ["mail"])


def test_an_order_that_is_cancelled_inside_a_later_step_is_refunded(rig: Rig) -> None:
    job = rig.send("order")
    rig.wait_for("pack")
    job.cancel()
    assert (end(job)[0], rig.events()) == ("cancelled", BOUGHT + UNDONE)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("once", [False, True])
def test_a_step_with_an_undo_can_end_after_a_cancel_and_is_undone(rig: Rig, form: str, once: bool) -> None:
    job = rig.send(f"slow{form}", {"grace": 3600, "once": once})
    rig.wait_for("charge")
    job.cancel()
    assert (end(job)[0], rig.events()) == ("cancelled", ["charge", "undo charge"])


@pytest.mark.long
def test_a_step_with_an_undo_can_end_after_the_deadline_and_is_undone(rig: Rig) -> None:
    job = rig.send("slow", {"grace": 3600}, deadline=timedelta(seconds=8))
    assert (end(job), rig.events()) == (("discarded", "deadline"), ["charge", "undo charge"])


@pytest.mark.parametrize("form", FORMS)
def test_a_step_that_outlasts_its_grace_is_in_doubt(rig: Rig, form: str) -> None:
    job = rig.send(f"slow{form}", {"grace": 0.01, "hangs": True})
    rig.wait_for("charge")
    job.cancel()
    assert (end(job), rig.events()) == (("indeterminate", "undo.unknown"), ["charge"])


@pytest.mark.parametrize("where", ["step", "handler"])
def test_an_order_does_not_ship_if_it_is_cancelled_just_before(rig: Rig, where: str) -> None:
    """The handler cancels its own job, so that it goes on long before the worker's next renewal."""
    job = rig.send("regret", {"where": where})
    assert (end(job)[0], rig.events()) == ("cancelled", ["charge", "undo charge"])


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("how", ["body", "call"])
def test_an_order_that_is_cancelled_while_it_waits_is_refunded(rig: Rig, form: str, how: str) -> None:
    rig.open()
    waiting(job := rig.send(f"order{form}", {"undo": how})).cancel()
    assert (end(job)[0], rig.events()) == ("cancelled", BOUGHT + UNDONE)


@pytest.mark.long
@pytest.mark.parametrize("is_waiting", [False, True])
def test_an_order_that_passes_its_deadline_is_refunded(rig: Rig, is_waiting: bool) -> None:
    if is_waiting:
        rig.open()
    job = rig.send("order", deadline=timedelta(seconds=8))
    assert (end(job), rig.events()) == (("discarded", "deadline"), BOUGHT + UNDONE)


def test_an_undo_that_fails_for_good_waits_for_an_operator(rig: Rig) -> None:
    rig.open()
    waiting(job := rig.send("order", {"undo": "flaky", "failures": 2})).cancel()
    assert end(job) == ("indeterminate", "undo.failed")
    job.retry(confirm=True)
    assert (end(job)[0], rig.events()) == ("cancelled", BOUGHT + UNDONE + ["undo charge"] * 2)


def test_a_retry_refunds_an_order_whose_run_was_cancelled_with_its_clean_up(rig: Rig) -> None:
    rig.open()
    job = waiting(rig.send("order", {"undo": "call"}, run=rig.subsystem))
    rig.fleet.run(rig.subsystem).cancel(includes_cleanup=True)
    assert (end(job), rig.events()) == (("indeterminate", "undo.failed"), [*BOUGHT, "undo reserve"])
    job.retry()
    assert (end(job)[0], rig.events()) == ("cancelled", BOUGHT + UNDONE)


@pytest.mark.parametrize(("name", "between"), [("order", []), ("strict-order", [*UNDONE, "charge", "reserve"])])
def test_a_corrected_order_never_goes_on_with_a_refunded_payment(rig: Rig, name: str, between: list[str]) -> None:
    rig.open()
    job = rig.send(name, {"postcode": "wrong"})
    assert end(job) == ("discarded", "postcode")
    job.signal("approved")
    job.retry(patch={"postcode": "right"}, confirm=True)
    job.result(PATIENCE)
    assert rig.events() == [*BOUGHT, *between, "ship"]


def test_a_retry_asks_before_it_goes_on_after_a_failure_that_the_handler_has_handled(rig: Rig) -> None:
    job = rig.send("upload", {"failures": 3})
    assert end(job)[0] == "discarded"
    with pytest.raises(FleetError, match="upload"):
        job.retry(patch={"failures": 0}, confirm=True)


@pytest.mark.parametrize("form", FORMS)
def test_the_hotel_is_not_booked_after_the_flight_has_failed(rig: Rig, form: str) -> None:
    job = rig.send(f"trip{form}")
    rig.wait_for("refund")
    assert record(rig.fleet.handle(f"{job.id}/hotel"))["state"] == "cancelled"
    assert (end(job)[0], rig.events()) == ("succeeded", ["refund"])


def test_a_branch_that_awaits_something_else_keeps_the_attempt_open(rig: Rig) -> None:
    job = waiting(rig.send("ask", {"form": "all"}))
    assert rig.events() == ["request"]
    job.signal("answer", 7)
    assert (job.result(PATIENCE), rig.events()) == (7, ["request"])


def test_forms_that_would_lose_a_branch_or_a_lock_are_refused(rig: Rig) -> None:
    jobs = [rig.send("ask", {"form": form}, key=form) for form in ("gather", "task")] + [rig.send("nap")]
    assert ([end(job) for job in jobs], rig.events()) == ([("discarded", "step.invalid")] * 3, [])


@pytest.mark.parametrize("form", FORMS)
def test_the_first_wait_wins(rig: Rig, form: str) -> None:
    early = rig.send(f"race{form}", {"ms": 86_400_000}, key="early")
    until(lambda: record(early).get("wait") in ("awaiting-signal", "sleeping"))
    early.signal("approved", "yes")
    assert (early.result(PATIENCE), rig.events()) == ("yes", [])
    assert (rig.send(f"race{form}", {"ms": 10}, key="late").result(PATIENCE), rig.events()) == ("remind", ["remind"])


def before_deploy(rig: Rig, change: str) -> Handle[Any]:
    job = waiting(rig.send("deployed", {"change": change}))
    rig.open("deployed")
    return job


@pytest.mark.parametrize("change", ["renamed", "removed-silently", "inserted-silently"])
def test_a_job_stops_if_a_deploy_makes_it_skip_a_step_that_matters(rig: Rig, change: str) -> None:
    job = before_deploy(rig, change)
    job.signal("approved")
    assert (end(job), rig.events()) == (("indeterminate", "step.skipped"), ["charge"])


@pytest.mark.parametrize(("change", "added"), [("formerly", []), ("removed", []), ("inserted", ["check"])])
def test_a_job_goes_on_if_the_deploy_declares_its_change(rig: Rig, change: str, added: list[str]) -> None:
    job = before_deploy(rig, change)
    job.signal("approved")
    assert (end(job)[0], rig.events()) == ("succeeded", ["charge", *added, "ship"])


def test_a_cancelled_job_does_not_ship_after_a_deploy_has_removed_its_wait(rig: Rig) -> None:
    job = before_deploy(rig, "removed-silently")
    job.cancel()
    assert (end(job)[0], rig.events()) == ("cancelled", ["charge", "undo charge"])


def test_the_test_kit_replays_the_record_of_a_real_job(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    job = waiting(rig.send("deployed", {"change": "renamed"}))
    text = rig.gaia("job", "steps", job.id, "--record").replace(rig.subsystem, "shop")
    monkeypatch.setattr("handlers.FOLDER", rig.folder)
    assert testing.replay(orders.fleet, text) == "approved"
    rig.open("deployed")
    with pytest.raises(testing.ReplayError, match="formerly='charge'") as raised:
        testing.replay(orders.fleet, text)
    assert (raised.value.__cause__, [one for one in caplog.records if one.exc_info]) == (None, [])


@pytest.mark.parametrize(("answer", "is_same"), [("lost", True), ("refused", False)])
def test_a_correction_changes_the_key_of_a_step_only_if_it_was_refused(rig: Rig, answer: str, is_same: bool) -> None:
    job = rig.send("keys", {"answer": answer})
    assert end(job)[0] == "discarded"
    job.retry(patch={"answer": "paid"}, confirm=True)
    job.result(PATIENCE)
    first, second = rig.events()
    assert (first, second == first, second.startswith("/charge")) == ("/charge", is_same, True)


def test_a_step_that_the_handler_has_given_up_is_not_new_in_the_replay(rig: Rig) -> None:
    assert (end(rig.send("impatient")), rig.events()) == (("succeeded", None), ["charge", "ship"])


@pytest.mark.long
@pytest.mark.parametrize("is_once", [False, True])
def test_a_drain_inside_an_undo_does_not_lose_it(rig: Rig, is_once: bool) -> None:
    [first] = rig.processes.started
    waiting(job := rig.send("slow-undo", {"once": is_once})).cancel()
    rig.wait_for("pack")
    job.cancel()
    first.terminate()
    rig.worker(fleet="orders:fleet")
    if not is_once:  # The second signal ends the worker at once.
        until(lambda: "draining" in rig.processes.log(first))
        first.terminate()
        rig.wait_for("pack", 2)
    rig.open()
    assert (end(job)[0], rig.events()) == ("cancelled", ["charge", *["pack"] * (1 if is_once else 2), "undo charge"])
