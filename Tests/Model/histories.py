"""Random histories, as plain data. An action names its job by a number, so a history still works when it is shrunk."""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from itertools import islice
from random import Random
from typing import Any

from jobs import DAY, HOUR, Options

KINDS = ["swift-fifo", "swift-fair", "python"]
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
INSTRUCTIONS += ["all", "first", "sleep-until"]
WAITS = ["sleep", "signal", "timed-signal", "call"]
# What happens next in a handler. `hang` leaves it where it is. `block` does so too, and it then ignores a cancellation.
# `stall` leaves it in the body of its next step. With `unstorable`, it returns a value that is not JSON.
FATES = ["ok"] * 5 + ["transient", "transient", *["permanent"] * 4, "own", "snooze", "hang", "block", "stall", "unstorable"]
ACTIONS = {"send": 5, "work": 16, "pass-time": 3, "cancel": 3, "retry": 8, "advice": 3, "signal": 3, "repeat": 1, "pause": 2}
ACTIONS |= {"cancel-run": 2, "retry-run": 5, "bulk": 2, "resolve": 5, "skip": 4, "run-now": 1, "tick": 1, "crash": 2, "mode": 1}
ACTIONS |= {"finish": 1, "burst": 2, "deploy": 3, "wake": 1, "dead-letter": 1, "dead": 1, "reuse": 2, "hurry": 2, "take-back": 1}
ACTIONS |= {"give-up": 2, "reschedule": 2}

FEATURES = {
    "undo": [],
    "step-retries": [],
    "branches": ["all", "first"],
    "shared-children": ["share"],
    "deploys": ["deploy", "wake"],
    "dead-letters": ["dead-letter", "dead"],
    "reused-keys": ["reuse"],
    "hurry": ["hurry"],
    "take-back": ["take-back"],
    "advice": ["advice"],
}
"""What `--without` can take out of the histories, with its actions and instructions."""


@dataclass(frozen=True)
class Instruction:
    verb: str
    child: "Sketch | None" = None
    on_error: str = "raise"
    """`go-on` and `throw-again` catch the error and run another step. `finally` tries one while the attempt ends."""
    number: int = 0
    undo: str | None = None
    """A `step`, a step that runs `once`, or a `call`."""
    attempts: int | None = None
    branches: "tuple[Instruction, ...]" = ()
    name: str = ""
    """The trial sets this. Its deploys set the other two."""
    formerly: str | None = None
    is_inserted: bool = False


@dataclass(frozen=True)
class Sketch:
    """A job before it has a key. In `options.after`, numbers stand for keys."""

    type: str = "work"
    options: Options = Options()  # noqa: RUF009
    script: tuple[Instruction, ...] = ()


@dataclass(frozen=True)
class Action:
    verb: str
    pick: int = 0
    """Chooses among the jobs that the action can apply to."""
    number: int = 0
    """Chooses among the variants of the action."""
    sketch: Sketch = Sketch()
    fates: tuple[str, ...] = ()


@dataclass(frozen=True)
class Case:
    """A history, and the kind of worker that runs it."""

    name: str
    kind: str
    actions: tuple[Action, ...]


def chance(random: Random, one_in: int) -> bool:
    return random.randrange(one_in) == 0


@dataclass
class Generator:
    """Each history uses only some of the features, so that these meet often (Groce and others, "Swarm Testing", 2012)."""

    random: Random
    options: list[str]
    instructions: list[str]
    types: list[str]
    fates: list[str]
    verbs: list[str]
    undos: list[str | None]
    one_without_in: int
    """How rarely a job lacks one of the options."""

    def number(self) -> int:
        return self.random.randrange(24)

    def sketch(self, depth: int) -> Sketch:
        random = self.random
        chosen = {name: random.choice(OPTIONS[name]) for name in self.options if not chance(random, self.one_without_in)}
        if "after" in chosen:
            kinds = [chosen["after"]] + [random.choice(OPTIONS["after"])] * chance(random, 3)
            chosen["after"] = tuple((str(self.number()), kind) for kind in kinds)
        length = random.choice([0, 1, 2, 2, 3][: 5 - depth]) if self.instructions else 0
        script = tuple(self.instruction(depth, random.choice(self.instructions)) for _ in range(length))
        return Sketch(random.choice(self.types), replace(Options(), **chosen), script)

    def instruction(self, depth: int, verb: str) -> Instruction:
        random = self.random
        if depth == 2 and verb in ("call", "enqueue", "all", "first"):
            verb = "step"
        branches = {"all": ["call", random.choice(WAITS)], "first": random.choices(WAITS, k=2)}.get(verb, [])
        return Instruction(
            verb,
            child=self.sketch(depth + 1) if verb in ("call", "enqueue") else None,
            on_error=random.choice(["raise", "raise", "finally", "go-on", "throw-again"]),
            number=self.number(),
            undo=random.choice(self.undos) if verb in ("step", "once", "call") else None,
            attempts=random.choice([None, None, 1, 2]) if verb in ("step", "once") else None,
            branches=tuple(self.instruction(depth, branch) for branch in branches),
        )

    def action(self, verb: str) -> Action:
        sketch = self.sketch(0) if verb in ("send", "tick", "dead-letter") else Sketch()
        fates = tuple(self.random.choices(self.fates, k=3)) if verb == "work" else ()
        return Action(verb, self.number(), self.number(), sketch, fates)

    def actions(self, verb: str) -> list[Action]:
        # The second `pause` resumes.
        return [self.action(part) for part in (["pause", "send", "pass-time", "pause"] if verb == "long-pause" else [verb])]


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
    Theme(["deadline"], ["step", "once", "signal"], ["cancel", "retry", "resolve", "give-up", "pass-time", "advice"], FATES),
    Theme([], ["step", "once", "signal", "call"], ["deploy", "wake", "cancel", "retry", "resolve", "advice"], ["ok"]),
    Theme([], ["all", "first", "step"], ["signal", "cancel", "retry", "pass-time"], ["ok", "ok", "permanent", "block"]),
    Theme(["run"], ["share"], ["cancel", "cancel-run", "retry", "retry-run"], ["ok", "permanent", "block"]),
    Theme(["run", "delay"], [], ["dead-letter", "dead", "bulk", "take-back", "hurry", "cancel-run"], ["ok", "permanent"]),
    Theme([], ["call", "enqueue", "step"], ["reuse", "retry"], ["ok", "ok", "ok", "permanent"]),
]


def new_generator(random: Random) -> Generator:
    assert set(OPTIONS) == {option.name for option in fields(Options)}
    # A `once` job must not be repeated. A `brief` one has a short retention. A `saga` undoes its steps as soon as it fails.
    types = ["work"] * 4 + ["once"] * chance(random, 2) + ["brief"] * 3 * chance(random, 12) + ["saga"] * 3 * chance(random, 3)
    undos: list[str | None] = [None, "step", "step", "once", "call"] if chance(random, 2) else [None]
    if chance(random, 2):
        theme = random.choice(THEMES)
        # A burst takes as long as ten histories.
        verbs = [verb for verb in ["send"] * 2 + ["work"] * 7 + theme.actions * 2 if verb != "burst" or chance(random, 12)]
        return Generator(random, theme.options, theme.instructions, types, theme.fates, verbs, undos, one_without_in=6)
    options = [name for name in OPTIONS if chance(random, 2 if name in ("run", "group", "after") else 3)]
    rarities = {"send": 1, "work": 1, "crash": 6, "mode": 6, "burst": 200}
    verbs = [verb for verb, weight in ACTIONS.items() for verb in [verb] * weight * chance(random, rarities.get(verb, 2))]
    instructions = [verb for verb in INSTRUCTIONS if chance(random, 3)]
    return Generator(random, options, instructions, types, FATES, verbs, undos, one_without_in=2)


def new_case(random: Random) -> Case:
    generator = new_generator(random)
    verbs = [
        "send",
        *random.choices(["send", "send", "work"], k=2),
        *random.choices(generator.verbs, k=random.choice(LENGTHS) - 3),
    ]
    return Case("new", random.choice(KINDS), tuple(action for verb in verbs for action in generator.actions(verb)))


def vary(random: Random, case: Case) -> Case:
    """Adds or changes a few actions. A rare situation usually lies next to one that is known."""
    generator, actions = new_generator(random), [action for action in case.actions if action.verb != "burst"][: max(LENGTHS)]
    for _ in range(random.choice([1, 2, 3, 5])):
        place = random.randrange(len(actions))
        old, new = actions[place], generator.action(actions[place].verb)
        match random.randrange(6):
            case 0:
                actions[place] = replace(new, sketch=old.sketch)
            case 1:
                script = [*old.sketch.script, *new.sketch.script[:1]]
                sketches = [replace(new.sketch, script=old.sketch.script), replace(old.sketch, script=tuple(script[-4:]))]
                actions[place] = replace(old, sketch=random.choice(sketches))
            case 2 | 3:
                actions[place + 1 : place + 1] = generator.actions(random.choice(generator.verbs))
            case _:
                place = len(actions) - (actions[-1].verb == "finish")
                actions[place:place] = generator.actions(random.choice(generator.verbs))
    return replace(case, actions=tuple(actions))


def simpler(value: Any) -> Iterator[Any]:
    """Copies of a history, or of a part of it, that each lack one thing."""
    if isinstance(value, tuple):
        yield from ((*value[:place], *value[place + 1 :]) for place in reversed(range(len(value))))
        for place, item in enumerate(value):
            yield from ((*value[:place], one, *value[place + 1 :]) for one in simpler(item) if is_dataclass(item))
    elif is_dataclass(value) and not isinstance(value, type):
        for member in fields(value):
            old = getattr(value, member.name)
            if member.name not in ("verb", "name", "kind", "actions", "branches") and old != member.default:
                yield replace(value, **{member.name: member.default})
            for new in simpler(old):
                if member.name != "branches" or len(new) == len(old):
                    yield replace(value, **{member.name: new})


def shrink(case: Case, test: Callable[[Case], bool], only_actions: bool = False) -> Case:
    """Leaves out one thing after another, as long as the test holds."""
    for place in reversed(range(len(case.actions))):
        shorter = replace(case, actions=(*case.actions[:place], *case.actions[place + 1 :]))
        case = shorter if shorter.actions and test(shorter) else case
    place = len(case.actions)
    while not only_actions and (smaller := next(islice(simpler(case), place, None), None)):
        if test(smaller):
            case = smaller
        else:
            place += 1
    return case


def without(actions: Sequence[Action], features: Sequence[str]) -> tuple[Action, ...]:
    verbs = {verb for feature in features for verb in FEATURES[feature]}

    def in_script(script: Sequence[Instruction]) -> tuple[Instruction, ...]:
        return tuple(
            replace(
                one,
                child=one.child and in_sketch(one.child),
                branches=in_script(one.branches),
                undo=None if "undo" in features else one.undo,
                attempts=None if "step-retries" in features else one.attempts,
            )
            for one in script
            if one.verb not in verbs
        )

    def in_sketch(sketch: Sketch) -> Sketch:
        return replace(sketch, script=in_script(sketch.script))

    return tuple(replace(action, sketch=in_sketch(action.sketch)) for action in actions if action.verb not in verbs)


def to_json(case: Case) -> str:
    def changed(value: Any) -> dict[str, object]:
        return {one.name: getattr(value, one.name) for one in fields(value) if getattr(value, one.name) != one.default}

    return json.dumps(case, default=changed, separators=(",", ":"))


def from_json(text: str) -> Case:
    types = {
        "actions": Action,
        "sketch": Sketch,
        "child": Sketch,
        "options": Options,
        "script": Instruction,
        "branches": Instruction,
    }

    def read(value: Any, type: Any) -> Any:
        if isinstance(value, list):
            return tuple(read(item, type) for item in value)
        return type(**{name: read(item, types.get(name)) for name, item in value.items()}) if isinstance(value, dict) else value

    case: Case = read(json.loads(text), Case)
    return case
