"""Decides between sets of victims that cost the same.

For example, either of two Pods of priority 0 would free enough. One serves traffic and the other is not ready. Both
have the same `Cost`, but evicting the second does less harm. The fields of `Harm` are the criteria, in their order.
"""

from collections.abc import Collection, Sequence
from math import inf
from typing import Final, NamedTuple

from berth_server.groups.model.outcome import Placed, Region
from berth_server.placement.preemption.search.cost import NO_PRIORITY, count_broken_gangs, rank_whole_groups
from berth_server.placement.preemption.search.fullness import ONE_DOMAIN, Fullness
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.steps import SearchScope, SearchStep
from berth_server.placement.preemption.search.victim_unit import Unit
from berth_server.placement.preemption.search.work import STEP_WORK
from berth_server.state.domains import topology_value
from berth_server.state.view import View

_FILTERED_ROWS_PER_WORK: Final = 100
"""Filtering this many rows for a victim's replacement counts as a work of 1."""


class Harm(NamedTuple):
    """What decides between solutions of equal cost. Harms compare as tuples, and the lowest is best."""

    top_groups: tuple[tuple[int, int], ...]
    """The groups that are evicted whole, among the victims of the highest priority.

    Lower priorities count only later, so that sparing a group of low priority never shifts the loss to a higher one.
    """
    broken_gangs: int
    """The gangs that fall below their minimum, which wastes their other members."""
    pinned: int
    """The victims that can run on no other candidate, even after evictions there, such as a DaemonSet's Pods."""
    ready: int
    """The victims that are serving."""
    stranded: int
    """The victims that must wait, because no other candidate can take them now."""
    priorities: int
    """The sum of the victims' priorities."""
    groups: tuple[tuple[int, int], ...]
    """The groups that are evicted whole, of all priorities."""
    exempt: int
    """The victims that a budget will protect once they are ready. Their owner has asked for few disruptions."""
    emptiness: tuple[float, ...]
    """The negated fullness of the domain of each group with a topology key, from the root down."""
    negated_start: float
    """Minus the start time of the oldest victim, so that younger victims go first. They lose the least work."""


class HarmMeter:
    """Computes the harm of the solutions for one preemptor."""

    def __init__(self, scenario: Scenario, steps: Sequence[SearchStep], view: View, fullness: Fullness) -> None:
        self._scenario = scenario
        self._scopes = [step for step in steps if isinstance(step, SearchScope)]
        self._view = view
        self._fullness = fullness

    def measure(self, victims: Collection[Unit], placed: Sequence[Placed]) -> tuple[Harm, int]:
        """Return the harm of a solution, and the work that it took to compute."""
        mobility = self._scenario.mobility
        filter_runs_before = mobility.filter_runs
        immobile = mobility.count_immobile(victims)
        filter_runs = mobility.filter_runs - filter_runs_before
        work_per_filter_run = 1 + len(self._view.columns) // _FILTERED_ROWS_PER_WORK
        work = STEP_WORK + filter_runs * work_per_filter_run

        highest_priority = max((unit.priority for unit in victims), default=NO_PRIORITY)
        oldest_start = min((unit.started for unit in victims), default=inf)
        harm = Harm(
            top_groups=rank_whole_groups(victims, highest_priority),
            broken_gangs=count_broken_gangs(self._scenario.units, victims),
            pinned=immobile.pinned,
            ready=sum(_count_ready(unit) for unit in victims),
            stranded=immobile.stranded,
            priorities=sum(unit.priority * len(unit.items) for unit in victims),
            groups=rank_whole_groups(victims),
            exempt=sum(unit.exempt for unit in victims),
            emptiness=self._emptiness_of_domains(placed),
            negated_start=-oldest_start,
        )
        return harm, work

    def _emptiness_of_domains(self, placed: Sequence[Placed]) -> tuple[float, ...]:
        """Return the negated fullness of the domain in which a solution places each group with a topology key."""
        candidate_by_member = {member.item.uid: member.candidate for member in placed}
        regions: dict[SearchScope | None, Region] = {}
        emptiness = []
        for scope in self._scopes:
            if scope.group is None:
                continue
            # All members of the group share a domain, so the first member's candidate identifies the domain.
            candidate_uid = candidate_by_member.get(scope.members[0].uid, "")
            key = scope.group.key
            domain = (key, self._topology_value(candidate_uid, key))
            # A nested group's region lies in that of its parent, such as a rack in a zone. Parents come first.
            outer_region = regions.get(scope.parent, ())
            regions[scope] = (*outer_region, domain)
            emptiness.append(self._emptiness_of(scope, regions[scope]))
        return tuple(emptiness)

    def _topology_value(self, candidate_uid: str, key: str) -> str:
        """Return a candidate's value for a topology key, or "" if the candidate has none or is gone."""
        state = self._scenario.units.state
        candidate = state.candidates.get(candidate_uid)
        if candidate is None:
            return ""
        return topology_value(candidate, key, state.related) or ""

    def _emptiness_of(self, scope: SearchScope, region: Region) -> float:
        rows = self._scenario.context.rows(self._view, region)
        if not len(rows):
            return 0.0  # the candidate has gone during the search
        return -self._fullness.of_domains(scope.members, rows, ONE_DOMAIN).item()


def _count_ready(unit: Unit) -> int:
    return sum(1 for item in unit.items if not item.unready)
