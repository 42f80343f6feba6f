"""No route, page, event or verb shows a job to somebody who cannot read it. The routes come from the server."""

import html
import itertools
import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Any
from urllib.parse import quote, urlencode

import jwt
import pytest
import urllib3
from rig import PATIENCE, Rig, record, until
from wire import JWT_SECRET, Client, Worker

MARK = "planted"
PLACES = {"payload", "output", "error", "step", "signal", "log", "progress", "subject"}


def marks(text: str) -> set[str]:
    return set(re.findall(f"{MARK}-([a-z]+)", text))


class Scene:
    """Two jobs of a hidden subsystem have the mark in each place. A job of a visible subsystem has called both."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.visible, self.hidden = rig, rig.subsystem, f"{rig.subsystem}h"
        rig.gaia("subsystem", "add", self.hidden, "--pull")
        self.admin = Client.of_new_web(rig, GAIA_PAGES_HIDDEN_TYPES=self.hidden)
        self.caller, self.worker = (Worker(self.admin, f"{name}.a.v1") for name in (self.visible, self.hidden))

    def secret(self, key: str) -> dict[str, object]:
        return {"type": f"{self.hidden}.a.v1", "key": key, "payload": {"text": f"{MARK}-payload"}, "subject": f"{MARK}-subject"}

    def plant(self) -> None:
        self.admin.ok("POST", "/v1/jobs", {"type": f"{self.visible}.a.v1", "key": "k", "payload": {}, "run": self.visible})
        job = self.caller.claim()
        for key in "good", "bad":
            assert self.caller.ask("step", job, name=key, action="call", job=self.secret(key)).status == 200
            self.finish(self.worker.claim())
        self.caller.report("suspend", job)
        self.caller.report("complete", self.caller.claim())

    def finish(self, job: Any) -> None:
        self.admin.ok("POST", f"/v1/jobs/{job['id']}/signals", {"name": "unread", "payload": f"{MARK}-signal"})
        assert self.worker.ask("step", job, name="s", action="record", output=f"{MARK}-step").status == 200
        self.worker.report("progress", job, note=f"{MARK}-progress", log=[f"{MARK}-log"], log_offset=0)
        if job["key"] == "bad":
            self.worker.report("fail", job, kind="permanent", message=f"{MARK}-error")
        else:
            self.worker.report("complete", job, output=f"{MARK}-output")

    def routes(self, client: Client) -> Iterator[tuple[str, str]]:
        """Tries each route with each name of the scene, and changes only at the end."""
        jobs = ["k", "good", "bad"]
        values = {
            "subsystem": [self.visible, self.hidden],
            "key": jobs,
            "job": jobs,
            "target": jobs,
            "limit": ["1"],
            "name": [self.visible],
            "of": [f"{self.hidden}.a.v1"],
        }
        for method, path, about in sorted(client.routes(), key=lambda route: route[0] != "GET"):
            names = [p["name"] for p in about.get("parameters", []) if p["in"] != "header" and p["name"] in values]
            if path == "/v1/events" or (method != "GET" and not path.startswith(("/v1/jobs/", "/v1/runs/"))):
                continue
            for choice in itertools.product(*(values[name] + [""] * (f"{{{name}}}" not in path) for name in names)):
                given = dict(zip(names, choice, strict=True))
                query = urlencode({name: value for name, value in given.items() if value and f"{{{name}}}" not in path})
                address = re.sub(r"{(\w+)}", lambda found: given.get(found[1], "1"), path) + (f"?{query}" if query else "")  # noqa: B023
                yield f"{method} {address}", client.send(method, address, {} if "requestBody" in about else None).text

    def pages(self, client: Client) -> Iterator[tuple[str, str]]:
        """Signs in, and follows the links. Of the pages with a query, it opens those that name the scene."""
        form, origin = f"token={client.token}", {"Origin": client.url}
        signed_in = urllib3.request("POST", f"{client.url}/sign-in", body=form, headers=origin, redirect=False)
        headers = {"Cookie": signed_in.headers.get("Set-Cookie", "").partition(";")[0]}
        jobs = [f"{self.visible}/k", f"{self.hidden}/good", f"{self.hidden}/bad"]
        found = ["/"] + [f"/job{kind}?id={quote(job)}" for job in jobs for kind in ("", ".json", ".log")]
        found += [f"/job.json?id={self.visible}/k&step={step}" for step in ("good", "bad")]
        for address in found:
            text = urllib3.request("GET", client.url + address, headers=headers, timeout=PATIENCE).data.decode()
            yield address, text
            for link in map(html.unescape, re.findall("href=['\"](/[^'\"#]*)", text)):
                if link not in found and ("?" not in link or self.visible in link) and len(found) < 100:
                    found.append(link)


@pytest.fixture
def scene(rig: Rig) -> Scene:
    return Scene(rig)


def user(scene: Scene, name: str, scope: str) -> Client:
    return Client(scene.admin.url, jwt.encode({"sub": name, "aud": "gaia", "exp": 2**32, "scope": scope}, JWT_SECRET))


def test_no_route_page_or_event_shows_a_hidden_job(rig: Rig, scene: Scene) -> None:
    others = {
        "operator": scene.admin.having(rig, "view", "operate", "cancel:*", "signal:*", "topic:#", f"read:{scene.visible}"),
        "reader": scene.admin.having(rig, f"read:{scene.visible}", "topic:#", f"enqueue:{scene.hidden}", f"work:{scene.visible}"),
        "user": user(scene, "eve", "* view operate"),
    }
    with others["operator"].events("%23") as one, others["user"].events("%23") as two, scene.admin.events("%23") as all_events:
        scene.plant()
        # Events have no content, except for the notes of jobs without a subject. So we look for the jobs themselves.
        assert next(event for event in all_events if event["topic"] == "subject.failed" and scene.hidden in str(event))
        scene.admin.ok("POST", f"/v1/events?topic={scene.visible}", "end")
        leaks: list[object] = []
        for events, subsystem in (one, scene.hidden), (two, scene.visible):
            leaks += [e for e in itertools.takewhile(lambda e: e["topic"] != scene.visible, events) if subsystem in str(e)]

    # The search itself works: it finds each place for somebody who can read the jobs.
    assert (
        marks("".join(text for route, text in itertools.takewhile(lambda r: r[0][0] == "G", scene.routes(scene.admin)))) == PLACES
    )
    for name, client in others.items():
        leaks += [(name, place, marks(text)) for place, text in [*scene.pages(client), *scene.routes(client)] if marks(text)]
    assert leaks == []


def test_no_verb_shows_a_worker_a_job_that_it_cannot_read(rig: Rig, scene: Scene) -> None:
    spy = Worker(scene.admin.having(rig, f"work:{scene.visible}", f"enqueue:{scene.hidden}"), f"{scene.visible}.a.v1")
    first = {"type": f"{scene.visible}.a.v1", "key": "first", "payload": {}}
    scene.admin.ok("POST", "/v1/jobs", {"jobs": [first, first | {"key": "next", "after": [f"{scene.visible}/first"]}]})
    job = spy.claim()
    answers = [spy.ask("step", job, name="c", action="call", job=scene.secret("good")).text]
    children = [scene.secret("good"), scene.secret("bad")]
    assert spy.ask("enqueue", job, jobs=children, before=f"{scene.visible}/next", always=True).status == 200
    spy.report("complete", job)
    for _ in children:
        scene.finish(scene.worker.claim())

    # A worker that can read the children calls one of them. Then the other gets the job.
    job = scene.caller.claim()
    assert marks(scene.caller.ask("upstream", job).text) == {"output", "error"}
    assert marks(scene.caller.ask("step", job, name="c", action="call", job=children[0]).text) == {"output"}
    scene.caller.report("release", job)
    job = spy.claim()
    answers += [str(job), spy.ask("step", job, name="c", action="call", job={"type": first["type"], "payload": {"n": 1}}).text]
    variants: list[Any] = [{}, {"failed": True}, *({"job": f"{scene.hidden}/{key}"} for key in ("good", "bad"))]
    verbs = [path.rpartition("/")[2] for _, path, _ in spy.client.routes() if path.startswith("/v1/workers/")]
    answers += [spy.ask(verb, job, **members).text for verb in verbs for members in variants]
    assert marks("".join(answers)) == set()
    assert spy.ask("upstream", job).json["grant"] == f"read:{scene.hidden}.a.v1"


@pytest.mark.long
def test_the_briefing_of_a_session_hides_what_it_cannot_read(rig: Rig, scene: Scene) -> None:
    scene.plant()
    task = {"type": "session.task.v1", "key": scene.visible, "payload": {"title": "a", "instructions": "b"}}
    after = [f"{scene.hidden}/good", {"job": f"{scene.hidden}/bad", "always": True}]
    scene.admin.ok("POST", "/v1/jobs", task | {"after": after})
    for grants, found in ([], set()), ([f"read:{scene.hidden}"], {"output", "error"}):
        session = Worker(scene.admin.having(rig, "work:session", *grants), "session")
        job = session.claim()
        assert marks(str(job)) == found
        session.report("complete" if found else "release", job)


def test_a_user_acts_only_for_that_user_with_every_grant(rig: Rig, scene: Scene) -> None:
    ada, eve = (user(scene, f"{name}-{rig.subsystem}", "* view operate forget") for name in ("ada", "eve"))
    ada.ok("POST", "/v1/jobs", {"type": f"{scene.visible}.a.v1", "key": "k", "payload": {"text": f"{MARK}-payload"}})
    until(lambda: ada.send("GET", f"/v1/jobs/{scene.visible}/k").status == 200)
    for path in "/v1/forget", "/v1/forget/lift":
        assert eve.send("POST", path, {"person": f"ada-{rig.subsystem}"}).json["code"] == "other_user"
    for method, path, about in eve.routes():
        if {grant.partition(":")[0] for grant in about.get("x-grants", ["read"])} <= {"view", "operate", "work", "service"}:
            assert eve.send(method, re.sub("{.*?}", "1", path), {}).status == 403, path
    assert marks(eve.send("GET", "/v1/jobs").text + ada.send("GET", f"/v1/jobs/{scene.visible}/k").text) == {"payload"}
    assert eve.send("GET", "/v1/jobs").json["jobs"] == []


def test_a_key_cannot_take_the_commands_that_name_another_job(rig: Rig) -> None:
    rig.gaia("subsystem", "add", other := f"{rig.subsystem}o", "--pull")
    real = rig.send("a", delay=timedelta(hours=1))
    impostor = rig.fleet.type(f"{other}.a.v1").using(key=real.id, delay=timedelta(hours=1)).send()
    rig.gaia("job", "cancel", real.id)
    assert [record(job)["state"] for job in (real, impostor)] == ["cancelled", "scheduled"]


@pytest.mark.long
def test_deleting_a_memory_reaches_the_steps_that_have_found_it(rig: Rig, scene: Scene) -> None:
    rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | {"GAIA_WORKER_SUBSYSTEMS": "memory"})
    user = scene.admin.ok("POST", "/memories", {"user": rig.subsystem, "content": f"{MARK}-memory"})["memory"]["user"]
    owner = rig.sql("select principal from gaia.memory_user where name = %s", user)[0][0]
    rig.send("a")
    search = {"type": "memory.search.v1", "payload": {"user": user, "query": MARK}, "subject": owner}
    job = scene.caller.claim()
    until(lambda: marks(scene.caller.ask("step", job, name="recall", action="call", job=search).text))
    steps, viewer = f"/v1/jobs/{scene.visible}/k/steps", scene.admin.having(rig, "view")
    assert [marks(client.send("GET", steps).text) for client in (scene.admin, viewer)] == [{"memory"}, set()]
    scene.admin.ok("DELETE", f"/memories?user={user}")
    assert marks(str(rig.sql("select output from gaia.step where subsystem = %s", scene.visible))) == set()
