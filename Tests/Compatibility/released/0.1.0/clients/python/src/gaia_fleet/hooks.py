"""Code of an application or a framework that runs around each process, job, step and send."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from functools import partial
from types import TracebackType
from typing import Any

from . import keys
from .attempt import JobFacts, running
from .connection import log
from .options import NewJob, checked, checked_headers

Scope = AbstractContextManager[object]
_NOTHING = nullcontext()


class Hooks:
    """Subclass this, and give an instance to `Fleet`. Each method returns a context manager.

    An error on entering counts as an error of the code inside, which then does not run. An error on leaving becomes a
    RuntimeError. A hook sees each error of the code inside, but cannot suppress or replace it.
    """

    def process(self) -> Scope:
        """Around the life of a process that runs handlers."""
        return _NOTHING

    def process_async(self) -> AbstractAsyncContextManager[object]:
        """Inside `process`, in the event loop of the async handlers. Open their pools of connections here."""
        return _NOTHING

    def job(self, job: JobFacts) -> Scope:
        """Around each attempt, in the thread or task of its handler. See `job.arguments`, `job.headers` and `job.output`."""
        return _NOTHING

    def step(self, job: JobFacts, name: str) -> Scope:
        """Around the body of a step, in the thread or task that runs it. A recorded step has no body to run."""
        return _NOTHING

    def send(self, new_job: NewJob[Any]) -> Scope:
        """Around the sending of each job, child and schedule. On entering, it can change `new_job.headers`."""
        return _NOTHING


def around(hooks: Sequence[Hooks], scope_of: Callable[[Hooks], Scope]) -> Scope:
    """Enters the hooks, the first one outermost: `with around(fleet.hooks, lambda hook: hook.process())`."""
    return _nested((hook, scope_of(hook)) for hook in hooks) if hooks else _NOTHING


@asynccontextmanager
async def around_loop(hooks: Sequence[Hooks]) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        for hook in hooks:
            await stack.enter_async_context(hook.process_async())
        yield


@contextmanager
def around_send(hooks: Sequence[Hooks], jobs: Sequence[NewJob[Any]]) -> Iterator[None]:
    """Enters the hooks for each job of one request. Read the documents inside it, because hooks can change them."""
    before = [(checked(job)._can_change_key, dict(job.document.get("headers", {}))) for job in jobs]
    with _nested((hook, hook.send(job)) for job in jobs for hook in hooks) if hooks else _NOTHING:
        for job, (can_change_key, headers) in zip(jobs, before, strict=True):
            if "headers" in job.document and not checked_headers(job.headers):
                del job.document["headers"]
            if can_change_key and job.document.get("headers", {}) != headers and running():
                # Otherwise the job for one tenant could get the key that an earlier attempt has used for another.
                job.document["key"] = keys.make(job.document)
            job._known_keys.add(job.document["key"])  # If it is sent again, it must keep this key.
        yield


@contextmanager
def _nested(scopes: Iterator[tuple[Hooks, Scope]]) -> Iterator[None]:
    with ExitStack() as stack:
        for hook, scope in scopes:
            scope.__enter__()
            stack.push(partial(_leave, type(hook).__name__, scope))
        yield


def _leave(
    name: str, scope: Scope, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
) -> None:
    """The error of a handler says whether the job waits, and whether a step can run again. So a hook must not change it."""
    try:
        if scope.__exit__(kind, error, traceback) and error is not None:
            log.warning("the hook %s cannot suppress %s; let errors pass through it", name, type(error).__name__)
    except BaseException as own:
        if error is None and isinstance(own, Exception):
            # The code inside has had its effect. A Failure or a Snooze would promise that a repeat does no harm.
            raise RuntimeError(f"the hook {name} failed on leaving, with {type(own).__name__}") from own
        if error is None:
            raise
        if own is not error:
            log.exception("the hook %s failed on leaving; the earlier %s counts", name, type(error).__name__)
