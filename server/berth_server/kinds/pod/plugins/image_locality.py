"""Prefers Nodes that already have a Pod's images.

An image that few Nodes have counts less, so that Pods do not pile up on those Nodes.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_MIB: Final = 2**20
_LEAST: Final = 23 * _MIB
_MOST: Final = 1000 * _MIB
"""The total size is clamped to the range from `_LEAST` to `_MOST * number of images`."""


class ImageLocality(IncrementalScore):
    """Score: the total size of the Pod's images on the Node, each weighted by the fraction of Nodes with that image."""

    NAME: ClassVar[str] = "ImageLocality"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1
    FIXED: ClassVar[bool] = True
    SCALED: ClassVar[bool] = False

    @override
    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Compute the score of every row, or return None if no Node has any of the images."""
        wanted = needs_of(item).images
        # Look up only these images. Indexing all images of 5,000 Nodes takes most of a second after every change.
        sizes = view.facet(("nodes with", wanted), lambda candidates: _images(candidates, wanted))
        if not sizes:
            return None
        # Cache the scores, because Pods from one template have the same images.
        return view.facet(("images", wanted), lambda _: self._scores(sizes, len(wanted), len(view.columns)))

    @staticmethod
    def _scores(images: Sequence[tuple[Rows, Int64s]], count: int, size: int) -> Int64s:
        sums = np.zeros(size, np.int64)
        for rows, scaled in images:
            sums[rows] += scaled
        most = _MOST * count
        # Integer division is slow, so skip the many Nodes that score 0.
        rows = np.flatnonzero(sums > _LEAST)
        scores = np.zeros(len(sums), np.int64)
        scores[rows] = MAX_NODE_SCORE * (np.minimum(sums[rows], most) - _LEAST) // (most - _LEAST)
        return scores

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the images."""
        return needs_of(item).images

    @override
    def score(self, prepared: Int64s, view: View, rows: Rows | slice) -> Int64s:
        """Return the score."""
        return prepared[rows]

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Return `keys` unchanged, because `score` already returns values from 0 to 100."""
        return keys

    @override
    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        return keys

    @override
    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the score."""
        return int(prepared[row])


def _images(candidates: Sequence[Candidate], wanted: Sequence[str]) -> list[tuple[Rows, Int64s]]:
    """Return (rows, weighted sizes) for each wanted image that some Node has.

    The rows are the Nodes that have the image. Each size is multiplied by the fraction of all Nodes that have it.
    """
    every = [facts_of(candidate).images or {} for candidate in candidates]
    holders = []
    for name in wanted:
        if rows := [row for row, images in enumerate(every) if name in images]:
            sizes = np.array([float(every[row][name]) for row in rows])
            holders.append((np.array(rows, np.intp), (sizes * (len(rows) / len(candidates))).astype(np.int64)))
    return holders
