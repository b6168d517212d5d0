"""Indexes the unassigned members of each PodGroup, so that a tree's entry can be updated without a pass over all items.

The index uses the name that the members give, because a member can arrive before its PodGroup does.
"""

from collections.abc import Collection, Iterator

from berth_server.groups.model.seats import is_dropping_out
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.queueing.tree_walks import leaves_below
from berth_server.state.cluster import ClusterState

PodGroupName = tuple[str, str]
"""(namespace, name) of a PodGroup."""


class WaitingMembers:
    """The UIDs of each PodGroup's unassigned members, including reserved ones. A PodGroup without any has no entry."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._uids_by_group: dict[PodGroupName, set[str]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no PodGroup has a waiting member."""
        return not self._uids_by_group

    def add(self, member: Item) -> None:
        """Note that a member waits."""
        self._uids_by_group.setdefault(_group_name_of(member), set()).add(member.uid)

    def discard(self, member: Item) -> None:
        """Note that a member does not wait, whether or not it did before."""
        name = _group_name_of(member)
        uids = self._uids_by_group.get(name)
        if uids is None:
            return
        uids.discard(member.uid)
        if not uids:
            del self._uids_by_group[name]

    def uids_in(self, leaf: Group) -> Collection[str]:
        """Return the UIDs of a PodGroup's waiting members."""
        return self._uids_by_group.get((leaf.namespace, leaf.name), ())

    def pod_groups(self) -> Iterator[Group]:
        """Yield the existing PodGroups that have waiting members."""
        for namespace, name in self._uids_by_group:
            leaf = self._state.groups.named(POD_GROUP, namespace, name)
            if leaf is not None:
                yield leaf

    def members_dropping_out(self, top: Group) -> frozenset[str]:
        """Return the UIDs of a tree's members that are terminating or cancelled, or whose candidate is gone."""
        state = self._state
        dropping_out: list[str] = []
        for leaf in leaves_below(state, top):
            # Skip the pass over a PodGroup whose members all wait.
            if state.groups.size(leaf) > len(self.uids_in(leaf)):
                dropping_out += [uid for uid in state.groups.linked(leaf) if is_dropping_out(state, state.items[uid])]
        return frozenset(dropping_out)


def _group_name_of(member: Item) -> PodGroupName:
    return member.namespace, member.group or ""
