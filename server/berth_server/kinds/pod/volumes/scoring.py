"""Scores Nodes by how much of the storage a Pod's claims would use there, as kube-scheduler's VolumeBinding does.

Each StorageClass has a utilization on each row: the bytes that the claims request, as a percentage of the bytes that
are on offer. The plugin's configuration maps that percentage to a score. A row gets the mean score of its classes.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.volumes.existing_volumes import VolumeByRow
from berth_server.kinds.pod.volumes.facts import ClaimFacts
from berth_server.kinds.pod.volumes.provisioning import ClassProvisioning
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_FULL_PERCENT: Final = 100


class _StorageUse(NamedTuple):
    """The use of one class on each of the scored rows. The bytes are floats, so that their sums cannot overflow."""

    requested_bytes: NDArray[np.float64]
    offered_bytes: NDArray[np.float64]
    is_used: Mask
    """Whether a claim gets storage of this class on the row. If not, the class is left out of the row's mean."""

    def plus(self, other: "_StorageUse") -> "_StorageUse":
        return _StorageUse(
            self.requested_bytes + other.requested_bytes,
            self.offered_bytes + other.offered_bytes,
            self.is_used | other.is_used,
        )

    def utilization(self) -> Int64s:
        """Return the percentage from 0 to 100. Storage without a known capacity counts as full."""
        percent = _FULL_PERCENT * self.requested_bytes // np.maximum(self.offered_bytes, 1)
        bounded_percent = np.clip(percent, 0, _FULL_PERCENT).astype(np.int64)
        return np.where(self.offered_bytes > 0, bounded_percent, _FULL_PERCENT)


def storage_scores(
    rows: Rows,
    existing_volumes: Iterable[tuple[ClaimFacts, VolumeByRow]],
    provisioned_classes: Sequence[ClassProvisioning],
    score_by_utilization: Int64s,
) -> Int64s:
    """Return the score of each of `rows`.

    On a row on which some claim gets an existing volume, the requests are compared with the sizes of those volumes.
    On the other rows they are compared with the capacity that the drivers have reported.
    """
    volume_uses = _use_of_existing_volumes(existing_volumes, rows)
    score_sums, class_counts = _sum_scores(volume_uses, len(rows), score_by_utilization)

    if provisioned_classes:
        capacity_uses = [_use_of_reported_capacity(provisioning, rows) for provisioning in provisioned_classes]
        capacity_sums, capacity_counts = _sum_scores(capacity_uses, len(rows), score_by_utilization)
        has_existing_volume = class_counts > 0
        score_sums = np.where(has_existing_volume, score_sums, capacity_sums)
        class_counts = np.where(has_existing_volume, class_counts, capacity_counts)

    return _divide_and_round(score_sums, class_counts)


def _use_of_existing_volumes(claims: Iterable[tuple[ClaimFacts, VolumeByRow]], rows: Rows) -> list[_StorageUse]:
    """Add up the claims and their volumes for each class."""
    use_by_class: dict[str, _StorageUse] = {}
    for claim, volumes in claims:
        has_volume, volume_sizes = volumes.sizes_on(rows)
        requested_bytes = np.where(has_volume, float(claim.request.size), 0.0)
        use = _StorageUse(requested_bytes, volume_sizes.astype(np.float64), has_volume)

        earlier_use = use_by_class.get(claim.storage_class)
        use_by_class[claim.storage_class] = use if earlier_use is None else earlier_use.plus(use)
    return list(use_by_class.values())


def _use_of_reported_capacity(provisioning: ClassProvisioning, rows: Rows) -> _StorageUse:
    requested_bytes = provisioning.charged_bytes[rows].astype(np.float64)
    reported_bytes = provisioning.capacity.last_charged_capacity[rows].astype(np.float64)
    return _StorageUse(requested_bytes, reported_bytes, is_used=requested_bytes > 0)


def _sum_scores(uses: Iterable[_StorageUse], row_count: int, score_by_utilization: Int64s) -> tuple[Int64s, Int64s]:
    """Return each row's sum of the scores of its classes, and the number of classes in that sum."""
    score_sums = np.zeros(row_count, np.int64)
    class_counts = np.zeros(row_count, np.int64)
    for use in uses:
        scores = score_by_utilization[use.utilization()]
        score_sums += np.where(use.is_used, scores, 0)
        class_counts += use.is_used
    return score_sums, class_counts


def _divide_and_round(sums: Int64s, counts: Int64s) -> Int64s:
    """Return `sums / counts`, rounded to the nearest integer. The mean of no scores is 0."""
    means: Int64s = (2 * sums + counts) // np.maximum(2 * counts, 1)
    return means
