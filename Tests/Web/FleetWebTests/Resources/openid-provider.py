"""Django OAuth Toolkit as an OpenID Connect provider. Its argument is the client's redirect URI. It prints its issuer.

The person is always signed in. POST /claims sets what the next ID tokens say; a claim that is null is left to UserInfo.
"""
import json
import sys
from wsgiref.simple_server import WSGIServer, make_server

import django
from django.conf import settings
from jwcrypto.jwk import JWK

key, other_key = (JWK.generate(kty="RSA", size=2048) for _ in range(2))
settings.configure(
    SECRET_KEY="test", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, MIDDLEWARE=[f"{__name__}.middleware"],
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "oauth2_provider"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    OAUTH2_PROVIDER={
        "OIDC_ENABLED": True, "PKCE_REQUIRED": True, "OIDC_RSA_PRIVATE_KEY": key.export_to_pem(True, None).decode(),
        "SCOPES": {"openid": "", "email": "", "profile": ""}, "OAUTH2_VALIDATOR_CLASS": f"{__name__}.Validator",
        "AUTHORIZATION_CODE_EXPIRE_SECONDS": 3600})
django.setup()

from django.contrib.auth.models import User
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import include, path
from oauth2_provider.models import Application
from oauth2_provider.oauth2_validators import OAuth2Validator

changes = {}


class Validator(OAuth2Validator):
    def get_additional_claims(self, request):
        return {"email": request.user.email, "email_verified": True}

    def get_id_token_dictionary(self, *arguments):
        claims, end = super().get_id_token_dictionary(*arguments)
        return {name: value for name, value in (claims | changes).items() if value is not None}, end


def middleware(respond):
    def answer(request):
        global changes
        if request.path == "/claims":
            changes = json.loads(request.body)
            return JsonResponse({})
        if "jwks" in request.path and "forged" in changes:
            return JsonResponse({"keys": [other_key.export_public(as_dict=True)]})
        request.user = User.objects.get()
        return respond(request)
    return answer


urlpatterns = [path("o/", include("oauth2_provider.urls"))]
call_command("migrate", verbosity=0)
User.objects.create(username="kim", email="Kim.O'Neil+7b@school.example")
Application.objects.create(
    client_id="gaia", client_secret="a+b %&c", hash_client_secret=False, client_type="confidential", algorithm="RS256",
    authorization_grant_type="authorization-code", redirect_uris=sys.argv[1], skip_authorization=True)
WSGIServer.request_queue_size = 128
server = make_server("127.0.0.1", 0, get_wsgi_application())
print(f"http://127.0.0.1:{server.server_port}/o is ready", flush=True)
server.serve_forever()
