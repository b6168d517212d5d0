"""Stores assumptions: the volumes and devices that reservations hold, and that writes in flight may have taken."""

from collections.abc import Hashable, Mapping
from collections.abc import Set as AbstractSet
from types import MappingProxyType
from typing import Final, Generic, TypeVar

from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey

H = TypeVar("H", bound=Hashable)
_NONE: Final[Mapping[ClaimKey, Assumption]] = MappingProxyType({})


class Assumed(Generic[H]):
    """Assumptions by holder. An assumption lasts until its last holder has released it."""

    __slots__ = ("_by_plugin", "_holders", "by_holder")

    def __init__(self) -> None:
        self.by_holder: dict[H, Assumptions] = {}
        self._by_plugin: dict[str, dict[ClaimKey, Assumption]] = {}
        self._holders: dict[tuple[str, ClaimKey], dict[H, Assumption]] = {}

    def set(self, holder: H, assumed: Assumptions) -> None:
        """Replace a holder's assumptions. An empty tuple releases them."""
        for assumption in self.by_holder.pop(holder, ()):
            self._holders.get((assumption.plugin, assumption.claim), {}).pop(holder, None)
            self._elect(assumption)
        if assumed:
            self.by_holder[holder] = assumed
        for assumption in assumed:
            self._holders.setdefault((assumption.plugin, assumption.claim), {})[holder] = assumption
            self._elect(assumption)

    def of_holder(self, holder: H) -> Assumptions:
        """Return a holder's assumptions."""
        return self.by_holder.get(holder, ())

    def of_plugin(self, plugin: str, besides: AbstractSet[H]) -> Mapping[ClaimKey, Assumption]:
        """Return a plugin's assumptions by claim, except those that only the holders `besides` hold."""
        every = self._by_plugin.get(plugin, _NONE)
        held = (assumption for holder in besides for assumption in self.of_holder(holder))
        own = [assumption.claim for assumption in held if assumption.plugin == plugin]
        if not own:
            return every
        others = dict(every)
        for claim in own:
            if self._holders[plugin, claim].keys() <= besides:
                others.pop(claim, None)
        return others

    def _elect(self, changed: Assumption) -> None:
        """Show the assumption of the claim's oldest holder, if it has any."""
        claims = self._by_plugin.setdefault(changed.plugin, {})
        if holders := self._holders.get((changed.plugin, changed.claim)):
            claims[changed.claim] = next(iter(holders.values()))
        else:
            self._holders.pop((changed.plugin, changed.claim), None)
            claims.pop(changed.claim, None)
