"""What a name promises, and how a later release can break that."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass
class Promise:
    # What a program can rely on, such as "the label type". A release can add to this.
    offers: set[str] = field(default_factory=set)
    # What a program must do or cope with, such as "needs the member key". A release can drop these.
    demands: set[str] = field(default_factory=set)
    # Upper limits on an input. A release can raise or drop them. A lower limit is stored with its sign changed.
    limits: dict[str, float] = field(default_factory=dict)


Promises = dict[str, Promise]


def breaks(released: Promises, today: Promises) -> Iterator[str]:
    """Yields a sentence for each promise that `today` does not keep. Each begins with the name."""
    for name, old in released.items():
        if (new := today.get(name)) is None:
            yield f"{name} is gone"
            continue
        yield from (f"{name} has lost {offer}" for offer in sorted(old.offers - new.offers))
        yield from (f"{name} now {demand}" for demand in sorted(new.demands - old.demands))
        yield from (
            f"{name} has a stricter {kind}" for kind, limit in new.limits.items() if limit < old.limits.get(kind, math.inf)
        )
