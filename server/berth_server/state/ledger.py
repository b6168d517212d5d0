"""The resource usage ("use") of each candidate, by UID, in exact integers. Only `ClusterState` changes it.

A candidate's usage is the sum of its charges, which are the requests of the items on it.

Usage is kept for unknown UIDs too. A candidate that is observed after its items thus starts with the right usage, and a
candidate that is recreated under the same name starts empty.
"""

from collections.abc import Iterator, Mapping
from types import MappingProxyType

from berth_server.objects.item import Requests

_EMPTY: Mapping[str, int] = MappingProxyType({})


class Ledger:
    """Maps candidate UID -> item UID -> requests, and keeps the sum for each candidate."""

    __slots__ = ("_charges", "_sums")

    def __init__(self) -> None:
        self._charges: dict[str, dict[str, Requests]] = {}
        self._sums: dict[str, dict[str, int]] = {}
        """Candidate UID -> resource -> the sum of the charges. Zero sums are removed."""

    def charge(self, candidate: str, item: str, requests: Requests) -> None:
        """Charge `requests` to `candidate` for `item`, replacing the item's previous charge there."""
        self.discharge(candidate, item)
        if candidate not in self._charges:
            self._charges[candidate] = {}
            self._sums[candidate] = {}
        self._charges[candidate][item] = requests
        sums = self._sums[candidate]
        for resource, amount in requests:
            sums[resource] = sums.get(resource, 0) + amount

    def discharge(self, candidate: str, item: str) -> None:
        """Remove the charge of `item` from `candidate`, if there is one."""
        charges = self._charges.get(candidate)
        if charges is None or item not in charges:
            return
        sums = self._sums[candidate]
        for resource, amount in charges.pop(item):
            sums[resource] -= amount
            if not sums[resource]:
                del sums[resource]
        if not charges:
            del self._charges[candidate], self._sums[candidate]

    def use(self, candidate: str) -> Mapping[str, int]:
        """Return the usage of `candidate` by resource. The mapping changes with the ledger, so copy it to keep it."""
        return self._sums.get(candidate, _EMPTY)

    def own(self, candidate: str, item: str) -> Requests:
        """Return the charge of `item` on `candidate`."""
        return self._charges.get(candidate, {}).get(item, ())

    def use_without(self, candidate: str, item: str) -> Mapping[str, int]:
        """Return the usage of `candidate` without the charge of `item`."""
        own = self.own(candidate, item)
        if not own:
            return self.use(candidate)
        rest = dict(self.use(candidate))
        for resource, amount in own:
            rest[resource] -= amount
        return rest

    def charges(self, candidate: str) -> Iterator[Requests]:
        """Yield the charge of each item on `candidate`."""
        return iter(self._charges.get(candidate, {}).values())

    def candidates(self) -> Iterator[str]:
        """Yield the UIDs of the candidates that have any charge."""
        return iter(self._charges)

    def items_on(self, candidate: str) -> Iterator[str]:
        """Yield the UIDs of the items that are charged to `candidate`."""
        return iter(self._charges.get(candidate, ()))

    def __len__(self) -> int:
        return sum(len(charges) for charges in self._charges.values())
