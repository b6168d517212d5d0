"""Finds the reasons for the `Wait` of a tree of groups that does not fit.

Each reason has queueing hints, which name the cluster events after which the queue retries the tree. For example, if
one member lacked CPU and another met a taint, both freed capacity and a changed Node wake the tree.
"""

from collections.abc import Container
from dataclasses import replace
from typing import Final

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.extension_points import Codes, PluginError, PreFilterRejection
from berth_server.framework.kinds import Kinds
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Leaf, Tree, leaves, pending_members
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import summarize
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.queue.wait import Wait
from berth_server.state.view import Rows

TOPOLOGY: Final = "TopologyConstraint"
"""An extra reason for every unschedulable group with a topology key, because a label change may make it fit."""
SKIPPED: Final = "DomainsSkipped"
"""An extra reason if the evaluation skipped domains. Their reasons are unknown, so any change may help."""
MEMBER_BLOCKED: Final = "MemberBlocked"
"""An extra reason if the group needs a member that no candidate could take. That member's own reason has the hints."""
HINTS: Final[QueueingHints] = {
    MEMBER_BLOCKED: frozenset(),
    SKIPPED: frozenset(QueueingHint(change, Scope.NAMESPACE) for change in ChangeKind),
    TOPOLOGY: frozenset(
        {
            ADDED,  # a new candidate
            QueueingHint(ChangeKind.CANDIDATE_CHANGED, Scope.POOL),
            QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE),
        }
    ),
}
"""The queueing hints of the three extra reasons."""


class _FirstRejection(Frozen):
    """The first member that did not fit, with its diagnosis."""

    item: Item
    message: str


class Rejections:
    """A callback that the evaluation calls for each member that fits no candidate (`Explain`).

    It collects the reasons of one evaluation, and passes each call on to `explain`, if that is given.
    """

    def __init__(self, kinds: Kinds, explain: Explain | None = None) -> None:
        self._kinds = kinds
        self._explain = explain
        self._reasons: dict[str, None] = {}
        """The reasons so far. The dict serves as an ordered set."""
        self._seen: set[tuple[str, int]] = set()
        """The (kind of item, code of a rejection) pairs that are already in `_reasons`."""
        self._first: _FirstRejection | None = None

    def __call__(self, cycle: Cycle, rows: Rows, codes: Codes, first: bool) -> object:  # noqa: FBT001 -- see Explain
        """Record the reasons of one rejection, and return the explanation of `explain`, if there is one."""
        self._collect_reasons(cycle, codes)
        # A diagnosis has no message if some candidate has passed the filters. A later one then takes its place.
        if self._first is None or not self._first.message:
            candidates_per_code = np.bincount(codes).tolist()
            diagnosis = summarize(cycle, candidates_per_code, self._kinds.of(cycle.item))
            self._first = _FirstRejection(cycle.item, diagnosis.message)

        if self._explain is None:
            return None
        return self._explain(cycle, rows, codes, first)

    def _collect_reasons(self, cycle: Cycle, codes: Codes) -> None:
        # `codes` has one entry for each candidate: 0 if it passed, or else 1 + an index into `profile.reasons`.
        for code in sorted(set(codes.tolist())):
            if code == 0 or (cycle.item.kind, code) in self._seen:
                continue
            self._seen.add((cycle.item.kind, code))
            _plugin, reason = cycle.profile.reasons[code - 1]
            self._reasons[reason] = None

    def reasons(self, ready: ReadyTree, outcome: Outcome) -> tuple[str, ...]:
        """Return all rejection reasons. If there are none, return the reasons that mean "there are no candidates"."""
        known = list(self._reasons)
        has_topology_key = any(group.key for group in ready.objects.values())
        if has_topology_key:
            known.append(TOPOLOGY)
        if outcome.skipped:
            known.append(SKIPPED)
        if known:
            return tuple(known)
        no_candidates_reasons = {kind.messages.none for kind in self._kinds}
        return tuple(sorted(no_candidates_reasons))

    def with_first_rejection(self, message: str, ready: ReadyTree) -> str:
        """Return the group's message, followed by the diagnosis of the first member that did not fit.

        All members get this message, so it names that member unless they are all alike.
        """
        first = self._first
        if first is None:
            return message
        members = (item for leaf in leaves(ready.tree) for item in leaf.pending)
        if all(member.spec == first.item.spec for member in members):
            return f"{message}; {first.message}"
        return f"{message}; {first.item.title} does not fit: {first.message}"


async def with_blocked_member(reader: Reader, tree: Tree, profile: str, wait: Wait, pause: Pause) -> Wait:
    """Return the wait of a rejected tree, with the reason MEMBER_BLOCKED if more capacity would not help.

    That is so if a member that the gang needs is refused on every Node. A launcher may name a claim that does not
    exist. If its workers said `Unschedulable`, an autoscaler would add Nodes for them, and those would stay empty for
    as long as the gang waits. So the members get another reason.
    """
    members = pending_members(tree)
    refusals = await blocking_refusals(reader, tree, profile, pause)
    if not refusals:
        return wait
    if len(refusals) == len(members):
        return wait  # an autoscaler finds by itself that no Node would help any member

    first_blocked = next(item for item in members if item.uid in refusals)
    why_blocked = refusals[first_blocked.uid].message
    message = wait.message
    if why_blocked not in message:  # the evaluation may have failed before it reached this member
        message = f"{first_blocked.title} fits no Node: {why_blocked}; {message}"

    # The members' own reasons select the events that wake the tree, such as the creation of the claim.
    reasons_of_members = [refusal.reason for refusal in refusals.values()]
    distinct_reasons = dict.fromkeys([*wait.reasons, *reasons_of_members, MEMBER_BLOCKED])
    # The message may name a member, so the queue must not share this wait with equal trees.
    return replace(wait, message=message, reasons=tuple(distinct_reasons), applies_to_class=False)


async def blocking_refusals(reader: Reader, tree: Tree, profile: str, pause: Pause) -> dict[str, PreFilterRejection]:
    """Return why members are refused on every Node, by their UIDs. It is empty if the tree can start without them."""
    refused: dict[str, PreFilterRejection] = {}
    passed_spec = None
    for item in pending_members(tree):
        if item.spec is passed_spec:
            continue
        await pause()
        if refusal := find_refusal(reader, item, profile):
            refused[item.uid] = refusal
        elif not item.has_claims:
            passed_spec = item.spec  # see `PreFilterCheck`
    return {} if _can_start_without(tree, refused) else refused


def find_refusal(reader: Reader, item: Item, profile: str) -> PreFilterRejection | None:
    """Return why a filter refuses the item whatever the Node is, or None if no filter does."""
    filters = reader.profile_of(item, profile).pre_filter_checks
    if not filters:
        return None
    view = reader.state.view(item)
    for name, plugin in filters.items():
        try:
            refusal: PreFilterRejection | None = guarded(name, plugin.pre_filter_rejection, item, view)
        except PluginError:
            return None  # an evaluation that reaches this member reports the plugin's failure
        if refusal:
            return refusal
    return None


def _can_start_without(tree: Tree, uids: Container[str]) -> bool:
    """Whether the tree has enough members to reach its minimum without those with these UIDs."""
    if isinstance(tree, Leaf):
        # Some members are required in any case, such as the one master among many workers.
        if any(uid in uids for uid in tree.required):
            return False
        other_members = [item for item in tree.pending if item.uid not in uids]
        return len(other_members) >= tree.needed
    startable_children = [child for child in tree.children if _can_start_without(child, uids)]
    return len(startable_children) >= tree.minimum
