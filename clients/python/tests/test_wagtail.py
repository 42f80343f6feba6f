"""Runs a Wagtail site with our backend, repeats the same actions with the immediate backend, and compares the indexes."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
from rig import PATIENCE, ROOT, Process, Processes, Servers, private_database, private_servers, until

# `title_norm` is left out. It depends on the titles that the index had when the entry was written.
SEARCH_INDEX = "select content_type_id, object_id, title::text, body::text, autocomplete::text from wagtailsearch_indexentry"
REFERENCE_INDEX = """
    select content_type_id, base_content_type_id, object_id, to_content_type_id, to_object_id, model_path, content_path
    from wagtailcore_referenceindex"""


class Site:
    """The site in wagtail_site, with one database. It uses our backend if it gets servers."""

    def __init__(self, python: Path, sources: Path, database_url: str, servers: Servers | None = None) -> None:
        self.python, self.sources, self.database_url = str(python), sources, database_url
        self.media = sources.parent / urlsplit(database_url).path[1:]
        self.media.mkdir()
        self.actions: list[tuple[Any, ...]] = []
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("GAIA_")}
        self.environment |= {"TEST_DATABASE_URL": database_url, "TEST_MEDIA": str(self.media)}
        self.environment |= {"DJANGO_SETTINGS_MODULE": "magazine.settings"}
        self.environment |= {"PYTHONPATH": os.pathsep.join(map(str, [ROOT / "clients/python/src", sources]))}
        self.environment |= {"GAIA_URL": servers.url, "GAIA_TOKEN": servers.token} if servers else {}

    def manage(self, *arguments: str) -> None:
        subprocess.run([self.python, "-m", "django", *arguments], env=self.environment, check=True, timeout=5 * PATIENCE)

    def start_worker(self, processes: Processes) -> Process:
        worker = processes.start([self.python, "-m", "django", "gaia_worker", "--processes=3", "--preload"], self.environment)
        until(lambda: " is worker " in processes.log(worker) or worker.poll() is not None)
        assert worker.poll() is None, processes.log(worker)
        return worker

    @contextmanager
    def editing(self) -> Iterator[None]:
        command, pipe = [self.python, str(self.sources / "editor.py")], subprocess.PIPE
        with subprocess.Popen(command, env=self.environment, stdin=pipe, stdout=pipe, text=True) as self.editor:
            yield

    def do(self, *action: Any) -> Any:
        assert self.editor.stdin and self.editor.stdout
        self.actions.append(action)
        print(json.dumps(action), file=self.editor.stdin, flush=True)
        return json.loads(self.editor.stdout.readline())

    @contextmanager
    def holding_task_of(self, slug: str, text: str, *rest: Any) -> Iterator[None]:
        """Publishes an article. A task has then loaded it, and does not write to the search index until the block ends."""
        (gate := self.media / f"{text}.closed").touch()
        self.do("publish", slug, text, *rest)
        until(gate.with_suffix(".reached").exists)
        yield
        gate.unlink()

    def contents(self) -> list[list[Any]]:
        with psycopg.connect(self.database_url) as connection:
            indexes = [sorted(connection.execute(query.encode()).fetchall()) for query in (SEARCH_INDEX, REFERENCE_INDEX)]
        return [*indexes, sorted(path.name for path in self.media.glob("original_images/*"))]


def count_jobs(servers: Servers, condition: str = "true") -> int:
    return len(servers.connection.execute(f"select from gaia.job where {condition}".encode()).fetchall())


def wait_for_tasks(servers: Servers) -> None:
    until(lambda: count_jobs(servers, "finished_at is null") == 0)
    assert count_jobs(servers, "state <> 'succeeded'") == 0


def fill(site: Site, servers: Servers) -> None:
    for name in ("ada", "bob"):
        site.do("add_author", name)
    for title in ("lake", "hill", "dune", "unused"):
        site.do("add_image", title)
    for slug in ("first", "second", "third", "fourth", "fifth", "sixth"):
        site.do("publish", slug, "original", "ada", ["lake"], None if slug == "first" else "first")
    wait_for_tasks(servers)


def edit_in_slow_transactions(site: Site, servers: Servers) -> None:
    for slug, commits in (("first", True), ("second", False)):
        before = count_jobs(servers)
        site.do("begin")
        site.do("publish", slug, "slowly", "bob", ["hill"], "third")
        assert count_jobs(servers) == before, "a task would find the old page"
        site.do("end", commits)
        assert (count_jobs(servers) > before) == commits
        wait_for_tasks(servers)
    assert site.do("search", "slowly") == ["first"]


def overtake_a_task(site: Site, servers: Servers) -> None:
    with site.holding_task_of("third", "outdated", "bob", ["hill"], "first"):
        site.do("publish", "third", "current", "ada", ["dune", "lake"], "second")
        # The tasks for the reference index are enqueued beside those for the search index, and show that these had their chance.
        until(lambda: count_jobs(servers, "finished_at is null and payload like '%reference_index%'") == 0)
        until(lambda: count_jobs(servers, "state = 'running'") == 1)
    wait_for_tasks(servers)
    assert (site.do("search", "current"), site.do("search", "outdated")) == (["third"], [])


def edit_while_the_worker_is_dead(site: Site, worker: Process) -> None:
    with site.holding_task_of("fourth", "interrupted", "bob", ["dune"], "third"):
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
        site.do("publish", "seventh", "new", "bob", ["lake", "hill"], "fourth")
        site.do("publish", "second", "edited", "bob", [], "seventh")
        site.do("publish", "fifth", "withdrawn", "bob", ["dune"], "second")
        site.do("unpublish", "fifth")
        site.do("publish", "sixth", "deleted", "bob", ["hill"], "second")
        site.do("delete", "sixth")
        site.do("delete_image", "unused")


@pytest.fixture(params=["Django 5.2", "Django 6"])
def python(request: pytest.FixtureRequest) -> Path:
    """Wagtail imports from the package django-tasks, also where Django has `django.tasks`."""
    if request.param == "Django 5.2":
        return Path(os.environ.get("GAIA_TEST_WAGTAIL", ROOT / ".build/wagtail"), "bin/python")
    if "GAIA_TEST_DJANGO" not in os.environ:
        pytest.skip("Django 6 needs Python 3.12, which micromamba installs")
    return Path(os.environ["GAIA_TEST_DJANGO"], "python/bin/python")


@pytest.mark.long
def test_the_indexes_equal_those_of_the_immediate_backend_although_a_worker_is_killed(python: Path, tmp_path: Path) -> None:
    sources = shutil.copytree(Path(__file__).parent / "wagtail_site", tmp_path / "sources")
    (logs := tmp_path / "workers").mkdir()
    with ExitStack() as stack:
        immediate = Site(python, sources, stack.enter_context(private_database()))
        immediate.manage("makemigrations", "magazine", "--verbosity=0")
        immediate.manage("migrate", "--verbosity=0")
        servers = stack.enter_context(private_servers(tmp_path))
        site = Site(python, sources, stack.enter_context(private_database(template=immediate.media.name)), servers)
        stack.callback((processes := Processes(logs)).kill)
        worker = site.start_worker(processes)
        with site.editing():
            fill(site, servers)
            edit_in_slow_transactions(site, servers)
            overtake_a_task(site, servers)
            edit_while_the_worker_is_dead(site, worker)
            assert site.do("search", "interrupted") == []
            site.start_worker(processes)
            wait_for_tasks(servers)
            assert site.do("search", "interrupted") == ["fourth"]
            assert count_jobs(servers, "crashes > 0") > 0
        with immediate.editing():
            for action in site.actions:
                immediate.do(*action)
        assert all(immediate.contents())
        assert site.contents() == immediate.contents()
