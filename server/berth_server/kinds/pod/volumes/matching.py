"""Chooses an existing volume for a claim on every Node at once, by the rules of kube-scheduler.

A row is the index of a Node, and a position is the index of a volume in `FreeVolumes`.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.facts import ClaimFacts, VolumeFacts
from berth_server.kinds.pod.volumes.index import FreeVolumes, StorageIndex, serves
from berth_server.kinds.pod.volumes.sites import cached, pairs
from berth_server.state.view import Rows, View

NO_VOLUME: Final = np.iinfo(np.intp).max


def pre_bound(index: StorageIndex, use: ClaimUse, uid: str, claim: ClaimFacts) -> tuple[str, VolumeFacts] | None:
    """Return a usable volume whose `claimRef` names the claim, with its name. Such a volume excludes all others."""
    for name, volume in sorted(index.named_by.get(use, {}).items()):
        is_usable = volume.storage_class == claim.storage_class and serves(volume.offer, claim.request)
        if is_usable and volume.claim_uid in ("", uid) and not volume.is_deleting:
            return name, volume
    return None


def smallest(view: View, free: FreeVolumes, claim: ClaimFacts, assumed: Iterable[str], earlier: Sequence[Rows]) -> Rows:
    """Return for each row the position of the smallest free volume that satisfies the claim, or NO_VOLUME.

    `assumed` are the names of the volumes that other claims hold. `earlier` are the results for the Pod's earlier
    claims of this class, whose volumes are taken on the same row only.
    """
    suitable = free.suitable(claim)
    suitable[[position for position in map(free.position.get, assumed) if position is not None]] = False
    left = np.flatnonzero(suitable)
    sites, rows = cached(view, ("volumes", claim.storage_class), free, lambda: pairs(view, free.sites))
    best = np.full(len(view.columns), NO_VOLUME, np.intp)
    # Each site offers its smallest volume. The earlier claims may have taken that, so it also offers the next ones.
    for _ in range(len(earlier) + 1):
        first = np.full(len(free.sites), NO_VOLUME, np.intp)
        np.minimum.at(first, free.site_of[left], left)
        offers = first[sites]
        for taken in earlier:
            offers[offers == taken[rows]] = NO_VOLUME
        np.minimum.at(best, rows, offers)
        left = left[first[free.site_of[left]] != left]
    return best
