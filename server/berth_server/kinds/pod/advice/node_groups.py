"""What a new Node would have in common with an existing one, and how users call such a Node."""

from collections.abc import Iterable
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.neighbours import node_group_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.state.domains import domains_by
from berth_server.state.view import View

_INSTANCE_TYPES: Final = ("node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type")


def with_shared_defect(rejections: NodeRejections) -> Mask:
    """Return the Nodes whose whole group has a defect that keeps the Pod away. A new Node would have it too."""
    groups = _groups(rejections.view)
    shared = rejections.nothing
    workers = ~rejections.tainted(TaintRole.CONTROL_PLANE)
    for affected in rejections.by_defect():
        # One broken Node among sound ones is no pattern, even if it is alone in its group.
        if np.count_nonzero(affected) > 1 or affected.all():
            shared = shared | (affected & ~np.isin(groups, groups[workers & ~affected]))
    return shared


def like(view: View, row: int, keys: Iterable[str]) -> str:
    """Describe copies of a Node, to follow `2 more Nodes`. `keys` are the labels that matter to the Pod."""
    node = view.pool.candidates()[row]
    labels = node.labels or {}
    group = node_group_of(node)
    traits = [labels[key] for key in _INSTANCE_TYPES if labels.get(key)][:1]
    if group:
        for key in sorted((labels.keys() & keys) - {HOSTNAME, *_INSTANCE_TYPES}):
            values = view.domains(key).codes
            if (values != values[row]).any() and labels[key] != group:
                traits.append(f"{key}={labels[key]}")
    where = f"in node group {group}" if group else f"like {node.name}"
    return f"{where} ({', '.join(traits)})" if traits else where


def _groups(view: View) -> NDArray[np.integer]:
    return view.facet("node groups", lambda nodes: domains_by(list(map(node_group_of, nodes)))).codes
