"""Finds the highest priority that preemption has evicted so that an item gets a place.

A caller can transfer a reservation to another item. But a place that was won by evicting priority 100 must not pass to
an item of priority 50, which could not have evicted those victims itself.
"""

from berth_server.objects.item import Item
from berth_server.objects.stored_texts import note_in
from berth_server.placement.preemption.search.result import Preemption
from berth_server.state.cluster import ClusterState


def evicted_priority(state: ClusterState, item: Item, candidate_uid: str, plan: Preemption | None) -> int | None:
    """Return the highest priority that is evicted for the item on this candidate, or None if nothing is.

    `plan` is the item's current preemption. A note in the item's status has the result of earlier preemptions,
    including those of another leader.
    """
    priorities = []
    if plan is not None and any(member.candidate == candidate_uid for member in plan.placed):
        # `items` are the plan's victims, and `awaited` the items that were leaving already and whose capacity it needs.
        removed = map(state.groups.priority_of, (*plan.items, *plan.awaited))
        # An item of the same or a higher priority was leaving anyway.
        priorities = [priority for priority in removed if priority < plan.priority]
    note = note_in(item.message)
    if note is not None and note.candidate == state.candidates[candidate_uid].name:
        priorities.append(note.priority)
    return max(priorities, default=None)
