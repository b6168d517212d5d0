"""What a reservation holds besides capacity: the volumes and devices that were chosen for the item's claims."""

from collections.abc import Hashable
from dataclasses import replace
from typing import Final

from berth_server.objects.frozen import Frozen

ClaimKey = tuple[str, str]
"""The namespace and name of a claim."""
OF_GROUP: Final = "group/"
"""Starts the name of a claim that a simulation imagines for a group. No real name has a slash."""


class Assumption(Frozen):
    """A decision about one claim that the watch has not shown yet. Later decisions treat it as already written.

    Items that share a claim hold equal assumptions.
    """

    plugin: str
    """The name of the Reserve plugin that made the decision. Only that plugin reads `value`."""
    claim: ClaimKey
    value: Hashable


Assumptions = tuple[Assumption, ...]


class ReservedDevice(Frozen):
    """A device that a reservation keeps for one claim of its Pod."""

    claim: str
    driver: str
    pool: str
    name: str

    @property
    def id(self) -> tuple[str, str, str]:
        """What identifies the device in the cluster."""
        return self.driver, self.pool, self.name


def of_copy(assumed: Assumptions, copy: int) -> Assumptions:
    """Rename the imagined claims of a group, so that the next copy of that group gets claims of its own."""
    return tuple(
        replace(assumption, claim=(assumption.claim[0], f"{assumption.claim[1]}/{copy}"))
        if assumption.claim[1].startswith(OF_GROUP)
        else assumption
        for assumption in assumed
    )
