"""Converts the evaluation of a tree of groups to the API's results for each group, domain and member.

`GroupPlanner` calls this for PlanGroup, and for a ReserveGroup that asks for details. Every member gets either its
candidate or a message: why it was refused, why it was not tried, or why it was set aside.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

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
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode, Tried
from berth_server.groups.model.seats import counted_seat, is_dropping_out
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.groups.inline_group import shown_uid
from berth_server.placement.groups.nearest_miss import NearestMisses
from berth_server.state.cluster import ClusterState
from berth_server.state.reservation_records import State
from berth_server.state.reservations import Reservations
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


class GroupDescriber:
    """Builds one response. Use it directly after the evaluation, with no await in between."""

    def __init__(
        self,
        reader: Reader,
        ready: ReadyTree,
        profile: str,
        state: ClusterState,
        caveats: Sequence[str],
        reservations: Reservations | None,
    ) -> None:
        """`state` is the state from which the tree was assembled. `caveats` apply to every placed member.

        For a tree from manifests, `state` is a draft, and differs from the real state, which `reader` has.
        """
        self._caveats = caveats
        self._reservations = reservations
        self._state_of_tree = state
        self._misses = NearestMisses(reader.kinds)
        self._reader = reader
        self._ready = ready
        self._profile = profile
        self._listed_domains = 0
        """The number of domains in the response so far. See MAX_DOMAINS."""

    def describe(self, outcome: Outcome) -> GroupResult:
        """Describe the tree from the root."""
        return self._describe_evaluated_group(outcome.group, outcome, [outcome])

    def _describe_evaluated_group(self, tree: Tree, outcome: Outcome, attempts: Sequence[Outcome]) -> GroupResult:
        """`attempts` has the group's outcome in each domain of the ancestors that fit in none."""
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
            domains=self._describe_domains(tree, attempts),
            nearest_miss=self._misses.of_group(outcome),
            search=outcome.search.value,
            members=members,
            children=() if isinstance(tree, Leaf) else self._describe_children(tree, outcome, attempts),
        )

    def _describe_untried_group(self, tree: Tree, attempts: Sequence[Outcome]) -> GroupResult:
        """Describe a group that the evaluation did not reach in the chosen or first domain."""
        name = self._name_group(tree)
        counts = _count_members(tree, placed=0)
        domains = self._describe_domains(tree, attempts)
        result = GroupResult(name, GroupOutcome.NOT_TRIED, counts, topology_key=tree.key, domains=domains)
        if isinstance(tree, Leaf):
            return replace(result, members=self._describe_members(tree, outcome=None))
        return replace(result, children=self._describe_children(tree, None, attempts))

    def _name_group(self, tree: Tree) -> GroupName:
        group = self._ready.objects[tree.uid]
        return GroupName(group.kind, group.namespace, group.name, shown_uid(group.uid))

    def _describe_domains(self, tree: Tree, attempts: Sequence[Outcome]) -> list[DomainResult]:
        if self._listed_domains >= MAX_DOMAINS:
            return []
        domains = [tried for attempt in attempts[:1] for tried in attempt.tried]
        domains += [tried for attempt in attempts[1:] for tried in _chosen_or_all_domains(attempt)]
        self._listed_domains += len(domains)
        return [_describe_domain(tried, self._misses.of_domain(tree, tried)) for tried in domains]

    def _describe_children(
        self, tree: Composite, outcome: Outcome | None, attempts: Sequence[Outcome]
    ) -> list[GroupResult]:
        outcomes = () if outcome is None else outcome.children
        outcomes_by_domain = [each for attempt in attempts for each in _children_by_domain(attempt)]
        children = []
        # If the evaluation stopped early, the later children have no outcome.
        for index, child in enumerate(tree.children):
            own_attempts = [each[index] for each in outcomes_by_domain if index < len(each)]
            if index < len(outcomes):
                children.append(self._describe_evaluated_group(child, outcomes[index], own_attempts))
            else:
                children.append(self._describe_untried_group(child, own_attempts))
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
                results.append(self._describe_seated(item, candidate_uid))
        return results

    def _describe_seated(self, item: Item, candidate_uid: str) -> MemberResult:
        member = _describe_member(item, candidate=self._name_candidate(candidate_uid), scheduled=True)
        if self._reservations is None:
            return replace(member, reserved=not item.uses_capacity)
        reservation = self._reservations.of_item(item.uid)
        if reservation is None or reservation.state is State.BOUND:
            return member
        message = f"waits for {reservation.waiting_for}" if reservation.waiting_for else ""
        return replace(member, reserved=True, message=message)

    def _describe_pending(self, leaf: Leaf, outcome: Outcome) -> Iterator[MemberResult]:
        """Describe each pending member: its candidate, or why it has none."""
        candidate_of_member = {member.item.uid: member.candidate for member in outcome.placed}
        refusal_of_member = {refused.item.uid: refused.why for refused in outcome.rejected}
        # The members are tried in order, and each either has found a place or was refused.
        tried_count = outcome.found + len(outcome.rejected)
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
        # Nothing rules the member out now. Only the members of a workload, which have owners, can be in another
        # execution.
        return "it belongs to another run of its workload" if item.owners else "its retry delay has just ended"

    def _name_candidate(self, uid: str) -> CandidateRef:
        candidate = self._reader.state.candidates.get(uid)
        return CandidateRef("", uid) if candidate is None else candidate.ref  # a deleted candidate has no name


def outcome_of(outcome: Outcome) -> tuple[GroupOutcome, str]:
    """Return the API's outcome and message for one group. A group without pending members is SCHEDULED."""
    has_placed_nobody = outcome.message == NOBODY  # the message "no pods were schedulable"
    if has_placed_nobody and not any(leaf.pending for leaf in leaves(outcome.group)):
        return GroupOutcome.SCHEDULED, ""
    # After a failed greedy pass, `search` says in words how the search for another placement ended.
    parts = [part for part in (outcome.message, outcome.search.value) if part]
    return _OUTCOME[outcome.verdict], "; ".join(parts)


def _chosen_or_all_domains(outcome: Outcome) -> Sequence[Tried]:
    """Return few domains of a group that has room, so that MAX_DOMAINS leaves enough for the group that has none."""
    chosen = [tried for tried in outcome.tried if tried.region == outcome.region and tried.verdict is OutcomeCode.FITS]
    return chosen or outcome.tried


def _children_by_domain(outcome: Outcome) -> list[tuple[Outcome, ...]]:
    """Return the outcomes of a composite's children in its chosen domain, or in each domain if it fits in none."""
    if outcome.fits or not outcome.tried:
        return [outcome.children]
    return [tried.children for tried in outcome.tried]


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
    *within, value = (value for _key, value in tried.region)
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
        within=within,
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
