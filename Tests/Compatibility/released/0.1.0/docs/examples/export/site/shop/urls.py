from django.contrib import admin
from django.urls import include, path

from shop import api

urlpatterns = [
    path("admin/", admin.site.urls),
    path("o/", include("oauth2_provider.urls")),
    path("api/disputes/", api.Disputes.as_view()),
    path("api/orders/<int:order>/reminders/", api.reminders),
    path("api/documents/", api.documents),
    path("api/catalogue.pdf", api.catalogue),
    path("webhook/", api.webhook),
]
