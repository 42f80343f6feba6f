"""Makes the key of a job whose sender has given none.

Outside a handler, it is random. A handler can run again, and must then repeat its keys. So there the key is a hash of:

    where     the idempotency key of the step whose body runs, or else that of the job and the place of the branch
    what      the type, the arguments, and the options that say whom the job is for
    how often the number of equal jobs that this body or branch has made before

A number alone would not do. If a replay skips a step or takes another path, a different job would get the key of an earlier one.
"""

import hashlib
import json
import secrets
import threading
from typing import Any

from .attempt import running

# Times are left out, because a handler often computes them from the clock.
_IDENTITY = ("type", "payload", "headers", "subject", "group", "run", "after", "reply_to")
_counting = threading.Lock()


def make(document: dict[str, Any]) -> str:
    """The key has 32 characters and no slash, so it always fits, and needs no grant."""
    if (attempt := running()) is None:
        return secrets.token_hex(16)
    scope = attempt.steps.branches.likeliest() if attempt.steps else None
    if scope and scope.step is not None:
        where = ["step", attempt.step_key(scope.step)]
    else:
        where = ["job", attempt.claim["idempotency_key"], *(scope.path if scope else ())]
    # After retention has deleted a job, another one can have its key. It must not get the jobs of the first.
    parts = [
        attempt.claim.get("created_at"),
        attempt.claim.get("step_key_suffix"),
        where,
        [document.get(name) for name in _IDENTITY],
    ]
    digest = hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).digest()
    sends = (scope or attempt).sends
    with _counting:
        number = sends[digest] = sends.get(digest, 0) + 1
    return hashlib.sha256(b"%s%d" % (digest, number)).hexdigest()[:32]
