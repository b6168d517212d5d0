"""Converts the evaluation of a tree of groups to the API's results for each group, domain and member.

`GroupPlanner` calls this for PlanGroup, and for a ReserveGroup that asks for details. Every member gets either its
candidate or a message: why it was refused, why it was not tried, or why it was set aside.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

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
from berth_server.groups.model.assembly import ReadyTree, counted_seat, is_leaving
from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode, Tried
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.groups.inline_group import shown_uid
from berth_server.placement.groups.nearest_miss import NearestMisses
from berth_server.state.cluster import ClusterState

if TYPE_CHECKING:
    from berth_server.state.view import View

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
    has_placed_nobody = outcome.message == NOBODY
    if has_placed_nobody and not any(leaf.pending for leaf in leaves(outcome.group)):
        return GroupOutcome.SCHEDULED, ""
    # After a failed greedy pass, `search` says in words how the search for another placement ended.
    return _OUTCOME[outcome.verdict], "; ".join(filter(None, (outcome.message, outcome.search.value)))


class GroupDescriber:
    """Builds one response. Use it directly after the evaluation, with no await in between."""

    def __init__(
        self, reader: Reader, ready: ReadyTree, profile: str, state: ClusterState, caveats: Sequence[str] = ()
    ) -> None:
        """`state` is the state from which the tree was assembled. `caveats` apply to every placed member."""
        self._caveats = caveats
        self._state = state
        self._misses = NearestMisses(reader.kinds)
        self._reader = reader
        self._ready = ready
        self._profile = profile
        self._listed = 0
        """The number of domains in the response so far. See MAX_DOMAINS."""

    def describe(self, outcome: Outcome) -> GroupResult:
        """Describe the tree from the root."""
        return self._group(outcome.group, outcome)

    def _group(self, tree: Tree, outcome: Outcome | None) -> GroupResult:
        """Describe one group. `outcome` is None if the evaluation did not reach it."""
        group = self._ready.objects[tree.uid]
        pod_groups = list(leaves(tree))
        counts = Counts(
            minimum=tree.minimum,
            scheduled=sum(len(leaf.seats) for leaf in pod_groups),
            pending=sum(len(leaf.pending) for leaf in pod_groups),
            placed=0 if outcome is None else len(outcome.placed),
        )
        ref = GroupName(group.kind, group.namespace, group.name, shown_uid(group.uid))
        members = self._members(tree, outcome) if isinstance(tree, Leaf) else ()
        if outcome is None:
            children = () if isinstance(tree, Leaf) else [self._group(child, None) for child in tree.children]
            return GroupResult(
                ref, GroupOutcome.NOT_TRIED, counts, topology_key=tree.key, members=members, children=children
            )
        api_outcome, message = outcome_of(outcome)
        tried = outcome.tried if self._listed < MAX_DOMAINS else ()
        self._listed += len(tried)
        return GroupResult(
            ref,
            api_outcome,
            counts,
            message=message,
            topology_key=tree.key,
            domain=dict(outcome.region).get(tree.key, "") if api_outcome.is_success else "",
            domains=[_domain(domain, self._misses.of_domain(tree, domain)) for domain in tried],
            nearest_miss=self._misses.of_group(outcome),
            search=outcome.search.value,
            members=members,
            children=() if isinstance(tree, Leaf) else self._children(tree, outcome),
        )

    def _children(self, tree: Composite, outcome: Outcome) -> list[GroupResult]:
        """Describe the children. If the evaluation stopped early, the later children have no outcome."""
        return [
            self._group(child, child_outcome) for child, child_outcome in zip_longest(tree.children, outcome.children)
        ]

    # --- members --------------------------------------------------------------------------------------------------

    def _members(self, leaf: Leaf, outcome: Outcome | None) -> list[MemberResult]:
        """Describe the members: first the scheduled ones, then pending ones in evaluation order, then the rest."""
        group = self._state.groups.get(leaf.uid)
        uids = [] if group is None else self._state.groups.members(group)
        # The members that were set aside took no part in the evaluation. `_why_aside` has the reasons.
        aside = {item.uid: item for item in self._ready.aside}
        # A member that was scheduled during the evaluation is still reported with its evaluated placement.
        pending = {item.uid for item in leaf.pending}
        results = [member for uid in uids if uid not in pending and (member := self._scheduled(uid)) is not None]
        results += self._pending(leaf, outcome)
        results += [_member(aside[uid], message=self._why_aside(aside[uid])) for uid in uids if uid in aside]
        return results

    def _pending(self, leaf: Leaf, outcome: Outcome | None) -> Iterator[MemberResult]:
        """Describe each pending member: its candidate, or why it has none."""
        placed = {} if outcome is None else {member.item.uid: member.candidate for member in outcome.placed}
        refused = {} if outcome is None else {refused.item.uid: refused.why for refused in outcome.refused}
        # The members are tried in order, and each either has found a place or was refused.
        tried = 0 if outcome is None else outcome.found + len(outcome.refused)
        fits = outcome is not None and outcome.fits
        views: dict[PoolKey, View] = {}
        for number, item in enumerate(leaf.pending):
            if item.uid in placed:
                if item.pool not in views:
                    views[item.pool] = self._reader.state.view(item)
                profile = self._reader.profile_of(item, self._profile)
                own_caveats = self._reader.kind(item).eligibility.caveats(item, views[item.pool], profile)
                caveats = (*own_caveats, *self._caveats)
                member = _member(item, candidate=self._candidate(placed[item.uid]))
                yield replace(member, caveats=caveats) if caveats else member
            elif item.uid in refused:
                diagnosis: Diagnosis = refused[item.uid].diagnosis
                yield _member(item, message=diagnosis.message, diagnosis=diagnosis)
            elif fits:
                yield _member(item, message=_SURPLUS)
            else:
                # A group that fails keeps no placements. A member that was tried and not refused had found a place.
                yield _member(item, message=_WOULD_FIT if number < tried else _NOT_TRIED)

    def _why_aside(self, item: Item) -> str:
        """Return why a member was left out of the evaluation."""
        if item.holds_capacity and is_leaving(self._state, item):
            why_not = (
                "is terminating"
                if item.terminating or item.cancelled
                else f"was on {item.assigned_name}, which is gone"
            )
            return f"{item.title} {why_not}, so it does not count toward the minimum."
        why = self._reader.member_ineligibility(item)
        if why is not None:
            return not_eligible(item, why).message
        # Nothing rules the member out now. Only the members of a workload, which have owners, can be in another run.
        return "it belongs to another run of its workload" if item.owners else "its retry delay has just ended"

    def _scheduled(self, uid: str) -> MemberResult | None:
        """Describe a member that is assigned or reserved and counts toward the minimum. Return None for any other."""
        item = self._reader.state.items.get(uid)
        if item is None:
            return None
        candidate_uid = counted_seat(self._reader.state, item)
        if candidate_uid is None:
            return None
        return _member(item, candidate=self._candidate(candidate_uid), scheduled=True)

    def _candidate(self, uid: str) -> CandidateRef:
        candidate = self._reader.state.candidates.get(uid)
        return CandidateRef("", uid) if candidate is None else candidate.ref  # a deleted candidate has no name


def _domain(tried: Tried, miss: NearestMiss | None) -> DomainResult:
    # A region has one (topology key, value) for each level of the tree. The last is that of this group.
    _key, value = tried.region[-1]
    return DomainResult(
        value=value,
        outcome=_OUTCOME[tried.verdict],
        placed=tried.placed,
        message=tried.message,
        blocker=tried.blocker,
        score=tried.score,
        diagnosis=None if tried.first is None else tried.first.why.diagnosis,
        nearest_miss=miss,
    )


def _member(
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
