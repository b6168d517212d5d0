"""The part of a `Kind` that only simulations and questions about manifests use.

A simulation asks, for example, what happens if a Node is drained or two Nodes are added. It must then imitate what the
cluster would do: admit a manifest, recreate an evicted item, or start a new copy of a candidate (`replica`).
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Protocol

from berth_server.objects.admission import Admitted
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.indexes import Indexes


class KindSimulation(Protocol):
    """How manifests become objects, and how a simulation changes candidates."""

    def admit(
        self, resource: str, manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes
    ) -> Admitted:
        """Predict what the API server would do with the manifest of an item, a group or a related object.

        `resource` is the manifest's Kubernetes kind. `related` are the cluster's related objects, and `indexes`
        are the indexes over them. Raises TooCostlyError.
        """
        return Admitted(manifest)

    def recreated(self, item: Item) -> Item:
        """Return the item that would replace this one: pending, without a UID, and with the same spec and labels."""
        return replace(
            item,
            uid="",
            stage=Stage.PENDING,
            phase="",
            assigned_name="",
            assigned_uid="",
            nominated="",
            terminating=False,
        )

    def replica_rank(self, candidate: Candidate) -> int:
        """Rank a candidate as the model for new candidates. By default only those with the lowest rank are copied."""
        return 1 if candidate.unavailable else 0

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, Iterable[Related]]:
        """Return a newly started copy of the candidate, and copies of its related objects, which may be lazy."""
        ...

    def cordoned(self, candidate: Candidate) -> Candidate:
        """Return a copy of the candidate that accepts no new items."""
        ...

    def units(self, resource: str, quantity: str) -> int | None:
        """Parse a quantity into units (the inverse of `berth.amounts.of_item`). Return None if it is invalid."""
        ...
