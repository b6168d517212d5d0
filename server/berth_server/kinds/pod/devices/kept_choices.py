"""Remembers the devices that were chosen for kept places, so that they are not chosen again in every cycle.

For example, four gangs of 16 Pods have standing reservations, and a fifth gang is evaluated. Each of its members must
leave the devices of those 64 Pods alone. A choice is made again only after a change on its own Node.
"""

from collections.abc import Callable, Hashable, Iterable
from functools import lru_cache
from typing import Final

import msgspec

from berth_server.kinds.pod.devices.claims import allocation_of
from berth_server.kinds.pod.devices.extended import delegated_resources, find_extended_claim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import DevicePoolId
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted_resource
from berth_server.kinds.pod.devices.usage import devices_of, pools_of
from berth_server.kinds.pod.kept_places import Assumed
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.refusals import Refusals
from berth_server.state.view import View

_SPARE_PLACES: Final = 2048
"""How many places are remembered beyond those of one view. Nothing else forgets a place that has ended."""
_CHOICES_A_PLACE: Final = 16


class _Place(Mutable):
    """The choices for one recipient on one Node."""

    circumstances: object
    """All that a choice reads of the state."""
    generation: int
    """When the circumstances were last found to hold."""
    claim_keys: list[ClaimKey]
    device_pools: list[DevicePoolId]
    choices: dict[Hashable, Assumptions] = msgspec.field(default_factory=dict)
    """By what a view adds to the state: assumptions, and Pods that count as gone."""


class KeptChoices:
    """Gives one view the devices of its kept places, one place after the other."""

    def __init__(self, view: View, choose: Callable[[Item, int, Assumed], Assumptions]) -> None:
        self._view = view
        self._choose = choose
        self._index = view.index(DeviceIndex)
        self._places: dict[tuple[str, str], _Place] = self._index.kept_choices
        if len(self._places) > _SPARE_PLACES and len(self._places) > _SPARE_PLACES + len(view.kept_places):
            self._places.clear()

        self._changes: dict[DevicePoolId, tuple[Hashable, ...]] = {}
        """How the use of each pool differs from the stored allocations."""
        self.take(view.assumed(DYNAMIC_RESOURCES).values())
        for uid in (*view.removed, *(view.departed or ())):
            for claim in self._index.claims_owned_or_used_by(uid):
                self._note_change((uid, uid in view.removed), pools_of(claim.allocation))

    def choice_for(self, recipient: Item, row: int, taken: Assumed) -> Assumptions:
        """Return what the recipient would get on its row. `take` must have been told of the earlier choices."""
        if is_hypothetical(recipient):
            return self._choose(recipient, row, taken)  # its claims get new names in each view
        place = self._place_of(recipient, row)
        key = *map(self._changes.get, place.device_pools), *map(taken.get, place.claim_keys)
        chosen = place.choices.get(key)
        if chosen is None:
            if len(place.choices) == _CHOICES_A_PLACE:
                place.choices.clear()
            chosen = place.choices[key] = self._choose(recipient, row, taken)
        return chosen

    def take(self, assumptions: Iterable[Assumption]) -> None:
        """Note that later recipients must leave these devices alone."""
        for assumption in assumptions:
            if allocation := devices_of(assumption).allocation:
                self._note_change((assumption.claim, allocation), _pools_of_encoded(allocation))

    def _note_change(self, change: Hashable, device_pools: Iterable[DevicePoolId]) -> None:
        for device_pool in device_pools:
            self._changes[device_pool] = *self._changes.get(device_pool, ()), change

    def _place_of(self, recipient: Item, row: int) -> _Place:
        key = recipient.uid, self._view.columns.uids[row]
        place = self._places.get(key)
        if place is not None and place.generation == self._view.generation:
            return place
        current = self._places[key] = self._read_place(recipient, row)
        if place is not None and place.circumstances == current.circumstances:
            current.choices = place.choices
        return current

    def _read_place(self, recipient: Item, row: int) -> _Place:
        view = self._view
        index = self._index
        found = pod_claims(recipient, view)
        claims = [] if isinstance(found, DeviceRefusal) else [each.claim for each in found]
        site = index.site_map(view).site(row)
        device_pools = [device_pool.id for device_pool in site.device_pools]
        circumstances = (
            (recipient.spec, routing_of(recipient).extended_claim, claims, find_extended_claim(index, recipient)),
            (site, view.leaving(row), [index.allocation_changes[device_pool] for device_pool in device_pools]),
            (list(index.classes.values()), unlisted_resource(view)),
            delegated_resources(recipient, view) and view.columns.capacity[:, row].tolist(),
            list(view.index(Refusals).of(recipient, recipient.claim_names)),
        )
        return _Place(circumstances, view.generation, [claim.key for claim in claims], device_pools)


@lru_cache(maxsize=_SPARE_PLACES)
def _pools_of_encoded(allocation: str) -> frozenset[DevicePoolId]:
    return pools_of(allocation_of(allocation))
