"""The OPTIONS of a backend in the setting TASKS."""

from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Self

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

_MOMENTS = ("at_once", "on_commit", "in_transaction")
_DEFAULTS: dict[str, Any] = {"ENQUEUE": "at_once", "ONE_AT_A_TIME": (), "SKIP_IF_DELETED": ()}
# Wagtail enqueues these tasks inside its transactions. Each loads a row, and writes what it finds into an index.
# If two ran at once, the one with the older row could write last. Their arguments can name one page in several ways.
_INDEXERS = ("wagtail.tasks.update_reference_index_task", "modelsearch.tasks.*", "wagtail.search.tasks.*")
_WAGTAIL = {"ENQUEUE": "on_commit", "ONE_AT_A_TIME": _INDEXERS, "SKIP_IF_DELETED": (*_INDEXERS, "wagtail.images.tasks.*")}


@dataclass(frozen=True)
class Patterns:
    """Chooses tasks by their paths, as in `shop.tasks.*`."""

    patterns: tuple[str, ...]

    def __contains__(self, task: Any) -> bool:
        return any(fnmatchcase(task.module_path, pattern) for pattern in self.patterns)


@dataclass(frozen=True)
class TaskOptions:
    enqueue: str
    one_at_a_time: Patterns
    skip_if_deleted: Patterns
    of_type: dict[str, Any]
    """The options for `Fleet.job`."""

    @classmethod
    def read(cls, alias: str, given: dict[str, Any]) -> Self:
        if not given.keys() <= set(known := ["ATTEMPTS", "TIMEOUT", *_DEFAULTS]):
            raise ImproperlyConfigured(f"the OPTIONS of '{alias}' can have only the keys {', '.join(known)}")
        # Tasks are declared while the apps load, so we cannot ask Django's registry.
        has_wagtail = any(app == "wagtail" or app.startswith("wagtail.apps.") for app in settings.INSTALLED_APPS)
        defaults = _DEFAULTS | (_WAGTAIL if has_wagtail else {})
        if (enqueue := given.get("ENQUEUE", defaults["ENQUEUE"])) not in _MOMENTS:
            raise ImproperlyConfigured(f"ENQUEUE in the OPTIONS of '{alias}' must be one of {', '.join(_MOMENTS)}")

        def patterns(name: str) -> Patterns:
            if not isinstance(own := given.get(name, ()), list | tuple) or not all(isinstance(one, str) for one in own):
                raise ImproperlyConfigured(f"{name} in the OPTIONS of '{alias}' must be a list, such as ['shop.tasks.*']")
            return Patterns((*defaults[name], *own))

        of_type = {name.lower(): given[name] for name in ("ATTEMPTS", "TIMEOUT") if name in given}
        return cls(enqueue, patterns("ONE_AT_A_TIME"), patterns("SKIP_IF_DELETED"), of_type)
