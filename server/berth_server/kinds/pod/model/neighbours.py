"""Recognizes the other programs that manage capacity, such as Kueue, Cluster Autoscaler and Karpenter.

The signs are the labels and taints that they leave on Pods and Nodes, and the names of their own Pods. For example, a
Node with the label `karpenter.sh/nodepool` was added by Karpenter.
"""

from collections.abc import Mapping
from typing import Final

from berth_server.kinds.pod.model.node import facts_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BaseNode, BasePod
from berth_server.objects.workload import controller_name

AUTOSCALED: Final = "berth.dev/autoscaled"
"""A label of a Node, `true` or `false`. It overrides what Berth infers."""
VOLCANO_SCHEDULER: Final = "volcano-scheduler"
"""The `program` by which `runs_program` recognizes the Pods of Volcano's scheduler."""
_KARPENTER_POOL_LABEL: Final = "karpenter.sh/nodepool"
_NODE_GROUP_LABELS: Final = (
    _KARPENTER_POOL_LABEL,
    "eks.amazonaws.com/nodegroup",
    "alpha.eksctl.io/nodegroup-name",
    "cloud.google.com/gke-nodepool",
    "kubernetes.azure.com/agentpool",
    "agentpool",
    "kops.k8s.io/instancegroup",
    "doks.digitalocean.com/node-pool",
    "worker.gardener.cloud/pool",
)
"""The labels in which clouds and installers name a Node's group or pool. The first that is set counts."""
_KUEUE_LABELS: Final = frozenset(
    {
        "kueue.x-k8s.io/podset",  # added when Kueue admits the workload
        "kueue.x-k8s.io/cluster-queue-name",  # added then too
        "kueue.x-k8s.io/managed",  # such a Pod has a scheduling gate until it is admitted
    }
)


def is_admitted_by_kueue(labels: Mapping[str, str]) -> bool:
    """Whether Kueue manages a Pod with these labels. Kueue has then admitted the Pod before a scheduler tries it."""
    return not _KUEUE_LABELS.isdisjoint(labels)


def runs_autoscaler(item: Item) -> bool:
    """Whether a Pod runs Cluster Autoscaler or Karpenter."""
    return runs_program(item, "cluster-autoscaler") or runs_program(item, "karpenter")


def is_of_karpenter(candidate: Candidate) -> bool:
    """Whether Karpenter has added a Node. If Karpenter runs outside the cluster, nothing else shows that it exists."""
    return _KARPENTER_POOL_LABEL in (candidate.labels or {})


def is_autoscaled(candidate: Candidate, *, has_autoscaler: bool) -> bool:
    """Whether an autoscaler counts a candidate's free capacity when it decides if a Pod needs a new Node.

    An autoscaler also counts the Nodes that it does not manage. `has_autoscaler` says whether the cluster has one.
    """
    labels = candidate.labels or {}
    if candidate.kind != BaseNode.kind or labels.get(AUTOSCALED) == "false":
        return False
    return has_autoscaler or labels.get(AUTOSCALED) == "true"


def is_being_set_up(node: Candidate) -> bool:
    """Whether Karpenter is still starting a Node. Its startup taints can have any key, so the labels must tell."""
    labels = node.labels or {}
    if any(taint.key == "karpenter.sh/unregistered" for taint in facts_of(node).taints):
        return True
    return "karpenter.sh/registered" in labels and "karpenter.sh/initialized" not in labels


def node_group_of(node: Candidate) -> str:
    """Return the name of a Node's group or pool, or "" if no known label has it."""
    labels = node.labels or {}
    for key in _NODE_GROUP_LABELS:
        if labels.get(key):
            return labels[key]
    return ""


def runs_program(item: Item, program: str) -> bool:
    """Whether a Pod runs a program or is about to, judged by its labels and the name of its controller.

    A Helm chart puts the name of its release first, so `prod-karpenter` runs `karpenter`.
    """
    is_labelled = program in (item.labels.get("app"), item.labels.get("k8s-app"))
    # The test of the Pod's name is only a shortcut: it is cheaper than building the controller's name.
    is_named = program in item.name and controller_name(item).endswith(program)
    if not is_labelled and not is_named:
        return False
    return item.kind == BasePod.kind and item.stage is not Stage.TERMINAL
