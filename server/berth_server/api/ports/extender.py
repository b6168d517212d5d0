"""What the HTTP extender needs from the scheduler. An item is a Pod that another scheduler places."""

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from berth_server.api.results import BindOutcome

MAX_PRIORITY: Final = 10
"""The highest score of an extender, as kube-scheduler defines it."""


class Extender(Protocol):
    """Takes part in the cycles of another scheduler. `manifest` is the item as JSON, which the view may still lack.

    Every method raises PlacementError: NOT_LEADER, NO_LEADER, NOT_SYNCED, INVALID_FIELD, INTERNAL (a plugin failed).
    """

    def filter(self, manifest: bytes, names: Sequence[str]) -> Mapping[str, str]:
        """Return the reason for each rejected candidate. If all are rejected, wake the item when that changes."""
        ...

    def prioritize(self, manifest: bytes, names: Sequence[str]) -> Sequence[int]:
        """Return the score of each candidate, from 0 to MAX_PRIORITY."""
        ...

    def preempt(self, manifest: bytes, victims: Mapping[str, Sequence[str]]) -> Sequence[str]:
        """Return the candidates that `filter` would accept after the eviction of their victims, which are UIDs."""
        ...

    async def bind(self, namespace: str, name: str, uid: str, candidate: str) -> BindOutcome:
        """Check, reserve and bind in one step. Repeating a call is safe. Raises the errors of `Service.bind` too."""
        ...
