import os
import random

from django.conf import settings
from django.contrib.auth.models import User
from django.core.management import BaseCommand, call_command
from oauth2_provider.models import Application
from shop.models import Dispute, Order

# A CSV file must quote most of these.
CUSTOMERS = ["Ada Lovelace", "Hopper, Grace", 'Edsger "EWD" Dijkstra', "Zoë Müller\nc/o Noether", "山田 花子"]


class Command(BaseCommand):
    help = "Creates the tables, the fleet's user and OAuth client, the orders and the catalogue."

    def add_arguments(self, parser):
        parser.add_argument("--rows", type=int, required=True)
        parser.add_argument("--megabytes", type=int, required=True)

    def handle(self, rows, megabytes, **_):
        call_command("migrate", run_syncdb=True, verbosity=0)
        User.objects.create_superuser("fleet", password=os.environ["SHOP_PASSWORD"])
        Application.objects.create(
            client_id="fleet",
            client_secret=os.environ["SHOP_CLIENT"],
            client_type="confidential",
            authorization_grant_type="client-credentials",
        )
        Order.objects.bulk_create(
            Order(n, CUSTOMERS[n % len(CUSTOMERS)], cents=n * 7919 % 100_000, status="paid" if n % 250 else "late")
            for n in range(1, rows + 1)
        )
        Dispute.objects.bulk_create(Dispute(order_id=n) for n in range(200, rows + 1, 200))
        write_catalogue(megabytes)


def write_catalogue(megabytes):
    """A PDF with one page. Random bytes at its start make it large, so a program finds the page only in a whole file."""
    drawing = b"0.1 0.4 0.3 rg 0 0 420 595 re f 1 g BT /F 48 Tf 60 400 Td (Catalogue) Tj ET"
    objects = [
        b"<< /Type /Catalog /Pages 3 0 R >>",
        b"<< /Type /Pages /Kids [4 0 R] /Count 1 >>",
        b"<< /Type /Page /Parent 3 0 R /MediaBox [0 0 420 595] /Contents 5 0 R /Resources << /Font << /F 6 0 R >> >> >>",
        b"<< /Length %d >>\nstream\n%s\nendstream" % (len(drawing), drawing),
        b"<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica >>",
    ]
    with settings.CATALOGUE.open("wb") as file:
        offsets = [file.write(b"%PDF-1.4\n")]
        file.write(b"1 0 obj\n<< /Length %d >>\nstream\n" % (megabytes * 1_000_000))
        for _ in range(megabytes):
            file.write(random.randbytes(1_000_000))
        file.write(b"\nendstream\nendobj\n")
        for number, body in enumerate(objects, start=2):
            offsets.append(file.tell())
            file.write(b"%d 0 obj\n%s\nendobj\n" % (number, body))
        table, count = file.tell(), len(offsets) + 1
        file.write(b"xref\n0 %d\n0000000000 65535 f \n" % count)
        file.writelines(b"%010d 00000 n \n" % offset for offset in offsets)
        file.write(b"trailer\n<< /Size %d /Root 2 0 R >>\nstartxref\n%d\n%%%%EOF\n" % (count, table))
