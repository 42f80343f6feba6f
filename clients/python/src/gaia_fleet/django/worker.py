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
for alias, params in getattr(settings, "TASKS", {}).items():
    if hasattr(backend := import_string(params["BACKEND"]), "declare_handlers"):
        backend(alias, params).declare_handlers()

# The application may have used its databases while it was imported. With `--preload`, the processes are forked after this.
# They must not share a socket, and the threads of a pool do not survive a fork.
caches.close_all()
for connection in connections.all(initialized_only=True):
    connection.close()
    if getattr(connection, "pool", None):
        connection.close_pool()
