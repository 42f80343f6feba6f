import hashlib

from django.db import models


class Order(models.Model):
    customer = models.TextField()
    cents = models.IntegerField()
    status = models.TextField()
    reminders = models.IntegerField(default=0)


class Dispute(models.Model):
    order = models.OneToOneField(Order, models.CASCADE)


class Document(models.Model):
    reference = models.CharField(max_length=300)
    file = models.FileField()

    def save_once(self, kind):
        """A repeated upload gets the document that the first one has made."""
        digest = hashlib.sha256()
        for chunk in self.file.chunks():
            digest.update(chunk)
        if Effect.record(kind, self.reference, digest.hexdigest()):
            self.save()
        else:
            self.pk = Document.objects.get(reference=self.reference).pk


class Effect(models.Model):
    """One row for each request that has arrived, also for a repeat. So you can count what the fleet has done."""

    kind = models.TextField()
    key = models.TextField()
    content = models.TextField()
    is_repeat = models.BooleanField()

    @classmethod
    def record(cls, kind, key, content=""):
        """Returns whether the key is new. Call it in the transaction that applies the effect."""
        is_repeat = cls.objects.filter(kind=kind, key=key).exists()
        cls.objects.create(kind=kind, key=key, content=content, is_repeat=is_repeat)
        return not is_repeat
