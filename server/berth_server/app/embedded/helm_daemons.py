"""Tells whether a DaemonSet would create any Pod, for `berth simulate --helm`.

Charts often bring a DaemonSet for Nodes that a cluster lacks, such as Windows Nodes. If the API server would refuse the
Pods of such a DaemonSet, the upgrade still succeeds.
"""

from berth.application.values import JSON, get, mapping, text
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.taints import LASTING, first_untolerated, parse_taints, parse_tolerations
from berth_server.objects.faults import Faults


def selects(pod: JSON, node: JSON) -> bool:
    """Whether the DaemonSet controller would create the Pod for the Node. It looks only at labels and taints.

    It works on the Node's JSON, because the dry runs come before Berth has a snapshot of the cluster.
    """
    labels = mapping(node, "metadata", "labels")
    if any(labels.get(key) != value for key, value in mapping(pod, "spec", "nodeSelector").items()):
        return False
    required = get(pod, "spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
    # The parsers record invalid fields in a `Faults`, which is not read here. `terms` is None without an affinity.
    terms = compile_node_selector(required, "nodeAffinity", Faults())
    if terms is not None and not any(term.matches(text(node, "metadata", "name"), labels) for term in terms):
        return False
    tolerations = parse_tolerations(get(pod, "spec", "tolerations"), Faults())
    taints = parse_taints(get(node, "spec", "taints"), Faults())
    # Only the taints of dedicated and control-plane Nodes last. Others go away by themselves, such as that of a Node
    # that is not ready, or whose network agent starts.
    lasting = [taint for taint in taints if taint.role in LASTING]
    return first_untolerated(lasting, tolerations) is None
