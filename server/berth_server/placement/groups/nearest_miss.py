"""Computes how close a group came to fitting in a domain: `rack r7 lacks 2 members: needs 16 gpu, has 14 free`.

It works in two steps. During the evaluation, `refusal_of` records what was free when a member fitted nowhere.
Afterwards, `NearestMisses` adds back what the earlier members had taken, and compares that with what the group needs.
It uses only those records, because a second evaluation could reach a different verdict.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from berth_server.api.group_results import NearestMiss
from berth_server.api.results import Diagnosis
from berth_server.framework.contracts import Codes, Lack
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.outcome import Outcome, OutcomeCode, Refused, Tried
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.frozen import Frozen
from berth_server.objects.quantity import MAX_UNITS
from berth_server.placement.cycle.diagnosis import diagnose_rows, summarize
from berth_server.placement.cycle.nearest_miss import group_miss_text
from berth_server.state.view import Rows


class MemberRefusal(Frozen):
    """Why no candidate was feasible for a member."""

    diagnosis: Diagnosis
    left: Mapping[str, int]
    """For each resource that the member lacked, the total still free on the candidates that were too full."""


def refusal_of(kind: Kind, cycle: Cycle, rows: Rows, codes: Codes, *, first: bool) -> MemberRefusal:
    """Record why all the candidates in `rows` reject a member.

    Resource amounts are costly to compute, so they are included only for the `first` refusal in a domain.
    """
    diagnosis = (
        diagnose_rows(cycle, rows, codes, kind) if first else summarize(cycle, np.bincount(codes).tolist(), kind)
    )
    shortages = [reason for reason in diagnosis.reasons if reason.lacks]
    if not shortages:
        return MemberRefusal(diagnosis, {})
    # Count only candidates that were too full. The group cannot use free capacity on cordoned or tainted ones.
    # The code of a rejection is 1 + the index of its reason in the profile, because 0 means feasible.
    shortage_codes = [cycle.profile.reasons.index((reason.plugin, reason.reason)) + 1 for reason in shortages]
    full = rows[np.isin(codes, shortage_codes)]
    view = cycle.view
    left = {}
    free_by_resource = view.free()[:, full]
    for resource in {lack.resource for reason in shortages for lack in reason.lacks}:
        index = view.columns.resources.get(resource)
        free = [] if index is None else free_by_resource[index].tolist()
        left[resource] = sum(amount for amount in free if amount > 0)
    return MemberRefusal(diagnosis, left)


class NearestMisses:
    """Computes the nearest misses for one response. The evaluation must have used `refusal_of` for its refusals."""

    def __init__(self, kinds: Kinds) -> None:
        self._kinds = kinds
        self._sums: dict[tuple[str, str], list[int]] = {}
        """The cache of `_total_request`, by (PodGroup UID, resource). Entry n is the total of the first n members."""
        self._alike_from: dict[str, int] = {}
        """The cache of `_start_of_alike`, by PodGroup UID."""

    def of_group(self, outcome: Outcome) -> NearestMiss | None:
        """Return the miss of the domain that lacks the fewest members, or None if capacity is not the problem."""
        if outcome.verdict is not OutcomeCode.UNSCHEDULABLE:
            return None
        if any(domain.verdict is OutcomeCode.FITS for domain in outcome.tried):
            return None  # one domain had the capacity
        if outcome.tried and isinstance(outcome.group, Leaf):
            most_placed_first = sorted(outcome.tried, key=lambda domain: -domain.placed)
            misses = (self.of_domain(outcome.group, domain) for domain in most_placed_first)
            return next(filter(None, misses), None)
        if outcome.tried:
            return _nearest([self.of_domain(outcome.group, domain) for domain in outcome.tried])
        # The group has no topology key, so no domains were tried.
        if isinstance(outcome.group, Leaf):
            return self._of_leaf(outcome.group, outcome.found, next(iter(outcome.refused), None))
        return self._of_children(outcome.children)

    def of_domain(self, group: Tree, tried: Tried) -> NearestMiss | None:
        """Return what the group lacks in one domain, or None if capacity is not the problem."""
        if tried.verdict is not OutcomeCode.UNSCHEDULABLE:
            return None
        key, value = tried.region[-1]  # the earlier pairs are the domains of the group's ancestors
        # The key "example.com/rack" and the value "r7" give "rack r7". The value "rack-7" stands alone.
        level = key.rpartition("/")[2]
        where = value if value.startswith(level) else f"{level} {value}"
        if isinstance(group, Leaf):
            miss = self._of_leaf(group, tried.placed, tried.first)
        else:
            miss = self._of_children(tried.children)
            where = f"{where},"
        return miss and replace(miss, domain=value, message=f"{where} {miss.message}")

    def _of_children(self, children: Sequence[Outcome]) -> NearestMiss | None:
        """Return the miss of the child that lacks the fewest members, with the child's name before its message."""
        misses = [(child.group.name, self.of_group(child)) for child in children]
        return _nearest([miss and replace(miss, domain="", message=f"{name}: {miss.message}") for name, miss in misses])

    def _of_leaf(self, leaf: Leaf, placed: int, first: Refused | None) -> NearestMiss | None:
        """Return what a PodGroup lacks, or None if it reached its minimum or no member was refused.

        `placed` is the number of members that fitted, and `first` is the first member that did not.
        """
        needed = leaf.needed
        if first is None or placed >= needed:
            return None
        refusal: MemberRefusal = first.why
        kind = self._kinds.of(first.item)
        # `before` is the position of the first refused member. All members before it were placed, so add their requests
        # back to get what was free initially.
        before = next(number for number in range(placed, -1, -1) if leaf.pending[number].uid == first.item.uid)
        amounts = [
            Lack(
                name,
                needs=self._total_request(leaf, name, needed),
                free=min(left + self._total_request(leaf, name, before), MAX_UNITS),
            )
            for name, left in sorted(refusal.left.items())
        ]
        # Each amount is paired with the request of the one refused member.
        totals = [(lack, dict(first.item.requests).get(lack.resource, 0)) for lack in amounts]
        other_reasons = [reason for reason in refusal.diagnosis.reasons if not reason.lacks]
        missing_members = needed - placed
        # The evaluation stops once the minimum is unreachable. Untried members with a different spec might have fitted,
        # and the count is then only an upper bound.
        is_exact = before >= self._start_of_alike(leaf)
        message = group_miss_text(kind, missing_members, totals, other_reasons, exact=is_exact)
        return NearestMiss(
            leaf.name, missing_members, message, lacks=[lack for lack in amounts if lack.free < lack.needs]
        )

    def _total_request(self, leaf: Leaf, resource: str, count: int) -> int:
        """Return the total request of the first `count` pending members."""
        sums = self._sums.setdefault((leaf.uid, resource), [0])
        for item in leaf.pending[len(sums) - 1 : count]:
            sums.append(min(sums[-1] + dict(item.requests).get(resource, 0), MAX_UNITS))
        return sums[count]

    def _start_of_alike(self, leaf: Leaf) -> int:
        """Return the index from which all remaining pending members have the same spec."""
        if leaf.uid not in self._alike_from:
            last = leaf.pending[-1].spec
            others = (n for n, item in enumerate(leaf.pending, 1) if item.spec is not last and item.spec != last)
            self._alike_from[leaf.uid] = max(others, default=0)
        return self._alike_from[leaf.uid]


def _nearest(misses: Sequence[NearestMiss | None]) -> NearestMiss | None:
    return min(filter(None, misses), key=lambda miss: miss.members, default=None)
