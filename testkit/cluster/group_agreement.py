"""Compares how kube-scheduler and the service schedule copies of the same world of groups.

Both run until nothing more is placed. kube-scheduler breaks ties at random and the service by name, so if the results
differ, the service is run again with every other way of breaking its ties.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import pytest

from berth_server.framework.cycle import Ranked
from berth_server.groups.algorithm import greedy
from berth_server.groups.algorithm import scores as scores_module
from berth_server.groups.model import faults
from berth_server.groups.status import INITIALLY_SCHEDULED
from berth_server.kinds.pod.eligibility import Ownership
from testkit.cluster.api import JSON
from testkit.groups.group_objects import stage
from testkit.property.group_worlds import no_shapes

SAME: Final = "the same"
TIE: Final = "a tie broken otherwise"
RUNNING: Final = "Scheduled by members that already ran"
EARLY: Final = "invalid before it is ready"
GATED: Final = "held for a gated member that the minimum does not need"
UNDECIDED: Final = "too many ties to tell"
DIFFERENT: Final = "different"
MAX_RUNS: Final = 64
_CLAIMS: Final = Ownership(frozenset({"default-scheduler"}))


@dataclass(frozen=True)
class Result:
    """`bound`: member counts by (PodGroup, Node). `conditions`: status and reason of InitiallyScheduled, by group."""

    bound: Counter[tuple[str, str]]
    conditions: dict[str, str]


def result_of(objects: Iterable[JSON]) -> Result:
    result = Result(Counter(), {})
    for each in objects:
        if "schedulingGroup" in each["spec"] and "nodeName" in each["spec"]:
            result.bound[each["spec"]["schedulingGroup"]["podGroupName"], each["spec"]["nodeName"]] += 1
        for condition in each.get("status", {}).get("conditions", ()):
            if condition["type"] == INITIALLY_SCHEDULED.get(each["kind"]):
                result.conditions[each["metadata"]["name"]] = f"{condition['status']}/{condition['reason']}"
    return result


async def served(objects: Sequence[JSON], *, driven: bool = True) -> Result:
    """Run the whole service on a copy of the objects until it is idle."""
    harness = await stage(*objects, claims=_CLAIMS)
    if driven:
        await harness.drive()
    for _ in range(2):
        await harness.advance(2)
        await harness.service.drain()
        harness.pump()
    harness.kill()
    names = ((each["kind"], each["metadata"]["name"], each["metadata"].get("namespace", "")) for each in objects)
    return result_of(harness.api.get(harness.ref(*name)) for name in names)


class Comparison:
    """The comparison for one world. `objects` is its state before scheduling, and `ours` the service's result."""

    def __init__(self, objects: Sequence[JSON], ours: Result) -> None:
        self._objects = objects
        self.ours = ours
        self._possible: list[Result] = []
        self._scripts: list[list[int]] = [[]]
        """Tie-breaks still to try. Each lists the index to choose at each tie; later ties take the first."""

    async def verdict(self, theirs: Result) -> str:
        """Classify how kube-scheduler's result relates to the service's."""
        if theirs == self.ours:
            return SAME
        if not theirs.conditions and theirs.bound == self.ours.bound and await self._is_invalid_and_held():
            return EARLY
        # The service marks a group Scheduled once enough members are bound; kube-scheduler only if it binds one.
        idle = await served(self._objects, driven=False)
        ran = {name: said for name, said in idle.conditions.items() if said.startswith("True")}
        theirs = Result(theirs.bound, theirs.conditions | ran)
        if theirs == self.ours:
            return RUNNING
        if theirs == Result(idle.bound, ran) and await self._goes_on_without_gated_members():
            return GATED
        while theirs not in self._possible:
            if not self._scripts:
                return DIFFERENT
            if len(self._possible) == MAX_RUNS:
                return UNDECIDED
            self._possible.append(await self._with_ties(self._scripts.pop(0)))
        # The first run breaks ties as the service does, so a shortcut that changes the result is no tie.
        return TIE if self._possible[0] == self.ours else DIFFERENT

    async def _is_invalid_and_held(self) -> bool:
        """Whether the tree is invalid and would not be tried even if valid. kube-scheduler only validates on a try."""
        if not any(said.endswith("GroupError") for said in self.ours.conditions.values()):
            return False
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(faults, "_mismatch", lambda *_: "")
            return await served(self._objects) == await served(self._objects, driven=False)

    async def _goes_on_without_gated_members(self) -> bool:
        """Whether the service decides as if the gated members did not exist, which is a listed difference."""
        ungated = [each for each in self._objects if not each["spec"].get("schedulingGates")]
        return len(ungated) < len(self._objects) and await served(ungated) == self.ours

    async def _with_ties(self, script: list[int]) -> Result:
        taken: list[int] = []

        def best(scores: Sequence[int]) -> int:
            tied = [at for at, score in enumerate(scores) if score == max(scores)]
            if len(tied) == 1:
                return tied[0]
            if len(taken) >= len(script):
                self._scripts += [[*taken, other] for other in range(1, len(tied))]
            taken.append(script[len(taken)] if len(taken) < len(script) else 0)
            return tied[taken[-1]]

        def best_row(ranked: Ranked) -> int:
            return int(ranked.rows[best(ranked.total.tolist())]) if len(ranked.rows) else -1

        async def no_ranking(*_args: object, **_kwargs: object) -> None:
            """With a ranking, the first of two tied domains wins before `best` sees the second."""

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(greedy, "classes_of", no_shapes)
            patch.setattr(greedy, "rank_regions", no_ranking)
            patch.setattr(scores_module, "best_of", best)
            patch.setattr(Ranked, "best", best_row)
            return await served(self._objects)
