"""What the queue asks of `placement`, to tell without an attempt that a waiting class does not fit.

`placement.queueing.screening` answers, and `queue.offers` uses the answers.
"""

from collections.abc import Hashable, Mapping
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen


class Pin(Frozen):
    """The only candidate that an item can use, such as the Runtime Pod of its workspace."""

    candidate: str
    """The candidate's name, or "" if the item can use none."""
    cause: Hashable
    """What has to change to end that: the key of a related object, or a (key, value) that a placed item must get."""


class Footprint(Frozen):
    """What each member of a class needs."""

    sort: Hashable
    """Classes of one sort request the same resources, and the same capacity is kept from them."""
    amounts: tuple[int, ...]
    run_seconds: float
    """The maximum run time, or infinity. A short item may use kept capacity."""
    pin: Pin | None


class Room(Frozen):
    """What the items of one sort can get on each candidate now. An item that needs more does not fit."""

    free: NDArray[np.int64]
    """int64[resources, candidates], with the resources of `Footprint.amounts`."""
    row_of_name: Mapping[str, int]
    run_seconds: tuple[float, float]
    """The room is that of the items whose run time is above the first value, and at most the second."""
    parts: tuple[tuple[int, Hashable], ...] = ()
    """If filters have ruled out candidates that have the capacity: what these filters have read of the item.

    Each is an index of the signature, with its value. The room is only that of the items that agree in all of them.
    """
    reasons: tuple[str, ...] = ()
    """The rejections of those filters."""


class Screen(Protocol):
    """Each method takes the UID of a waiting entry. None means that the entry needs an attempt."""

    def footprint(self, uid: str) -> Footprint | None:
        """Return what the entry needs."""
        ...

    def room(self, uid: str, footprint: Footprint) -> Room | None:
        """Return the capacity that the entry could use. This runs no filter."""
        ...

    def too_little_room(self, uid: str, footprint: Footprint) -> Room | None:
        """Return a room that shows why the entry does not fit, or None if it may."""
        ...
