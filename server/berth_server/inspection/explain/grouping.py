"""Groups items by cause, so that ExplainPending shows one entry for 200 Pods with "insufficient cpu"."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.inspection.reports.kueue import ADMISSION_GATE
from berth_server.kinds.pod.advice import stalls
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.item import Item, Stage
from berth_server.objects.workload import revision_name

MAX_CAUSES: Final = 50


class WaitingItem(NamedTuple):
    """An item with its cause."""

    item: Item
    wait: WaitCause


CauseGroup = list[WaitingItem]
"""Items with the same cause, oldest first. It is never empty."""


def group_by_cause(waiting_items: Sequence[WaitingItem]) -> Iterator[CauseGroup]:
    """Yield at most MAX_CAUSES groups, the most urgent first. `waiting_items` must have the oldest first."""
    groups: defaultdict[tuple[object, ...], CauseGroup] = defaultdict(list)
    for waiting in waiting_items:
        # A caller may have the right to see one pool and not another. So a cause that describes candidates must not
        # span pools.
        scope = waiting.item.pool if waiting.wait.unschedulable else waiting.item.kind
        groups[scope, _group_with_own_remedies(waiting), waiting.wait.grouping_key].append(waiting)
    most_urgent = sorted(groups.values(), key=_most_urgent_first)[:MAX_CAUSES]

    spare_entries = MAX_CAUSES - len(most_urgent)
    for group in most_urgent:
        if _waits_for_another_program(group[0]):
            parts = _split_by_workload(group, spare_entries)
            spare_entries -= len(parts) - 1  # the group had one entry already
            yield from parts
        else:
            yield group


def _group_with_own_remedies(waiting: WaitingItem) -> tuple[str, str] | None:
    """A gang of three needs three Nodes where a lone Pod needs one, so the two share no entry."""
    item, wait = waiting
    is_cause_of_whole_tree = FitReason.MEMBER_OF_GROUP.value in wait.reasons  # then the summary names the tree
    if item.group and wait.unschedulable and not is_cause_of_whole_tree:
        return item.namespace, item.group
    return None


def _most_urgent_first(group: CauseGroup) -> tuple[bool, bool, int]:
    """Order causes: items that do not fit first, and then by number.

    Failed Pods come last, because they stay long after they were replaced.
    """
    item, wait = group[0]
    has_ended = item.stage is Stage.TERMINAL
    return not wait.unschedulable, has_ended, -len(group)


def _waits_for_another_program(waiting: WaitingItem) -> bool:
    """Whether a Pod waits for a kubelet, Kueue, a provisioner or another scheduler."""
    item, wait = waiting
    if item.kind != POD:
        return False
    if item.assigned or ADMISSION_GATE in item.gates:
        return True
    return wait.cause is not None and wait.cause.reason in (stalls.PROVISIONING, stalls.SCHEDULER_SILENT)


def _split_by_workload(group: CauseGroup, max_workloads: int) -> list[CauseGroup]:
    """Give each of the largest workloads a group of its own. The items of the other workloads stay together.

    Two Deployments may both be in ContainerCreating, one for a volume and one for its network. Only Events show that,
    and those are read for one example of each group.
    """
    item_counts = Counter(_workload_key(waiting.item) for waiting in group)
    part_by_workload: dict[tuple[str, str], CauseGroup] = {}
    for workload, _count in item_counts.most_common(max_workloads):
        part_by_workload[workload] = []

    rest: CauseGroup = []
    for waiting in group:
        part = part_by_workload.get(_workload_key(waiting.item), rest)
        part.append(waiting)

    parts = list(part_by_workload.values())
    if rest:
        parts.append(rest)
    return parts


def _workload_key(item: Item) -> tuple[str, str]:
    """Return the item's namespace, and its direct owner. An item without an owner has its group or itself instead."""
    if item.group and not item.owners:
        return item.namespace, item.group
    return item.namespace, revision_name(item)


def summary_of_group(group: CauseGroup, default: str) -> str:
    """Return the `Cause.detail` if all items have the same, because that is more exact. Else return `default`."""
    details = {wait.cause.detail if wait.cause else "" for _item, wait in group}
    if len(details) > 1:
        return default
    return details.pop() or default
