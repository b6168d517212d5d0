"""Prefers Nodes that already have a Pod's images.

An image that few Nodes have counts less, so that Pods do not pile up on those Nodes.
"""

from collections.abc import Hashable, Mapping, Sequence
from functools import partial
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s, Pool
from berth_server.state.view import Rows, View

_MIB: Final = 2**20
# As in kube-scheduler, a total size up to _LEAST scores 0, and one of _MOST for each of the Pod's images scores 100.
_LEAST: Final = 23 * _MIB
_MOST: Final = 1000 * _MIB


class ImageLocality(IncrementalScore):
    """Score: the total size of the Pod's images on the Node, each weighted by the fraction of Nodes with that image."""

    NAME: ClassVar[str] = "ImageLocality"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1
    FIXED: ClassVar[bool] = True  # the scores do not depend on resource usage
    SCALED: ClassVar[bool] = False  # a Node's score is final: it is not scaled by the scores of other Nodes

    @override
    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Compute the score of every row, or return None if no Node has any of the images."""
        wanted = needs_of(item).images
        # Pods from one template have the same images, so `image_facet` caches the scores.
        return view.pool.image_facet("scores", wanted, lambda: _scores(view.pool, wanted))

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the names of the Pod's images, because Pods with the same images get the same scores."""
        return needs_of(item).images

    @override
    def score(self, prepared: Int64s, view: View, rows: Rows | slice) -> Int64s:
        """Return the scores of `rows`, which `prepare` has computed. The framework calls them keys."""
        return prepared[rows]

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Return `keys` unchanged, because `score` already returns values from 0 to 100."""
        return keys

    @override
    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """Like `normalize`, for some of the keys. The bounds of all keys, `low` and `high`, are not needed."""
        return keys

    @override
    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the score of one row, for display."""
        return int(prepared[row])


def _scores(pool: Pool, wanted: Sequence[str]) -> Int64s | None:
    """Return each row's score for the images `wanted`, or None if no Node has any of them."""
    # Look up only these images, because an index of all images would be large. Each lookup is cached, because many
    # workloads share an image, such as that of a sidecar.
    holders_by_image = [
        pool.image_facet("holders", (name,), partial(_holders, pool.candidates(), name)) for name in wanted
    ]
    if not any(len(rows) for rows, _ in holders_by_image):
        return None
    sums = np.zeros(len(pool.columns()), np.int64)
    for rows, weighted_sizes in holders_by_image:
        sums[rows] += weighted_sizes
    most = _MOST * len(wanted)
    # Integer division is slow, so skip the many Nodes that score 0.
    rows = np.flatnonzero(sums > _LEAST)
    scores = np.zeros(len(sums), np.int64)
    scores[rows] = MAX_NODE_SCORE * (np.minimum(sums[rows], most) - _LEAST) // (most - _LEAST)
    return scores


def _holders(nodes: Sequence[Candidate], name: str) -> tuple[Rows, Int64s]:
    """Return the rows that have an image, and its size on each times the fraction of all Nodes that have it."""
    # `node.images` is the same map of name to size as `node.status.images`, but is empty where that is None.
    rows = [row for row, node in enumerate(nodes) if name in (node.status.images or ())]
    sizes = np.array([nodes[row].images[name] for row in rows], np.float64)
    fraction_of_nodes = len(rows) / max(len(nodes), 1)
    return np.array(rows, np.intp), (sizes * fraction_of_nodes).astype(np.int64)
