"""An undo log of the state: what each recent change replaced, so that a copy can be rewound to a past decision.

States are made of immutable values, so an entry is one reference and nothing is copied. A heartbeat that changes no
decision is not logged. `ClusterState` is the only writer, and no decision may depend on this log.

For example, to replay a decision of generation 100, a copy of the state undoes all entries from the newest back to that
generation.
"""

from collections import deque
from collections.abc import Mapping
from enum import Enum
from sys import getsizeof
from typing import Any, Final

from berth_server.objects.item import Item

CAPACITY: Final = 16_384
"""The number of entries kept. A Pod or Run causes about eight between its creation and its deletion."""
MAX_LARGE_BYTES: Final = 8 * 2**20
"""The most that large entries keep alive together. An object may have a megabyte, and change every second."""
_LARGE_BYTES: Final = 2048
_BYTES_PER_LABEL: Final = 150
_PLAIN: Final = frozenset({str, bytes, int, bool, float})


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
        self._recorded = 0
        self._large: deque[tuple[int, int]] = deque()
        """For each large entry: how many entries were recorded before it, and its bytes."""
        self._large_bytes = 0

    def record(self, entry: Undo, successor: object = None) -> None:
        """Add an entry, and drop the oldest ones beyond the limits. `successor` has replaced the entry's value."""
        self.append(entry)
        self._recorded += 1
        if entry[-1] is None or (size := _own_bytes(entry[-1], successor)) < _LARGE_BYTES:
            return

        while self._large and self._large_bytes + size > MAX_LARGE_BYTES:
            number, freed = self._large.popleft()
            self._large_bytes -= freed
            while len(self) >= self._recorded - number:
                self.popleft()
        self._large.append((self._recorded - 1, size))
        self._large_bytes += size

    @property
    def horizon(self) -> int:
        """The oldest generation that the state can be rewound to."""
        if len(self) == self._recorded:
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


def _own_bytes(value: Any, successor: Any = None) -> int:
    """Estimate the memory of a value, without the parts that it shares with its successor."""
    if value is successor:
        return 0
    if type(value) in _PLAIN:
        return getsizeof(value)
    if type(value) is Item:
        # Most entries are items, which cannot afford the walk below. Their versions share the spec.
        labels = 0 if successor and successor.labels is value.labels else len(value.labels) * _BYTES_PER_LABEL
        return len(value.message) + len(value.conditions) + labels + _own_bytes(value.annotations)

    if isinstance(value, tuple | list | frozenset):
        parts = [_own_bytes(part) for part in value]
    elif isinstance(value, Mapping):
        kept = successor if isinstance(successor, Mapping) else {}
        parts = [getsizeof(key) + _own_bytes(part, kept.get(key)) for key, part in value.items()]
    else:
        names = getattr(value, "__dataclass_fields__", ())
        parts = [_own_bytes(getattr(value, name), getattr(successor, name, None)) for name in names]
    return getsizeof(value) + sum(parts)
