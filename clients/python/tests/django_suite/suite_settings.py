"""The settings of Django's tests, and of the worker that runs their tasks."""

import os

INSTALLED_APPS = ["gaia_fleet.django", "tasks"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
TASKS = {
    "default": {"BACKEND": "gaia_fleet.django.backend.FleetBackend", "QUEUES": []},
    "immediate": {"BACKEND": "gaia_fleet.django.backend.FleetBackend", "QUEUES": []},
}

if log := os.environ.get("TEST_WORKER_LOG"):
    LOGGING = {
        "version": 1,
        "disable_existing_loggers": False,
        # A record can have several lines, so it begins with the character that separates records in ASCII.
        "formatters": {"records": {"format": "\x1e%(levelno)d %(message)s"}},
        "handlers": {"file": {"class": "logging.FileHandler", "filename": log, "formatter": "records"}},
        "loggers": {"django.tasks": {"handlers": ["file"], "level": "DEBUG"}},
    }
