import os
from urllib.parse import urlsplit

_url = urlsplit(os.environ["TEST_DATABASE_URL"])

INSTALLED_APPS = [
    "magazine",
    *(f"wagtail.{name}" for name in ("users", "snippets", "documents", "images", "search", "admin")),
    *("wagtail", "modelcluster", "taggit"),
    *(f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions", "messages", "staticfiles", "postgres")),
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": _url.path[1:],
        "USER": _url.username,
        "PASSWORD": _url.password,
        "HOST": _url.hostname,
        "PORT": _url.port,
        "ATOMIC_REQUESTS": True,
    }
}
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ROOT_URLCONF, STATIC_URL, MEDIA_ROOT = "magazine.urls", "/static/", os.environ["TEST_MEDIA"]
SECRET_KEY, ALLOWED_HOSTS = "only for tests", ["testserver"]
WAGTAIL_SITE_NAME, WAGTAILADMIN_BASE_URL = "Magazine", "http://testserver"

if "GAIA_URL" in os.environ:
    INSTALLED_APPS += ["gaia_fleet.django"]
    TASKS = {"default": {"BACKEND": "gaia_fleet.django.backend.FleetBackend"}}
