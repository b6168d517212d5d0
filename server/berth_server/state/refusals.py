"""Places that have refused an item, and that similar items get only if no other is feasible.

A refused place stays empty and ties go by name, so every retry would choose it again. Refusals are related objects, so
dry runs, simulations and replays rank as the scheduler does. `placement/binding/refused_candidates.py` writes them.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import field
from operator import attrgetter
from typing import ClassVar, Final

from berth_server.objects.item import Item
from berth_server.objects.read_only import read_only
from berth_server.objects.related import Related
from berth_server.objects.sensitive import PSEUDONYM
from berth_server.objects.workload import revision_name

REFUSAL: Final = "RefusedPlace"
"""The `kind` of the related object. Its version orders the refusals in time."""
DeviceName = tuple[str, str, str]
"""The driver, pool and name of a device."""


@read_only
class RefusedPlace:
    """One candidate, and the items of one namespace that avoid it."""

    candidate: str
    """The candidate's UID."""
    subjects: tuple[str, ...] = ()
    """The `Kind/name` of items, controllers and claims."""
    labels: tuple[Mapping[str, str], ...] = field(default=(), metadata=PSEUDONYM)
    """Items without a controller also avoid the place if they have exactly one of these sets of labels."""
    devices: tuple[DeviceName, ...] = ()
    """The devices at fault, the latest last."""

    def concerns(self, item: Item, subjects: AbstractSet[str]) -> bool:
        """Whether an item with these subjects avoids the place."""
        return not subjects.isdisjoint(self.subjects) or (not item.owners and item.labels in self.labels)


class Refusals:
    """A RelatedIndex of the refused places. It is false while there are none."""

    KINDS: ClassVar[frozenset[str]] = frozenset({REFUSAL})

    def __init__(self) -> None:
        self._by_tenant: dict[tuple[str, str], dict[str, Related]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_tenant)

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one refusal."""
        if after is not None:
            self._by_tenant.setdefault((after.near.kind, after.namespace), {})[after.name] = after
        elif before is not None:
            tenant = before.near.kind, before.namespace
            del self._by_tenant[tenant][before.name]
            if not self._by_tenant[tenant]:
                del self._by_tenant[tenant]

    def of(self, item: Item, claims: Iterable[str]) -> list[RefusedPlace]:
        """Return the places that an item with these claims avoids, the latest refusal last."""
        refusals = self._by_tenant.get((item.kind, item.namespace))
        if refusals is None:
            return []
        subjects = {revision_name(item), *claims}
        own = (refusal for refusal in refusals.values() if refusal.value.concerns(item, subjects))
        return [refusal.value for refusal in sorted(own, key=attrgetter("version"))]
