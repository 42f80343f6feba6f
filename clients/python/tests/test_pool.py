"""An ordinary application runs in the worker's default pool: each plain handler in the main thread of a fresh process."""

import ast
import os
import re
import signal
import sys
import textwrap
from pathlib import Path
from typing import Any

import psycopg
import pytest
import urllib3
from rig import PATIENCE, Process, Rig, ended, free_port, record, until
from test_processes import is_alive, program, wait_for_log

import gaia_fleet
from gaia_fleet import Handle, system

HEAD = """
import os, time
from contextlib import asynccontextmanager, contextmanager
from datetime import timedelta
from pathlib import Path
from gaia_fleet import Fleet, Hooks
fleet, FOLDER = Fleet(subsystem=os.environ["TEST_SUBSYSTEM"]), Path(os.environ["TEST_FOLDER"])
def note(event):
    with open(FOLDER / "events", "a") as events:
        print(event, file=events)
def wait_for(gate):
    while not (FOLDER / gate).exists():
        time.sleep(0.01)
@fleet.job
def pid(gate: str = "events"):
    note("pid")
    wait_for(gate)
    return os.getpid()
"""


def start(rig: Rig, *options: str) -> Process:
    return rig.worker("--grace", "10m", *options, fleet="ordinary:fleet")


def write_app(rig: Rig, code: str, first: str = "") -> None:
    (rig.folder / "app.py").write_text(first + HEAD + textwrap.dedent(code))


def start_app(rig: Rig, code: str, *options: str, first: str = "") -> Process:
    write_app(rig, code, first)
    return rig.worker(*options, fleet="app:fleet", folder=rig.folder)


def noted(rig: Rig, word: str) -> list[int]:
    return [int(event.split()[1]) for event in rig.events() if event.startswith(f"{word} ")]


def send_many(rig: Rig, count: int, gates: dict[int, str]) -> list[Handle[Any]]:
    """The jobs are in the backlog before a worker starts."""
    pid = rig.fleet.type(f"{rig.subsystem}.pid.v1")
    jobs = rig.fleet.send([pid.using(key=str(n)).new(**({"gate": gates[n]} if n in gates else {})) for n in range(count)])
    until(lambda: states(rig) == {"queued": count})
    return jobs


def states(rig: Rig) -> dict[str, int]:
    return dict(rig.sql("select state, count(*) from gaia.job where subsystem = %s group by 1", rig.subsystem))


# Stopping a handler


def test_a_timeout_raises_in_a_handler_that_loops_beside_a_long_job(rig: Rig) -> None:
    start(rig, "--processes", "2")
    rig.open("cleaned")
    long = rig.send("once", {"how": "checks"}, key="long")
    rig.wait_for("start")
    assert ended(rig.send("timed", {"how": "loop"})) == ("discarded", 1, ["timeout"])
    assert (rig.events()[-1], [rig.send("pid", key="next").result(PATIENCE)]) == ("finally", noted(rig, "begin"))
    rig.open()
    assert ended(long) == ("succeeded", 1, [])


@pytest.mark.long
@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("how", ["sleep", "socket", "program"])
def test_a_cancel_raises_once_in_a_handler_that_blocks(rig: Rig, how: str, in_step: bool) -> None:
    start(rig)
    job = rig.send("blocked", {"how": how, "in_step": in_step})
    path = rig.folder / "program.pid"
    until(lambda: noted(rig, "begin") and (how != "program" or (path.exists() and path.read_text())))
    job.cancel()
    until(lambda: "was asked to stop" in rig.gaia("job", "explain", job.id) if how == "sleep" else "cleaning" in rig.events())
    rig.open("cleaned")
    assert (ended(job)[0], rig.events().count("finally")) == ("cancelled", 1)
    assert how != "program" or not is_alive(program(rig, "program"))


@pytest.mark.long
def test_a_handler_that_outlasts_its_grace_is_killed_at_once_and_its_neighbours_go_on(rig: Rig) -> None:
    start(rig, "--processes", "3", "--grace", "200ms")
    neighbours = [rig.send(name, {"how": "checks"}, key=name) for name in ("once", "async")]
    rig.wait_for("start", 2)
    assert ended(rig.send("timed", {"how": "loop"})) == ("discarded", 1, ["timeout"])
    assert not is_alive(noted(rig, "begin")[0])
    rig.open()
    assert [ended(job) for job in neighbours] == [("succeeded", 1, [])] * 2


@pytest.mark.long
def test_signals_hit_neither_a_job_that_is_not_stopped_nor_the_record_of_a_step(rig: Rig) -> None:
    start(rig)
    job = rig.send("many-steps")
    rig.wait_for("step")
    [pid] = noted(rig, "import")
    job.cancel()
    while record(job)["state"] == "running":
        for _ in range(200):
            os.kill(pid, signal.SIGURG)
    steps = [step["state"] for step in record(job)["steps"]]
    assert steps[:-1] == ["succeeded"] * (len(steps) - 1)
    assert steps.count("succeeded") <= rig.events().count("step") <= len(steps)
    later = rig.send("pid", {"gate": "gate"}, key="later")
    rig.wait_for("later")
    os.kill(pid, signal.SIGURG)
    rig.open()
    assert (ended(later), later.result()) == (("succeeded", 1, []), pid)


@pytest.mark.long
def test_a_step_with_an_undo_is_not_interrupted_within_its_grace(rig: Rig) -> None:
    code = """
        import signal
        from gaia_fleet import PlainJob, attempt
        attempt.STEP_GRACE_SECONDS = 600
        @fleet.job
        def order(job: PlainJob):
            def reserve():
                note("reserve")
                while not job._attempt.deferred:
                    time.sleep(0.01)
                signal.raise_signal(signal.SIGURG)
            job.step("reserve", reserve, undo=lambda _: note("undo"))
            note("went on")"""
    start_app(rig, code, "--grace", "10m")
    job = rig.send("order")
    rig.wait_for("reserve")
    job.cancel()
    assert (ended(job)[0], rig.events()) == ("cancelled", ["reserve", "undo"])


@pytest.mark.long
def test_a_cancel_ends_the_programs_of_its_job_and_not_those_of_another_job_in_the_process(rig: Rig) -> None:
    start(rig)
    job, other = (rig.send("run-program", {"gate": key}, key=key) for key in ("own", "other"))
    for key in ("own", "other"):
        rig.wait_for(f"{key} waits")
    for key in ("own", "other"):
        rig.open(key)
        rig.wait_for(key)
    job.cancel()
    assert ended(job)[0] == "cancelled"
    assert [is_alive(program(rig, key)) for key in ("own", "other")] == [False, True]
    rig.open()
    assert (other.result(PATIENCE), ended(other)) == (0, ("succeeded", 1, []))


@pytest.mark.long
def test_a_handler_can_set_signal_handlers_and_the_next_one_can_still_be_stopped(rig: Rig) -> None:
    start(rig)
    rig.open("cleaned")
    assert rig.send("alarm").result(PATIENCE) is True
    assert ended(rig.send("timed", {"how": "sleep"}, key="next")) == ("discarded", 1, ["timeout"])


# The number of processes, and the kinds of handlers


@pytest.mark.long
@pytest.mark.parametrize(("name", "options"), [("pid", []), ("pid", ["--threads=10"]), ("async-pid", ["--slots=10"])])
def test_one_process_replaces_the_one_that_the_kernel_has_killed(rig: Rig, name: str, options: list[str]) -> None:
    worker = start(rig, *options)
    jobs = [rig.send(name, {"gate": "gate"}, key=f"job-{number}") for number in range(10)]
    until(lambda: sum(event.startswith("job-") for event in rig.events()) == (10 if options else 1))
    os.kill(noted(rig, "import")[0], signal.SIGKILL)
    until(lambda: len(noted(rig, "import")) > 1)
    rig.open()
    assert [ended(job)[0] for job in jobs] == ["succeeded"] * 10
    assert len(noted(rig, "import")) == 2
    assert len(system.descendants({worker.pid}, system.processes())) == 3  # With the supervisor and the fork server.


@pytest.mark.long
def test_a_new_process_starts_only_when_the_old_one_is_dead(rig: Rig) -> None:
    code = """
        import atexit, fcntl, threading
        fcntl.flock(lock := os.open(FOLDER / "lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
        threading.Thread(target=time.sleep, args=[600]).start()
        atexit.register(note, "atexit")"""
    worker = start_app(rig, code, "--max-jobs", "1")
    assert len({rig.send("pid", key=key).result(PATIENCE) for key in "abc"}) == 3
    assert (rig.events()[:5], "Error" in rig.processes.log(worker)) == (["pid", "atexit", "pid", "atexit", "pid"], False)


@pytest.mark.long
def test_one_process_runs_both_kinds_in_turns_and_neither_starves(rig: Rig) -> None:
    start(rig)
    rig.send("relay", {"number": 0})
    rig.wait_for("relay 3")
    plain = rig.send("pid", {"gate": "plain"}, key="plain")
    rig.wait_for("plain")
    turn = noted(rig, "relay")[-1]
    assert until(lambda: states(rig).get("queued") and states(rig)["running"] == 1)
    assert noted(rig, "relay")[-1] == turn
    rig.open("plain")
    rig.wait_for(f"relay {turn + 3}")
    assert (ended(plain), [plain.result()]) == (("succeeded", 1, []), noted(rig, "import"))


@pytest.mark.long
def test_async_jobs_share_one_process_and_leave_the_other_to_plain_jobs(rig: Rig) -> None:
    start(rig, "--processes", "2")
    until(lambda: len(noted(rig, "import")) == 2)
    jobs = [rig.send("async-pid", {"gate": "gate"}, key=f"job-{number}") for number in range(5)]
    until(lambda: sum(event.startswith("job-") for event in rig.events()) == 5)
    plain = rig.send("pid").result(PATIENCE)
    rig.open()
    assert {job.result(PATIENCE) for job in jobs} == set(noted(rig, "import")) - {plain}


@pytest.mark.long
def test_a_job_that_waits_for_a_process_is_given_back_and_loses_nothing(rig: Rig) -> None:
    start(rig)
    long = rig.send("async-pid", {"gate": "gate"}, key="long")
    rig.wait_for("long")
    once = rig.send("once", {"how": "checks"})
    until(lambda: record(once).get("token") and record(once)["state"] == "queued")
    rig.open()
    assert [ended(long), ended(once)] == [("succeeded", 1, [])] * 2


@pytest.mark.long
@pytest.mark.parametrize(("option", "types"), [("--slots=5", "*.pid.v1"), ("--threads=5", "*.async-pid.v1")])
def test_an_option_for_the_other_kind_of_handlers_is_refused(rig: Rig, option: str, types: str) -> None:
    worker = start(rig, option, "--types", types)
    assert (worker.wait(PATIENCE), f"{option[:-2]} is for" in rig.processes.log(worker)) == (78, True)


@pytest.mark.long
def test_an_outcome_that_the_database_turns_away_does_not_keep_the_only_process_idle(rig: Rig) -> None:
    start(rig)
    job = rig.send("pid", {"gate": "gate"})
    rig.wait_for("k")
    with psycopg.connect(rig.servers.database_url) as connection:
        connection.execute("select from gaia.job where subsystem = %s for update", [rig.subsystem])
        rig.open()
        rig.send("pid", key="next").result(PATIENCE)
    assert ended(job) == ("succeeded", 1, [])


# Claiming ahead


@pytest.mark.long
def test_short_jobs_are_claimed_ahead_but_none_stays_behind_a_long_one(rig: Rig) -> None:
    jobs = send_many(rig, 600, {300: "gate", 500: "gate"})
    start(rig, "--types", "*.pid.v1", "--processes", "2")
    rig.wait_for("500")
    until(lambda: states(rig)["running"] == 2)
    assert [ended(job) for job in jobs[301:400]] == [("succeeded", 1, [])] * 99
    assert rig.sql(
        "select from gaia.job where subsystem = %s and token > 0 group by claimed_at having count(*) > 2", rig.subsystem
    )
    rig.open()
    until(lambda: states(rig) == {"succeeded": 600})
    assert rig.sql("select max(attempt) from gaia.job where subsystem = %s", rig.subsystem) == [(1,)]


@pytest.mark.long
@pytest.mark.parametrize("options", [["--types=*.pid.v1,*.once.v1"], ["--types=*.pid.v1", "--prefetch=0"]])
def test_nothing_is_claimed_ahead_if_a_type_must_not_be_repeated_or_prefetch_is_0(rig: Rig, options: list[str]) -> None:
    send_many(rig, 150, {100: "gate"})
    start(rig, *options)
    rig.wait_for("100")
    assert rig.sql("select count(*) from gaia.job where subsystem = %s and token > 0", rig.subsystem) == [(101,)]


@pytest.mark.long
def test_a_crash_costs_neither_the_finished_nor_the_waiting_jobs_of_its_batch(rig: Rig) -> None:
    code = """
        from gaia_fleet import PlainJob
        @fleet.job
        def short(job: PlainJob):
            note(job.key)
            if job.key == "200" and job.attempt == 1:
                os._exit(1)"""
    short = rig.fleet.type(f"{rig.subsystem}.short.v1")
    jobs = rig.fleet.send([short.using(key=str(number)).new() for number in range(300)])
    until(lambda: states(rig) == {"queued": 300})
    start_app(rig, code)
    until(lambda: states(rig) == {"succeeded": 300})
    assert sorted(map(int, rig.events())) == sorted([*range(300), 200])
    assert rig.sql("select key from gaia.job where subsystem = %s and attempt > 1", rig.subsystem) == [("200",)]
    assert ended(jobs[200]) == ("succeeded", 2, ["crash"])


# The import, and the hooks for start and end

ENGINE = """
    import sqlalchemy
    engine = sqlalchemy.create_engine({url!r}.replace("postgres:", "postgresql+psycopg:"))
    def backend():
        with engine.connect() as connection:
            return connection.scalar(sqlalchemy.text("select pg_backend_pid()"))
    backend()
    @fleet.job
    def query():
        note(f"backend {{backend()}}")
        wait_for("gate")"""


@pytest.mark.long
def test_processes_do_not_share_the_connection_that_the_import_has_used(rig: Rig) -> None:
    start_app(rig, ENGINE.format(url=rig.servers.database_url), "--processes", "2")
    for key in "ab":
        rig.send("query", key=key)
        until(lambda: len(noted(rig, "backend")) == "ab".index(key) + 1)  # noqa: B023
    assert len(set(noted(rig, "backend"))) == 2


@pytest.mark.long
def test_preload_imports_once_and_refuses_an_import_that_leaves_a_connection(rig: Rig) -> None:
    worker = start_app(rig, ENGINE.format(url=rig.servers.database_url), "--preload")
    assert (worker.wait(PATIENCE), "would share that connection" in rig.processes.log(worker)) == (78, True)
    code = """
        import tempfile
        note("import")
        folder = tempfile.TemporaryDirectory()
        fleet.job(fleet.subsystem + ".folder.v1")(lambda: [os.getpid(), os.path.isdir(folder.name)])"""
    worker = start_app(rig, code, "--preload", "--max-jobs", "1")
    outputs = dict(rig.send("folder", key=key).result(PATIENCE) for key in "abc")
    assert (list(outputs.values()), rig.events()) == ([True] * 3, ["import"])
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


@pytest.mark.long
@pytest.mark.parametrize("first", ["", "import gaia_fleet\n"])
def test_an_application_that_gevent_has_patched_runs_and_stops_its_jobs(rig: Rig, first: str) -> None:
    code = """
        import gevent, urllib3
        from gaia_fleet import PlainJob
        @fleet.job
        def spawn(job: PlainJob):
            gevent.joinall(greenlets := [gevent.spawn(lambda n=n: time.sleep(0.01) or n) for n in range(3)])
            return job.step("sum", sum, [one.value for one in greenlets])
        @fleet.job(attempts=1, timeout=timedelta(seconds=1))
        def timed(how: str):
            try:
                while True:
                    how == "sleep" and time.sleep(600)
            finally:
                note(how)"""
    first += "from gevent import monkey\nmonkey.patch_all()"
    worker = start_app(rig, code, "--grace", "10m", first=first)
    assert rig.send("spawn").result(PATIENCE) == 3
    for how in ("sleep", "loop"):
        assert (ended(rig.send("timed", {"how": how}, key=how)), rig.events()[-1]) == (("discarded", 1, ["timeout"]), how)
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    assert ("MonkeyPatchWarning" in rig.processes.log(worker)) == first.startswith("import")
    start_app(rig, code, "--threads", "3", first=first)
    jobs = [rig.send("pid", {"gate": "gate"}, key=key) for key in "abc"]
    rig.wait_for("pid", 3)
    rig.open()
    assert len({job.result(PATIENCE) for job in jobs}) == 1


@pytest.mark.long
def test_an_async_hook_opens_and_closes_a_pool_in_the_loop_of_the_handlers(rig: Rig) -> None:
    code = f"""
        import asyncio, asyncpg
        class Database(Hooks):
            @asynccontextmanager
            async def process_async(self):
                async with asyncpg.create_pool({rig.servers.database_url!r}, min_size=2, max_size=2) as self.pool:
                    note("opened")
                    yield
                note("closed")
        fleet.hooks.append(database := Database())
        @fleet.job(attempts=1)
        async def query(number: int):
            return await database.pool.fetchval("select $1::int", number)
        @fleet.job
        def loop():
            return asyncio.run(asyncio.sleep(0, "own"))"""
    worker = start_app(rig, code)
    assert rig.send("query", {"number": 1}, key="before").result(PATIENCE) == 1
    assert rig.send("loop").result(PATIENCE) == "own"
    assert rig.send("query", {"number": 2}, key="after").result(PATIENCE) == 2
    worker.terminate()
    assert (worker.wait(PATIENCE), rig.events()) == (0, ["opened", "closed"])


SLOW_START = """
    note("import")
    wait_for("imported")
    class Model(Hooks):
        @contextmanager
        def process(self):
            note("hook")
            wait_for("loaded")
            yield
    fleet.hooks.append(Model())"""


@pytest.mark.long
def test_a_start_can_take_hours_and_meanwhile_the_worker_is_alive_but_not_ready(rig: Rig) -> None:
    def probes() -> list[int]:
        return [urllib3.request("GET", f"http://127.0.0.1:{port}/{path}").status for path in ("livez", "readyz")]

    script = """if True:
        import os, time, types, gaia_fleet.command, gaia_fleet.pool
        def monotonic():
            return time.monotonic() + 7200 * os.path.exists("later")
        gaia_fleet.pool.time = types.SimpleNamespace(monotonic=monotonic, sleep=time.sleep)
        gaia_fleet.command.main()"""
    write_app(rig, SLOW_START)
    options = ["--processes=1", f"--health-listen={(port := free_port())}"]
    worker = rig.processes.start([sys.executable, "-c", script, "worker", "app:fleet", *options], rig.environment)
    rig.wait_for("import")
    assert probes() == [200, 503]
    rig.open("imported")
    wait_for_log(rig, worker, " is worker ")
    rig.open("later")
    until(lambda: re.search(r"still in its start hooks, after 7\d\d\d s", rig.processes.log(worker)))
    assert probes() == [200, 503]
    (rig.folder / "later").unlink()
    rig.open("loaded")
    rig.send("pid").result(PATIENCE)
    assert (probes(), rig.events()) == ([200, 200], ["import", "hook", "pid"])


@pytest.mark.long
def test_a_start_ends_at_its_timeout_or_at_sigterm(rig: Rig) -> None:
    worker = start_app(rig, SLOW_START, "--start-timeout", "1s")
    assert (worker.wait(PATIENCE), "passed --start-timeout" in rig.processes.log(worker)) == (70, True)
    for options in ([], ["--preload"]):
        (rig.folder / "events").write_text("")
        worker = rig.processes.start([sys.executable, "-m", "gaia_fleet", "worker", "app:fleet", *options], rig.environment)
        rig.wait_for("import")
        family = system.descendants({worker.pid}, system.processes())
        worker.terminate()
        assert worker.wait(PATIENCE) == 0
        until(lambda: not any(map(is_alive, family)))  # noqa: B023


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--preload"]])
def test_the_memory_of_the_import_does_not_count_for_the_limit(rig: Rig, options: list[str]) -> None:
    code = """
        model, leaked = b"x" * (120 << 20), []
        fleet.job(fleet.subsystem + ".leak.v1")(lambda: leaked.append(b"x" * (80 << 20)))"""
    start_app(rig, code, "--max-memory", "60MiB", *options)
    [pid] = {rig.send("pid", key=key).result(PATIENCE) for key in "abc"}
    rig.send("leak").result(PATIENCE)
    assert rig.send("pid", key="later").result(PATIENCE) != pid


@pytest.mark.long
def test_a_worker_ends_if_a_new_process_imports_other_types_than_it_has_registered(rig: Rig) -> None:
    code = """
        @fleet.job
        def resize(width: {} = os.getpid()):
            note(width)"""
    worker = start_app(rig, code.format("int"), "--max-jobs", "1")
    rig.send("pid", key="same code").result(PATIENCE)
    job = rig.send("pid", {"gate": "gate"})
    rig.wait_for("pid", 2)
    write_app(rig, code.format("float"))
    later = rig.send("resize", {"width": 3}, key="later")
    rig.open()
    assert (worker.wait(PATIENCE), ended(job)) == (75, ("succeeded", 1, []))
    assert f"the code of {rig.subsystem}.resize.v1 has changed" in rig.processes.log(worker)
    assert (rig.events(), record(later)["state"] in (None, "queued")) == (["pid", "pid"], True)


# What handlers and this package must not do


@pytest.mark.long
def test_a_handler_cannot_wait_for_a_result_unless_it_says_so(rig: Rig) -> None:
    start(rig)
    jobs = [rig.send("impatient", {"how": how}, key=how) for how in ("plain", "thread")] + [rig.send("async-impatient")]
    assert [ended(job) for job in jobs] == [("discarded", 1, ["step.invalid"])] * 3
    assert all("job.call" in record(job)["errors"][0]["message"] for job in jobs)
    start(rig, "--types", "*.echo.v1")
    assert rig.send("impatient", {"how": "allowed"}, key="allowed").result(PATIENCE) == {}


def test_the_package_uses_no_private_part_of_python() -> None:
    """It can use a name with an underscore only if it defines that name itself."""
    paths = Path(gaia_fleet.__file__).parent.rglob("*.py")
    nodes = [node for path in paths for node in ast.walk(ast.parse(path.read_text()))]
    # POSIX defines os._exit, the backends of Django must set _return_value, and _ms is a suffix in the protocol.
    own, used = {"_exit", "_return_value", "_ms"}, set()
    for node in nodes:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                own.add(name)
            case ast.Name(id=name, ctx=ast.Store()) | ast.Attribute(attr=name, ctx=ast.Store()):
                own.add(name)
            case ast.Attribute(attr=name) | ast.Constant(value=str(name)):
                used.add(name)
            case ast.alias(name=name) | ast.ImportFrom(module=str(name)):
                used.update(name.split("."))
    private = {name for name in used - own if re.fullmatch(r"_[A-Za-z]\w*", name)}
    assert private | (used & {"pythonapi", "PyDLL", "py_object"}) == set()


@pytest.mark.long
def test_a_stopped_job_ends_only_with_its_work_in_an_older_pool_of_threads(rig: Rig) -> None:
    code = """
        from concurrent.futures import ThreadPoolExecutor
        pool = ThreadPoolExecutor(1)
        pool.submit(int).result()
        @fleet.job(fleet.subsystem + ".pooled.v1")
        def pooled():
            pool.submit(lambda: (note("work"), time.sleep(600))).result()"""
    start_app(rig, code, "--grace", "100ms")
    pid, job = rig.send("pid", key="before").result(PATIENCE), rig.send("pooled")
    until(lambda: any(event.startswith("work") for event in rig.events()))
    job.cancel()
    assert (ended(job)[0], is_alive(pid)) == ("cancelled", False)


@pytest.mark.long
def test_preload_refuses_an_import_that_leaves_a_database_of_sqlite_open(rig: Rig) -> None:
    code = """
        import sqlite3
        database = sqlite3.connect("shop.db")
        database.execute("create table orders (id)")"""
    worker = start_app(rig, code, "--preload")
    until(lambda: worker.poll() is not None or " is worker " in rig.processes.log(worker))
    assert (worker.poll(), "shop.db" in rig.processes.log(worker)) == (78, True)
