"""Counts what the histories reach in the model. A rule that no history reaches checks nothing.

A *branch* is one outcome of an `if` in model.py. A *condition* is one outcome of a smaller test, such as an operand of `and`.
A *pair* is two features that meet in one job, such as a deadline and an undo.
"""

import ast
import inspect
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from types import CodeType
from typing import NamedTuple, TypeVar

import model

T = TypeVar("T")


class Goal(NamedTuple):
    kind: str
    text: str


GOALS: list[Goal] = []
"""Two for each test in the model: first that it is false, then that it is true."""


class _Reached(threading.local):
    def __init__(self) -> None:
        self.numbers: set[int] = set()


_reached = _Reached()


def _note(number: int, value: T) -> T:
    _reached.numbers.add(number + bool(value))
    return value


def take() -> set[Goal]:
    """What this thread has reached since the last call."""
    numbers, _reached.numbers = _reached.numbers, set()
    return {GOALS[number] for number in numbers}


class _Probes(ast.NodeTransformer):
    """Turns `if test:` into `if _note(17, test):`."""

    function = ""

    def probe(self, kind: str, test: ast.expr) -> ast.expr:
        text, number = f"{self.function}: `{ast.unparse(test)}`", len(GOALS)
        while Goal(kind, f"{text} is true") in GOALS:
            text += " again"
        GOALS.extend(Goal(kind, f"{text} is {outcome}") for outcome in ("false", "true"))
        call = ast.Call(ast.Name("_note", ast.Load()), [ast.Constant(number), self.visit(test)], [])
        return ast.copy_location(call, test)

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        outer, self.function = self.function, self.function or node.name
        self.generic_visit(node)
        self.function = outer
        return node

    def visit_If(self, node: ast.If) -> ast.AST:
        if "raise Undecided" in ast.unparse(node.body[0]).partition("\n")[0]:
            node.orelse = [self.visit(one) for one in node.orelse]
            return node  # It only ends the history.
        node.test = self.probe("branch", node.test)
        node.body, node.orelse = [self.visit(one) for one in node.body], [self.visit(one) for one in node.orelse]
        return node

    def visit_IfExp(self, node: ast.IfExp) -> ast.AST:
        node.test, node.body, node.orelse = self.probe("branch", node.test), self.visit(node.body), self.visit(node.orelse)
        return node

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        node.values = [self.probe("condition", value) for value in node.values]
        return node


def _functions_in(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from _functions_in(inner)


def _add_probes() -> None:
    """Replaces the code of each method, so that the rules stay free of counters."""
    tree = ast.fix_missing_locations(_Probes().visit(ast.parse(inspect.getsource(model))))
    codes = {(code.co_name, code.co_firstlineno): code for code in _functions_in(compile(tree, model.__file__, "exec"))}
    vars(model)["_note"] = _note
    for _, method in inspect.getmembers(model.Model, inspect.isfunction):
        method.__code__ = codes[method.__name__, method.__code__.co_firstlineno]


_add_probes()
BRANCHES = {goal for goal in GOALS if goal.kind == "branch"}


def pairs(features: Iterable[str]) -> set[Goal]:
    return {Goal("pair", f"{first} + {second}") for first in features for second in features if first < second}


def summary(counts: Counter[Goal]) -> str:
    found, known = Counter(goal.kind for goal in +counts), Counter(goal.kind for goal in GOALS)
    return (
        f"{found['branch']} of {known['branch']} branches, {found['condition']} of {known['condition']} conditions, "
        f"{found['pair']} pairs of features"
    )


def table(counts: Counter[Goal]) -> str:
    """In how many histories each goal was reached, the rarest first. Some pairs cannot meet, such as a debounce and a run."""
    features = {feature for goal in counts if goal.kind == "pair" for feature in goal.text.split(" + ")}
    goals = sorted({*GOALS, *pairs(features)}, key=lambda goal: (goal.kind, counts[goal], goal.text))
    return "\n".join(f"{counts[goal]:7} {goal.kind:9} {goal.text}" for goal in goals)
