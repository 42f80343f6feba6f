"""Random histories, as plain data. An action names its job by a number, so a history still works when it is shrunk."""

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from functools import cache
from typing import Any, TypeVar

from hypothesis import strategies as st

from model import DAY, HOUR, Options

LENGTHS = [12, 12, 12, 20, 20, 45]
"""Most faults need few actions. About half of the actions of a history find no job that they apply to."""

# Times are multiples of five minutes, so the seconds that a history really takes change nothing.
OPTIONS: dict[str, list[Any]] = {
    "subject": ["x", "x", "y"],
    "run": ["r", "r", "r", "s"],
    "priority": [100, 0, -5],
    "group": ["a", "a", "b"],
    "skips": [True],
    "debounce": [70],
    "debounce_max": [90],
    "delay": [50],
    "expiry": [2 * HOUR + 10],
    "deadline": [3 * HOUR + 5],
    "attempts": [1, 2, 2],
    "backoff": [HOUR],
    "after": ["success", "success", "success", "always", "on_failure"],
}
JUMPS = [40, 40, 10 * HOUR + 10, 8 * DAY + 10]

# `once` is an at-most-once step, and `beside` one whose task is cancelled by a failure beside it. `share` calls a job that
# others can call too. `race` puts a timeout of asyncio around a wait.
INSTRUCTIONS = ["step", "step", "once", "beside", "sleep", "signal", "timed-signal", "call", "call", "share", "enqueue", "race"]
# What happens next in a handler. `hang` leaves it where it is. `block` does so too, and it then ignores a cancellation.
FATES = ["ok"] * 5 + ["transient", "transient", *["permanent"] * 4, "own", "snooze", "hang", "block"]
ACTIONS = {"send": 5, "work": 16, "pass-time": 3, "cancel": 3, "retry": 8, "advice": 3, "signal": 3, "repeat": 1, "pause": 2}
ACTIONS |= {"cancel-run": 2, "retry-run": 5, "bulk": 2, "resolve": 5, "skip": 4, "run-now": 1, "tick": 1, "crash": 2, "mode": 1}
ACTIONS |= {"finish": 1, "burst": 2}


@dataclass(frozen=True)
class Instruction:
    verb: str
    child: "Sketch | None" = None
    on_error: str = "raise"
    """`go-on` and `undo` catch the error and run another step. After `undo`, the job fails."""
    number: int = 0


@dataclass(frozen=True)
class Sketch:
    """A job before it has a key. In `options.after`, numbers stand for keys."""

    type: str = "work"
    options: Options = Options()  # noqa: RUF009
    script: tuple[Instruction, ...] = ()
    undo: str | None = None
    """What its handler does after a cancellation at a wait: a `step`, a `call`, or a step and then `return`."""


@dataclass(frozen=True)
class Action:
    verb: str
    pick: int = 0
    """Chooses among the jobs that the action can apply to."""
    number: int = 0
    """Chooses among the variants of the action."""
    sketch: Sketch = Sketch()
    fates: tuple[str, ...] = ()


T = TypeVar("T")
NUMBERS = st.sampled_from(range(24))
COIN = st.booleans()


@cache
def below(count: int) -> st.SearchStrategy[int]:
    """Unlike `st.integers`, it prefers no number. To make a strategy takes longer than to draw from it."""
    return st.sampled_from(range(count))


def one_of(draw: st.DrawFn, items: Sequence[T]) -> T:
    return items[draw(below(len(items)))]


def chance(draw: st.DrawFn, one_in: int) -> bool:
    return draw(below(one_in)) == one_in - 1


@dataclass
class Generator:
    """Each history uses only some of the features, so that these meet often (Groce and others, "Swarm Testing", 2012)."""

    draw: st.DrawFn
    options: list[str]
    instructions: list[str]
    types: list[str]
    fates: list[str]
    one_without_in: int
    """How rarely a job lacks one of the options."""

    def sketch(self, depth: int) -> Sketch:
        draw = self.draw
        chosen = {name: one_of(draw, OPTIONS[name]) for name in self.options if not chance(draw, self.one_without_in)}
        if "after" in chosen:
            kinds = [chosen["after"]] + [one_of(draw, OPTIONS["after"])] * chance(draw, 3)
            chosen["after"] = tuple((str(draw(NUMBERS)), kind) for kind in kinds)
        type = one_of(draw, self.types)
        length = one_of(draw, [0, 1, 2, 2, 3][: 5 - depth]) if self.instructions else 0
        script = tuple(self.instruction(depth) for _ in range(length))
        undo = one_of(draw, [None, "step", "return", "call"]) if script else None
        return Sketch(type, replace(Options(), **chosen), script, undo)

    def instruction(self, depth: int) -> Instruction:
        verb = one_of(self.draw, self.instructions)
        if depth == 2 and verb in ("call", "enqueue"):
            verb = "step"
        child = self.sketch(depth + 1) if verb in ("call", "enqueue") else None
        return Instruction(verb, child, one_of(self.draw, ["raise", "raise", "go-on", "undo"]), self.draw(NUMBERS))

    def action(self, verb: str) -> Action:
        sketch = self.sketch(0) if verb in ("send", "tick") else Sketch()
        fates = tuple(one_of(self.draw, self.fates) for _ in range(3)) if verb == "work" else ()
        return Action(verb, self.draw(NUMBERS), self.draw(NUMBERS), sketch, fates)


@dataclass(frozen=True)
class Theme:
    """Features that must meet for some faults to show. Chance alone would rarely bring them together."""

    options: list[str]
    instructions: list[str]
    actions: list[str]
    fates: list[str]


THEMES = [
    Theme(["attempts"], ["step", "once"], ["retry", "advice"], ["ok", "ok", "transient", "permanent"]),
    Theme(["run"], ["step", "call", "sleep"], ["retry", "retry-run", "cancel-run", "advice"], ["ok", "permanent"]),
    Theme(["run", "after"], ["enqueue"], ["retry-run", "cancel-run", "cancel", "retry"], ["ok", "permanent", "hang"]),
    Theme(["backoff", "deadline"], ["step", "call"], ["pause", "pass-time", "tick", "long-pause"], ["ok", "transient", "snooze"]),
    Theme(["group"], ["call"], ["skip", "retry", "advice"], ["ok", "ok", "ok", "permanent"]),
    Theme(["group", "after"], [], ["cancel", "retry", "burst"], ["ok", "block", "block", "permanent"]),
    Theme(["group", "debounce"], [], ["cancel", "pass-time", "retry", "skip"], ["ok", "permanent"]),
    Theme(["subject"], ["signal"], ["pause", "bulk", "signal"], ["ok", "permanent"]),
]


@st.composite
def histories(draw: st.DrawFn) -> list[Action]:
    assert set(OPTIONS) == {option.name for option in fields(Options)}
    # A `once` job must not be repeated. A `brief` one has a short retention.
    types = ["work"] * 4 + ["once"] * draw(COIN) + ["brief"] * 3 * chance(draw, 12)
    if draw(COIN):
        theme = one_of(draw, THEMES)
        generator = Generator(draw, theme.options, theme.instructions, types, theme.fates, one_without_in=6)
        verbs = ["send"] * 2 + ["work"] * 7 + theme.actions * 2
        # A burst takes as long as ten histories.
        verbs = [verb for verb in verbs if verb != "burst" or chance(draw, 12)]
    else:
        options = [name for name in OPTIONS if (draw(COIN) if name in ("run", "group", "after") else chance(draw, 3))]
        generator = Generator(draw, options, [verb for verb in INSTRUCTIONS if chance(draw, 3)], types, FATES, one_without_in=2)
        rarities = {"send": 1, "work": 1, "crash": 6, "mode": 6, "burst": 200}
        verbs = [verb for verb, weight in ACTIONS.items() for verb in [verb] * weight * chance(draw, rarities.get(verb, 2))]
    # A history shrinks towards `nothing`. It begins with jobs, and later has more of the other actions.
    first, later = ["nothing", "send", "send", "send", "work"], ["nothing", *verbs]
    chosen = [one_of(draw, first if number < 3 else later) for number in range(one_of(draw, LENGTHS))]
    # The second `pause` resumes.
    parts = {"nothing": [], "long-pause": ["pause", "send", "pass-time", "pause"]}
    return [generator.action(part) for verb in chosen for part in parts.get(verb, [verb])]
