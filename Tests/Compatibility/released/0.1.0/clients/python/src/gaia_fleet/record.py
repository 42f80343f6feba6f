"""What earlier attempts have recorded, and how far this attempt's replay has come."""

from dataclasses import dataclass
from typing import Any

from . import values
from .errors import CallFailed, SignalTimedOut, StepError, StepFailed

Step = dict[str, Any]
"""A step as the fleet describes it: `state`, `kind`, `number`, and `output` or `error`."""

UNDO = "undo:"
DONE = ("succeeded", "erased", "unstorable", "removed")  # The step has had its effect, although its result can be gone.
_ENDS = (*DONE, "failed", "timed-out")


def has_ended(step: Step | None) -> bool:
    return step is not None and step["state"] in _ENDS


def _is_replayed(step: Step) -> bool:
    """Whether a replay is expected to reach this step or wait."""
    is_gone = step.get("skipped") or step["state"] in ("skipped", "withdrawn")
    return not (is_gone or step.get("within") or step.get("kind") in ("all", "first"))


@dataclass(frozen=True)
class Registration:
    """An undo that the replay has found, with the result of its step."""

    undo: Any
    result: Any


class Record:
    def __init__(self, steps: dict[str, Step]) -> None:
        self.steps = steps
        self.unreached: set[str] = set()  # The replay must reach these before it begins a new step.
        self.outstanding: set[str] = set()  # Their undos must run if the job winds down.
        self.registered: dict[str, Registration] = {}
        self.former_names: dict[str, str] = {}
        self.early_keys: set[str] = set()  # The handler has asked for the idempotency keys of these names.
        self.flaws: list[StepError] = []  # What does not fit the record. The handler can catch them, but a test must know.
        self.has_passed_insertion = False  # A step that a deploy has inserted comes first, so recorded ones can follow it.
        self.has_caught_up = False  # The handler has reached its last recorded step, or a new one.
        self._last_number = max((step.get("number", 0) for step in steps.values() if _is_replayed(step)), default=0)
        self._nested: dict[str, list[str]] = {}
        self._users: dict[str, set[str]] = {}  # For each name, all names of the step that has taken it.
        for name, step in steps.items():
            if step.get("guarded"):
                self.unreached.add(name)
            if self._needs_undo(name, step):
                self.outstanding.add(name)
            if step.get("within"):
                self._nested.setdefault(step["within"], []).append(name)

    def _needs_undo(self, name: str, step: Step) -> bool:
        is_undone = self.steps.get(UNDO + name, {}).get("state") in DONE
        return bool(step.get("undo")) and step["state"] in DONE and not step.get("skipped") and not is_undone

    @property
    def has_all_undos(self) -> bool:
        return len(self.registered) == len(self.outstanding)

    def in_order(self, names: set[str]) -> list[str]:
        return sorted(names.copy(), key=lambda name: self.steps[name]["number"])

    def is_new(self, name: str) -> bool:
        """A step has no row until it ends, but the steps inside it show that it has begun."""
        return name not in self.steps and name not in self._nested

    def within(self, name: str) -> set[str]:
        """The steps that have run in the body of this one, at any depth."""
        found: set[str] = set()
        waiting = [name]
        while waiting:
            inner = set(self._nested.get(waiting.pop(), ())) - found
            found |= inner
            waiting += inner
        return found

    def resolve(self, name: str, formerly: str | None) -> str:
        """The name in the ledger."""
        if formerly is not None and self.is_new(name) and not self.is_new(formerly):
            return formerly
        return name

    def take(self, name: str, kind: str, formerly: str | None) -> tuple[str, Step | None]:
        """Reserves the name for one use in this attempt. Returns the name in the ledger, and what is recorded under it."""
        for one in (name,) if formerly is None else (name, formerly):
            check_name(one)
        recorded = self.resolve(name, formerly)
        for one in (user := {name, recorded}):
            if self._users.setdefault(one, user) is not user:
                raise StepError("step.repeated", f"the step '{one}' was used twice in one attempt; give each step its own name")
        if recorded != name:
            self.former_names |= {name: recorded, UNDO + name: UNDO + recorded}
        step = self.steps.get(recorded)
        if step and step["kind"] != kind and step["state"] not in ("again", "skipped"):
            raise self.flaw("step.invalid", f"'{recorded}' was a {step['kind']} in an earlier attempt; choose another name")
        if recorded != name and name in self.early_keys and not has_ended(step):
            advice = f"write job.step_key('{name}', formerly='{formerly}'), or ask for the key inside the body"
            raise self.flaw("step.invalid", f"the step '{name}' must keep the idempotency key of '{formerly}'; {advice}")
        self.unreached.discard(recorded)
        if kind not in ("all", "first") and (step is None or step.get("number", 0) >= self._last_number):
            self.has_caught_up = True
        return recorded, step

    def release(self, name: str) -> None:
        """The handler has interrupted the step, for example with a timeout, and can try it again."""
        for one in self._users.get(name, ()):
            self._users.pop(one, None)

    def flaw(self, code: str, message: str) -> StepError:
        self.flaws.append(error := StepError(code, message))
        return error

    def result(self, name: str, step: Step, kind: Any) -> Any:
        """Returns the output of a step that has ended, or raises its error."""
        error: StepError
        if step["state"] == "succeeded":
            try:
                return values.decode(kind, step.get("output"), "result")
            except ValueError as cause:
                advice = (
                    "deploy a handler that accepts it, resolve the step with a valid output, or repeat it if that does no harm"
                )
                if step.get("kind") == "signal":
                    advice = "drop the signal by a retry with --repeat and this step, or deploy a handler that accepts it"
                error = self.flaw("step.undecodable", f"the step '{name}' has a result of another type: {cause}; {advice}")
        elif "error" not in step:
            error = StepError("step.invalid", f"the step '{name}' is {step['state']}, and has no result; give it another name")
        else:
            failed = StepFailed if step.get("kind") == "step" else CallFailed
            error_class = {"timed-out": SignalTimedOut, "failed": failed}.get(step["state"], StepError)
            error = error_class(step["error"]["code"], step["error"]["message"])
        error.step = name
        raise error


def check_name(name: str) -> None:
    """The server checks this too, but only after the body has run."""
    if not isinstance(name, str) or not 0 < len(name.encode()) <= 200 or "/" in name or not name.isprintable():
        raise StepError("step.invalid", f"the step name {name!r} must be 1 to 200 bytes of printable text without a slash")
    if name.startswith(UNDO):
        raise StepError("step.invalid", f"the step name '{name}' must not begin with '{UNDO}'; declare an undo with undo=")
