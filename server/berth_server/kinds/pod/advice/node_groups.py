"""Helps to propose more Nodes: says which Nodes are no use as a model, and describes the copies of a Node.

A node group is a set of Nodes that a cloud or an autoscaler creates from one template. Some taints say that a Node does
not work, such as `node.kubernetes.io/not-ready`. A whole node group can have such a defect.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.neighbours import node_group_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.objects.candidate import Candidate
from berth_server.state.domains import Domains, domains_by
from berth_server.state.view import View

_INSTANCE_TYPES: Final = ("node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type")


def nodes_with_shared_defect(rejections: NodeRejections) -> Mask:
    """Return the Nodes with a defect that keeps the Pod away, and that every worker of their node group has.

    A new Node of that group would probably have the defect too. The Nodes without a node group count as one group.
    """
    group_of_node = _number_node_groups(rejections.view)
    shared = rejections.no_nodes
    workers = ~rejections.tainted(TaintRole.CONTROL_PLANE)
    for affected in rejections.nodes_by_defect():
        # One broken Node among sound ones is no pattern, even if it is alone in its group.
        if np.count_nonzero(affected) > 1 or affected.all():
            groups_with_sound_worker = group_of_node[workers & ~affected]
            has_sound_peer = np.isin(group_of_node, groups_with_sound_worker)
            shared = shared | (affected & ~has_sound_peer)
    return shared


def describe_copies(view: View, row: int, keys: Iterable[str]) -> str:
    """Describe copies of a Node, to follow `2 more Nodes`. For example: `in node group gpu (p4d.24xlarge)`.

    `keys` are the label keys that matter to the Pod.
    """
    node = view.pool.candidates()[row]
    traits = []
    instance_type = _instance_type_of(node)
    if instance_type:
        traits.append(instance_type)

    group = node_group_of(node)
    if group:
        where = f"in node group {group}"
        traits += _distinguishing_labels(view, row, keys, group)
    else:
        where = f"like {node.name}"
    return f"{where} ({', '.join(traits)})" if traits else where


def _instance_type_of(node: Candidate) -> str | None:
    labels = node.labels or {}
    for key in _INSTANCE_TYPES:
        if labels.get(key):
            return labels[key]
    return None


def _distinguishing_labels(view: View, row: int, keys: Iterable[str], group: str) -> Iterator[str]:
    """Yield `key=value` for those of the Node's labels among `keys` in which the cluster's Nodes differ."""
    labels = view.pool.candidates()[row].labels or {}
    for key in sorted(labels.keys() & keys):
        if key == HOSTNAME or key in _INSTANCE_TYPES:
            continue
        value_codes = view.domains(key).codes
        differs_between_nodes = (value_codes != value_codes[row]).any()
        repeats_group_name = labels[key] == group
        if differs_between_nodes and not repeats_group_name:
            yield f"{key}={labels[key]}"


def _number_node_groups(view: View) -> NDArray[np.integer]:
    """Return a number for each Node, which is equal for the Nodes of one node group. The view caches the result."""

    def number_groups(nodes: Sequence[Candidate]) -> Domains:
        return domains_by([node_group_of(node) for node in nodes])

    return view.facet("node groups", number_groups).codes
