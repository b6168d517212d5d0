"""Finds the candidates on which another scheduler's item would invalidate one of Berth's reservations.

The other scheduler has run its own filters, and remains the authority on them. It only lacks Berth's reservations.
"""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.profile import Profile
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Columns
from berth_server.state.reservations import EXTENDER, Reservation, Reservations
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

Mask = NDArray[np.bool_]


@dataclass(slots=True)
class _Held:
    """The guarded reservations, and what is derived from them for one layout of the pool."""

    reservations: list[Reservation] = field(default_factory=list)
    columns: Columns | None = None
    resources: Mask = field(default_factory=lambda: np.zeros((0, 0), np.bool_))
    """bool[R, N]: whether a reservation holds some of that resource on that row."""
    has_terms: bool = False
    without: Trial | None = None
    """The cluster without the reservations."""


class ReservationGuard:
    """Protects the reservations of one kind of item. `conflicts` has the filters that compare items with each other."""

    def __init__(self, state: ClusterState, reservations: Reservations, kind: str, conflicts: Profile) -> None:
        self._state = state
        self._reservations = reservations
        self._kind = kind
        self._conflicts = conflicts
        self._held = _Held()

    def refresh(self) -> bool:
        """Read the reservations, and return whether there are any to guard. Call this before each check."""
        # The other scheduler counts the items that it binds through the extender itself.
        found = [each for each in self._reservations if each.owner != EXTENDER and each.item.kind == self._kind]
        if found != self._held.reservations:
            self._held = _Held(found, has_terms=any(each.item.terms for each in found))
        return bool(found)

    def takes_capacity(self, item: Item, view: View, rows: Rows) -> Mask:
        """Return, for each row, whether the item needs some of a resource that a reservation holds there."""
        columns, held = view.columns, self._held_resources(view.columns)
        taken = np.zeros(len(rows), np.bool_)
        for resource, amount in item.requests:
            if (index := columns.resources.get(resource)) is not None:
                taken |= held[index, rows] & (columns.capacity[index, rows] - view.used[index, rows] < amount)
        return taken

    def conflicts(self, item: Item, view: View, rows: Rows) -> Mask:
        """Return, for each row, whether the item conflicts with reserved items only, such as by a host port."""
        held = self._held
        if not (held.has_terms or item.terms):
            return np.zeros(len(rows), np.bool_)
        found: Mask = Cycle(self._conflicts, item, view).filter(rows) != 0
        if found.any():
            if held.without is None:
                held.without = Trial(self._state, without=(each.item.uid for each in held.reservations))
            found &= Cycle(self._conflicts, item, held.without.view(item)).filter(rows) == 0
        return found

    def _held_resources(self, columns: Columns) -> Mask:
        held = self._held
        if held.columns is not columns:
            held.columns, held.resources = columns, np.zeros(columns.capacity.shape, np.bool_)
            for each in held.reservations:
                row = columns.row_of_uid.get(self._state.reserved_on(each.item.uid) or "")
                for resource, _ in each.item.requests:
                    if row is not None and (index := columns.resources.get(resource)) is not None:
                        held.resources[index, row] = True
        return held.resources


def lacking(item: Item, view: View, row: int) -> list[str]:
    """Return the resources of which the row has too little for the item.

    A resource that the candidate does not advertise is skipped, because devices or another extender may provide it.
    """
    columns = view.columns
    return [
        resource
        for resource, amount in item.requests
        if (index := columns.resources.get(resource)) is not None
        and 0 < columns.capacity.item(index, row) < view.used.item(index, row) + amount
    ]
