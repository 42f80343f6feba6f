"""Django's admin, with a button that exports the orders."""

import csv

from django.contrib import admin
from django.contrib.auth.signals import user_logged_in
from django.dispatch import receiver
from django.http import HttpResponse
from django.urls import path

from shop.models import Document, Effect, Order


@admin.register(Order)
class OrderAdmin(admin.ModelAdmin):
    list_display = ("id", "customer", "cents", "status", "reminders")
    change_list_template = "orders.html"

    def get_urls(self):
        return [path("export/", self.admin_site.admin_view(self.export)), *super().get_urls()]

    def export(self, request):
        Effect.record("export", request.user.username)
        response = HttpResponse(content_type="text/csv", headers={"Content-Disposition": 'attachment; filename="orders.csv"'})
        columns = ("id", "customer", "cents", "status")
        csv.writer(response).writerows([columns, *Order.objects.order_by("id").values_list(*columns)])
        return response


@admin.register(Document)
class DocumentAdmin(admin.ModelAdmin):
    list_display = ("reference", "file")

    def save_model(self, request, document, form, change):
        if change:
            document.save()
        else:
            document.save_once("page upload")


@admin.register(Effect)
class EffectAdmin(admin.ModelAdmin):
    list_display = ("kind", "key", "content", "is_repeat")
    list_filter = ("kind", "is_repeat")


@receiver(user_logged_in)
def record_sign_in(user, **_):
    Effect.record("sign-in", user.username)
