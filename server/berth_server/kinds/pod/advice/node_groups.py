"""Helps to propose more Nodes: says which Nodes are no use as a model, and describes the copies of a Node.

A node group is a set of Nodes that a cloud or an autoscaler creates from one template. A *defect* is a taint that says
that a Node does not work, such as `node.kubernetes.io/not-ready`.
"""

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
    """Return the Nodes with a defect that keeps the Pod away, and that every worker of their node group has.

    A new Node of that group would probably have the defect too. The Nodes without a node group count as one group.
    """
    groups = _groups(rejections.view)
    shared = rejections.nothing  # an empty mask
    workers = ~rejections.tainted(TaintRole.CONTROL_PLANE)
    for affected in rejections.by_defect():  # for each defect, the Nodes that have it
        # One broken Node among sound ones is no pattern, even if it is alone in its group.
        if np.count_nonzero(affected) > 1 or affected.all():
            groups_with_sound_worker = groups[workers & ~affected]
            shared = shared | (affected & ~np.isin(groups, groups_with_sound_worker))
    return shared


def like(view: View, row: int, keys: Iterable[str]) -> str:
    """Describe copies of a Node, to follow `2 more Nodes`. For example: `in node group gpu (p4d.24xlarge)`.

    `keys` are the label keys that matter to the Pod. For a Node in a node group, the text also has those of these
    labels in which the cluster's Nodes differ.
    """
    node = view.pool.candidates()[row]
    labels = node.labels or {}
    group = node_group_of(node)
    traits = [labels[key] for key in _INSTANCE_TYPES if labels.get(key)][:1]  # the instance type, if known
    if group:
        for key in sorted((labels.keys() & keys) - {HOSTNAME, *_INSTANCE_TYPES}):
            values = view.domains(key).codes
            differs_between_nodes = (values != values[row]).any()
            repeats_group_name = labels[key] == group
            if differs_between_nodes and not repeats_group_name:
                traits.append(f"{key}={labels[key]}")
    where = f"in node group {group}" if group else f"like {node.name}"
    return f"{where} ({', '.join(traits)})" if traits else where


def _groups(view: View) -> NDArray[np.integer]:
    """Return a number for each Node, which is equal for the Nodes of one node group."""
    return view.facet("node groups", lambda nodes: domains_by(list(map(node_group_of, nodes)))).codes
