"""Finds the victims that may keep an item off a candidate by anti-affinity or topology spread, wherever they run.

Freeing capacity on a Node is not always enough. For example, a Pod on another Node of the same zone may have an
anti-affinity term that selects the preemptor. Such a Pod blocks the preemptor on every Node of that zone.
"""

from typing import TYPE_CHECKING

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.units import Units, items_on
from berth_server.placement.preemption.search.victim_unit import Unit

if TYPE_CHECKING:
    from collections.abc import Hashable

_BlockersByDomain = dict[str | None, set[Unit]]
"""The blockers for each value of one topology key. None stands for the candidates that lack the label."""
_BlockersByKey = dict[str, _BlockersByDomain]


class BlockerIndex:
    """The blockers of a preemptor's members. They are collected once for each template, on first use."""

    def __init__(self, context: PlacementContext, units: Units) -> None:
        self._context = context
        self._units = units
        self._by_template: dict[Hashable, _BlockersByKey] = {}

    async def find(self, item: Item, candidate: str) -> set[Unit]:
        """Return the evictable units that may keep an item off a candidate."""
        template = item.template
        if template not in self._by_template:
            self._by_template[template] = {}
            await self._collect(item, self._by_template[template])

        blockers: set[Unit] = set()
        for topology_key, by_domain in self._by_template[template].items():
            domain = self._domain_of(candidate, topology_key)
            blockers.update(by_domain.get(domain, ()))
        return blockers

    async def _collect(self, item: Item, blockers: _BlockersByKey) -> None:
        """Add the item's blockers in the whole pool to `blockers`."""
        state = self._units.state
        # The profile can add default spread constraints to the item.
        pending = self._context.profile_of(item).with_defaults(item, state.view(item))
        for candidate in self._units.rules.blocking_candidates(pending, state.view(pending)):
            self._collect_on(candidate, pending, blockers)
            await self._context.pause()

    def _collect_on(self, candidate: str, pending: Item, blockers: _BlockersByKey) -> None:
        for placed in items_on(self._units.state, candidate):
            topology_keys = self._units.rules.blocking_keys(placed, pending)
            if not topology_keys:
                continue
            unit = self._units.unit_of(placed)
            if unit is None:
                continue  # it may not be evicted
            for topology_key in topology_keys:
                by_domain = blockers.setdefault(topology_key, {})
                domain = self._domain_of(candidate, topology_key)
                by_domain.setdefault(domain, set()).add(unit)

    def _domain_of(self, candidate_uid: str, topology_key: str) -> str | None:
        candidate = self._units.state.candidates.get(candidate_uid)
        if candidate is None or not candidate.labels:
            return None
        return candidate.labels.get(topology_key)
