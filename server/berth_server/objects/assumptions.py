"""What a reservation holds besides capacity: the volumes and devices that were chosen for the item's claims."""

from collections.abc import Hashable
from dataclasses import dataclass

ClaimKey = tuple[str, str]
"""The namespace and name of a claim."""


@dataclass(frozen=True, slots=True)
class Assumption:
    """A decision about one claim that the watch has not shown yet. Later decisions treat it as already written.

    Items that share a claim hold equal assumptions.
    """

    plugin: str
    """The name of the Reserve plugin that made the decision. Only that plugin reads `value`."""
    claim: ClaimKey
    value: Hashable


Assumptions = tuple[Assumption, ...]
