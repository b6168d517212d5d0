"""Stores assumptions: the volumes and devices that were chosen for claims, until the watch shows those choices.

Without them, two Pods that are reserved one after the other would get the same free volume. A *claimant* keeps an
assumption alive. It is a reserved item, or a batch of writes in flight that may have taken the volume or device. Pods
that share a claim have equal assumptions, so a claim can have several claimants.
"""

from collections.abc import Hashable, Mapping
from collections.abc import Set as AbstractSet
from types import MappingProxyType
from typing import Final, Generic, TypeVar

from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey

H = TypeVar("H", bound=Hashable)
_NONE: Final[Mapping[ClaimKey, Assumption]] = MappingProxyType({})


class Assumed(Generic[H]):
    """Assumptions by claimant. An assumption lasts until its last claimant has released it."""

    __slots__ = ("_by_plugin", "_claimants", "by_claimant")

    def __init__(self) -> None:
        self.by_claimant: dict[H, Assumptions] = {}
        self._by_plugin: dict[str, dict[ClaimKey, Assumption]] = {}
        """The plugin's name -> claim -> the assumption of the claim's oldest claimant."""
        self._claimants: dict[tuple[str, ClaimKey], dict[H, Assumption]] = {}
        """(the plugin's name, claim) -> the assumption of each claimant, oldest first."""

    def set(self, claimant: H, assumed: Assumptions) -> None:
        """Replace a claimant's assumptions. An empty tuple releases them."""
        previous = self.by_claimant.pop(claimant, ())
        for assumption in previous:
            claimants = self._claimants.get((assumption.plugin, assumption.claim), {})
            claimants.pop(claimant, None)
            self._refresh_claim(assumption.plugin, assumption.claim)

        if assumed:
            self.by_claimant[claimant] = assumed
        for assumption in assumed:
            claimants = self._claimants.setdefault((assumption.plugin, assumption.claim), {})
            claimants[claimant] = assumption
            self._refresh_claim(assumption.plugin, assumption.claim)

    def of_claimant(self, claimant: H) -> Assumptions:
        """Return a claimant's assumptions."""
        return self.by_claimant.get(claimant, ())

    def of_plugin(self, plugin: str, excluded: AbstractSet[H]) -> Mapping[ClaimKey, Assumption]:
        """Return a plugin's assumptions by claim. A claim is left out if all its claimants are in `excluded`."""
        by_claim = self._by_plugin.get(plugin, _NONE)
        claims_of_excluded = self._claims_of(excluded, plugin)
        if not claims_of_excluded:
            return by_claim

        remaining = dict(by_claim)
        for claim in claims_of_excluded:
            has_only_excluded_claimants = all(claimant in excluded for claimant in self._claimants[plugin, claim])
            if has_only_excluded_claimants:
                remaining.pop(claim, None)
        return remaining

    def _claims_of(self, claimants: AbstractSet[H], plugin: str) -> list[ClaimKey]:
        """Return the claims for which any of these claimants keeps an assumption of the plugin."""
        claims: list[ClaimKey] = []
        for claimant in claimants:
            claims += [assumption.claim for assumption in self.of_claimant(claimant) if assumption.plugin == plugin]
        return claims

    def _refresh_claim(self, plugin: str, claim: ClaimKey) -> None:
        """Update `_by_plugin` for a claim whose claimants have changed."""
        by_claim = self._by_plugin.setdefault(plugin, {})
        claimants = self._claimants.get((plugin, claim))
        if claimants:
            oldest_claimant = next(iter(claimants))
            by_claim[claim] = claimants[oldest_claimant]
        else:
            self._claimants.pop((plugin, claim), None)
            by_claim.pop(claim, None)
