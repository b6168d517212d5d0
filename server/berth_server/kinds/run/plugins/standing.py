"""The filter for standing reservations among Runs. Most of the logic is in `framework.standing`.

A standing reservation keeps freed capacity for a Run or a group that has waited long, so that other Runs do not take
it.
"""

from collections.abc import Hashable
from typing import ClassVar

from typing_extensions import override

from berth_server.framework.standing import StandingReservations
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import View


class RuntimePodStandingReservations(StandingReservations):
    """Filter: the Run must fit beside the capacity that is kept on the Runtime Pod."""

    NAME: ClassVar[str] = "RuntimePodStandingReservations"

    @override
    def kept_from(self, item: Item, view: View) -> Int64s:
        """Keep all that a recipient needs if either Run has anti-affinity, which could shut the recipient out."""
        if item.effects:
            return view.kept()
        kept = view.kept_free()
        rows = [row for row, recipient in view.kept_places if recipient.effects]
        if rows:
            kept = kept.copy()
            kept[:, rows] = view.kept()[:, rows]
        return kept

    @override
    def class_key(self, item: Item) -> Hashable:
        """Add the Run's effects. They decide how much is kept from it."""
        return super().class_key(item), item.effects
