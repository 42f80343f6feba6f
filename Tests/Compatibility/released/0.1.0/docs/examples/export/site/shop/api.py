"""The shop's API, for which a client needs an OAuth token, and the receiver of webhooks."""

import re

from django.conf import settings
from django.db import transaction
from django.db.models import F
from django.http import FileResponse, HttpResponse
from django.shortcuts import get_object_or_404
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST
from rest_framework import generics, serializers
from rest_framework.decorators import api_view
from rest_framework.response import Response
from standardwebhooks import Webhook, WebhookVerificationError

from shop.models import Dispute, Document, Effect, Order


class DisputeSerializer(serializers.ModelSerializer):
    class Meta:
        model = Dispute
        fields = ("id", "order")


class Disputes(generics.ListAPIView):
    queryset = Dispute.objects.order_by("id")
    serializer_class = DisputeSerializer


@api_view(["POST"])
def reminders(request, order):
    get_object_or_404(Order, id=order)
    with transaction.atomic():
        if Effect.record("reminder", request.headers["Idempotency-Key"], order):
            Order.objects.filter(id=order).update(reminders=F("reminders") + 1)
    return Response({"order": order}, status=201)


@api_view(["POST"])
def documents(request):
    document = Document(reference=request.headers["Idempotency-Key"], file=request.FILES["file"])
    with transaction.atomic():
        document.save_once("form upload")
    return Response({"id": document.pk}, status=201)


@api_view(["GET"])
def catalogue(request):
    """Django does not answer a request for a range. A client needs that to resume a download."""
    status = settings.CATALOGUE.stat()
    version = f'"{status.st_mtime_ns}"'
    wanted = re.fullmatch(r"bytes=(\d+)-", request.headers.get("Range", ""))
    start = int(wanted[1]) if wanted and request.headers.get("If-Range", version) == version else 0
    Effect.record("download", version, start)
    if start >= status.st_size:
        return HttpResponse(status=416, headers={"Content-Range": f"bytes */{status.st_size}"})
    file = settings.CATALOGUE.open("rb")
    file.seek(start)
    response = FileResponse(file, status=206 if start else 200, headers={"ETag": version, "Accept-Ranges": "bytes"})
    response.block_size = 1 << 20
    if start:
        response["Content-Range"] = f"bytes {start}-{status.st_size - 1}/{status.st_size}"
    return response


@csrf_exempt
@require_POST
def webhook(request):
    try:
        Webhook(settings.WEBHOOK_SECRET).verify(request.body, dict(request.headers))
    except WebhookVerificationError as error:
        return HttpResponse(str(error), status=401)
    with transaction.atomic():
        Effect.record("webhook", request.headers["Webhook-Id"], request.body.decode())
    return HttpResponse(status=204)
