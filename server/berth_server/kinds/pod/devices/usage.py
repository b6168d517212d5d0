"""Tracks which devices are in use: by stored allocations, and by those that reservations and trials assume.

Views differ in what is in use. For example, a trial of a preemption treats the claims of its victims as deallocated.
Instead of a table for each view there is one shared `Usage`, so a reader must take two steps, with no `await` between:

    usage.switch_to(assumed, released)  # recounts the claims on which this view differs from the previous one
    usage.uses                          # describes this view, until anybody switches again

A claim counts with its stored allocation, unless the view has released the claim. A claim without such an allocation
counts with the devices that a reservation has chosen for it, which are an `AssumedDevices`.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import cast

from berth_server.kinds.pod.devices.amounts import Amount, amount_of, qualify_with_driver
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.inventory import DeviceId, DevicePoolId
from berth_server.kinds.pod.devices.objects import AllocatedDevice, Allocation
from berth_server.objects.assumptions import Assumption, ClaimKey
from berth_server.objects.frozen import Frozen

Share = Mapping[str, Amount]
"""What one allocation consumes of a shareable device (`allowMultipleAllocations`), by the capacity's full name."""

_Use = tuple[DeviceId, Share | None]
"""A device, and the share of it that an allocation consumes. None means that the allocation is exclusive."""


class AssumedDevices(Frozen):
    """The devices that a reservation has chosen for one ResourceClaim. This is the value of an Assumption."""

    uid: str
    """The claim's UID, or empty if the claim does not exist yet."""
    allocation: str
    """An Allocation as JSON, without a timestamp. Empty if the Pod only has to drop its reference to the claim."""
    extended: str = ""
    """For a claim that backs extended resources, an ExtendedClaim as JSON."""


def devices_of(assumption: Assumption) -> AssumedDevices:
    """Return the value of one of this plugin's assumptions."""
    return cast("AssumedDevices", assumption.value)


class Usage:
    """The uses of devices as the view of the latest `switch_to` sees them."""

    def __init__(self, claims: Mapping[ClaimKey, Claim], changed: Callable[[DevicePoolId], None]) -> None:
        """`claims` is the index's own mapping, not a copy. `changed` is called for each pool whose uses change."""
        self.uses = Uses()
        self._claims = claims
        self._on_pool_changed = changed
        self._counted: dict[ClaimKey, list[_Use]] = {}
        """What each claim currently contributes to `uses`."""
        self._users: dict[DeviceId, set[ClaimKey]] = {}
        """The claims that use each device."""
        self._assumed: dict[ClaimKey, Assumption] = {}
        """The current view's assumptions."""
        self._released: AbstractSet[ClaimKey] = frozenset()
        """The claims that count as deallocated in the current view."""

    def switch_to(self, assumed: Mapping[ClaimKey, Assumption], released: AbstractSet[ClaimKey]) -> None:
        """Switch to a view that has these assumptions, and in which the claims `released` count as deallocated."""
        changed_claims = self._switch_assumptions(assumed)
        changed_claims += released ^ self._released  # released in only one of the two views
        self._released = released
        for key in changed_claims:
            self.recount(key)

    def _switch_assumptions(self, assumed: Mapping[ClaimKey, Assumption]) -> list[ClaimKey]:
        """Store the assumptions of another view. Return the claims whose assumption is new or has ended."""
        previous = self._assumed
        new_keys = [key for key, assumption in assumed.items() if previous.get(key) is not assumption]
        if not new_keys and len(previous) == len(assumed):
            return []  # none is new and the counts are equal, so none has ended either
        ended_keys = previous.keys() - assumed.keys()
        self._assumed = dict(assumed)
        return [*new_keys, *ended_keys]

    def stored_allocation(self, claim: Claim) -> Allocation | None:
        """Return the claim's stored allocation, or None if it has none or the current view has released it."""
        return None if claim.key in self._released else claim.allocation

    def claims_on(self, devices: Iterable[DeviceId]) -> frozenset[ClaimKey]:
        """Return the claims that use any of these devices."""
        claims: set[ClaimKey] = set()
        for device in devices:
            claims.update(self._users.get(device, ()))
        return frozenset(claims)

    def recount(self, key: ClaimKey) -> None:
        """Bring the uses of one claim up to date."""
        new_uses = self._current_uses(key)
        old_uses = self._counted.pop(key, [])
        if new_uses:
            self._counted[key] = new_uses
        if new_uses == old_uses:
            return

        self._end_uses(key, old_uses)
        self._begin_uses(key, new_uses)
        changed_pools = {pool_of_device(device) for device, _share in (*old_uses, *new_uses)}
        for device_pool in changed_pools:
            self._on_pool_changed(device_pool)

    def _current_uses(self, key: ClaimKey) -> list[_Use]:
        """Return the devices that a claim takes in the current view, by its stored allocation or by an assumption."""
        claim = self._claims.get(key)
        stored = None if claim is None else self.stored_allocation(claim)
        uses = list(uses_of(stored))
        assumption = self._assumed.get(key)
        if assumption is None:
            return uses

        # A stored allocation overrides an assumption about the same claim.
        # But an assumption about an earlier claim of the same name counts beside it.
        assumed = devices_of(assumption)
        is_overridden = claim is not None and stored is not None and claim.is_meant_by(assumed.uid)
        if assumed.allocation and not is_overridden:
            uses += uses_of(allocation_of(assumed.allocation))
        return uses

    def _end_uses(self, key: ClaimKey, uses: list[_Use]) -> None:
        for device, share in uses:
            self.uses.end(device, share)
            self._users[device].discard(key)
            if device not in self.uses:
                del self._users[device]

    def _begin_uses(self, key: ClaimKey, uses: list[_Use]) -> None:
        for device, share in uses:
            self.uses.begin(device, share)
            self._users.setdefault(device, set()).add(key)


def uses_of(allocation: Allocation | None) -> Iterator[_Use]:
    """Yield the devices that an allocation takes. Admin access takes none."""
    if allocation is None:
        return
    for result in allocation.results:
        if not result.admin_access:
            yield result.device_id, _consumed_share(result)


def _consumed_share(result: AllocatedDevice) -> Share | None:
    """Return the capacity that a result consumes, or None if it is exclusive. A malformed share counts as exclusive."""
    if result.share_id is None:
        return None
    consumed = result.consumed_capacity or {}
    try:
        return {qualify_with_driver(name, result.driver): amount_of(amount) for name, amount in consumed.items()}
    except ValueError:
        return None


class Uses(dict[DeviceId, list[Share | None]]):
    """Maps each allocated device to its allocations: a Share for each shared one, and None for an exclusive one.

    A free device has no entry. Change the table only with `begin` and `end`, which also maintain the index by pool.

    `Usage` fills the table, and the search in `allocator` reads it.
    """

    def __init__(self) -> None:
        self._by_pool: dict[DevicePoolId, set[DeviceId]] = {}

    def begin(self, device: DeviceId, share: Share | None) -> None:
        """Record one allocation of a device."""
        self.setdefault(device, []).append(share)
        device_pool = pool_of_device(device)
        self._by_pool.setdefault(device_pool, set()).add(device)

    def end(self, device: DeviceId, share: Share | None) -> None:
        """Remove one allocation that `begin` has recorded."""
        self[device].remove(share)
        if self[device]:
            return  # the device has other allocations

        del self[device]
        device_pool = pool_of_device(device)
        self._by_pool[device_pool].remove(device)
        if not self._by_pool[device_pool]:
            del self._by_pool[device_pool]

    def in_pool(self, device_pool: DevicePoolId) -> Collection[DeviceId]:
        """Return the allocated devices of a pool, whether or not its driver still publishes them."""
        return self._by_pool.get(device_pool, ())


def pool_of_device(device: DeviceId) -> DevicePoolId:
    """Return the ID of the pool that a device belongs to."""
    driver, pool_name, _device_name = device
    return driver, pool_name


def pools_of(allocation: Allocation | None) -> frozenset[DevicePoolId]:
    """Return the IDs of the pools from which an allocation takes devices."""
    return frozenset(pool_of_device(device) for device, _share in uses_of(allocation))
