"""Chooses histories by what they reach. It runs the model without a fleet, which takes a few milliseconds for a history."""

from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import reach
from examples import EXAMPLES
from histories import KINDS, Action, Case, from_json, new_case, shrink, to_json, vary
from reach import Goal
from trial import Trial

CHOSEN = Path(__file__).with_name("chosen.jsonl")
COMPARISONS_MAX = 780
"""Limits the time of the short run. What its branches leave of this goes to conditions and to pairs of features."""
START_COST = 3
"""To begin and end a history takes about as long as this many comparisons."""
CRASH_COST = 15
WEIGHTS = {"branch": 100, "condition": 10, "pair": 1}


@dataclass(frozen=True)
class Rehearsal:
    goals: set[Goal]
    cost: int
    log: list[str]


def rehearse(case: Case) -> Rehearsal:
    trial = Trial(case.kind)
    reach.take()
    try:
        trial.run(case.actions)
    except Exception as error:
        error.add_note(f"The model fails by itself in this history: {to_json(case)}")
        raise
    cost = trial.comparisons + CRASH_COST * trial.has_crashed
    return Rehearsal(reach.take().union(*map(reach.pairs, trial.features.values())), cost, trial.log)


def example_cases(in_all_lanes: bool) -> list[Case]:
    """Each example runs with one kind of worker. If its handlers have steps, it runs with both languages."""
    cases = []
    for number, (name, actions) in enumerate(EXAMPLES.items()):
        sketches = [action.sketch for action in actions]
        needs_fair = any(word in repr(sketches) for word in ("group='", "priority=1")) or Action("burst") in actions
        swift = "swift-fair" if needs_fair or number % 2 else "swift-fifo"
        kinds = [swift, "python"] if any(sketch.script for sketch in sketches) else ["python" if number % 3 == 2 else swift]
        kinds = [swift] if Action("mode") in actions else kinds
        cases += [Case(name, kind, (*actions, Action("finish"))) for kind in (KINDS if in_all_lanes else kinds)]
    return cases


def short_run(in_all_lanes: bool = False) -> list[Case]:
    return example_cases(in_all_lanes) + [from_json(line) for line in CHOSEN.read_text().splitlines()]


def new_cases(count: int, seed: str) -> list[Case]:
    """Of several candidates, each history is the one with the goals that the earlier ones have reached least."""
    random, counts, known, cases = Random(seed), Counter[Goal](), short_run(), []
    for number in range(count):
        candidates = [new_case(random) if number % 3 else vary(random, random.choice(known)) for _ in range(8)]
        case, rehearsal = max(
            ((case, rehearse(case)) for case in candidates),
            key=lambda one: sum(10_000 // (1 + counts[goal]) ** 2 for goal in one[1].goals) / (one[1].cost + 10),
        )
        counts.update(rehearsal.goals)
        cases.append(replace(case, name=f"new {number + 1}"))
    return cases


def is_slow(case: Case) -> bool:
    """A burst takes as long as ten histories, and so does a wait for retention. The examples have both."""
    return any(word in repr(case) for word in ("'burst'", "'brief'"))


def search(tries: int, random: Random) -> list[Case]:
    """Keeps each history that reaches something new, and varies the kept ones, as a fuzzer does."""
    kept = [case for case in short_run() if not is_slow(case)]
    reached = set[Goal]().union(*(rehearse(case).goals for case in kept))
    for _ in range(tries):
        case = new_case(random) if random.random() < 0.25 else vary(random, random.choice(kept))
        if is_slow(case):
            continue
        if goals := {goal for goal in rehearse(case).goals - reached if goal.kind != "pair"}:
            kept.append(case := shrink_for(case, goals, only_actions=True))
            reached |= rehearse(case).goals
    return kept


def shrink_for(case: Case, goals: set[Goal], only_actions: bool = False) -> Case:
    return shrink(case, lambda smaller: goals <= rehearse(smaller).goals, only_actions)


def choose_short_run(tries: int, seed: str) -> None:
    examples = [rehearse(case) for case in example_cases(in_all_lanes=False)]
    reached, cost = set[Goal]().union(*(one.goals for one in examples)), sum(one.cost for one in examples)
    candidates = {case: rehearse(case) for case in search(tries, Random(seed))}
    chosen: list[Case] = []

    def worth(case: Case) -> float:
        return sum(WEIGHTS[goal.kind] for goal in candidates[case].goals - reached) / (candidates[case].cost + START_COST)

    while True:
        needed = [case for case, one in candidates.items() if (one.goals - reached) & reach.BRANCHES]
        affordable = [case for case, one in candidates.items() if cost + one.cost <= COMPARISONS_MAX and one.goals - reached]
        if not (best := max(needed or affordable, key=worth, default=None)):
            break
        gain = candidates[best].goals - reached
        best = shrink_for(best, {goal for goal in gain if goal.kind != "pair"} or gain)
        rehearsal = rehearse(best)
        reached, cost = reached | rehearsal.goals, cost + rehearsal.cost
        # The model cannot know what the fleet will advise. So advice comes last, where it cannot change what is reached.
        advice = [Action("advice", number, number % 23) for number in [len(chosen)] if number % 2]
        chosen.append(Case(f"chosen {len(chosen) + 1}", best.kind, (*best.actions, *advice)))
    CHOSEN.write_text("".join(f"{to_json(case)}\n" for case in chosen))
