"""Sets up Django for `gaia-fleet worker gaia_fleet.django.worker:fleet`."""

import django
from django.apps import apps
from django.conf import settings
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.module_loading import import_string

from . import fleet

__all__ = ["fleet"]

django.setup()
if not apps.is_installed("gaia_fleet.django"):
    raise ImproperlyConfigured("add 'gaia_fleet.django' to INSTALLED_APPS")
_classes = {alias: import_string(params["BACKEND"]) for alias, params in getattr(settings, "TASKS", {}).items()}
# Django 5 can lack `django_tasks`, so we import our own modules for it only if the settings use them.
if _backends := [kind(alias, settings.TASKS[alias]) for alias, kind in _classes.items() if hasattr(kind, "type_of")]:
    from .handler import declare_handlers

    declare_handlers(_backends)

# The application may have used its databases while it was imported. With `--preload`, the processes are forked after this.
# They must not share a socket, and the threads of a pool do not survive a fork.
caches.close_all()
for connection in connections.all(initialized_only=True):
    connection.close()
    if getattr(connection, "pool", None):
        connection.close_pool()
