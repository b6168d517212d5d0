"""Recognizes a gang that no new Node could start, because a member that it needs is refused on every Node.

A launcher may name a claim that does not exist. If its workers said `Unschedulable`, an autoscaler would add Nodes for
them, and those would stay empty for as long as the gang waits. So the members get another reason.
"""

from collections.abc import Container
from dataclasses import replace

from berth_server.framework.contracts import PluginError, Refusal
from berth_server.framework.cycle_state import guarded
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.rejections import MEMBER_BLOCKED
from berth_server.queue.wait import Wait


async def with_blocked_member(reader: Reader, tree: Tree, profile: str, wait: Wait, pause: Pause) -> Wait:
    """Return the wait of a rejected tree, with the reason MEMBER_BLOCKED if more capacity would not help."""
    members = [item for leaf in leaves(tree) for item in leaf.pending]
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
    return replace(wait, message=message, reasons=tuple(distinct_reasons), shared=False)


async def blocking_refusals(reader: Reader, tree: Tree, profile: str, pause: Pause) -> dict[str, Refusal]:
    """Return why members are refused on every Node, by their UIDs. It is empty if the tree can start without them."""
    refused: dict[str, Refusal] = {}
    for leaf in leaves(tree):
        for item in leaf.pending:
            await pause()
            if refusal := _find_refusal(reader, item, profile):
                refused[item.uid] = refusal
    return {} if _can_start_without(tree, refused) else refused


def _find_refusal(reader: Reader, item: Item, profile: str) -> Refusal | None:
    """Return why a filter refuses the item whatever the Node is, or None if no filter does."""
    filters = reader.profile_of(item, profile).refusing
    if not filters:
        return None
    view = reader.state.view(item)
    for name, plugin in filters.items():
        try:
            refusal: Refusal | None = guarded(name, plugin.refusal, item, view)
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
