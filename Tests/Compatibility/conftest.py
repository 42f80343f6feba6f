"""Runs a test for each release, and lets it use the tests of today's docs."""

import sys
from pathlib import Path

import pytest
from rig import ROOT

from releases import RELEASES

sys.path += [str(ROOT / "docs/tools"), str(ROOT / "clients/python/tests")]


@pytest.fixture(scope="module", params=RELEASES, ids=lambda folder: folder.name)
def release(request: pytest.FixtureRequest) -> Path:
    return Path(request.param)
