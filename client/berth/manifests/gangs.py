"""The labels and annotations by which a Pod joins a gang without the Workload API. The server reads the same ones."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

COSCHEDULING: Final = "scheduling.x-k8s.io"
OLD_COSCHEDULING: Final = "scheduling.sigs.k8s.io"
VOLCANO: Final = "scheduling.volcano.sh"
API_GROUPS: Final = (COSCHEDULING, OLD_COSCHEDULING, VOLCANO)
"""The API groups of other projects' PodGroups."""
LABEL: Final = "berth.dev/pod-group-name"
"""Berth's own label. It names a gang that has no PodGroup, and that the members' annotations below describe."""
LABEL_IS_IGNORED: Final = f"Gang (only Berth reads {LABEL}: set spec.schedulerName)"
"""The caveat of a Pod that has the label, but goes to another scheduler."""
MIN_COUNT: Final = "berth.dev/min-count"
ALL_PODS: Final = "all"
"""A value of MIN_COUNT: as many Pods as their Job runs at once."""
TOPOLOGY_KEY: Final = "berth.dev/topology-key"
DISRUPTION_MODE: Final = "berth.dev/disruption-mode"

LINKS: Final = {
    "scheduling.x-k8s.io/pod-group": COSCHEDULING,
    "scheduling.k8s.io/group-name": VOLCANO,
    "scheduling.volcano.sh/group-name": VOLCANO,
    "pod-group.scheduling.sigs.k8s.io": OLD_COSCHEDULING,
    LABEL: LABEL,
}
"""The keys of the labels and annotations that name a Pod's group, in order of precedence.

Each value is the API group of the PodGroup that the key refers to, or LABEL for Berth's own label, which needs none.
"""
_EXCLUSIVE_TOPOLOGY: Final = (
    "alpha.jobset.sigs.k8s.io/exclusive-topology",
    "leaderworkerset.sigs.k8s.io/exclusive-topology",
)
_BY_NODE_SELECTOR: Final = "alpha.jobset.sigs.k8s.io/node-selector"
"""With this annotation, JobSet uses labels of Nodes for its exclusive placement, and creates all Pods at once."""
# The messages for the settings of JobSet and LeaderWorkerSet that keep a gang from starting whole.
LEADER_BOUND_FIRST: Final = (
    "with exclusive-topology, the other Pods are created only after the leader is bound, so the gang never forms: "
    f"remove that annotation, and set {TOPOLOGY_KEY} on the Pods"
)
LEADER_READY_FIRST: Final = (
    "with startupPolicy: LeaderReady, workers are created only after the leader is ready, so the gang never forms: "
    "use LeaderCreated"
)
LEADER_READY_SPLITS: Final = (
    "with startupPolicy: LeaderReady, the operator's PodGroup has a minimum of 1, so the group can start in part: "
    "use LeaderCreated"
)
JOBS_IN_ORDER: Final = (
    "with startupPolicyOrder: InOrder or dependsOn, a Job is created only after earlier ones run, so a gang of both "
    "never forms: use AnyOrder without dependsOn, or give each replicated Job a gang of its own"
)


class GangLink(NamedTuple):
    """A Pod's reference to its gang."""

    source: str
    """The API group of the PodGroup, or LABEL if the members' annotations describe the gang."""
    name: str


def link_of(labels: Mapping[str, Any], annotations: Mapping[str, Any]) -> GangLink | None:
    """Return the gang that a Pod names, if any. A key counts as a label or as an annotation: both mean a gang."""
    # A Pod that describes its own gang needs no PodGroup, whatever else its operator adds.
    keys = (LABEL, *LINKS) if MIN_COUNT in annotations else LINKS
    for key in keys:
        name = labels.get(key) or annotations.get(key)
        if name and isinstance(name, str):
            return GangLink(LINKS[key], name)
    return None


def binds_leader_first(annotations: Mapping[str, Any]) -> bool:
    """Whether the annotations of a JobSet, a LeaderWorkerSet or their Pod make followers wait for the leader."""
    return any(key in annotations for key in _EXCLUSIVE_TOPOLOGY) and _BY_NODE_SELECTOR not in annotations
