"""Searches the devices of one Node for an allocation of a Pod's claims.

The search is depth first. It takes the requests in order. For each request it tries the options, and for each option
the devices. If a later request cannot be satisfied, the search puts the last device back and tries the next one. Each
such retreat counts as one step.

This is kube-scheduler's order, and the first solution wins. The search therefore picks the same devices and reaches the
same selector errors. It leaves out only branches that have neither a solution nor an error, which `pruning` finds.

The search limits its steps instead of its time, so that every replica and every replay gets the same result.

An *option* is one way to satisfy a request: the request itself, or an entry of its `firstAvailable`. A *pick* is a
device that the search has chosen for an option.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Final

from berth_server.kinds.pod.devices.claims import MAX_DEVICES, Class, Option, Requests
from berth_server.kinds.pod.devices.inventory import Device, Site
from berth_server.kinds.pod.devices.picks import Pick, PickStack
from berth_server.kinds.pod.devices.pruning import BranchPruner, SearchRequest
from berth_server.kinds.pod.devices.selectors import selector_verdict, share_of
from berth_server.kinds.pod.devices.usage import Uses

_STEPS_BEFORE_COUNTING: Final = 8
"""The pruner counts devices only after this many steps. Most searches end sooner, and counting reads every device."""
_DEVICES_COUNTED_PER_STEP: Final = 50
"""Counting examines this many devices in about the time of one step."""


class AllocationError(Exception):
    """A request or selector of the claim at index `claim` has an error.

    As in kube-scheduler, this rejects all Nodes.
    """

    def __init__(self, claim: int, message: str) -> None:
        super().__init__(message)
        self.claim = claim


class UnusablePoolError(AllocationError):
    """A request for all devices met an incomplete or invalid pool. This fails only the Node."""


class SearchLimitError(Exception):
    """The search used all of its backtracking steps."""


class DeviceSearch:
    """One search among the devices of one Node.

    In the methods, `claim` is an index into `claims`, and `request` is an index into the requests of all claims.
    """

    def __init__(
        self, claims: Sequence[Requests], classes: Mapping[str, Class], site: Site, uses: Uses, steps: int
    ) -> None:
        """`site` has the devices that the Node can reach, and `uses` their allocations from before the search.

        The search may backtrack `steps` times, and spend as much again on counting.
        """
        self._claims = claims
        self._classes = classes
        self._site = site
        self.max_steps = steps
        self._backtracks = 0

        self._requests: list[SearchRequest] = []
        for claim, requests in enumerate(claims):
            for options in requests.options:
                self._requests.append(SearchRequest(claim, options))

        self._all_matches: dict[Option, list[Device]] = {}
        """The devices of each option with `allocationMode: All`."""
        self._stack = PickStack(claims, site, uses)
        self._pruner = BranchPruner(claims, classes, site, uses, self._stack, self._all_matches)

    @property
    def spent_steps(self) -> int:
        """The work so far, including that of counting."""
        return self._backtracks + self._pruner.devices_examined // _DEVICES_COUNTED_PER_STEP

    def run(self) -> list[Pick] | None:
        """Return the chosen devices, or None if there is no solution. Raises AllocationError or SearchLimitError."""
        for claim in range(len(self._claims)):
            self._prepare_claim(claim)
        try:
            is_solved = self._satisfy(request=0)
        except RecursionError:
            # Each device is a level of recursion, and a Pod may have any number of claims.
            raise SearchLimitError from None
        return self._stack.picks if is_solved else None

    def selects(self, option: Option, device: Device) -> bool | str:
        """Return whether the selectors of the class and the request accept a device, or the message of an error."""
        return selector_verdict(option, device, self._classes)

    def obstacle(self, option: Option, device: Device) -> str:
        """Return why a device that the selectors accept cannot serve the option now, or "" if it can."""
        return self._stack.obstacle(option, device)

    # --- before the search ----------------------------------------------------------------------------------------

    def _prepare_claim(self, claim: int) -> None:
        """Fill in `_all_matches`, and raise AllocationError if even the smallest options need too many devices."""
        total = 0
        for options in self._claims[claim].options:
            for option in options:
                if option.wants_all:
                    self._all_matches[option] = self._find_all_matches(claim, option)

            total += min(map(self._devices_needed, options))
            if total > MAX_DEVICES:
                problem = f"it needs {total} devices in all, and the limit of a claim is {MAX_DEVICES}"
                raise AllocationError(claim, f"request {options[0].request_name}: {problem}")

    def _find_all_matches(self, claim: int, option: Option) -> list[Device]:
        """Return the devices that an option with `allocationMode: All` asks for, whether free or not."""
        for device_pool in self._site.device_pools:
            # Nobody knows what "all" means until every pool is complete, whatever its driver is.
            if device_pool.problem:
                problem = f"asks for all devices, but resource pool {device_pool.title} is {device_pool.problem}"
                raise UnusablePoolError(claim, f"request {option.name}: {problem}")

        matches = []
        for device in self._site.devices:
            if not self._selects_or_raise(claim, option, device):
                continue
            is_large_enough = share_of(option, device) is not None
            if is_large_enough:
                matches.append(device)
        return matches

    def _devices_needed(self, option: Option) -> int:
        return len(self._all_matches[option]) if option.wants_all else option.count

    def _selects_or_raise(self, claim: int, option: Option, device: Device) -> bool:
        """Like `selects`, but raise AllocationError if a selector fails."""
        verdict = selector_verdict(option, device, self._classes)
        if isinstance(verdict, str):
            raise AllocationError(claim, verdict)
        return verdict

    # --- the search -----------------------------------------------------------------------------------------------

    def _satisfy(self, request: int) -> bool:
        """Find devices for this request and all later ones. On failure, return False and leave the picks unchanged."""
        if request == len(self._requests):
            return True

        current = self._requests[request]
        devices_allowed = MAX_DEVICES - self._stack.count_picks(current.claim)
        for option in current.options:
            if not 0 < self._devices_needed(option) <= devices_allowed:
                continue  # a later entry of a prioritized list may still do
            if option.wants_all:
                is_solved = self._pick_all(request, option)
            else:
                is_solved = self._pick_some(request, option, remaining=option.count, start=0)
            if is_solved:
                return True
        return False

    def _pick_some(self, request: int, option: Option, remaining: int, start: int) -> bool:
        """Pick `remaining` more devices for an option with a count, and then satisfy the later requests.

        Only the devices from position `start` on are tried, because picking a and then b is the same as picking b and
        then a.
        """
        if remaining == 0:
            return self._satisfy(request + 1)

        claim = self._requests[request].claim
        devices = self._site.devices
        failed_traits: set[Hashable] = set()
        for position in range(start, len(devices)):
            device = devices[position]
            if not self._is_worth_trying(claim, option, device, failed_traits):
                continue
            if self._is_dead_end(request, option, remaining, position):
                return False

            self._stack.push(claim, option, device)
            if self._pick_some(request, option, remaining - 1, position + 1):
                return True
            self._backtrack(picks_to_undo=1)
            failed_traits.add(self._pruner.traits_of(device))
        return False

    def _is_worth_trying(self, claim: int, option: Option, device: Device, failed_traits: set[Hashable]) -> bool:
        """Whether the option can get the device, and no interchangeable device has failed in its place."""
        # Check this before the selectors: kube-scheduler does not see a selector's error on a device that is taken.
        if not option.admin and self._stack.is_taken(device):
            return False
        if self._stack.is_in_claim(claim, device):
            return False
        if failed_traits and self._pruner.traits_of(device) in failed_traits:
            return False
        return self._selects_or_raise(claim, option, device) and self._stack.can_take(claim, option, device)

    def _is_dead_end(self, request: int, option: Option, remaining: int, start: int) -> bool:
        """Whether too few devices are left from position `start` on. False if counting is not worth its cost."""
        if self._backtracks < _STEPS_BEFORE_COUNTING:
            return False
        if self._pruner.devices_examined > self.max_steps * _DEVICES_COUNTED_PER_STEP:
            return False  # counting has used up its own steps
        claim = self._requests[request].claim
        later_requests = self._requests[request + 1 :]
        return self._pruner.lacks_devices(claim, option, remaining, self._site.devices[start:], later_requests)

    def _pick_all(self, request: int, option: Option) -> bool:
        """Pick every matching device for an option with `allocationMode: All`, and then satisfy the later requests."""
        picks_before = len(self._stack.picks)
        has_all_devices = self._push_all_matches(self._requests[request].claim, option)
        if has_all_devices and self._satisfy(request + 1):
            return True
        self._backtrack(picks_to_undo=len(self._stack.picks) - picks_before)
        return False

    def _push_all_matches(self, claim: int, option: Option) -> bool:
        """Pick the option's matches in order. Stop and return False at the first that is not available."""
        for device in self._all_matches[option]:
            if self._stack.is_in_claim(claim, device) or self._stack.obstacle(option, device):
                return False
            if not self._stack.meets_constraints(claim, option, device):
                problem = f"it asks for all devices, but device {device.title} breaks a constraint"
                raise AllocationError(claim, f"request {option.name}: {problem}")
            self._stack.push(claim, option, device)
        return True

    def _backtrack(self, picks_to_undo: int) -> None:
        """Undo the last picks, as one step. Raises SearchLimitError if no step is left."""
        self._backtracks += 1
        if self._backtracks > self.max_steps:
            raise SearchLimitError
        for _ in range(picks_to_undo):
            self._stack.pop()
