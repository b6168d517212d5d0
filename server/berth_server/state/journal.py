"""An undo log of the state: what each recent change replaced, so that a copy can be rewound to a past decision.

States are made of immutable values, so an entry is one reference and nothing is copied. A heartbeat that changes no
decision is not logged. `ClusterState` is the only writer, and no decision may depend on this log.

For example, to replay a decision of generation 100, a copy of the state undoes all entries from the newest back to that
generation.
"""

from collections import deque
from enum import Enum
from typing import Any, Final

CAPACITY: Final = 16_384
"""The number of entries kept. A Pod or Run causes about eight between its creation and its deletion."""


class Table(Enum):
    """The part of the state that an entry belongs to. A state can be rebuilt from these, in this order.

    Each member says what the key and the value of its entries are.
    """

    RELATED = "related"
    """`RelatedKey` -> `Related`."""
    CANDIDATES = "candidates"
    """UID -> (`Candidate`, its availability)."""
    GROUPS = "groups"
    """UID -> `Group`."""
    ITEMS = "items"
    """UID -> `Item`."""
    RESERVATIONS = "holds"
    """Reservations: item UID -> (candidate UID, candidate name). The name is empty unless the item binds by name.

    The records of `state.kept_places`, such as nominations, are in RELATED.
    """
    ASSUMED = "assumed"
    """The UID of a reserved item, or the name of a batch of writes -> `Assumptions`."""


Undo = tuple[int, Table, Any, Any]
"""The generation before the change, the table, the key, and the value that was replaced (None: there was none)."""


class Journal(deque[Undo]):
    """The newest entries, oldest first."""

    def __init__(self, capacity: int = CAPACITY) -> None:
        super().__init__(maxlen=capacity)

    @property
    def horizon(self) -> int:
        """The oldest generation that the state can be rewound to."""
        if len(self) != self.maxlen:
            return 0  # no entry has been lost yet
        # Several entries can share a generation, so some entries of the oldest generation may be lost already.
        oldest_generation, _table, _key, _replaced = self[0]
        return oldest_generation + 1

    def changed_since(self, generation: int) -> bool:
        """Whether anything that decisions read has changed since the state was at `generation`."""
        if not self:
            return False
        newest_generation, _table, _key, _replaced = self[-1]
        return newest_generation >= generation
