"""The Helm chart refuses a secret that is not in a Secret. `docker/test kubernetes` has the tests that need a cluster."""

import json
import re
import shutil
import subprocess
from typing import Any

import pytest
from rig import PATIENCE

from program import ROOT

CHART = ROOT / "configs/helm"
SERVERS = {"database": {"url": "postgres://gaia@db:5432/gaia"}, "amqp": {"url": "amqp://gaia@a:5672,b:5672/"}}
# test_reference.py checks that this page has all settings.
SETTINGS = dict(re.findall(r"(?m)^\| `([\w.]+)`<br>(.*)", (ROOT / "docs/reference/settings.md").read_text()))
# A secret can also be given in a file, or its description advises against writing it down.
SECRETS = [key for key, about in SETTINGS.items() if f"{key}_file" in SETTINGS or "safer in" in about]


def test_the_chart_knows_each_secret_setting_and_refuses_no_other() -> None:
    pattern = (CHART / "templates/_secrets.tpl").read_text().split('"gaia.secretName" -}}\n')[1].splitlines()[0]
    assert "jwt.secret" in SECRETS
    assert [key for key in SETTINGS if re.search(pattern, key.partition(".")[2])] == SECRETS


@pytest.fixture(scope="module")
def helm() -> str:
    own = ROOT / ".build/helm"
    if found := shutil.which("helm") or shutil.which("helm", path=own / "bin"):
        return found
    assert shutil.which("micromamba"), "install helm or micromamba"
    subprocess.run(["micromamba", "create", "--yes", "--prefix", own, "--channel", "conda-forge", "kubernetes-helm"], check=True)
    return str(own / "bin/helm")


def render(helm: str, values: dict[str, Any]) -> subprocess.CompletedProcess[str]:
    command = [helm, "template", "gaia", str(CHART), "--values=-"]
    return subprocess.run(command, input=json.dumps(SERVERS | values), capture_output=True, text=True, timeout=PATIENCE)


def setting(key: str, value: object) -> dict[str, Any]:
    section, _, name = key.partition(".")
    return {"settings": {section: {name: value}}}


def own_worker(**members: object) -> dict[str, Any]:
    return {"workers": {"own": {"kind": "pull", "image": {"repository": "a", "tag": "1"}, "subsystems": ["own"]} | members}}


@pytest.mark.long
def test_helm_refuses_each_secret_outside_a_secret(helm: str) -> None:
    cases = [setting(key, "hunter2") for key in SECRETS]
    cases += [setting(key, "https://ada:hunter2@host/") for key in SETTINGS if key.endswith("url")]
    cases += [{part: setting("jwt.secret", "hunter2")} for part in ("migration", "dispatcher", "web")]
    cases += [
        {"workers": {"builtin": setting("memory.key", "hunter2")}},
        {"database": {"url": "postgres://gaia:a/hunter2@db/gaia"}},
        {"database": {"url": "postgres://gaia@db/gaia?sslpassword=hunter2"}},
        {"amqp": {"url": "amqp://ada@example.org:hunter2@broker/"}},
        setting("database.direct_url", "host=db password=hunter2"),
        setting("trace.url", "https://collector/?api_key=hunter2"),
        setting("worker.credentials", {"a": {"kind": "header", "name": "X-Key", "value": "hunter2"}}),
        setting("process.commands", {"a": {"run": ["/bin/a"], "environment": {"GH_TOKEN": "hunter2"}}}),
        setting("worker.credentials", {"a": {"env": "BILLING"}}) | {"web": {"env": [{"name": "BILLING", "value": "hunter2"}]}},
        *({"defaults": {"env": [{"name": name, "value": "hunter2"}]}} for name in ("GAIA_SECRET_A", "PGPASSWORD", "A_API_KEY")),
        own_worker(env=[{"name": "DATABASE_URL", "value": "postgres://app:hunter2@db/app"}]),
        own_worker(args=["worker", "--token=hunter2"]),
    ]
    answers = [(values, render(helm, values)) for values in cases]
    assert [values for values, done in answers if done.returncode == 0 or "hunter2" in done.stdout + done.stderr] == []


@pytest.mark.long
def test_helm_accepts_secrets_in_a_secret(helm: str) -> None:
    reference = {"name": "gaia", "key": "a"}
    values = own_worker(env=[{"name": "API_TOKEN", "valueFrom": {"secretKeyRef": reference}}], args=["--token-file", "/a"]) | {
        "secretFiles": {"a": reference},
        "settings": {
            "jwt": {"secret_file": "/etc/gaia/a"},
            "worker": {"credentials": {"a": {"kind": "header", "name": "X-Key", "value": "Bearer {}", "file": "/etc/gaia/a"}}},
            "process": {"commands": {"sort": {"run": ["/usr/bin/sort", "--key={key}"], "values": {"key": "integer"}}}},
        },
        "image": {"repository": "registry.example:5000/gaia", "tag": "1@sha256:00"},
    }
    assert (done := render(helm, values)).returncode == 0, done.stderr


@pytest.mark.long
def test_workers_and_web_get_the_bucket(helm: str) -> None:
    bucket = {"url": "s3://files/data", "endpoint": "https://store.example"}
    done = render(helm, own_worker() | {"bucket": bucket} | setting("file.roots", ["scratch=/tmp:local"]))
    assert done.returncode == 0, done.stderr
    with_bucket = [part for part in done.stdout.split("\n---") if "s3" in part.lower()]
    assert [re.findall(r'(?m)^  name: "(.*)"', part) for part in with_bucket] == [["gaia-web"], ["gaia-worker-builtin"]]
    for text in "data=s3://files/data,scratch=/tmp:local", "https://store.example", "s3-access-key", "s3-secret-key":
        assert all(text in part for part in with_bucket)
    assert "_S3_" not in render(helm, {}).stdout
    assert render(helm, {"bucket": {"endpoint": "https://store.example"}}).returncode != 0
