"""Django's admin and Django OAuth Toolkit. The arguments are the port, the admin's password and the client's secret.

/orders needs a token with the scope `read`, and returns that token. /tokens counts the issued tokens, and a POST revokes them.
The admin's list of users has the action "Export". /import takes a file from a user of the admin, and shows it.
"""

import sys
from typing import Any
from wsgiref.simple_server import WSGIServer, make_server

import django
from django.conf import settings

APPS = ["admin", "auth", "contenttypes", "sessions", "messages"]
CONTEXT = ["django.template.context_processors.request", "django.contrib.auth.context_processors.auth"]
MIDDLEWARE = ["sessions.middleware.Session", "auth.middleware.Authentication", "messages.middleware.Message"]
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    INSTALLED_APPS=[*(f"django.contrib.{name}" for name in APPS), "oauth2_provider"],
    MIDDLEWARE=[f"django.contrib.{name}Middleware" for name in MIDDLEWARE],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {"context_processors": CONTEXT},
        }
    ],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    # The default takes a second for each sign-in.
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
)
django.setup()
urlpatterns: list[Any] = []


def main(port: str, password: str, secret: str) -> None:
    from django.contrib import admin
    from django.contrib.auth.models import User
    from django.core.management import call_command
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse, JsonResponse
    from django.urls import include, path
    from django.views.decorators.csrf import csrf_exempt
    from oauth2_provider.models import AccessToken, Application
    from oauth2_provider.oauth2_backends import get_oauthlib_core

    def orders(request: Any) -> Any:
        is_valid, checked = get_oauthlib_core().verify_request(request, scopes=["read"])
        return JsonResponse({"token": checked.access_token.token} if is_valid else {}, status=200 if is_valid else 401)

    def tokens(request: Any) -> Any:
        if request.method == "POST":
            AccessToken.objects.update(expires="2000-01-01T00:00Z")
        return JsonResponse({"tokens": list(AccessToken.objects.values_list("token", flat=True))})

    def export(_admin: Any, _request: Any, users: Any) -> Any:
        rows = "name\n" + "".join(f"{user.username}\n" for user in users)
        return HttpResponse(rows, "text/csv", headers={"Content-Disposition": "attachment; filename=users.csv"})

    def receive(request: Any) -> Any:
        if file := request.FILES.get("file"):
            return HttpResponse(f"<pre>{request.user} {file.name} {file.read().decode()}</pre>")
        return HttpResponse(
            "<form method=post enctype=multipart/form-data><input type=file name=file><button>Send</button></form>"
        )

    admin.site.add_action(export)
    urlpatterns.append(path("import", admin.site.admin_view(csrf_exempt(receive))))
    urlpatterns.extend([path("admin/", admin.site.urls), path("o/", include("oauth2_provider.urls"))])
    urlpatterns.extend([path("orders", orders), path("tokens", tokens)])
    call_command("migrate", verbosity=0)
    User.objects.create_superuser("ada", password=password)
    Application.objects.create(
        client_id="fleet", client_secret=secret, client_type="confidential", authorization_grant_type="client-credentials"
    )
    # One thread, because each would have a database of its own. Chromium opens connections that it does not use.
    WSGIServer.request_queue_size = 128
    server = make_server("127.0.0.1", int(port), get_wsgi_application())
    server.RequestHandlerClass.timeout = 1  # type: ignore[attr-defined]
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
