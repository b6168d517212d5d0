"""Creates the items of a simulation from their manifests, as controllers and the API server would.

Most copies of a manifest are equal, so one item serves for all. Numbered copies differ: the second Pod of StatefulSet
`db` is `db-1`, and needs its own claim `data-db-1`, which is then created on the fork (the simulation's copy of the
state). The bytes of what is created count against the simulation's limit.

Only claims are put on the fork here. An item is just returned, and gets onto the fork when the caller places it.

The argument `what` is a manifest, and `field` is its path in the request, for error messages. If the copies are
numbered, `what.numbered(n)` returns the manifest of copy n, followed by those of its claims. Otherwise it is None.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from berth_server.api.requests import HypotheticalItem, InlineGroup, InlineObject, check_created
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.inspection.simulate.overlay import create_missing
from berth_server.inspection.simulate.schedulers import KnownSchedulers
from berth_server.objects.admission import size_of
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.resource_quotas import ResourceQuotaCheck

_BYTES_PER_INDEXED_LABEL: Final = 128
"""The bytes that one label counts for. Numbered copies differ in their labels, so the state indexes those of each."""


class Creator:
    """Creates items on a fork, with their claims. Its methods raise PlacementError INVALID_FIELD."""

    def __init__(self, reader: Reader, limits: SimulationLimits, is_running: Callable[[Item], bool]) -> None:
        """`is_running` tells whether the name of an item is taken."""
        self._is_running = is_running
        self.admission = ResourceQuotaCheck(reader)
        """Counts what the created items use of their ResourceQuotas."""
        self.schedulers = KnownSchedulers(reader)
        self._reader = reader
        self._limits = limits
        self._ordinals = Counter[str]()
        """The number of the next copy, by the path of its manifest."""

    def checkpoint(self) -> Callable[[], None]:
        """Return a function that forgets all that is created and placed from now on."""
        limits = self._limits
        reset_quotas = self.admission.checkpoint()
        ordinals = self._ordinals.copy()
        placed = limits.placed
        created = limits.created

        def reset() -> None:
            reset_quotas()
            self._ordinals = ordinals.copy()
            limits.placed = placed
            limits.created = created

        return reset

    async def create_next(self, what: HypotheticalItem, field: str, *, is_copy: bool = False) -> Item:
        """Create the next copy of a manifest. A numbered one gets its claims, and a name that no running Pod has."""
        if what.numbered is None:
            # An item without a UID is not in the cluster.
            return replace(self._reader.hypothetical(what, field, is_copy=is_copy), uid="")
        manifest = await self._create_claims_of_next(what, field)
        return self.create_without_claims(manifest, field)

    async def create_numbered(self, what: HypotheticalItem, field: str, index: int) -> Item:
        """Create copy number `index` with its claims, even if an item of that name runs."""
        manifest = await self._create_claims(what, field, index)
        return self.create_without_claims(manifest, field)

    def create_without_claims(self, what: HypotheticalItem, field: str) -> Item:
        """Create an item without its claims. Its size counts against the limit, with what admission has added."""
        item = self._reader.hypothetical(what, field, is_copy=True)
        assert item.admitted is not None  # every item from a manifest has the result of its admission
        size_of_label_index = _BYTES_PER_INDEXED_LABEL * len(item.labels)
        self._limits.created += max(item.admitted.size, size_of_label_index)
        return item

    async def create_claims_of_tree(self, inline: InlineGroup) -> InlineGroup:
        """Create the claims for the next copy of a tree. Raises LimitReachedError.

        In the tree that is returned, each Pod with claims has a manifest of its own, which names them.
        """
        objects: list[InlineObject] = []
        for given in inline.objects:
            if given.what.has_claims:
                objects += await self._create_claims_of_member(given)
            else:
                objects.append(given)
        return replace(inline, objects=tuple(objects))

    async def _create_claims_of_member(self, given: InlineObject) -> list[InlineObject]:
        """Create the claims for each copy of a member of a tree, and return a manifest for each copy."""
        count = 1 if given.copies is None else given.copies
        check_replicas(given.what, count, given.field)
        manifests = []
        for _ in range(count):
            await self._limits.check()
            of_copy = await self._create_claims_of_next(given.what, given.field)
            self._limits.created += size_of(of_copy.manifest)
            manifests.append(InlineObject(given.field, of_copy))
        return manifests

    async def _create_claims_of_next(self, what: HypotheticalItem, field: str) -> HypotheticalItem:
        """Create the claims of the next ordinal, and return its Pod. Skip running Pods, whose claims are taken."""
        while True:
            manifest = await self._create_claims(what, field, self._ordinals[field])
            self._ordinals[field] += 1
            if self._limits.exceeded_limit():
                return manifest  # nothing is placed any more, so any ordinal will do
            pod = self._reader.translate(manifest, field)
            if not self._is_running(pod):
                return manifest

    async def _create_claims(self, what: HypotheticalItem, field: str, index: int) -> HypotheticalItem:
        """Create the missing claims of copy number `index`, and return the manifest of that copy."""
        assert what.numbered is not None
        await self._limits.pause()
        manifest, *claims = what.numbered(index)
        created = await create_missing(self._reader, claims, field, self._limits.pause)
        self._limits.created += sum(claim.size for claim in created)
        return replace(manifest, created=created)


def check_replicas(what: HypotheticalItem, count: int, field: str) -> None:
    """Raise PlacementError if `count` numbered copies are too large. For callers that create all before placing any."""
    if what.numbered is not None:
        pod_and_claims = what.numbered(0)
        bytes_per_copy = sum(size_of(part.manifest) for part in pod_and_claims)
        check_created(count * bytes_per_copy, field)
