import os
import time
from pathlib import Path

from django.db import models
from modelcluster.fields import ParentalKey
from wagtail.admin.panels import FieldPanel, InlinePanel
from wagtail.fields import StreamField
from wagtail.images.blocks import ImageChooserBlock
from wagtail.models import Page
from wagtail.search import index
from wagtail.snippets.models import register_snippet


class Author(index.Indexed, models.Model):
    name = models.CharField(max_length=100)

    search_fields = (index.SearchField("name"),)


class Article(Page):
    text = models.TextField()
    author = models.ForeignKey(Author, null=True, blank=True, on_delete=models.SET_NULL)
    pictures = StreamField([("image", ImageChooserBlock())], blank=True)

    content_panels = (*Page.content_panels, *map(FieldPanel, ["text", "author", "pictures"]), InlinePanel("links"))
    search_fields = (*Page.search_fields, index.SearchField("text_behind_gate"))

    def text_behind_gate(self) -> str:
        """The test can hold one task here, after it has loaded the page and before it writes to the index."""
        gate = Path(os.environ["TEST_MEDIA"], f"{self.text}.closed")
        if gate.exists() and not gate.with_suffix(".reached").exists():
            gate.with_suffix(".reached").touch()
            while gate.exists():
                time.sleep(0.05)
        return str(self.text)


class Link(models.Model):
    article = ParentalKey(Article, related_name="links")
    target = models.ForeignKey(Page, on_delete=models.CASCADE, related_name="+")


register_snippet(Author)
