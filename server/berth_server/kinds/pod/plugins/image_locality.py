"""A Node that has a Pod's images already starts it sooner; images that few Nodes have count less, not to heat those."""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar, Final

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.candidate import facts_of
from berth_server.kinds.pod.spec import needs_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_MIB: Final = 2**20
_LEAST: Final = 23 * _MIB
_MOST: Final = 1000 * _MIB
"""For each image: what is less or more counts as this."""


class ImageLocality:
    """Score: the bytes of the Pod's images that are there, each times the share of Nodes that have it."""

    NAME: ClassVar[str] = "ImageLocality"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1
    FIXED: ClassVar[bool] = True
    SCALED: ClassVar[bool] = False

    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Sum up the images by row; None if no Node has any of them."""
        wanted = needs_of(item).images
        # Only these are looked up: an index of all images of 5,000 Nodes takes most of a second after every change.
        found = view.facet(("nodes with", wanted), lambda candidates: _images(candidates, wanted))
        if not found:
            return None
        # Pods of one template have the same images.
        return view.facet(("images", wanted), lambda _: self._scores(found, len(wanted), len(view.columns)))

    @staticmethod
    def _scores(found: Sequence[tuple[Rows, Int64s]], count: int, size: int) -> Int64s:
        sums = np.zeros(size, np.int64)
        for rows, scaled in found:
            sums[rows] += scaled
        most = _MOST * count
        # Many Nodes have none of them, and dividing integers is slow: they score 0.
        rows = np.flatnonzero(sums > _LEAST)
        scores = np.zeros(len(sums), np.int64)
        scores[rows] = MAX_NODE_SCORE * (np.minimum(sums[rows], most) - _LEAST) // (most - _LEAST)
        return scores

    def class_key(self, item: Item) -> Hashable:
        """The images."""
        return needs_of(item).images

    def score(self, prepared: Int64s, view: View, rows: Rows | slice) -> Int64s:
        """Return the score."""
        del view
        return prepared[rows]

    def normalize(self, keys: Int64s) -> Int64s:
        """Return the keys: they are scores already."""
        return keys

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """See Patched."""
        del low, high
        return keys

    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the score."""
        del view
        return int(prepared[row])


def _images(candidates: Sequence[Candidate], wanted: Sequence[str]) -> list[tuple[Rows, Int64s]]:
    """Return for each wanted image that is anywhere its rows, and its size there times their share of Nodes, cut."""
    every = [facts_of(candidate).images or {} for candidate in candidates]
    found = []
    for name in wanted:
        if rows := [row for row, images in enumerate(every) if name in images]:
            sizes = np.array([float(every[row][name]) for row in rows])
            found.append((np.array(rows, np.intp), (sizes * (len(rows) / len(candidates))).astype(np.int64)))
    return found
