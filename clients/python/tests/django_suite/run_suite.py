"""Runs Django's own tests of `django.tasks` with our backend in place of the two built-in ones. test_django_suite.py starts it.

The tests are not changed. They expect that the dummy backend runs nothing, and that the immediate one has run a task when
`enqueue` returns. So the fleet is paused, except while the immediate one waits for the worker. Each result comes from the fleet.
"""

import logging
import sys
import unittest
from pathlib import Path
from typing import Any

import django
from django.tasks.backends import dummy, immediate
from django.test.runner import DiscoverRunner
from django.test.utils import iter_test_cases

from gaia_fleet.django import fleet
from gaia_fleet.django.backend import FleetBackend

WORKER_LOG = Path(sys.argv[1])
NOT_APPLICABLE = {
    "test_custom_backend": "these tests use their own backends, and none of the built-in ones",
    "DummyBackendTestCase.test_clear": "only the dummy backend can forget its results",
    "DummyBackendTestCase.test_refresh_result": "it changes a result in the memory of the dummy backend",
    "DummyBackendTestCase.test_refresh_result_async": "it changes a result in the memory of the dummy backend",
    "ImmediateBackendTestCase.test_cannot_get_result": "our backend can get a result",
    "ImmediateBackendTestCase.test_cannot_refresh_result": "our backend can refresh a result",
    "ImmediateBackendTestCase.test_cannot_pass_run_after": "our backend can defer a task",
    "ImmediateBackendTestCase.test_throws_keyboard_interrupt": "the task's Ctrl-C must reach its sender, in the same thread",
}


class Paused(FleetBackend):
    """Has the two members by which the tests look into the dummy backend."""

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self.ids: list[str] = []

    def enqueue(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        result = super().enqueue(task, args, kwargs)
        self.ids.append(result.id)
        return result

    @property
    def results(self) -> list[Any]:
        return [self.get_result(result_id) for result_id in self.ids]

    def clear(self) -> None:
        self.ids.clear()


class Waiting(FleetBackend):
    """Waits for the task. It then repeats what the worker has logged about it, because the tests see only this process."""

    def enqueue(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        result = super().enqueue(task, args, kwargs)
        fleet.connection.request("DELETE", "/v1/pauses/default")
        fleet.handle(result.id).record(wait=60)
        pause()
        result.refresh()
        for record in WORKER_LOG.read_text().split("\x1e"):
            if result.id in record:
                level, _, message = record.partition(" ")
                logging.getLogger("django.tasks").log(int(level), "%s", message)
        return result


def pause() -> None:
    fleet.connection.request("PUT", "/v1/pauses/default", {})


def applies(test: unittest.TestCase) -> bool:
    return not any(f".{name}." in f"{test.id()}." for name in NOT_APPLICABLE)


class Runner(DiscoverRunner):
    def build_suite(self, *arguments: Any, **options: Any) -> unittest.TestSuite:
        return unittest.TestSuite(test for test in iter_test_cases(super().build_suite(*arguments, **options)) if applies(test))

    def suite_result(self, suite: unittest.TestSuite, result: unittest.TestResult, **_: Any) -> int:
        return len(result.failures) + len(result.errors) + len(result.skipped) + len(result.expectedFailures)


if __name__ == "__main__":
    dummy.DummyBackend, immediate.ImmediateBackend = Paused, Waiting
    django.setup()
    pause()
    sys.exit(min(Runner(verbosity=2).run_tests(["tasks"]), 1))
