"""A Django app. Add "gaia_fleet.django" to INSTALLED_APPS, and declare jobs on this `fleet` in the `tasks.py` of your apps.

    apps          imports the tasks
    connections   the hooks that close database connections
    worker        the module that `manage.py gaia_worker` gives to the worker
    backend       a backend for `django.tasks`, which enqueues tasks and gets their results
    task_options  its OPTIONS, with the defaults for Wagtail
    handler       runs its tasks in the worker
    results       translates between its tasks and our jobs
"""  # fmt: skip

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from ..fleet import Fleet
from .connections import ConnectionHooks

_SETTINGS = ("URL", "TOKEN", "SUBSYSTEM", "RETRY_FOR")


def _make_fleet() -> Fleet:
    given = getattr(settings, "FLEET", {})
    if not isinstance(given, dict) or not given.keys() <= set(_SETTINGS):
        raise ImproperlyConfigured(f"the setting FLEET must be a dict, and can have only the keys {', '.join(_SETTINGS)}")
    return Fleet(**{name.lower(): value for name, value in given.items()}, hooks=[ConnectionHooks()])


fleet = _make_fleet()
