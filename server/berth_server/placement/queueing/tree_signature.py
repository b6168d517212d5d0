"""Computes the signature of a tree of groups: the values that determine whether the tree fits.

Trees with equal signatures get the same result, so the queue tries one on behalf of all. For example, a hundred equal
training Jobs wait for GPUs, and a freed GPU causes one attempt instead of a hundred. A tree without a signature is
tried separately.
"""

from collections.abc import Hashable, Sequence
from typing import Final

from berth_server.groups.algorithm.likeness import MemberLikeness
from berth_server.groups.model.waves import most_done
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.queue.unschedulable import Signature

MOST_MEMBERS: Final = 256
"""Larger trees get no signature. They are rare, so each is tried separately."""

_SubtreeSignature = tuple[Hashable, ...]
_MEMBERS_DIFFER: Final[_SubtreeSignature] = (None,)
"""Stands for a subtree in which the members of a PodGroup are not alike, so that their order affects the result.

Members with equal specs can still differ, for example in a label that an affinity term selects.
"""


def signature_of_tree(reader: Reader, topmost: Group, waiting: Sequence[Item]) -> Signature:
    """Return the signature of the tree below `topmost`, or None if it must be tried separately. Raises PluginError."""
    if not _can_share_result(reader, topmost, waiting):
        return None
    if any(item.spec != waiting[0].spec for item in waiting):
        return None  # the tree's message names one of its members, so other trees cannot share it

    subtree = _subtree_signature(reader, topmost, MemberLikeness(Trees(reader).context(""), waiting))
    if subtree is _MEMBERS_DIFFER:
        return None
    return (topmost.priority, *subtree)


def _can_share_result(reader: Reader, topmost: Group, waiting: Sequence[Item]) -> bool:
    """Whether the tree is small, and its result depends on nothing but its rules and its waiting members."""
    if not 0 < len(waiting) <= MOST_MEMBERS:
        return False
    if any(reader.state.kept_places.is_nominee(item.uid) for item in waiting):
        return False  # capacity is kept for this tree, which an equal tree could not use
    if len(waiting) < _member_count(reader, topmost):
        return False  # some members are placed or have finished
    return not topmost.tasks  # equal members may differ in their task


def _member_count(reader: Reader, group: Group) -> int:
    """Return the number of members in a subtree, including an upper bound on deleted members that count as done."""
    if group.kind == POD_GROUP:
        return reader.state.groups.size(group) + most_done(reader.state, group)
    return sum(_member_count(reader, child) for child in reader.state.groups.children(group))


def _subtree_signature(reader: Reader, group: Group, likeness: MemberLikeness) -> _SubtreeSignature:
    """Return the group's rules, followed by the signatures of its members or children."""
    if group.kind == POD_GROUP:
        return _pod_group_signature(reader, group, likeness)
    children = reader.state.groups.children(group)
    child_signatures = [_subtree_signature(reader, child, likeness) for child in children]
    if any(signature is _MEMBERS_DIFFER for signature in child_signatures):
        return _MEMBERS_DIFFER
    return (*_rules_of(group), *child_signatures)


def _pod_group_signature(reader: Reader, group: Group, likeness: MemberLikeness) -> _SubtreeSignature:
    members = [reader.state.items[uid] for uid in reader.state.groups.members(group)]
    classes = likeness.classify(members)
    if len(classes) > 1:
        return _MEMBERS_DIFFER
    examples = [min(equal, key=lambda item: item.name) for equal in classes]
    signatures = [(item.pool, reader.signature(item), likeness.traits_of(item)) for item in examples]
    return (*_rules_of(group), len(members), *signatures)


def _rules_of(group: Group) -> _SubtreeSignature:
    """Return the group's minimum and its topology key."""
    return group.minimum, group.key
