"""Prefers Nodes that already have a Pod's images.

An image that few Nodes have counts less, so that Pods do not pile up on those Nodes.
"""

from collections.abc import Hashable, Sequence
from functools import partial
from typing import ClassVar, Final, NamedTuple

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import MAX_NODE_SCORE, WordedScore
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s, Pool
from berth_server.state.view import Rows, View

_MIB: Final = 2**20
_SIZE_FOR_ZERO: Final = 23 * _MIB
"""As in kube-scheduler, a total size up to this scores 0."""
_SIZE_PER_IMAGE_FOR_MAX: Final = 1000 * _MIB
"""A total of this size for each of the Pod's images scores 100."""


class ImageLocality(IncrementalScore, WordedScore):
    """Score: the total size of the Pod's images on the Node, each weighted by the fraction of Nodes with that image."""

    NAME: ClassVar[str] = "ImageLocality"
    FIXED: ClassVar[bool] = True  # the scores do not depend on resource usage
    SCALED: ClassVar[bool] = False  # a Node's score is final: it is not scaled by the scores of other Nodes

    @override
    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Compute the score of every row, or return None if no Node has any of the images."""
        wanted = needs_of(item).images
        # Pods from one template have the same images, so `image_facet` caches the scores.
        return view.pool.image_facet("scores", wanted, lambda: _score_nodes(view.pool, wanted))

    def is_default_for(self, _item: Item) -> bool:
        """No Pod can ask for this score. Implements `DefaultPreference`."""
        return True

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the names of the Pod's images, because Pods with the same images get the same scores."""
        return needs_of(item).images

    @override
    def score(self, prepared: Int64s, view: View, rows: Rows | slice) -> Int64s:
        """Return the scores of `rows`, which `prepare` has computed. The framework calls them keys."""
        return prepared[rows]

    @override
    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the score of one row, for display."""
        return int(prepared[row])

    @override
    def measured(self, prepared: Int64s, view: View, row: int) -> str:
        return "has images of the Pod" if self.raw(prepared, view, row) else "has no large image of the Pod"


class _ImageCopies(NamedTuple):
    """The Nodes that have one image."""

    rows: Rows
    weighted_sizes: Int64s
    """The image's size on each of those Nodes, times the fraction of all Nodes that have it."""


def _score_nodes(pool: Pool, images: Sequence[str]) -> Int64s | None:
    """Return each row's score for the images, or None if no Node has any of them."""
    # Look up only these images, because an index of all images would be large. Each lookup is cached, because many
    # workloads share an image, such as that of a sidecar.
    copies_per_image = [
        pool.image_facet("holders", (image,), partial(_find_copies, pool.candidates(), image)) for image in images
    ]
    if not any(len(copies.rows) for copies in copies_per_image):
        return None

    total_sizes = np.zeros(len(pool.columns()), np.int64)
    for copies in copies_per_image:
        total_sizes[copies.rows] += copies.weighted_sizes
    return _scale_sizes(total_sizes, size_for_max=_SIZE_PER_IMAGE_FOR_MAX * len(images))


def _find_copies(nodes: Sequence[Candidate], image: str) -> _ImageCopies:
    # `node.images` is the same map of name to size as `node.status.images`, but is empty where that is None.
    rows = [row for row, node in enumerate(nodes) if image in (node.status.images or ())]
    sizes = np.array([nodes[row].images[image] for row in rows], np.float64)
    fraction_of_nodes = len(rows) / max(len(nodes), 1)
    return _ImageCopies(np.array(rows, np.intp), (sizes * fraction_of_nodes).astype(np.int64))


def _scale_sizes(total_sizes: Int64s, size_for_max: int) -> Int64s:
    """Map the sizes from _SIZE_FOR_ZERO to `size_for_max` linearly to the scores from 0 to 100."""
    # Integer division is slow, so skip the many Nodes that score 0.
    rows = np.flatnonzero(total_sizes > _SIZE_FOR_ZERO)
    capped_sizes = np.minimum(total_sizes[rows], size_for_max)
    scores = np.zeros(len(total_sizes), np.int64)
    scores[rows] = MAX_NODE_SCORE * (capped_sizes - _SIZE_FOR_ZERO) // (size_for_max - _SIZE_FOR_ZERO)
    return scores
