"""What the model knows about jobs and their steps. model.py has the rules. All times are minutes."""

from dataclasses import dataclass, field
from typing import Literal

HOUR, DAY, WEEK = 60, 24 * 60, 7 * 24 * 60
ATTEMPTS = 10

State = Literal["waiting", "running", "succeeded", "discarded", "cancelled", "indeterminate"]
STOPPED = ("discarded", "cancelled", "indeterminate")
FINAL = ("succeeded", "discarded", "cancelled")
NOT_NEEDED = ("not-needed", "withdrawn")
UNDO = "undo:"

Moment = tuple[int, int]
"""A minute, and the order of events in it. A timer has the order 0."""


class Refused(Exception):
    pass


class Undecided(Exception):
    """The rules allow several outcomes, so the history ends here. For example, two branches fail at the same time."""


@dataclass(frozen=True)
class Options:
    """What a producer asks for."""

    subject: str | None = None
    run: str | None = None
    priority: int | None = None
    group: str | None = None
    skips: bool = False
    """Whether its group goes on if it fails."""
    debounce: int | None = None
    debounce_max: int | None = None
    delay: int | None = None
    expiry: int | None = None
    deadline: int | None = None
    attempts: int | None = None
    backoff: int = 0
    after: tuple[tuple[str, str], ...] = ()
    """The keys of upstream jobs, each with `success`, `always` or `on_failure`."""


@dataclass
class Need:
    """A job waits for another one. `plan`: the other job has enqueued it."""

    key: str
    kind: str
    since: int
    is_met: bool = False
    is_from_before: bool = False
    """A handler has added it."""

    @property
    def is_strict(self) -> bool:
        return self.kind in ("success", "plan")


@dataclass(eq=False)
class Step:
    kind: Literal["step", "sleep", "signal", "call", "all", "first"]
    state: Literal[
        "running", "started", "retrying", "waiting", "succeeded", "failed", "timed-out", "withdrawn", "again", "skipped"
    ]
    """`started`: it must not be repeated, and has no result. `again`: a retry has reopened it."""
    began: int = 0
    """Its place among the steps that its job has begun."""
    ended_after: int | None = None
    """How many steps its job had begun when it ended."""

    is_once: bool = False
    is_new: bool = False
    """This is its first try."""
    failures: int = 0
    was_refused: bool = False
    """Its last error was permanent."""
    is_in_doubt: bool = False
    keeps_key: bool = False
    """It may have had its effect with an earlier payload."""
    undo: str | None = None
    """`on-cancel` or `on-failure`."""
    is_skipped: bool = False
    is_waived: bool = False
    """It was skipped while its job did not wind down. That only lifts its guard."""

    until: int | None = None
    child: str | None = None
    is_stopping: bool = False
    """Its job waits for the end of the child, and not for its result."""
    has_asked: bool = False
    """Its child was asked to stop. The job waits for that, also if another job begins to need the child."""
    group: str | None = None
    """The group that has withdrawn it, or that it has won."""
    branch: str | None = None
    """Of a group: the wait that has failed, or won."""

    @property
    def has_ended(self) -> bool:
        return self.state in ("succeeded", "failed", "timed-out")

    @property
    def is_uncertain(self) -> bool:
        return self.is_in_doubt or self.state in ("running", "started")

    @property
    def is_open(self) -> bool:
        """Whether it is a wait that can still end by itself."""
        is_reopened_call = self.state == "again" and self.child is not None
        return self.kind in ("sleep", "signal", "call") and (self.state == "waiting" or is_reopened_call)


@dataclass
class Letter:
    """A message that no worker can run. It stands for its job until the ledger has that key."""

    run: str | None
    subject: str | None
    is_dropped: bool = False


@dataclass
class Ending:
    """A job's end is decided, and it waits for its children and its undos."""

    state: State
    code: str | None
    drops: bool
    winds_down: bool
    replay: Literal["none", "due", "done"] = "none"


@dataclass(eq=False)
class Job:
    key: str
    type: str
    """`once` must not be repeated. `saga` winds down as soon as it fails."""
    options: Options
    version: int
    """Stands for the payload."""
    place: int
    """The order of sending."""
    state: State = "waiting"
    code: str | None = None
    """Why it has stopped."""
    subject: str | None = None
    run: str | None = None
    priority: int = 0
    skips: bool = False
    is_cleanup: bool = False
    is_child: bool = False
    """A call has created it."""
    parent: "Job | None" = None
    has_own_run: bool = False
    """Its parent has named another run for it."""

    needs: list[Need] = field(default_factory=list)
    not_before: int = 0
    expires_at: int | None = None
    deadline_at: int | None = None
    aged_from: int | None = None
    attempt: int = 0
    has_begun: bool = False
    """Since it was sent or retried."""
    has_ever_begun: bool = False
    must_rejoin: bool = False
    """Its group has gone on without it, so it waits for a job that has begun meanwhile."""
    ended_at: Moment = (0, 0)

    steps: dict[str, Step] = field(default_factory=dict)
    steps_begun: int = 0
    awaited: list[Step] = field(default_factory=list)
    """The waits in which an attempt has last ended."""
    is_parked: bool = False
    """It still waits for them."""
    unreached: set[str] = field(default_factory=set)
    """The guarded steps that this attempt has yet to reach. If it winds down, the steps whose undos it has yet to find."""
    failed_step: str | None = None
    """The step whose error it has failed with."""
    signals: dict[str, Moment] = field(default_factory=dict)
    children: set[str] = field(default_factory=set)
    revisions: dict[str, int] = field(default_factory=dict)
    """Counts the new idempotency keys of each step, and under the name "" those of the job."""
    was_refused: bool = True
    """We know that it has had no effect."""
    keeps_key: bool = False
    """It may have had its effect with an earlier payload."""

    must_stop: bool = False
    ending: "Ending | None" = None
    is_given_up: bool = False
    """A person has cancelled it."""
    is_dropped: bool = False
    """A person has dropped it, or has resolved it as discarded."""
    was_interrupted: bool = False

    can_be_replaced: bool = False
    ready_at: int | None = None
    replacing_since: int = 0
    replaced_by: "Job | None" = None

    @property
    def has_ended(self) -> bool:
        return self.state not in ("waiting", "running")

    @property
    def can_be_stopped(self) -> bool:
        """A job that a deploy has stopped is indeterminate, but it has done nothing unsafe."""
        return not self.has_ended or self.code == "skipped"

    @property
    def leaves_doubt(self) -> bool:
        """Whether a child without steps has failed, and may have had its effect. Without a code, an operator has denied that."""
        has_failed = self.state == "cancelled" or (self.state == "discarded" and self.code is not None)
        return has_failed and not self.steps and self.has_ever_begun and (self.keeps_key or not self.was_refused)

    @property
    def is_undoing(self) -> bool:
        return self.ending is not None and self.ending.winds_down

    @property
    def started(self) -> list[str]:
        return [name for name, step in self.steps.items() if step.state == "started"]

    def is_undone(self, name: str) -> bool:
        return UNDO + name in self.steps and self.steps[UNDO + name].state == "succeeded"

    @property
    def outstanding(self) -> list[str]:
        """The steps whose undos must run if it winds down, in that order."""
        done = [name for name, step in self.steps.items() if step.undo and step.state == "succeeded" and not step.is_skipped]
        return [name for name in reversed(done) if not self.is_undone(name)]
