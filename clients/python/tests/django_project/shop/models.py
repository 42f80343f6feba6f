from django.conf import settings
from django.db import models


class Booking(models.Model):
    cents = models.IntegerField()

    class Meta:
        db_table = f"{settings.SUBSYSTEM}_booking"
