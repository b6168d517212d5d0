"""Finds a Node for which a DaemonSet would create a Pod, and ties the Pod to that Node as the controller does.

Charts often bring a DaemonSet for Nodes that a cluster lacks, such as Windows Nodes. If the API server would refuse the
Pods of such a DaemonSet, the upgrade still succeeds.
"""

from typing import Final

from berth.application.values import JSON, get, mapping, put, sequence, text
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.taints import LASTING, first_untolerated, parse_taints, parse_tolerations
from berth_server.objects.faults import Faults

_REQUIRED_NODES: Final = ("spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")


def tied_to_node(pod: JSON, node_name: str) -> JSON:
    """Return the Pod with the Node's name in place of its required node affinity."""
    by_name = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node_name]}]}
    return dict(put(pod, _REQUIRED_NODES, {"nodeSelectorTerms": [by_name]}))


def untied(admitted_pod: JSON, pod: JSON) -> JSON:
    """Undo `tied_to_node(pod)` in an admitted Pod, which stands for all Nodes. What a webhook has required stays."""
    terms = sequence(admitted_pod, *_REQUIRED_NODES, "nodeSelectorTerms")
    added = [{"matchExpressions": term["matchExpressions"]} for term in terms if term.get("matchExpressions")]
    required = {"nodeSelectorTerms": added} if added else get(pod, *_REQUIRED_NODES)
    return dict(put(admitted_pod, _REQUIRED_NODES, required))


def daemon_selects_node(pod: JSON, node: JSON) -> bool:
    """Whether the DaemonSet controller would create the Pod for the Node. It looks only at labels and taints.

    This works on the Node's JSON, because the dry runs come before Berth has a snapshot of the cluster.
    """
    return _matches_node_selector(pod, node) and _matches_node_affinity(pod, node) and _tolerates_taints(pod, node)


def _matches_node_selector(pod: JSON, node: JSON) -> bool:
    labels = mapping(node, "metadata", "labels")
    selector = mapping(pod, "spec", "nodeSelector")
    return all(labels.get(key) == value for key, value in selector.items())


def _matches_node_affinity(pod: JSON, node: JSON) -> bool:
    required = get(pod, *_REQUIRED_NODES)
    ignored_faults = Faults()
    terms = compile_node_selector(required, "nodeAffinity", ignored_faults)
    if terms is None:  # the Pod requires no affinity
        return True
    name = text(node, "metadata", "name")
    labels = mapping(node, "metadata", "labels")
    return any(term.matches(name, labels) for term in terms)


def _tolerates_taints(pod: JSON, node: JSON) -> bool:
    """Whether the Pod tolerates the taints that last, which are those of dedicated and control-plane Nodes.

    Other taints go away by themselves, such as that of a Node that is not ready, or whose network agent starts.
    """
    ignored_faults = Faults()
    tolerations = parse_tolerations(get(pod, "spec", "tolerations"), ignored_faults)
    taints = parse_taints(get(node, "spec", "taints"), ignored_faults)
    lasting_taints = [taint for taint in taints if taint.role in LASTING]
    return first_untolerated(lasting_taints, tolerations) is None
