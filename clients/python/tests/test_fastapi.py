"""Runs fastapi_project.py against a real fleet."""

import json
import sys
from pathlib import Path

import pytest
import urllib3
from rig import PATIENCE, Rig, ended, free_port, until

pytestmark = pytest.mark.long


def start(rig: Rig, *arguments: str, is_ready: str) -> None:
    environment = rig.environment | {"TEST_DATABASE_URL": rig.servers.database_url}
    process = rig.processes.start([sys.executable, "-m", *arguments], environment, Path(__file__).parent)
    until(lambda: is_ready in rig.processes.log(process) or process.poll() is not None)
    assert process.poll() is None


@pytest.fixture(autouse=True)
def worker(rig: Rig) -> None:
    start(rig, "gaia_fleet", "worker", "fastapi_project:fleet", "--processes", "1", is_ready=" is worker ")


def test_one_request_enqueues_in_its_transaction_and_another_waits_for_a_result(rig: Rig) -> None:
    rig.servers.connection.execute(f"create table {rig.subsystem}_booking (name text primary key, cents integer)".encode())
    url = f"http://127.0.0.1:{(port := free_port())}"
    start(rig, "uvicorn", "fastapi_project:app", "--port", str(port), is_ready="Uvicorn running")
    refused = urllib3.request("POST", f"{url}/orders", json={"name": "refused", "cents": -1}, timeout=PATIENCE)
    accepted = urllib3.request("POST", f"{url}/orders", json={"name": "accepted", "cents": 700}, timeout=PATIENCE)
    assert rig.fleet.handle(accepted.json()).result(PATIENCE) == 700
    assert (refused.status, rig.fleet.handle(f"{rig.subsystem}/refused").record()) == (422, None)
    assert urllib3.request("GET", f"{url}/total?key=k", timeout=PATIENCE).json() == 700


def test_sentry_sees_each_discarded_job_with_only_its_own_user(rig: Rig) -> None:
    jobs = [("fail", "ada"), ("fail", None), ("fail-async", "bob"), ("fail-async", None), ("fail", None)]
    for number, (name, user) in enumerate(jobs):
        assert ended(rig.send(name, {"user": user} if user else {}, key=str(number)))[0] == "discarded"
    events = [json.loads(line) for line in rig.events()]
    seen = [(event["level"], event["exception"]["values"][-1]["value"], event.get("user", {}).get("id")) for event in events]
    assert seen == [("error", str(number), user) for number, (_, user) in enumerate(jobs)]
