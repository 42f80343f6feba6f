"""Works in Wagtail's admin. Each line of input is a JSON list with a method of Editor and its arguments. It prints the result."""

import json
import sys
from contextlib import ExitStack
from importlib import import_module
from io import BytesIO
from typing import Any

import django
from django.apps import apps
from django.core.files.uploadedfile import SimpleUploadedFile
from django.db import transaction
from django.test import Client


class Editor:
    def __init__(self) -> None:
        self.client, self.transaction = Client(), ExitStack()
        self.client.force_login(apps.get_model("auth.User").objects.create_superuser("editor"))

    def add_author(self, name: str) -> None:
        self.post("snippets/magazine/author/add", {"name": name})

    def add_image(self, title: str) -> None:
        import_module("PIL.Image").new("RGB", (8, 8)).save(content := BytesIO(), "PNG")
        self.post("images/add", {"title": title, "file": SimpleUploadedFile(f"{title}.png", content.getvalue())})

    def delete_image(self, title: str) -> None:
        self.post(f"images/{find('wagtailimages.Image', title=title)}/delete", {})

    def publish(self, slug: str, text: str, author: str, images: list[str], link: str | None = None) -> None:
        """Creates or edits an article. Once it has a link, it must keep one."""
        article = apps.get_model("magazine.Article").objects.filter(slug=slug).first()
        old_link = article.links.first() if article else None
        form: dict[str, Any] = {"title": slug, "slug": slug, "text": text, "author": find("magazine.Author", name=author)}
        form |= {"action-publish": "1", "pictures-count": len(images)}
        for number, title in enumerate(images):
            block = {"type": "image", "value": find("wagtailimages.Image", title=title), "id": title, "order": number}
            form |= {f"pictures-{number}-{name}": value for name, value in (block | {"deleted": ""}).items()}
        form |= {"links-TOTAL_FORMS": int(bool(link)), "links-INITIAL_FORMS": int(bool(old_link))}
        if link:
            form |= {"links-0-id": old_link.id if old_link else "", "links-0-target": find("magazine.Article", slug=link)}
        home = find("wagtailcore.Page", slug="home")
        self.post(f"pages/{article.id}/edit" if article else f"pages/add/magazine/article/{home}", form)

    def unpublish(self, slug: str) -> None:
        self.post(f"pages/{find('magazine.Article', slug=slug)}/unpublish", {})

    def delete(self, slug: str) -> None:
        self.post(f"pages/{find('magazine.Article', slug=slug)}/delete", {})

    def begin(self) -> None:
        """The next requests stay in their transaction, as if they were slow."""
        self.transaction.enter_context(transaction.atomic())

    def end(self, commits: bool) -> None:
        transaction.set_rollback(not commits)
        self.transaction.close()

    def search(self, words: str) -> list[str]:
        return sorted(page.slug for page in apps.get_model("magazine.Article").objects.live().search(words))

    def post(self, path: str, form: dict[str, Any]) -> None:
        response = self.client.post(f"/admin/{path}/", form)
        assert response.status_code == 302, (path, response.status_code)


def find(model: str, **fields: str) -> int:
    return int(apps.get_model(model).objects.get(**fields).id)


if __name__ == "__main__":
    django.setup()
    editor = Editor()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(editor, method)(*arguments)), flush=True)
