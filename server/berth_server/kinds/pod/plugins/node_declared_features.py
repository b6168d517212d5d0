"""Rejects Nodes whose kubelet does not declare a feature that the Pod needs."""

from collections.abc import Hashable, Sequence
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import Codes, LabelFilter
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.base import KubeSchedulerMessages
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.view import Rows, View


class _Prepared(Frozen):
    """The features that the Pod needs, and the filter code of each row."""

    features: frozenset[str]
    codes: Codes


class NodeDeclaredFeatures(KubeSchedulerMessages, LabelFilter):
    """Filter: `status.declaredFeatures` of the Node must list every feature that the Pod needs."""

    NAME: ClassVar[str] = "NodeDeclaredFeatures"
    REASONS: ClassVar[tuple[str, ...]] = ("MissingFeature",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) didn't match Pod's required features",)

    @override
    def prepare(self, item: Item, view: View) -> _Prepared | None:
        """Compare the Pod's features with those of every Node."""
        features = needs_of(item).features
        if not features:
            return None
        codes = view.facet(("features", features), lambda nodes: _filter_codes(features, nodes))
        return _Prepared(features, codes)

    @override
    def class_key(self, item: Item) -> Hashable:
        return needs_of(item).features

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows].copy()

    @override
    def detail(self, prepared: _Prepared, view: View, row: int, code: int) -> str:
        """Name the missing features."""
        missing = prepared.features - facts_of(view.pool.candidates()[row]).features
        names = ", ".join(sorted(missing))
        return f"{self.MESSAGES[code - 1]} {{{names}}}"  # the codes count from 1


def _filter_codes(features: frozenset[str], nodes: Sequence[Candidate]) -> Codes:
    lacks_a_feature = [not features <= facts_of(node).features for node in nodes]
    return np.array(lacks_a_feature, np.uint8)  # True becomes code 1, MissingFeature
