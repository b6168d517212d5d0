"""An index of the callers' reservations by what can affect them, so that `suspects` need not visit them all.

For example, a Pod is reserved with a GPU for its claim `ml/gpu-0`. Its filters read that claim, and the ResourceSlices,
DeviceClasses and DeviceTaintRules. These are its *inputs*, and a change of any of them finds the reservation here.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.state.reservation_records import Reservation

_CLUSTER_SCOPED: Final = ""
"""The namespace of an object that has none."""
_KINDS_BEHIND_DEVICES: Final = ("ResourceSlice", "DeviceClass", "DeviceTaintRule")


class _FilterInput(NamedTuple):
    """Related objects that the filters read for a reservation."""

    namespace: str
    selector: str
    """One `Kind/name`, a whole kind such as `ResourceSlice`, or `Run` for all objects that affect Runs."""


class WatchedReservations:
    """The callers' reservations, indexed by what can affect them. Each index has only reservations of `inputs_of`."""

    def __init__(self) -> None:
        self.inputs_of: dict[Reservation, set[_FilterInput]] = {}
        """All watched reservations, each with what its filters read."""
        self.with_anti_affinity: set[Reservation] = set()
        """Those that may repel an item on another candidate."""
        self._by_input: dict[tuple[str, str], set[Reservation]] = {}

    def add(self, reservation: Reservation, assumed: Assumptions) -> None:
        """Add a reservation. `assumed` has the volumes and devices that were chosen for it."""
        inputs = set(_filter_inputs(reservation, assumed))
        self.inputs_of[reservation] = inputs
        for filter_input in inputs:
            self._by_input.setdefault(filter_input, set()).add(reservation)
        if may_have_anti_affinity(reservation.item):
            self.with_anti_affinity.add(reservation)

    def discard(self, reservation: Reservation) -> None:
        """Remove a reservation, if it is watched."""
        self.with_anti_affinity.discard(reservation)
        for filter_input in self.inputs_of.pop(reservation, ()):
            self._by_input[filter_input].remove(reservation)
            if not self._by_input[filter_input]:
                del self._by_input[filter_input]

    def depending_on(self, namespace: str, selectors: Iterable[str]) -> set[Reservation]:
        """Return the reservations whose filters read one of these inputs."""
        reservations = set[Reservation]()
        for selector in selectors:
            reservations.update(self._by_input.get((namespace, selector), ()))
        return reservations


def _filter_inputs(reservation: Reservation, assumed: Assumptions) -> Iterator[_FilterInput]:
    """Yield what the filters read for a reservation. `assumed` has the volumes and devices that were chosen for it."""
    item = reservation.item
    if item.kind != POD:
        yield _FilterInput(item.namespace, item.kind)
    for claim_name in item.claim_names:
        yield _FilterInput(item.namespace, claim_name)

    for assumption in assumed:
        choice = assumption.value
        if isinstance(choice, VolumeChoice) and choice.volume:
            yield _FilterInput(_CLUSTER_SCOPED, f"PersistentVolume/{choice.volume}")

    for device in reservation.devices:
        yield _FilterInput(item.namespace, f"ResourceClaim/{device.claim}")
        for kind in _KINDS_BEHIND_DEVICES:
            yield _FilterInput(_CLUSTER_SCOPED, kind)


def may_have_anti_affinity(item: Item) -> bool:
    """Whether a Pod has required anti-affinity, or a Run has any term."""
    if item.kind == POD:
        return bool(needs_of(item).affinities.repelled)
    return bool(item.effects)
