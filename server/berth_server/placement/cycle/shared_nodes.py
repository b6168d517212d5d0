"""Finds the candidates on which both Berth and another scheduler have placed items.

On such a Node, the two schedulers can bind to the same free capacity at the same moment. See `other_schedulers`.
"""

from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.other_schedulers import has_extender

_KindAndCandidate = tuple[str, str]
"""A kind of item, and the name of a candidate."""


class SharedNodeCounter:
    """Counts the shared candidates. Call `add` with each item of the cluster, and then `unguarded`."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._used_by_berth: set[_KindAndCandidate] = set()
        self._used_by_others: set[_KindAndCandidate] = set()

    def add(self, item: Item) -> None:
        """Note which scheduler uses the item's candidate."""
        eligibility = self._reader.kind(item).eligibility
        if not _competes_for_capacity(item):
            return
        if eligibility.is_exempt(item):
            return  # a system Pod, which is left to kube-scheduler on purpose

        # What counts is who would place the item's replacement. After routing was turned on, that is Berth.
        if eligibility.is_replacement_ours(item):
            self._used_by_berth.add((item.kind, item.assigned_name))
        else:
            self._used_by_others.add((item.kind, item.assigned_name))

    def unguarded(self) -> int:
        """Count the shared candidates that the extender does not guard."""
        shared = self._used_by_berth & self._used_by_others
        return sum(1 for kind, _candidate in shared if not has_extender(self._reader.state, kind))


def is_foreign(reader: Reader, item: Item) -> bool:
    """Whether another scheduler has placed the item, and it is no daemon."""
    return _competes_for_capacity(item) and not reader.kind(item).eligibility.is_ours(item)


def _competes_for_capacity(item: Item) -> bool:
    """Whether an item uses capacity and is no daemon. Every Node has daemons, and they rarely wait for capacity."""
    return item.uses_capacity and not item.is_daemon
