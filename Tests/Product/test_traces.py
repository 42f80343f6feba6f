"""What a viewer can read of credentials, and what an erasure leaves in the database."""

import re
import subprocess
from typing import Any
from urllib.parse import urlencode

import jwt
import urllib3
from rig import Rig, until
from wire import JWT_SECRET, Client, Worker, request_id

from test_hidden import PLACES, Scene

# Not the mark of test_hidden.py, because its jobs can be in the same database.
MARK = "concealed"


def marks(text: str) -> set[str]:
    return set(re.findall(f"{MARK}-([a-z]+)", text))


class SceneWithCredentials(Scene):
    """The same jobs, but their type is not hidden. Only some of the marks look like a credential."""

    def __init__(self, rig: Rig) -> None:
        super().__init__(rig)
        self.admin = Client.of_new_web(rig, GAIA_PAGES_HIDDEN_TYPES="none")
        self.caller, self.worker = (Worker(self.admin, f"{name}.a.v1") for name in (self.visible, self.hidden))

    def secret(self, key: str) -> dict[str, object]:
        mark = f"{MARK}-payload"
        payload = {
            "json": {"password": mark, "clientSecret": mark, "fields": [{"value": mark, "name": "pwd"}]},
            "url": f"https://ada:{mark}@example.org/?access_token={mark}",
            "body": f"user=ada&password={mark}",
            "steps": [{"do": "type", "selector": "#p", "text": mark}],
            "recovery_code": mark,
            "links": [f"https://example.org/weather?appid={mark}", f"https://example.org/reset/{mark}"],
        }
        return {"type": f"{self.hidden}.a.v1", "key": key, "payload": payload}

    def finish(self, job: Any) -> None:
        self.admin.ok("POST", f"/v1/jobs/{job['id']}/signals", {"name": "unread", "payload": {"word": f"{MARK}-signal"}})
        assert self.worker.ask("step", job, name="s", action="record", output=[f"{MARK}-step"]).status == 200
        self.worker.report("progress", job, note=f"{MARK}-progress", log=[f"{MARK}-log"], log_offset=0)
        if job["key"] == "bad":
            self.worker.report("fail", job, kind="permanent", message=f"https://example.org/reset/{MARK}-error refused")
        else:
            self.worker.report("complete", job, output={"body": f'{{"refresh_token": "{MARK}-output"}}'})


def test_no_route_page_or_event_shows_a_viewer_a_credential(rig: Rig) -> None:
    scene = SceneWithCredentials(rig)
    viewer = scene.admin.having(rig, "view", "topic:#")
    with viewer.events("job.progress") as events:
        scene.plant()
        event = next(event for event in events if scene.hidden in str(event))
    assert marks("".join(text for route, text in scene.routes(scene.admin.having(rig, "view", "read:*")))) == PLACES - {"subject"}
    seen = [("event", str(event)), *scene.pages(viewer), *scene.routes(viewer)]
    assert [(place, marks(text)) for place, text in seen if marks(text)] == []
    payload = viewer.ok("GET", f"/v1/jobs/{scene.hidden}/good")["payload"]
    assert (payload["links"], payload["steps"]) == (["(hidden)"] * 2, [dict.fromkeys(["do", "selector", "text"], "(hidden)")])


def test_a_dump_has_no_trace_of_an_erased_person(rig: Rig) -> None:
    person, name = f"noor+{rig.subsystem}.x", rig.subsystem
    admin = Client.of_new_web(rig)
    user = Client(admin.url, jwt.encode({"sub": person, "aud": "gaia", "exp": 2**32, "scope": "*"}, JWT_SECRET))
    worker, job = Worker(admin, f"{name}.a.v1"), {"type": f"{name}.a.v1", "payload": {"customer": person}}
    rig.gaia("subsystem", "set", name, "--mode", "fair")

    # Her jobs: one succeeds, one fails, one waits in her group, and she sends one herself.
    for key in "good", "bad":
        admin.ok("POST", "/v1/jobs", job | {"key": key, "subject": person, "run": f"welcome-{person}"})
        claimed = worker.claim()
        assert worker.ask("step", claimed, name="s", action="record", output=person).status == 200
        worker.report("progress", claimed, note=person, log=[person], log_offset=0)
        if key == "good":
            worker.report("complete", claimed, output=person)
        else:
            worker.report("fail", claimed, kind="permanent", message=f"no {person}")
    admin.ok("POST", "/v1/jobs", job | {"key": "later", "subject": person, "group": person, "delay_ms": 86_400_000})
    user.ok("POST", "/v1/jobs", job | {"key": "own"})
    user.ok("POST", "/memories", {"user": person, "content": "likes tea"})
    until(lambda: len(rig.sql("select from gaia.job where subsystem = %s", name)) == 4)

    # What operators do about her.
    admin.ok("POST", f"/v1/backlogs/{name}/weights", {"subject": person, "weight": 2})
    for subsystem in name, "gone":
        rig.gaia("limit", "set", f"subject.{subsystem}.{person}", "--concurrency", "1")
    closing = (f"/v1/limits/subject.{name}.{person}/close", {"for_ms": 60_000, "reason": f"{person} asked"}, f"close-{person}")
    assert admin.send("POST", *closing).status == 200
    rig.gaia("cron", "set", f"digest-{person}", "--every", "@yearly", "--type", f"{name}.a.v1", "--subject", person)
    assert admin.send("POST", f"/v1/runs/welcome-{person}/cancel", {"reason": f"{person} left"}, request_id()).status == 200
    rig.gaia("job", "cancel", f"{name}/later", "--reason", f"{person} left")
    signed_in = urllib3.request(
        "POST", f"{admin.url}/sign-in", body=f"token={admin.token}", headers={"Origin": admin.url}, redirect=False
    )
    page = {"Origin": admin.url, "Cookie": signed_in.headers["Set-Cookie"].partition(";")[0]}
    form = urlencode({"verb": "retry", "subject": person})
    assert urllib3.request("POST", f"{admin.url}/bulk-count", body=form, headers=page).status == 200
    rig.gaia("limit", "set", f"subject.{name}.{person}2", "--concurrency", "1")

    rig.gaia("forget", person)

    def traces() -> list[str]:
        dump = subprocess.check_output(["pg_dump", rig.servers.database_url], text=True)
        return [line for line in dump.splitlines() if person in line.replace(f"{person}2", "")]

    assert traces() == []
    # Another person's record stays, and a repeat of a request still changes nothing.
    assert len(rig.sql("select from gaia.operator_action where target = %s", f"subject.{name}.{person}2")) == 1
    assert admin.send("POST", *closing).json["name"] == f"subject.{name}.(erased)"
    assert traces() == []
