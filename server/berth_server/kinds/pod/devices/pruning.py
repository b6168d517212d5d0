"""Finds the branches of a search for devices that need not be tried, because they have no solution and no error.

Without this, the search in `allocator` would try every combination of devices before it gave up. Two shortcuts help:

- Devices with equal *traits* are interchangeable. With eight equal GPUs, if one has failed, the others would fail too.
- `counting` may prove that too few devices are left for the remaining requests.

`claim` is a claim's index within the search.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from functools import cached_property

from berth_server.kinds.pod.devices.claims import Class, Option, Requests
from berth_server.kinds.pod.devices.counting import DistinctAttribute, Need, Stock
from berth_server.kinds.pod.devices.inventory import Device, Site
from berth_server.kinds.pod.devices.matching import selector_verdict, share_of
from berth_server.kinds.pod.devices.picks import PickStack
from berth_server.kinds.pod.devices.uses import Share, Uses
from berth_server.objects.frozen import Frozen


class SearchRequest(Frozen):
    """One request of one of the claims of a search."""

    claim: int
    options: tuple[Option, ...]


class BranchPruner:
    """The shortcuts of one search."""

    def __init__(
        self,
        claims: Sequence[Requests],
        classes: Mapping[str, Class],
        site: Site,
        uses: Uses,
        stack: PickStack,
        all_matches: Mapping[Option, Sequence[Device]],
    ) -> None:
        """The pruner only reads its arguments.

        `uses` has the allocations from before the search, and `stack` the search's current picks. `all_matches` has the
        devices of each option with `allocationMode: All`. The search fills `stack` and `all_matches` as it goes.
        """
        self._claims = claims
        self._classes = classes
        self._site = site
        self._uses = uses
        self._stack = stack
        self._all_matches = all_matches
        self._traits: dict[Device, Hashable] = {}
        self.devices_examined = 0
        """The work that counting has done so far."""

    # --- interchangeable devices ----------------------------------------------------------------------------------

    def traits_of(self, device: Device) -> Hashable:
        """Return a value that is equal for devices that this search cannot tell apart."""
        if device.properties.shareable or self._stack.is_picked(device):
            return device  # equal to no other device, because what is left of it changes during the search
        if device not in self._traits:
            self._traits[device] = self._compute_traits(device)
        return self._traits[device]

    def _compute_traits(self, device: Device) -> Hashable:
        traits: list[Hashable] = [device.taints, device.unsupported, device.skipped_operations, device.id in self._uses]
        for claim in self._claims:
            constraints = claim.spec.constraints or ()
            traits += [self._suitability(option, device) for option in claim.every_option()]
            traits += [device.properties.values(constraint.attribute) for constraint in constraints]
        if device.counters:
            traits.append((device.pool_id, *device.counters.items()))
        return tuple(traits)

    def _suitability(self, option: Option, device: Device) -> Hashable:
        """Return what the option's selectors say about the device, and whether the device is too small."""
        verdict = selector_verdict(option, device, self._classes)
        is_too_small = share_of(option, device) is None
        if isinstance(verdict, str):
            # The text of an error names its device, so it would tell equal devices apart.
            return "error", is_too_small
        return verdict, is_too_small

    # --- counting -------------------------------------------------------------------------------------------------

    def lacks_devices(
        self, claim: int, option: Option, count: int, devices: Sequence[Device], later_requests: Sequence[SearchRequest]
    ) -> bool:
        """Whether counting proves that the current branch has no solution. False if counting cannot tell.

        The option needs `count` more of `devices`, and then the later requests need theirs. A pick never makes another
        device available, so what is too few now stays too few. The work is added to `devices_examined`.
        """
        if self._may_meet_error:
            # kube-scheduler reports an error even from a branch without a solution, so every branch must be searched.
            return False

        current_need = self._need_of(claim, option, count, devices)
        # Admin access consumes nothing, so it competes with no other request.
        competing_needs = [] if option.admin else [current_need]
        for request in later_requests:
            possible_needs = self._possible_needs(request)
            if not possible_needs:
                return True
            is_admin = request.options[0].admin  # only a request with a single option can have admin access
            if not is_admin:
                competing_needs.append(Need.of_any(possible_needs))

        if len(current_need.devices) < count:
            return True
        stock = Stock(capacity_left=self._stack.capacity_left, counters_left=self._stack.counters.balance)
        return stock.lacks(competing_needs)

    def _possible_needs(self, request: SearchRequest) -> list[Need]:
        """Return the needs of those of a request's options that have enough devices when taken alone."""
        needs = []
        for option in request.options:
            count = len(self._all_matches[option]) if option.wants_all else option.count
            need = self._need_of(request.claim, option, count, self._site.devices)
            if 0 < count <= len(need.devices):
                needs.append(need)
        return needs

    def _need_of(self, claim: int, option: Option, count: int, devices: Iterable[Device]) -> Need:
        """Describe an option for `counting`: it needs `count` of those `devices` that it can take now."""
        shares: dict[Device, Share] = {}
        for device in devices:
            self.devices_examined += 1
            is_selected = selector_verdict(option, device, self._classes) is True
            if is_selected and self._stack.can_take(claim, option, device):
                shares[device] = share_of(option, device) or {}

        distinct = frozenset(
            DistinctAttribute(claim, constraint.attribute)
            for constraint in self._stack.constraints_of(claim, option)
            if not constraint.match_attribute
        )
        return Need(count, shares, distinct)

    @cached_property
    def _may_meet_error(self) -> bool:
        """Whether any branch of the search can run into an error in a request or a selector."""
        # An exclusive allocation is listed as None, in place of a share.
        free_devices = [device for device in self._site.devices if None not in self._uses.get(device.id, ())]
        for claim, requests in enumerate(self._claims):
            for option in requests.every_option():
                # A request for all devices is an error if one of them breaks a constraint.
                if option.wants_all and any(self._stack.constraints_of(claim, option)):
                    return True
                devices = self._site.devices if option.admin else free_devices
                if self._has_selector_error(option, devices):
                    return True
        return False

    def _has_selector_error(self, option: Option, devices: Iterable[Device]) -> bool:
        verdicts = (selector_verdict(option, device, self._classes) for device in devices)
        return any(isinstance(verdict, str) for verdict in verdicts)
