"""A job that goes wrong must harm neither its worker nor the jobs beside it."""

import signal
from collections.abc import Iterator

import pytest
import urllib3
from rig import PATIENCE, Rig, ended

from gaia_fleet import JobError


@pytest.fixture(autouse=True)
def neighbour(rig: Rig) -> Iterator[None]:
    """Runs a job during the test. It would wait for an operator if it were interrupted."""
    worker = rig.worker()
    job = rig.send("once", {"how": "checks"}, key="neighbour")
    rig.wait_for("start")
    yield
    assert worker.poll() is None
    rig.open()
    assert ended(job) == ("succeeded", 1, [])
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


def test_a_faulty_handler_fails_only_its_own_job(rig: Rig) -> None:
    for name, how, code in [
        ("trouble", "exit-in-parameters", "payload.invalid"),
        ("trouble", "unprintable", "UnprintableError"),
        ("trouble", "code", "404"),
        ("trouble", "subclass", "error"),
        ("trouble", "note", "TypeError"),
        ("async-trouble", "exit-in-task", "SystemExit"),
        ("async-trouble", "false", "EmptyError"),
        ("async-trouble", "false-in-step", "EmptyError"),
        ("async-trouble", "empty", "RuntimeError"),
    ]:
        assert ended(rig.send(name, {"how": how}, key=how)) == ("discarded", 1, [code]), how


@pytest.mark.long
@pytest.mark.parametrize(("name", "how"), [("trouble", "log"), ("async-trouble", "stop-loop")])
def test_a_large_log_or_a_stopped_loop_blocks_no_job(rig: Rig, name: str, how: str) -> None:
    assert ended(rig.send(name, {"how": how})) == ("succeeded", 1, [])


@pytest.mark.long
def test_outputs_near_the_recursion_limit_fail_only_their_own_jobs(rig: Rig) -> None:
    jobs = [rig.send("trouble", {"how": "deep", "size": depth}, key=str(depth)) for depth in range(975, 1000)]
    assert {ended(job)[0] for job in jobs} == {"discarded"}


@pytest.mark.long
@pytest.mark.parametrize(("how", "code"), [("deep", "output.invalid"), ("deep-step", "step.invalid")])
def test_a_result_that_is_nested_too_deeply_is_not_called_a_payload(rig: Rig, how: str, code: str) -> None:
    fitting, *jobs = (rig.send("trouble", {"how": how, "size": size}, key=str(size)) for size in (96, 97, 200, 20_000))
    assert ended(fitting)[0] == "succeeded"
    for job in jobs:
        with pytest.raises(JobError, match="nested more than 97 levels") as error:
            job.result(PATIENCE)
        assert (error.value.code, "payload" in error.value.message) == (code, False)


@pytest.mark.long
def test_a_payload_with_a_number_that_is_too_long_for_an_int_fails_only_its_job(rig: Rig) -> None:
    body = f'{{"type": "{rig.subsystem}.echo.v1", "key": "k", "payload": {{"n": {"9" * 5000}}}}}'
    headers = {"Authorization": f"Bearer {rig.servers.token}", "Content-Type": "application/json"}
    assert urllib3.request("POST", f"{rig.servers.url}/v1/jobs", body=body, headers=headers, timeout=PATIENCE).status < 300
    assert ended(rig.fleet.handle(f"{rig.subsystem}/k")) == ("discarded", 1, ["output.invalid"])


@pytest.mark.long
def test_processes_that_a_handler_forks_end_as_usual(rig: Rig) -> None:
    assert rig.send("trouble", {"how": "fork"}).result(PATIENCE) == [0, -signal.SIGTERM]
