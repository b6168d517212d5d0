"""Recognizes the other programs that manage capacity, from what they leave on Pods and Nodes."""

from collections.abc import Mapping
from typing import Final

from berth_server.kinds.pod.model.node import facts_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BaseNode, BasePod
from berth_server.objects.workload import controller_name

AUTOSCALED: Final = "berth.dev/autoscaled"
"""A label of a Node, `true` or `false`. It overrides what Berth infers."""
CLUSTER_AUTOSCALER: Final = "cluster-autoscaler"
VOLCANO_SCHEDULER: Final = "volcano-scheduler"
_OF_KARPENTER: Final = "karpenter.sh/nodepool"
_OF_NODE_GROUPS: Final = (
    _OF_KARPENTER,
    "eks.amazonaws.com/nodegroup",
    "alpha.eksctl.io/nodegroup-name",
    "cloud.google.com/gke-nodepool",
    "kubernetes.azure.com/agentpool",
    "agentpool",
    "kops.k8s.io/instancegroup",
    "doks.digitalocean.com/node-pool",
    "worker.gardener.cloud/pool",
)
_OF_KUEUE: Final = frozenset(f"kueue.x-k8s.io/{name}" for name in ("podset", "cluster-queue-name", "managed"))
"""Kueue adds the first two when it admits a workload. A Pod with the last has a scheduling gate until then."""


def is_admitted_by_kueue(labels: Mapping[str, str]) -> bool:
    """Whether a Pod with these labels has had its turn in Kueue by the time that a scheduler tries it."""
    return not _OF_KUEUE.isdisjoint(labels)


def is_autoscaled(candidate: Candidate, *, has_cluster_autoscaler: bool) -> bool:
    """Whether an autoscaler manages a candidate. Cluster Autoscaler marks no Node, so it is taken to manage all."""
    labels = candidate.labels or {}
    if candidate.kind != BaseNode.kind or labels.get(AUTOSCALED) == "false":
        return False
    return has_cluster_autoscaler or _OF_KARPENTER in labels or labels.get(AUTOSCALED) == "true"


def is_being_set_up(node: Candidate) -> bool:
    """Whether Karpenter still waits for the start of a Node. Its startup taints can have any key."""
    labels = node.labels or {}
    if any(taint.key == "karpenter.sh/unregistered" for taint in facts_of(node).taints):
        return True
    return "karpenter.sh/registered" in labels and "karpenter.sh/initialized" not in labels


def node_group_of(node: Candidate) -> str:
    """Return the name of a Node's group or pool, or "" if no known label has it."""
    labels = node.labels or {}
    return next((labels[key] for key in _OF_NODE_GROUPS if labels.get(key)), "")


def runs_program(item: Item, program: str) -> bool:
    """Whether a Pod runs a program or is about to. A chart puts the name of its release before the program's."""
    is_named = item.labels.get("app") == program or (program in item.name and controller_name(item).endswith(program))
    return is_named and item.kind == BasePod.kind and item.stage is not Stage.TERMINAL
