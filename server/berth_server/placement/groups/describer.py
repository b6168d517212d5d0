"""Converts the evaluation of a tree of groups to the API's results for each group, domain and member.

`GroupPlanner` calls this for PlanGroup, and for a ReserveGroup that asks for details. Every member gets either its
candidate or a message: why it was refused, why it was not tried, or why it was set aside.

JOINED nearest_miss (MemberRefusal, refusal_of, NearestMisses):
Computes how close a group came to fitting in a domain: `rack r7 lacks 2 members: needs 16 gpu, has 14 free`.

It works in two steps. During the evaluation, `refusal_of` records what was free when a member fitted nowhere.
Afterwards, `NearestMisses` adds back what the earlier members had taken, and compares that with what the group needs.
It uses only those records, because a second evaluation could reach a different verdict.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import Final

import numpy as np

from berth_server.api.group_results import (
    Counts,
    DomainResult,
    GroupName,
    GroupOutcome,
    GroupResult,
    MemberResult,
    NearestMiss,
)
from berth_server.api.results import Diagnosis
from berth_server.framework.contracts import Codes, Lack
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode, Refused, Tried
from berth_server.groups.model.seats import counted_seat, is_dropping_out
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.diagnosis import diagnose_rows, group_miss_text, summarize
from berth_server.placement.cycle.rows import code_of_reason
from berth_server.placement.groups.inline_group import shown_uid
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows, View

MAX_DOMAINS: Final = 5000
"""After a response has listed this many topology domains, the remaining groups list none.

The response is built and encoded without yielding to the event loop, so its size must be bounded.
"""
_OUTCOME: Final = {
    OutcomeCode.FITS: GroupOutcome.FITS,
    OutcomeCode.UNSCHEDULABLE: GroupOutcome.UNSCHEDULABLE,
    OutcomeCode.UNRESOLVABLE: GroupOutcome.UNRESOLVABLE,
    OutcomeCode.ERROR: GroupOutcome.SCHEDULER_ERROR,
}
_NOT_TRIED: Final = "not tried: the group can no longer reach its minimum"
_SURPLUS: Final = "it is tried after its group's minimum is placed"
_WOULD_FIT: Final = "it would fit, but not its whole group"


def outcome_of(outcome: Outcome) -> tuple[GroupOutcome, str]:
    """Return the API's outcome and message for one group. A group without pending members is SCHEDULED."""
    has_placed_nobody = outcome.message == NOBODY  # the message "no pods were schedulable"
    if has_placed_nobody and not any(leaf.pending for leaf in leaves(outcome.group)):
        return GroupOutcome.SCHEDULED, ""
    # After a failed greedy pass, `search` says in words how the search for another placement ended.
    parts = [part for part in (outcome.message, outcome.search.value) if part]
    return _OUTCOME[outcome.verdict], "; ".join(parts)


class GroupDescriber:
    """Builds one response. Use it directly after the evaluation, with no await in between."""

    def __init__(
        self, reader: Reader, ready: ReadyTree, profile: str, state: ClusterState, caveats: Sequence[str] = ()
    ) -> None:
        """`state` is the state from which the tree was assembled. `caveats` apply to every placed member.

        For a tree from manifests, `state` is a draft, and differs from the real state, which `reader` has.
        """
        self._caveats = caveats
        self._state_of_tree = state
        self._misses = NearestMisses(reader.kinds)
        self._reader = reader
        self._ready = ready
        self._profile = profile
        self._listed_domains = 0
        """The number of domains in the response so far. See MAX_DOMAINS."""

    def describe(self, outcome: Outcome) -> GroupResult:
        """Describe the tree from the root."""
        return self._describe_evaluated_group(outcome.group, outcome)

    def _describe_evaluated_group(self, tree: Tree, outcome: Outcome) -> GroupResult:
        members = self._describe_members(tree, outcome) if isinstance(tree, Leaf) else ()
        api_outcome, message = outcome_of(outcome)
        chosen_domain = dict(outcome.region).get(tree.key, "") if api_outcome.is_success else ""
        return GroupResult(
            self._name_group(tree),
            api_outcome,
            _count_members(tree, placed=len(outcome.placed)),
            message=message,
            topology_key=tree.key,
            domain=chosen_domain,
            domains=self._describe_domains(tree, outcome),
            nearest_miss=self._misses.of_group(outcome),
            search=outcome.search.value,
            members=members,
            children=() if isinstance(tree, Leaf) else self._describe_children(tree, outcome),
        )

    def _describe_untried_group(self, tree: Tree) -> GroupResult:
        """Describe a group that the evaluation did not reach."""
        counts = _count_members(tree, placed=0)
        result = GroupResult(self._name_group(tree), GroupOutcome.NOT_TRIED, counts, topology_key=tree.key)
        if isinstance(tree, Leaf):
            return replace(result, members=self._describe_members(tree, outcome=None))
        return replace(result, children=[self._describe_untried_group(child) for child in tree.children])

    def _name_group(self, tree: Tree) -> GroupName:
        group = self._ready.objects[tree.uid]
        return GroupName(group.kind, group.namespace, group.name, shown_uid(group.uid))

    def _describe_domains(self, tree: Tree, outcome: Outcome) -> list[DomainResult]:
        if self._listed_domains >= MAX_DOMAINS:
            return []
        self._listed_domains += len(outcome.tried)
        return [_describe_domain(tried, self._misses.of_domain(tree, tried)) for tried in outcome.tried]

    def _describe_children(self, tree: Composite, outcome: Outcome) -> list[GroupResult]:
        children = []
        # If the evaluation stopped early, the later children have no outcome.
        for child, child_outcome in zip_longest(tree.children, outcome.children):
            if child_outcome is None:
                children.append(self._describe_untried_group(child))
            else:
                children.append(self._describe_evaluated_group(child, child_outcome))
        return children

    # --- members --------------------------------------------------------------------------------------------------

    def _describe_members(self, leaf: Leaf, outcome: Outcome | None) -> list[MemberResult]:
        """Describe the members: first the scheduled ones, then pending ones in evaluation order, then the rest.

        `outcome` is None if the evaluation did not reach the group.
        """
        group = self._state_of_tree.groups.get(leaf.uid)
        uids = [] if group is None else self._state_of_tree.groups.members(group)
        results = self._describe_scheduled(leaf, uids)
        if outcome is None:
            results += [_describe_member(item, message=_NOT_TRIED) for item in leaf.pending]
        else:
            results += self._describe_pending(leaf, outcome)
        results += self._describe_set_aside(uids)
        return results

    def _describe_scheduled(self, leaf: Leaf, uids: Sequence[str]) -> list[MemberResult]:
        """Describe the members that are assigned or reserved, and count toward the minimum."""
        state = self._reader.state
        # A member that was scheduled during the evaluation is still reported with its evaluated placement.
        evaluated_uids = {item.uid for item in leaf.pending}
        results = []
        for uid in uids:
            item = state.items.get(uid)
            if item is None or uid in evaluated_uids:
                continue
            candidate_uid = counted_seat(state, item)
            if candidate_uid is not None:
                results.append(_describe_member(item, candidate=self._name_candidate(candidate_uid), scheduled=True))
        return results

    def _describe_pending(self, leaf: Leaf, outcome: Outcome) -> Iterator[MemberResult]:
        """Describe each pending member: its candidate, or why it has none."""
        candidate_of_member = {member.item.uid: member.candidate for member in outcome.placed}
        refusal_of_member = {refused.item.uid: refused.why for refused in outcome.refused}
        # The members are tried in order, and each either has found a place or was refused.
        tried_count = outcome.found + len(outcome.refused)
        views: dict[PoolKey, View] = {}

        for position, item in enumerate(leaf.pending):
            if item.uid in candidate_of_member:
                if item.pool not in views:
                    views[item.pool] = self._reader.state.view(item)
                yield self._describe_placed(item, candidate_of_member[item.uid], views[item.pool])
            elif item.uid in refusal_of_member:
                diagnosis: Diagnosis = refusal_of_member[item.uid].diagnosis
                yield _describe_member(item, message=diagnosis.message, diagnosis=diagnosis)
            elif outcome.fits:
                yield _describe_member(item, message=_SURPLUS)
            elif position < tried_count:
                # This member had found a place, but a group that fails keeps no placements.
                yield _describe_member(item, message=_WOULD_FIT)
            else:
                yield _describe_member(item, message=_NOT_TRIED)

    def _describe_placed(self, item: Item, candidate_uid: str, view: View) -> MemberResult:
        profile = self._reader.profile_of(item, self._profile)
        own_caveats = self._reader.kind(item).eligibility.caveats(item, view, profile)
        caveats = (*own_caveats, *self._caveats)
        member = _describe_member(item, candidate=self._name_candidate(candidate_uid))
        return replace(member, caveats=caveats) if caveats else member

    def _describe_set_aside(self, uids: Sequence[str]) -> list[MemberResult]:
        """Describe the members that took no part in the evaluation."""
        set_aside = {item.uid: item for item in self._ready.aside}
        members = [set_aside[uid] for uid in uids if uid in set_aside]
        return [_describe_member(item, message=self._explain_set_aside(item)) for item in members]

    def _explain_set_aside(self, item: Item) -> str:
        if item.uses_capacity and is_dropping_out(self._state_of_tree, item):
            consequence = "so it does not count toward the minimum."
            if item.terminating or item.cancelled:
                return f"{item.title} is terminating, {consequence}"
            return f"{item.title} was on {item.assigned_name}, which is gone, {consequence}"

        why = self._reader.member_ineligibility(item)
        if why is not None:
            return not_eligible(item, why).message
        # Nothing rules the member out now. Only the members of a workload, which have owners, can be in another run.
        return "it belongs to another run of its workload" if item.owners else "its retry delay has just ended"

    def _name_candidate(self, uid: str) -> CandidateRef:
        candidate = self._reader.state.candidates.get(uid)
        return CandidateRef("", uid) if candidate is None else candidate.ref  # a deleted candidate has no name


def _count_members(tree: Tree, placed: int) -> Counts:
    pod_groups = list(leaves(tree))
    return Counts(
        minimum=tree.minimum,
        scheduled=sum(len(leaf.seats) for leaf in pod_groups),
        pending=sum(len(leaf.pending) for leaf in pod_groups),
        placed=placed,
    )


def _describe_domain(tried: Tried, miss: NearestMiss | None) -> DomainResult:
    # A region has one (topology key, value) for each level of the tree. The last is that of this group.
    _key, value = tried.region[-1]
    first_refused = tried.first
    return DomainResult(
        value=value,
        outcome=_OUTCOME[tried.verdict],
        placed=tried.placed,
        message=tried.message,
        blocker=tried.blocker,
        score=tried.score,
        diagnosis=None if first_refused is None else first_refused.why.diagnosis,
        nearest_miss=miss,
    )


def _describe_member(
    item: Item,
    *,
    candidate: CandidateRef | None = None,
    scheduled: bool = False,
    message: str = "",
    diagnosis: Diagnosis | None = None,
) -> MemberResult:
    return MemberResult(
        item.kind, item.namespace, item.name, shown_uid(item.uid), candidate, scheduled, message, diagnosis
    )


class MemberRefusal(Frozen):
    """Why no candidate was feasible for a member."""

    diagnosis: Diagnosis
    free_by_resource: Mapping[str, int]
    """For each resource that the member lacked, the total still free on the candidates that were too full."""


def refusal_of(kind: Kind, cycle: Cycle, rows: Rows, codes: Codes, *, first: bool) -> MemberRefusal:
    """Record why all the candidates in `rows` reject a member.

    Resource amounts are costly to compute, so they are included only for the `first` refusal in a domain.
    """
    if first:
        diagnosis = diagnose_rows(cycle, rows, codes, kind)
    else:
        candidates_per_code = np.bincount(codes).tolist()
        diagnosis = summarize(cycle, candidates_per_code, kind)
    return MemberRefusal(diagnosis, _sum_free_on_full_candidates(cycle, rows, codes, diagnosis))


def _sum_free_on_full_candidates(cycle: Cycle, rows: Rows, codes: Codes, diagnosis: Diagnosis) -> dict[str, int]:
    """Return, for each resource that a member lacked, the total that is free on the candidates that were too full.

    Other candidates do not count, because the group cannot use free capacity on cordoned or tainted ones.
    """
    shortages = [reason for reason in diagnosis.reasons if reason.lacks]
    if not shortages:
        return {}

    shortage_codes = [code_of_reason(cycle, reason.plugin, reason.reason) for reason in shortages]
    is_too_full = np.isin(codes, shortage_codes)
    full_rows = rows[is_too_full]
    free_on_full_rows = cycle.view.free()[:, full_rows]

    totals = {}
    lacking_resources = {lack.resource for reason in shortages for lack in reason.lacks}
    for resource in lacking_resources:
        index = cycle.view.columns.resources.get(resource)
        free_amounts = [] if index is None else free_on_full_rows[index].tolist()
        totals[resource] = sum(amount for amount in free_amounts if amount > 0)
    return totals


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
        if outcome.tried:
            return self._find_nearest_domain(outcome.group, outcome.tried)

        # The group has no topology key, so no domains were tried.
        if isinstance(outcome.group, Leaf):
            first_refused = outcome.refused[0] if outcome.refused else None
            return self._of_leaf(outcome.group, outcome.found, first_refused)
        return self._of_children(outcome.children)

    def _find_nearest_domain(self, group: Tree, domains: Sequence[Tried]) -> NearestMiss | None:
        if not isinstance(group, Leaf):
            misses = [self.of_domain(group, domain) for domain in domains]
            return _pick_nearest([miss for miss in misses if miss is not None])

        # For a PodGroup, the domain that has placed the most members lacks the fewest.
        for domain in sorted(domains, key=lambda domain: -domain.placed):
            if miss := self.of_domain(group, domain):
                return miss
        return None

    def of_domain(self, group: Tree, tried: Tried) -> NearestMiss | None:
        """Return what the group lacks in one domain, or None if capacity is not the problem."""
        if tried.verdict is not OutcomeCode.UNSCHEDULABLE:
            return None
        key, value = tried.region[-1]  # the earlier pairs are the domains of the group's ancestors
        if isinstance(group, Leaf):
            miss = self._of_leaf(group, tried.placed, first_refused=tried.first)
            separator = " "
        else:
            miss = self._of_children(tried.children)
            separator = ", "
        if miss is None:
            return None
        return replace(miss, domain=value, message=f"{_name_domain(key, value)}{separator}{miss.message}")

    def _of_children(self, children: Sequence[Outcome]) -> NearestMiss | None:
        """Return the miss of the child that lacks the fewest members, with the child's name before its message."""
        misses = []
        for child in children:
            miss = self.of_group(child)
            if miss is not None:
                misses.append(replace(miss, domain="", message=f"{child.group.name}: {miss.message}"))
        return _pick_nearest(misses)

    def _of_leaf(self, leaf: Leaf, placed_count: int, first_refused: Refused | None) -> NearestMiss | None:
        """Return what a PodGroup lacks, or None if it reached its minimum or no member was refused."""
        missing_members = leaf.needed - placed_count
        if first_refused is None or missing_members <= 0:
            return None

        item = first_refused.item
        refusal: MemberRefusal = first_refused.why
        position = _find_position(leaf, item.uid, at_most=placed_count)
        amounts = self._compare_needed_with_free(leaf, refusal, position)

        requests = dict(item.requests)
        amounts_with_request = [(amount, requests.get(amount.resource, 0)) for amount in amounts]
        other_reasons = [reason for reason in refusal.diagnosis.reasons if not reason.lacks]
        # The evaluation stops once the minimum is unreachable. Untried members with a different spec might have fitted,
        # and the count is then only an upper bound.
        is_exact = position >= self._start_of_alike(leaf)
        kind = self._kinds.of(item)
        message = group_miss_text(kind, missing_members, amounts_with_request, other_reasons, exact=is_exact)

        lacks = [amount for amount in amounts if amount.free < amount.needs]
        return NearestMiss(leaf.name, missing_members, message, lacks=lacks)

    def _compare_needed_with_free(self, leaf: Leaf, refusal: MemberRefusal, position: int) -> list[Lack]:
        """Return what the group needs and what was free, for each resource that the member at `position` lacked."""
        amounts = []
        needed_members = leaf.needed
        for resource, free_at_refusal in sorted(refusal.free_by_resource.items()):
            needs = self._total_request(leaf, resource, needed_members)
            # All members before the refused one were placed, so add their requests back.
            free_at_start = free_at_refusal + self._total_request(leaf, resource, position)
            amounts.append(Lack(resource, needs=needs, free=min(free_at_start, MAX_UNITS)))
        return amounts

    def _total_request(self, leaf: Leaf, resource: str, count: int) -> int:
        """Return the total request of the first `count` pending members."""
        sums = self._sums.setdefault((leaf.uid, resource), [0])
        summed_count = len(sums) - 1
        for item in leaf.pending[summed_count:count]:
            request = dict(item.requests).get(resource, 0)
            sums.append(min(sums[-1] + request, MAX_UNITS))
        return sums[count]

    def _start_of_alike(self, leaf: Leaf) -> int:
        """Return the index from which all remaining pending members have the same spec."""
        if leaf.uid not in self._alike_from:
            last_spec = leaf.pending[-1].spec
            start = 0
            for index, item in enumerate(leaf.pending):
                # Replicas usually share one object, which makes the slow comparison unnecessary.
                if item.spec is not last_spec and item.spec != last_spec:
                    start = index + 1
            self._alike_from[leaf.uid] = start
        return self._alike_from[leaf.uid]


def _find_position(leaf: Leaf, uid: str, at_most: int) -> int:
    """Return the index of a pending member. It is usually `at_most` itself, so the search goes backwards from there."""
    indexes = reversed(range(at_most + 1))
    return next(index for index in indexes if leaf.pending[index].uid == uid)


def _name_domain(topology_key: str, value: str) -> str:
    """Return "rack r7" for the key "example.com/rack" and the value "r7". The value "rack-7" stands alone."""
    _, _, level = topology_key.rpartition("/")
    return value if value.startswith(level) else f"{level} {value}"


def _pick_nearest(misses: Sequence[NearestMiss]) -> NearestMiss | None:
    return min(misses, key=lambda miss: miss.members, default=None)
