import os
from urllib.parse import urlsplit

import django

SUBSYSTEM, _url = os.environ["TEST_SUBSYSTEM"], urlsplit(os.environ["TEST_DATABASE_URL"])
_tasks = [] if django.VERSION >= (6, 0) else ["django_tasks"]

INSTALLED_APPS = ["gaia_fleet.django", *_tasks, "shop"]
FLEET = {"URL": os.environ["TEST_URL"], "TOKEN": os.environ["TEST_TOKEN"], "SUBSYSTEM": SUBSYSTEM}
_any_queue = {"BACKEND": "gaia_fleet.django.backend.FleetBackend", "QUEUES": [], "OPTIONS": {"ATTEMPTS": 2}}
TASKS = {
    "default": {**_any_queue, "QUEUES": [SUBSYSTEM, f"{SUBSYSTEM}.Bulk Mail"]},
    "any": _any_queue,
    "ordered": {**_any_queue, "OPTIONS": {"ATTEMPTS": 2, "ONE_AT_A_TIME": ["shop.tasks.*"]}},
    "on_commit": {**_any_queue, "OPTIONS": {"ATTEMPTS": 2, "ENQUEUE": "on_commit"}},
    "in_transaction": {**_any_queue, "OPTIONS": {"ATTEMPTS": 2, "ENQUEUE": "in_transaction"}},
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": _url.path[1:],
        "USER": _url.username,
        "PASSWORD": _url.password,
        "HOST": _url.hostname,
        "PORT": _url.port,
        "OPTIONS": {"application_name": SUBSYSTEM, "pool": "TEST_POOL" in os.environ and {"min_size": 1, "max_size": 12}},
    }
}
