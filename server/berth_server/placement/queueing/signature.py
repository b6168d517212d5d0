"""Computes the signature of a group tree: the values that determine whether the tree fits.

Trees with equal signatures get the same verdict, so the queue tries one of them on behalf of all.
"""

from collections.abc import Hashable, Sequence
from typing import Final

from berth_server.groups.model.succeeded import record_of
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.queue.unschedulable import Signature

MOST_MEMBERS: Final = 256
"""Larger trees get no signature. They are rare, so each is tried separately."""


def signature(reader: Reader, top: Group, waiting: Sequence[Item]) -> Signature:
    """Return the signature of a tree, or None if the tree must be tried separately.

    Only a tree with no placed members has a signature. The members of each PodGroup must also be alike, because
    otherwise their order affects the result. Raises PluginError.
    """
    if not 0 < len(waiting) <= MOST_MEMBERS or any(item.uid in reader.state.nominations for item in waiting):
        return None
    if len(waiting) < _size(reader, top):
        return None  # some members are placed or have finished
    # An item's signature omits labels that no placed item selects. But a member may select the labels of other members,
    # and then all labels must be compared.
    selects = any(item.terms or not reader.kind(item).eligibility.is_independent(item) for item in waiting)
    if any(item.spec != waiting[0].spec for item in waiting):
        return None  # the tree's message names one of its members, so other trees cannot share it
    of_tree = _of(reader, top, labelled=selects)
    return None if None in of_tree else (top.priority, *of_tree)


def _of(reader: Reader, group: Group, *, labelled: bool) -> tuple[Hashable, ...]:
    """Return the signature of a subtree. It contains None if the members of a PodGroup differ.

    If `labelled` is set, the signature includes the members' labels.
    """
    rules = (group.minimum, group.key)
    if group.kind != POD_GROUP:
        parts = [_of(reader, child, labelled=labelled) for child in reader.state.groups.children(group)]
        return (None,) if any(None in part for part in parts) else (*rules, *parts)
    members = [reader.state.items[uid] for uid in reader.state.groups.members(group)]
    others = [item for item in members if (item.spec, item.labels) != (members[0].spec, members[0].labels)]
    by_key = {
        (item.pool, reader.signature(item), labelled and frozenset(item.labels.items()))
        for item in (*members[:1], *others)
    }
    return (None,) if len(by_key) > 1 else (*rules, len(members), *by_key)


def _size(reader: Reader, group: Group) -> int:
    if group.kind == POD_GROUP:
        return reader.state.groups.size(group) + record_of(group).count
    return sum(_size(reader, child) for child in reader.state.groups.children(group))
