"""Tracks which devices are in use: by stored allocations, and by those that reservations and trials assume.

Views differ in what is in use. For example, a trial of a preemption treats the claims of its victims as deallocated.
Instead of a table for each view there is one `Usage`, and every reader first switches it to its own view with `show`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import cast

from berth_server.kinds.pod.devices.amounts import amount_of, qualified
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.inventory import DeviceId, PoolId
from berth_server.kinds.pod.devices.objects import AllocatedDevice, Allocation
from berth_server.kinds.pod.devices.uses import Share, Uses
from berth_server.objects.assumptions import Assumption, ClaimKey
from berth_server.objects.frozen import Frozen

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
    """The uses of devices as one view sees them. `show` switches views, and recounts only the claims that differ."""

    def __init__(self, claims: Mapping[ClaimKey, Claim], changed: Callable[[PoolId], None]) -> None:
        """`claims` is the index's own mapping, not a copy. `changed` is called for each pool whose uses change."""
        self.uses = Uses()
        self._claims = claims
        self._changed = changed
        self._counted: dict[ClaimKey, list[_Use]] = {}
        """What each claim currently contributes to `uses`."""
        self._users: dict[DeviceId, set[ClaimKey]] = {}
        """The claims that use each device."""
        self._assumed: dict[ClaimKey, Assumption] = {}
        self._released: AbstractSet[ClaimKey] = frozenset()

    def show(self, assumed: Mapping[ClaimKey, Assumption], released: AbstractSet[ClaimKey]) -> None:
        """Switch to a view that has these assumptions, and in which the claims `released` count as deallocated."""
        before = self._assumed
        changed = [key for key, assumption in assumed.items() if before.get(key) is not assumption]
        # If no assumption is new and the counts are equal, none has ended either.
        if changed or len(before) != len(assumed):
            changed += before.keys() - assumed.keys()
            self._assumed = dict(assumed)
        changed += released ^ self._released  # released in only one of the two views
        self._released = released
        for key in changed:
            self.recount(key)

    def stored(self, claim: Claim) -> Allocation | None:
        """Return the claim's stored allocation, or None if it has none or the current view has released it."""
        return None if claim.key in self._released else claim.allocation

    def claims_on(self, devices: Iterable[DeviceId]) -> frozenset[ClaimKey]:
        """Return the claims that use any of these devices."""
        return frozenset(key for device in devices for key in self._users.get(device, ()))

    def recount(self, key: ClaimKey) -> None:
        """Update the uses of one claim. A stored allocation overrides an assumption about the same claim."""
        claim = self._claims.get(key)
        assumption = self._assumed.get(key)
        stored = None if claim is None else self.stored(claim)
        now = list(uses_of(stored))
        if assumption is not None:
            assumed = devices_of(assumption)
            # An assumption about an earlier claim of the same name counts beside the new claim's allocation.
            is_overridden = claim is not None and stored is not None and claim.is_meant_by(assumed.uid)
            if assumed.allocation and not is_overridden:
                now += uses_of(allocation_of(assumed.allocation))
        before = self._counted.pop(key, [])
        if now:
            self._counted[key] = now
        if now == before:
            return
        for device, share in before:
            self.uses.end(device, share)
            self._users[device].discard(key)
            if device not in self.uses:
                del self._users[device]
        for device, share in now:
            self.uses.begin(device, share)
            self._users.setdefault(device, set()).add(key)
        # A device's ID is (driver, pool, name), and a pool's is (driver, pool).
        for pool in {device[:2] for device, _ in (*before, *now)}:
            self._changed(pool)


def uses_of(allocation: Allocation | None) -> Iterator[_Use]:
    """Yield the devices that an allocation takes. Admin access takes none."""
    if allocation is None:
        return
    for result in allocation.results:
        if not result.admin_access:
            yield result.device_id, _share(result)


def _share(result: AllocatedDevice) -> Share | None:
    """Return the capacity that a result consumes, or None if it is exclusive. A malformed share counts as exclusive."""
    if result.share_id is not None:
        with suppress(ValueError):
            consumed = result.consumed_capacity or {}
            return {qualified(name, result.driver): amount_of(amount) for name, amount in consumed.items()}
    return None
