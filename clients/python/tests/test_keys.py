"""The key of a job whose sender has given none."""

import asyncio
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from rig import PATIENCE, Rig, ended

from gaia_fleet import Failure, Fleet, Hooks, Job, NewJob, PlainJob, runner, testing
from gaia_fleet.attempt import Attempt

fleet = Fleet(subsystem=os.environ.get("TEST_SUBSYSTEM", "shop"))


@fleet.job
def mail(to: str) -> str:
    return to


def sent_by(handler: Callable[..., Any], **scenario: Any) -> list[str]:
    with testing.recording(fleet) as sent:
        result = testing.run(Fleet().job("shop.test.v1")(handler).new(), **scenario)
    assert result.state == "succeeded", result.error
    return sorted(job["payload"]["to"] for job in sent + result.enqueued)


def fail_once(job: Job | PlainJob) -> None:
    if job.token == 1:
        raise Failure("again")


def in_threads(count: int) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(mail.send, ["a"] * count))


def test_each_send_is_a_job_and_a_new_job_is_sent_once() -> None:
    with testing.recording(fleet) as sent:
        ids, new = {mail.send("a").id for _ in range(2)}, mail.new("a")
        assert {handle.id for _ in range(2) for handle in fleet.send([new])} == {new.id}
    assert (len(ids), len(sent)) == (2, 3)


def test_a_handler_repeats_its_keys_also_for_equal_jobs_and_in_its_threads() -> None:
    def handler(job: PlainJob) -> None:
        mail.send("a")
        mail.using(delay=timedelta(seconds=job.token)).send(to="a")
        job.enqueue([mail.new("a"), mail.new("a")])
        in_threads(8)
        fail_once(job)

    async def other(job: Job) -> None:
        await asyncio.gather(mail.send_async("a"), mail.send_async("a"), asyncio.to_thread(mail.send, "a"))
        fail_once(job)

    assert (sent_by(handler), sent_by(other)) == (["a"] * 12, ["a"] * 3)


@pytest.mark.parametrize("send", [lambda: mail.send("a").id, lambda: in_threads(1)])
def test_a_replay_that_skips_steps_loses_no_job_and_adds_none(send: Callable[[], object]) -> None:
    def handler(job: PlainJob) -> None:
        job.step("one", send)
        send()
        job.step("two", lambda: [send(), job.step("inner", send), send()])
        send()

    assert sent_by(handler, crash_after_each_step=True) == ["a"] * 6


def test_another_path_does_not_take_the_keys_of_the_first() -> None:
    def handler(job: PlainJob) -> None:
        mail.send("a" if job.token == 1 else "b")
        mail.using(headers={"tenant": str(job.token)}).send("c")
        mail.send("d")
        fail_once(job)

    assert sent_by(handler) == ["a", "b", "c", "c", "d"]


def test_each_branch_keeps_its_own_keys() -> None:
    seen: set[tuple[str, str]] = set()

    async def handler(job: Job) -> None:
        async def branch(name: str, waits: bool) -> None:
            if waits:
                await job.sleep(name, timedelta(hours=1))
            seen.add((name, mail.new("a").id))

        await job.all("both", branch("late", True), branch("early", False))

    sent_by(handler)
    assert len(seen) == len({key for _, key in seen}) == 2


@pytest.mark.parametrize(
    ("change", "are_new"),
    [
        ({"token": 2, "attempt": 2}, [False, False]),
        ({"idempotency_key": "shop/k~1"}, [True, False]),
        ({"step_keys": {"step": "shop/k/step~1"}}, [False, True]),
        ({"step_key_suffix": "~1"}, [True, True]),
        ({"created_at": "2030-01-02T00:00Z"}, [True, True]),
    ],
)
def test_keys_change_with_a_correction_a_repeat_and_a_reused_key(change: dict[str, Any], are_new: list[bool]) -> None:
    def handler(job: PlainJob) -> list[str]:
        return [mail.new("a" * 1000).document["key"], job.step("step", lambda: mail.new("a").document["key"])]

    def keys(more: dict[str, Any]) -> Any:
        claim = {"id": "shop/k", "key": "k", "type": "shop.test.v1", "token": 1, "attempt": 1, "max_attempts": 1, "payload": {}}
        claim |= {"steps": {}, "idempotency_key": "shop/k", "step_keys": {}} | more
        definition = Fleet().job("shop.test.v1")(handler).fleet.definitions["shop.test.v1"]
        attempt = Attempt(claim, definition, lambda _, __, body, ___: body | {"state": "succeeded"}, threading.Event())
        return runner.run_plain(attempt, []).members["output"]

    assert [first != second for first, second in zip(keys({}), keys(change), strict=True)] == are_new
    assert {len(key) for key in keys(change)} == {32}


def test_a_thread_that_is_older_than_the_attempt_does_not_belong_to_it() -> None:
    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()

        def handler(job: PlainJob) -> None:
            pool.submit(mail.send, "a").result()
            fail_once(job)

        assert sent_by(handler) == ["a", "a"]


@fleet.job(attempts=2, backoff="fixed 1ms")
def campaign(job: PlainJob) -> list[str]:
    ids = [mail.send("a").id, mail.send("a").id, *job.enqueue([mail.new("a")])]
    fail_once(job)
    return [*ids, job.call("call", mail.new("a"))]


def test_a_worker_needs_no_grant_for_these_keys_even_under_the_longest_key(rig: Rig) -> None:
    name = rig.subsystem
    token = rig.gaia("token", "add", name, f"--grant=work:{name}", f"--grant=enqueue:{name}").strip()
    command = [sys.executable, "-m", "gaia_fleet", "worker", "test_keys:fleet"]
    rig.processes.start(command, rig.environment | {"GAIA_TOKEN": token}, Path(__file__).parent)
    *ids, answer = rig.send("campaign", key="k" * 200).result(PATIENCE)
    assert (answer, [ended(rig.fleet.handle(one))[0] for one in set(ids)]) == ("a", ["succeeded"] * 3)
    assert rig.sql("select count(*) from gaia.job where type = %s", f"{name}.mail.v1") == [(4,)]


def test_jobs_that_differ_only_in_the_header_of_a_hook_keep_their_keys() -> None:
    tenants: list[str] = []

    class Tenants(Hooks):
        def send(self, new_job: NewJob[Any]) -> AbstractContextManager[None]:
            new_job.headers["tenant"] = tenants[-1]
            return nullcontext()

    hooked = Fleet(hooks=[Tenants()])
    sweep = hooked.type("shop.sweep.v1")

    @hooked.job("shop.all.v1")
    def sweep_all(job: PlainJob) -> None:
        for tenant in "ab" if job.token == 1 else "bc":
            tenants.append(tenant)
            sweep.send()
        fail_once(job)

    with testing.recording(hooked) as sent:
        assert testing.run(sweep_all.new()).state == "succeeded"
    assert [job["headers"]["tenant"] for job in sent] == ["a", "b", "c"]
