"""Proposes to add copies of existing Nodes, such as "2 more Nodes in node group gpu".

Each new Node is modelled on an existing one. A cluster has many equal Nodes, so only a few different models are tried:

1. Leave out the Nodes whose copy would reject the Pod too, for example by a label, a lasting taint or its size.
2. Sort the others: first those in the group's domain, and then those that only capacity keeps the Pod from.
3. Propose copies of the first Node, drop all Nodes that are like it, and repeat.

A *node group* is a set of Nodes that a cloud or an autoscaler creates from one template.

A `EscalatingProposals` is a series of ever larger proposals. The `Shortage` says how many Pods lack a Node and, for a
gang, in which topology domain it comes nearest to fitting.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.advice import MAX_ADDED, EscalatingProposals, Proposal, Shortage
from berth_server.inspection.advice.rejections import (
    CAPACITY,
    CORDON,
    OF_CLAIMS,
    SELECTION,
    TAINT,
    VOLUME_REACH,
    NodeRejections,
)
from berth_server.kinds.pod.model.disks import ZONE
from berth_server.kinds.pod.model.neighbours import node_group_of
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.taints import LASTING, TaintRole
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.candidate import HOSTNAME, Candidate
from berth_server.objects.plural import counted
from berth_server.state.domains import Domains, domains_by
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_CODE_OF_NO_NODE: Final = -2
"""The values of a label are numbered from 0, and a Node without the label has -1. So this code matches no Node."""
_MAX_MODELS: Final = 4
_INHERITED_REASONS: Final = (
    *SELECTION,
    *VOLUME_REACH,
    *OF_CLAIMS,
    "InvalidNode",
    "MissingTopologyLabel",
    "MissingFeature",
    "ClaimInUse",
)
"""The reasons for which the copy of a Node would be rejected as the Node itself is."""
_PENALTY_OUTSIDE_DOMAIN: Final = 3
"""More than the other penalties together, so that the Nodes in the group's domain come first."""

_INSTANCE_TYPES: Final = ("node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type")


def propose_more_nodes(rejections: NodeRejections, shortage: Shortage) -> Iterator[EscalatingProposals]:
    """Yield a ladder for each model: proposals of one, two and more new Nodes. The first that helps is best."""
    view = rejections.view
    rows = _sort_best_model_first(rejections, _rows_worth_copying(rejections), shortage.domain)
    traits = _traits_of_nodes(rejections)
    label_keys = _label_keys_to_mention(rejections, shortage.domain)
    node_counts = range(1, min(shortage.missing, MAX_ADDED) + 1)

    for _ in range(_MAX_MODELS):
        if not len(rows):
            return
        model_row = int(rows[0])
        description = describe_copies(view, model_row, label_keys)
        yield EscalatingProposals(node_counts, partial(_build_proposal, view.columns.names[model_row], description))

        traits_of_model = traits[:, [model_row]]
        differs_from_model = (traits != traits_of_model).any(axis=0)
        rows = rows[differs_from_model[rows]]


def _rows_worth_copying(rejections: NodeRejections) -> Rows:
    copy_is_useless = (
        rejections.rejected_for(_INHERITED_REASONS)
        | rejections.other_platform
        | nodes_with_shared_defect(rejections)
        | rejections.tainted(*LASTING)
        | rejections.too_small()
    )
    return np.flatnonzero(~copy_is_useless)


def _sort_best_model_first(rejections: NodeRejections, rows: Rows, group_domain: tuple[str, str] | None) -> Rows:
    """Sort Nodes by how likely their copy is to help.

    `group_domain` is the label, as (key, value), of the domain in which the Pod's group comes nearest to fitting.
    """
    penalty = np.zeros(len(rejections.view.columns), np.int64)
    penalty[rejections.rejected_for_other_than(CAPACITY)] += 1
    penalty[rejections.rejected_for(["TopologySpread"])] += 1
    if group_domain is not None:
        key, value = group_domain
        domains = rejections.view.domains(key)
        code_of_group_domain = domains.values.get(value, _CODE_OF_NO_NODE)
        penalty[domains.codes != code_of_group_domain] += _PENALTY_OUTSIDE_DOMAIN
    return rows[np.argsort(penalty[rows], kind="stable")]


def _traits_of_nodes(rejections: NodeRejections) -> Int64s:
    """Return an array [traits, Nodes]. Two Nodes are alike as models if all their traits are equal.

    The traits are a Node's capacity, its domain for each topology key of the Pod, and whether it has a rejection other
    than capacity, a cordon or a taint.
    """
    view = rejections.view
    domain_codes = []
    for key in sorted(_topology_keys(rejections)):
        domains = view.domains(key)
        if not domains.are_rows:  # by a key such as the host name, no two Nodes would be alike
            domain_codes.append(domains.codes)
    has_other_obstacle = rejections.rejected_for_other_than([*CAPACITY, CORDON, TAINT])
    return np.vstack([view.columns.capacity, *domain_codes, has_other_obstacle])


def _topology_keys(rejections: NodeRejections) -> set[str]:
    """Return the topology keys of the Pod's spread constraints, required affinity and required anti-affinity."""
    needs = rejections.needs
    keys = {spread.topology_key for spread in needs.spreads}
    keys.update(term.topology_key for term in needs.affinities.required)
    keys.update(term.topology_key for term in needs.affinities.repelled)
    return keys


def _label_keys_to_mention(rejections: NodeRejections, group_domain: tuple[str, str] | None) -> set[str]:
    """Return the keys of the labels that matter to the Pod, for the description of the new Nodes."""
    keys = _topology_keys(rejections) | rejections.selected_keys
    if group_domain is not None:
        group_key, _value = group_domain
        keys.add(group_key)
    if rejections.needs.claims:
        keys.add(ZONE)
    return keys


def _build_proposal(model_name: str, description: str, node_counts: Sequence[int]) -> Proposal:
    """Propose as many copies of the model as the last of `node_counts` says."""
    count = node_counts[-1]
    message = f"{counted(count, 'more Node')} {description}"
    return Proposal(Remedy(RemedyKind.ADD, message, like=model_name, count=count))


def nodes_with_shared_defect(rejections: NodeRejections) -> Mask:
    """Return the Nodes with a defect that keeps the Pod away, and that every worker of their node group has.

    A new Node of that group would probably have the defect too. The Nodes without a node group count as one group.

    A defect is a taint which says that a Node does not work, such as `node.kubernetes.io/not-ready`.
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
