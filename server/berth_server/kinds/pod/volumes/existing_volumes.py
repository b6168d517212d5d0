"""Finds the existing PersistentVolume that an unbound claim would get, on every Node at once.

The answer differs between Nodes, because a volume's node affinity may select only one zone or one Node.
A class's free volumes are sorted by size, so the smallest of several volumes is the one with the lowest position.

The volumes are grouped by affinity. Each affinity offers its smallest suitable volume to each row that it selects, and
a row takes the smallest of them. For example, affinity "zone a" has the positions 1 and 4, and affinity "Node n" has
position 2. On Node n in zone a, a Pod's first claim is offered 1 and 2, and takes 1. Its second claim is offered 4 and
2, and takes 2.

A claim that is tied to one volume already skips this search: see `only_volume` and `pre_bound_volume`.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.affinities import affinity_row_pairs, cached, rows_matching_affinity
from berth_server.kinds.pod.volumes.claims import WaitingClaim
from berth_server.kinds.pod.volumes.facts import ClaimFacts, VolumeFacts
from berth_server.kinds.pod.volumes.index import FreeVolumes, StorageIndex, meets_request
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_NO_VOLUME: Final = np.iinfo(np.intp).max
"""The position that means "no volume". It is larger than any other, so that a minimum prefers every real volume."""


class VolumeByRow(Frozen):
    """The existing volume that one claim gets on each row."""

    names: Sequence[str]
    """The names of the volumes that the claim may get, by position."""
    sizes: Int64s
    """The sizes of those volumes, by position."""
    positions: Rows
    """For each row, the position of the claim's volume, or _NO_VOLUME."""

    def rows_without_volume(self) -> Mask:
        """Return the rows on which the claim gets no existing volume."""
        lacks_volume: Mask = self.positions == _NO_VOLUME
        return lacks_volume

    def name_on(self, row: int) -> str | None:
        """Return the name of the claim's volume on a row, or None if it gets none there."""
        position: int = self.positions.item(row)
        return None if position == _NO_VOLUME else self.names[position]

    def sizes_on(self, rows: Rows) -> tuple[Mask, Int64s]:
        """Return for each of `rows` whether the claim gets a volume, and the size of that volume or else 0."""
        positions = self.positions[rows]
        has_volume = positions != _NO_VOLUME
        valid_positions = np.where(has_volume, positions, 0)  # _NO_VOLUME cannot be used as an index
        return has_volume, np.where(has_volume, self.sizes[valid_positions], 0)


def only_volume(view: View, name: str, volume: VolumeFacts | None) -> VolumeByRow:
    """Give a claim one particular volume, on the rows that can reach it. `volume` is None if it has been deleted."""
    if volume is None:
        is_reachable = np.zeros(len(view.columns), np.bool_)
        size = 0
    else:
        is_reachable = rows_matching_affinity(view, volume.nodes)
        size = volume.offer.size
    return VolumeByRow(names=[name], sizes=np.array([size], np.int64), positions=np.where(is_reachable, 0, _NO_VOLUME))


def pre_bound_volume(view: View, index: StorageIndex, claim: WaitingClaim) -> VolumeByRow | None:
    """Give the claim a usable volume whose `claimRef` names the claim. Return None if there is no such volume."""
    volumes_by_name = index.volumes_by_claim_ref.get(ClaimUse(*claim.key), {})
    for name, volume in sorted(volumes_by_name.items()):
        if _is_usable_by(volume, claim):
            return only_volume(view, name, volume)
    return None


def _is_usable_by(volume: VolumeFacts, claim: WaitingClaim) -> bool:
    if volume.is_deleting or volume.storage_class != claim.facts.storage_class:
        return False
    if volume.claim_uid and volume.claim_uid != claim.uid:
        return False  # the volume was meant for an earlier claim of the same name
    return meets_request(volume.offer, claim.facts.request)


def smallest_free_volumes(
    view: View, free: FreeVolumes, claim: ClaimFacts, reserved_names: Iterable[str], earlier: Sequence[VolumeByRow]
) -> VolumeByRow:
    """Give the claim the smallest free volume that satisfies it and that the row can reach.

    `reserved_names` are the volumes that were chosen for other Pods, which are taken on every row. `earlier` are the
    results for this Pod's earlier claims of the same class, whose volumes are taken on the same row only.
    """
    suitable_positions = _suitable_positions(free, claim, reserved_names)

    # Entry i of these three arrays says that affinity offer_affinities[i] offers the position offers[i] to row
    # offer_rows[i].
    offer_affinities, offer_rows = cached(
        view, ("volumes", claim.storage_class), free, lambda: affinity_row_pairs(view, free.affinities)
    )
    offers = _smallest_of_each_affinity(free, suitable_positions)[offer_affinities]
    if earlier:
        next_position = _next_of_same_affinity(free, suitable_positions)
        _advance_offers_past_taken(offers, offer_rows, earlier, next_position)

    smallest_offer_by_row = np.full(len(view.columns), _NO_VOLUME, np.intp)
    np.minimum.at(smallest_offer_by_row, offer_rows, offers)
    return VolumeByRow(free.names, free.sizes, smallest_offer_by_row)


def _suitable_positions(free: FreeVolumes, claim: ClaimFacts, reserved_names: Iterable[str]) -> Rows:
    """Return the ascending positions of the volumes that satisfy the claim and are not reserved."""
    is_suitable = free.suitable(claim)
    reserved_positions = [free.position[name] for name in reserved_names if name in free.position]
    is_suitable[reserved_positions] = False
    return np.flatnonzero(is_suitable)


def _smallest_of_each_affinity(free: FreeVolumes, positions: Rows) -> Rows:
    """Return for each affinity the lowest of `positions` that belongs to it, or _NO_VOLUME."""
    smallest = np.full(len(free.affinities), _NO_VOLUME, np.intp)
    np.minimum.at(smallest, free.affinity_of[positions], positions)
    return smallest


def _advance_offers_past_taken(
    offers: Rows, offer_rows: Rows, earlier: Sequence[VolumeByRow], next_position: Rows
) -> None:
    """Where an earlier claim has taken an offered volume on the offer's row, offer the affinity's next volume instead.

    This changes `offers` in place.
    """
    # Offers only move to higher positions. So one pass skips all taken volumes if they come in ascending order.
    # Line k of `ascending` has, for each row, the k-th lowest position that the earlier claims have taken there.
    ascending = np.sort([volumes.positions for volumes in earlier], axis=0)
    for taken_by_row in ascending:
        is_taken = (offers == taken_by_row[offer_rows]) & (offers != _NO_VOLUME)
        offers[is_taken] = next_position[offers[is_taken]]


def _next_of_same_affinity(free: FreeVolumes, positions: Rows) -> Rows:
    """Return an array that maps each of the ascending `positions` to the next of them that has the same affinity.

    The last position of an affinity, and every position that is not listed, maps to _NO_VOLUME.
    """
    grouped_by_affinity = positions[np.argsort(free.affinity_of[positions], kind="stable")]
    current = grouped_by_affinity[:-1]
    following = grouped_by_affinity[1:]
    is_same_affinity = free.affinity_of[current] == free.affinity_of[following]

    next_position = np.full(len(free.affinity_of), _NO_VOLUME, np.intp)
    next_position[current[is_same_affinity]] = following[is_same_affinity]
    return next_position
