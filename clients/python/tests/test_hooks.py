"""Hooks around jobs, steps and sends, and the order of the package's modules."""

import ast
import asyncio
import graphlib
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import pytest
from rig import Rig

import gaia_fleet
from gaia_fleet import Failure, Fleet, Hooks, Job, JobFacts, NewJob, PlainJob, testing

Scope = AbstractContextManager[object]


def test_the_modules_import_each_other_in_no_circle() -> None:
    package = Path(gaia_fleet.__file__).parent
    imports: dict[str, set[str]] = {}
    for file in package.glob("*.py"):
        nodes = [node for node in ast.walk(ast.parse(file.read_text())) if isinstance(node, ast.ImportFrom) and node.level]
        imports[file.stem] = {node.module or alias.name for node in nodes for alias in node.names}
    assert "job" in imports["fleet"]
    graphlib.TopologicalSorter(imports).prepare()


class Noting(Hooks):
    def __init__(self, events: list[str], label: str = "") -> None:
        self.events, self.label = events, label
        self.threads: dict[str, int] = {}

    @contextmanager
    def note(self, name: str) -> Iterator[None]:
        self.threads[name] = threading.get_ident()
        self.events.append(f"<{self.label}{name}")
        try:
            yield
        finally:
            self.events.append(f"{self.label}{name}>")

    def job(self, job: JobFacts) -> Scope:
        return self.note("job")

    def step(self, job: JobFacts, name: str) -> Scope:
        return self.note(name)

    def send(self, new_job: NewJob[Any]) -> Scope:
        return self.note(new_job.id.partition("/")[2])


def test_hooks_nest_in_their_order_and_skip_recorded_steps() -> None:
    events: list[str] = []

    def handler(job: PlainJob) -> None:
        job.step("one", events.append, "body")

    fleet = Fleet(hooks=[Noting(events, "a:"), Noting(events, "b:")])
    testing.run(fleet.job("shop.test.v1")(handler).new(), crash_after_each_step=True)
    assert " ".join(events) == "<a:job <b:job <a:one <b:one body b:one> a:one> b:job> a:job> <a:job <b:job b:job> a:job>"


def test_the_hooks_of_an_async_handler_run_in_the_thread_of_the_code_inside() -> None:
    fleet = Fleet(hooks=[hook := Noting([])])

    async def thread() -> int:
        return threading.get_ident()

    async def handler(job: Job) -> dict[str, int]:
        plain, other = await job.step("plain", threading.get_ident), await job.step("async", thread)
        return {"job": await thread(), "plain": plain, "async": other}

    assert testing.run(fleet.job("shop.test.v1")(handler).new()).output == hook.threads


def test_every_way_of_sending_passes_the_hooks_once(rig: Rig) -> None:
    events: list[str] = []
    fleet = Fleet(rig.servers.url, rig.servers.token, hooks=[Noting(events)])
    other = fleet.type(f"{rig.subsystem}.echo.v1")
    other.using(key="plain").send()
    asyncio.run(other.using(key="async").send_async())
    with rig.servers.connection.transaction():
        other.using(key="sql", transaction=rig.servers.connection).send()
    fleet.send([other.using(key="1").new(), other.using(key="2").new()])
    fleet.schedule(other.new(), name="yearly", every="@yearly")
    assert " ".join(events) == "<plain plain> <async async> <sql sql> <1 <2 2> 1> <yearly yearly>"

    def handler(job: PlainJob) -> None:
        job.enqueue([other.using(key="child").new()])
        job.call("ask", other.new())

    events.clear()
    testing.run(fleet.job("shop.test.v1")(handler).new(), calls={"ask": 1})
    # The call ends the first attempt, and the second finds its result.
    assert " ".join(events) == "<job <child child> <call/shop/test/ask call/shop/test/ask> job> <job <child child> job>"


@contextmanager
def fails_on_entering() -> Iterator[None]:
    raise Failure("no", kind="permanent")
    yield


@contextmanager
def fails_on_leaving() -> Iterator[None]:
    try:
        yield
    finally:
        raise Failure("a repeat does no harm")


@pytest.mark.parametrize("place", ["job", "step"])
@pytest.mark.parametrize(
    ("scope", "error", "state", "runs"),
    [
        (fails_on_entering, None, "discarded", 0),
        (fails_on_leaving, None, "indeterminate", 1),
        (fails_on_leaving, KeyError(), "indeterminate", 1),
        (fails_on_leaving, Failure("no", kind="permanent"), "discarded", 1),
        (lambda: suppress(BaseException), KeyError(), "indeterminate", 1),
    ],
)
def test_no_hook_repeats_an_effect_or_hides_an_error(
    place: str, scope: Callable[[], Scope], error: Exception | None, state: str, runs: int
) -> None:
    effects: list[str] = []

    class Bad(Hooks):
        def job(self, job: JobFacts) -> Scope:
            return scope() if place == "job" else nullcontext()

        def step(self, job: JobFacts, name: str) -> Scope:
            return scope()

    def pay() -> None:
        effects.append("pay")
        if error:
            raise error

    def handler(job: PlainJob) -> None:
        return pay() if place == "job" else job.step_at_most_once("pay", pay)

    result = testing.run(Fleet(hooks=[Bad()]).job("shop.test.v1", repeatable=place == "step")(handler).new())
    assert (result.state, len(effects)) == (state, runs)


def test_a_class_in_place_of_a_hook_is_refused() -> None:
    mistake: Any = Hooks
    with pytest.raises(TypeError, match="instances"):
        Fleet(hooks=[mistake])
