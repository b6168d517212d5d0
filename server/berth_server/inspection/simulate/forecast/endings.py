"""Decides how many rehearsals a forecast plays, and what varies in each.

A rollout may complete in one order of events and get stuck in another, and trying every order would take exponential
time. So `forecaster` plays a few numbered rehearsals, and compares their endings. Three things can vary: the ties
between equally good Nodes or Pods, the timing, and the doubts. A doubt is a fact that Berth cannot know, such as
whether a Job ends.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from berth_server.api.simulation import StepResult
from berth_server.kinds.pod.controllers.chance import Chance

FEWEST_REHEARSALS: Final = 4
_USUAL_REHEARSALS: Final = 20
_MOST_REHEARSALS: Final = 100
_MAX_CYCLES: Final = 4000
"""The scheduling cycles that all rehearsals together may take, unless FEWEST_REHEARSALS need more.

A large change is bounded by its work and not only by time, so that the answer does not depend on the machine.
"""
PLAIN_REHEARSAL: Final = 0
"""The number of the first rehearsal, in which nothing varies."""
_PESSIMISTIC_REHEARSAL: Final = 1
"""The number of the rehearsal in which every doubt ends badly."""
# Caveats. Each names what Berth did not evaluate.
_OUT_OF_TIME: Final = "other ties and timings; the time ran out before enough were tried (see --timeout)"
_TOO_LARGE: Final = "other ties and timings; the change is too large to try enough of them"


@dataclass(frozen=True)
class Ending:
    """How one rehearsal has ended.

    Attributes:
        number: Selects the rehearsal's `Chance`. The same number gives the same ending again.
        results: By the path of their step in the request or, for evicted items, by the title of their owner.
        chance: Has the assumptions that were made.
        cycles: The work that the rehearsal took, in scheduling cycles.
        was_tight: Whether a Pod that the request asks about had to wait or to preempt.
        is_broken_off: Whether a limit of the simulation, or a failing custom plugin, has ended the rehearsal early.
    """

    number: int
    results: Mapping[str, StepResult]
    chance: Chance
    cycles: int
    was_tight: bool
    is_broken_off: bool

    @property
    def failed_keys(self) -> list[str]:
        """The keys of the results that do not fit or get stuck."""
        return [key for key, result in self.results.items() if not result.passes]


def chance_for(number: int) -> Chance:
    """Return the choices for a rehearsal. Early ones vary few things, so that a different end shows its cause.

    - 0: nothing varies, and every doubt ends well.
    - 1: every doubt ends badly.
    - From 2: ties vary. In 3 and 7, and from 10, the timing varies too.
    - From 16: also, about half of the doubts end badly.
    """
    # `distrust` is the probability that a doubt ends badly.
    if number == PLAIN_REHEARSAL:
        return Chance(distrust=0.0)
    if number == _PESSIMISTIC_REHEARSAL:
        return Chance(distrust=1.0)
    is_every_fourth = number % 4 == 3  # 3, 7, ...
    is_in_second_half = number >= _USUAL_REHEARSALS // 2  # from 10
    is_near_end = number >= _USUAL_REHEARSALS - FEWEST_REHEARSALS  # from 16
    varies_timing = is_every_fourth or is_in_second_half
    return Chance(seed=number, ties=True, timing=varies_timing, distrust=0.5 if is_near_end else 0.0)


def wanted_rehearsals(endings: Sequence[Ending]) -> int:
    """Return how many rehearsals to play in all, given the endings so far."""
    first = endings[0]
    most_cycles = max(ending.cycles for ending in endings)
    met_a_doubt = bool(first.chance.assumed)
    left_something_to_chance = most_cycles > 0 or met_a_doubt or first.was_tight
    if first.is_broken_off or not left_something_to_chance:
        return 1

    wanted = _MOST_REHEARSALS if _may_fail_rarely(endings) else _USUAL_REHEARSALS
    affordable = _MAX_CYCLES // max(most_cycles, 1)
    return max(min(wanted, affordable), FEWEST_REHEARSALS)


def _may_fail_rarely(endings: Sequence[Ending]) -> bool:
    """Whether a change has always completed, but not without a wait. A rare order of events may get it stuck."""
    return _was_any_tight(endings) and not any(ending.failed_keys for ending in endings)


def _was_any_tight(endings: Sequence[Ending]) -> bool:
    return any(ending.was_tight for ending in endings)


def caveat_if_too_few(endings: Sequence[Ending]) -> str | None:
    """Return the caveat for a success that rests on too few rehearsals, or None if there were enough."""
    wanted = wanted_rehearsals(endings)
    # If no Pod had to wait or to preempt, a few rehearsals are enough.
    enough = _USUAL_REHEARSALS if _was_any_tight(endings) else min(FEWEST_REHEARSALS, wanted)
    if len(endings) >= enough:
        return None
    return _OUT_OF_TIME if len(endings) < wanted else _TOO_LARGE


def first_failures(endings: Sequence[Ending]) -> dict[str, Ending]:
    """Return, by the key of each result that has ever failed, the first rehearsal in which it did."""
    failures: dict[str, Ending] = {}
    for ending in endings:
        for key in ending.failed_keys:
            failures.setdefault(key, ending)
    return failures


def describe_difference(good: Chance, bad: Chance) -> str:
    """Word what may differ between two rehearsals, to follow "it depends on"."""
    questions = {**good.assumed, **bad.assumed}
    causes = [question for question in questions if _ended_well(question, good) != _ended_well(question, bad)]
    if good.varies_timing or bad.varies_timing:
        causes.append("ties between Nodes, and the order in which Pods come and go")
    elif good.varies_ties or bad.varies_ties:
        causes.append("ties between equally good Nodes or Pods")
    return ", or ".join(causes)


def _ended_well(question: str, chance: Chance) -> bool:
    """Whether a doubt had the good end in a rehearsal, or never came up there."""
    return chance.assumed.get(question, True)
