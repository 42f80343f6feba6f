"""The settings files and the chart's values of a release are still accepted. test_released_examples.py runs a fleet with one."""

import os
import re
import subprocess

import pytest
import test_chart
import yaml
from rig import PATIENCE
from test_chart import helm  # noqa: F401
from wire import JWT_SECRET

from releases import blocks, guides

# Their blocks are for Helm and for Alertmanager.
OTHER_PROGRAMS = {"docs/how-to/kubernetes.md", "docs/how-to/monitoring.md"}


def refusal(text, folder):
    """What the program says against a settings file. The command checks each name, and connects to nothing."""
    (secret := folder / "secret").write_text(JWT_SECRET)
    (file := folder / "gaia.yaml").write_text(re.sub(r"/(run/secrets|etc/gaia)/[\w./-]+", str(secret), text))
    environment = {name: JWT_SECRET for name in ["GAIA_JWT_SECRET", *re.findall(r"GAIA_SECRET_\w+", text)]}
    if "secret_file" in (yaml.safe_load(text).get("jwt") or {}):
        del environment["GAIA_JWT_SECRET"]
    command = [os.environ["GAIA_TEST_BINARY"], "token", "sign", "ada", "--grant=enqueue:a", "--config", file]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE)
    return done.stderr if done.returncode else ""


def settings_files(release):
    defaults = (release / "configs/gaia.yaml").read_text()
    yield "configs/gaia.yaml", defaults
    # A JWT's secret and the file with it exclude each other.
    examples = re.sub(r"(?m)^( +)# (?!(?:previous_)?secret: )([a-z_]+: )", r"\1\2", defaults)
    yield "the examples in configs/gaia.yaml", examples.replace("[one, another]", "[]")
    yield from ((file.name, file.read_text()) for file in (release / "docs/examples").rglob("*.yaml"))
    for page, _ in guides(release):
        for block in blocks(release / page, "yaml") if page not in OTHER_PROGRAMS else []:
            # The guide to secrets shows single credentials.
            is_credential = all("kind" in value for value in yaml.safe_load(block).values())
            yield page, yaml.safe_dump({"worker": {"credentials": yaml.safe_load(block)}}) if is_credential else block


def test_each_settings_file_is_accepted(release, tmp_path):
    answers = [(name, refusal(text, tmp_path)) for name, text in settings_files(release)]
    assert len(answers) > 15 and [answer for answer in answers if answer[1]] == []


def test_a_setting_that_is_gone_would_be_noticed(tmp_path):
    assert "there is no setting api.gone" in refusal("api: {gone: 1}", tmp_path)


@pytest.mark.long
def test_the_chart_takes_the_released_values_and_each_example_of_the_guide(release, helm):  # noqa: F811
    values = yaml.safe_load((release / "configs/helm/values.yaml").read_text())
    servers = {name: values[name] | given for name, given in test_chart.SERVERS.items()}
    assert {"dispatcher", "migration", "web", "worker-builtin"} <= test_chart.pods(
        test_chart.objects(helm, values | servers)
    ).keys()
    test_chart.test_helm_accepts_each_example_of_the_guide(helm, release)
