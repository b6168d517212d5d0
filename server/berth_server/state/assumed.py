"""Stores assumptions: the volumes and devices that were chosen for claims, until the watch shows those choices.

Without them, two Pods that are reserved one after the other would get the same free volume. A *holder* keeps an
assumption alive. It is a reserved item, or a batch of writes in flight that may have taken the volume or device. Pods
that share a claim hold equal assumptions, so a claim can have several holders.
"""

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
        """The plugin's name -> claim -> the assumption of the claim's oldest holder."""
        self._holders: dict[tuple[str, ClaimKey], dict[H, Assumption]] = {}
        """(the plugin's name, claim) -> the assumption of each holder, oldest first."""

    def set(self, holder: H, assumed: Assumptions) -> None:
        """Replace a holder's assumptions. An empty tuple releases them."""
        previous = self.by_holder.pop(holder, ())
        for assumption in previous:
            holders = self._holders.get((assumption.plugin, assumption.claim), {})
            holders.pop(holder, None)
            self._refresh_claim(assumption.plugin, assumption.claim)

        if assumed:
            self.by_holder[holder] = assumed
        for assumption in assumed:
            holders = self._holders.setdefault((assumption.plugin, assumption.claim), {})
            holders[holder] = assumption
            self._refresh_claim(assumption.plugin, assumption.claim)

    def of_holder(self, holder: H) -> Assumptions:
        """Return a holder's assumptions."""
        return self.by_holder.get(holder, ())

    def of_plugin(self, plugin: str, excluded: AbstractSet[H]) -> Mapping[ClaimKey, Assumption]:
        """Return a plugin's assumptions by claim. A claim is left out if all its holders are in `excluded`."""
        by_claim = self._by_plugin.get(plugin, _NONE)
        claims_of_excluded = self._claims_held_by(excluded, plugin)
        if not claims_of_excluded:
            return by_claim

        remaining = dict(by_claim)
        for claim in claims_of_excluded:
            has_only_excluded_holders = all(holder in excluded for holder in self._holders[plugin, claim])
            if has_only_excluded_holders:
                remaining.pop(claim, None)
        return remaining

    def _claims_held_by(self, holders: AbstractSet[H], plugin: str) -> list[ClaimKey]:
        """Return the claims for which any of these holders keeps an assumption of the plugin."""
        claims: list[ClaimKey] = []
        for holder in holders:
            claims += [assumption.claim for assumption in self.of_holder(holder) if assumption.plugin == plugin]
        return claims

    def _refresh_claim(self, plugin: str, claim: ClaimKey) -> None:
        """Update `_by_plugin` for a claim whose holders have changed."""
        by_claim = self._by_plugin.setdefault(plugin, {})
        holders = self._holders.get((plugin, claim))
        if holders:
            oldest_holder = next(iter(holders))
            by_claim[claim] = holders[oldest_holder]
        else:
            self._holders.pop((plugin, claim), None)
            by_claim.pop(claim, None)
