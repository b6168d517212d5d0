"""Candidates on which an item could not be bound, and which similar items get only if no other is feasible.

For example, a Pod's volume cannot be provisioned on node-1. That Node stays empty and ties go by name, so every retry
would choose it again. A refusal moves node-1 to the end of the ranking, for the Pod and for the other Pods of its
controller.

Refusals are related objects, so dry runs, simulations and replays rank as the scheduler does.
`placement/binding/refused_candidates.py` writes them, and `framework.score_overrides` applies them.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import field
from operator import attrgetter
from typing import ClassVar, Final

from berth_server.objects.frozen import PSEUDONYM, read_only
from berth_server.objects.item import Item
from berth_server.objects.related import Related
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
    """Who avoids the candidate: the `Kind/name` of items, of their controllers, and of claims that they use."""
    # PSEUDONYM makes a redacted dump replace the field's strings with pseudonyms.
    labels: tuple[Mapping[str, str], ...] = field(default=(), metadata=PSEUDONYM)
    """Items without a controller also avoid the place if they have exactly one of these sets of labels."""
    devices: tuple[DeviceName, ...] = ()
    """The devices at fault, the latest last."""

    def concerns(self, item: Item, subjects: AbstractSet[str]) -> bool:
        """Whether an item avoids the candidate. `subjects` has the `Kind/name` of its controller and its claims."""
        if not subjects.isdisjoint(self.subjects):
            return True
        return not item.owners and item.labels in self.labels  # without a controller, only labels show a similar item


class Refusals:
    """A RelatedIndex of the refused places. It is false while there are none."""

    KINDS: ClassVar[frozenset[str]] = frozenset({REFUSAL})

    def __init__(self) -> None:
        self._by_tenant: dict[tuple[str, str], dict[str, Related]] = {}
        """(kind of the items, namespace) -> the refusal's name -> the refusal."""

    def __bool__(self) -> bool:
        return bool(self._by_tenant)

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one refusal."""
        # `near` is the pool of the affected items, so `near.kind` is Pod or Run.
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
        controller_or_item = revision_name(item)  # the `Kind/name` of the direct controller, or else of the item
        subjects = {controller_or_item, *claims}
        relevant = (refusal for refusal in refusals.values() if refusal.value.concerns(item, subjects))
        return [refusal.value for refusal in sorted(relevant, key=attrgetter("version"))]
