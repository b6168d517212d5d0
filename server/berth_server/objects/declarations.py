"""Reads the gang that a Pod declares outside the Workload API, in its labels and annotations.

For example, Pods with the label `berth.dev/pod-group-name: train` and the annotation `berth.dev/min-count: "4"` are a
gang of at least four. Pods may also name a PodGroup of Volcano or of scheduler-plugins (coscheduling), which then has
the minimum. Each such Pod gives one `Declaration`, and so does each such PodGroup, in `foreign_podgroups`.
`groups.model.declared` makes a Group of them.

Nothing here raises for a bad value. What Berth cannot honour becomes a `refusal`, so that the gang waits and is not
split.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from berth.manifests.gangs import (
    ALL_PODS,
    COSCHEDULING,
    DISRUPTION_MODE,
    JOBS_IN_ORDER,
    LABEL,
    LEADER_BOUND_FIRST,
    LEADER_READY_FIRST,
    LINKS,
    MIN_COUNT,
    OLD_COSCHEDULING,
    TOPOLOGY_KEY,
    VOLCANO,
    binds_leader_first,
    link_of,
)
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import ObjectMeta

USE_THE_LABEL: Final = f"set the label {LABEL} and the annotation {MIN_COUNT} on the Pods"
TASK: Final = "volcano.sh/task-spec"
_WORKER_INDEX: Final = "leaderworkerset.sigs.k8s.io/worker-index"
_ALL_JOBS: Final = "jobset.sigs.k8s.io/global-replicas"
"""The label with the number of Jobs in a Pod's JobSet."""
_SIBLING_JOBS: Final = "jobset.sigs.k8s.io/replicatedjob-replicas"
"""The label with the number of Jobs in the Pod's own replicated Job, which is one entry of the JobSet."""
_UNSUPPORTED_KEYS: Final = {
    "yunikorn.apache.org/task-groups": "YuniKorn",
    "yunikorn.apache.org/task-group-name": "YuniKorn",
    "pod-group-name": "KAI",
    "kai.scheduler/batch-min-member": "KAI",
    "gang.scheduling.koordinator.sh/name": "Koordinator",
    "pod-group.scheduling.sigs.k8s.io/name": "coscheduling",
    "scheduling.volcano.sh/group-min-member": "Volcano",
}
"""The keys of a Pod that declare a gang which Berth does not read, each with its scheduler."""
_DESCRIBING_KEYS: Final = (MIN_COUNT, TOPOLOGY_KEY, DISRUPTION_MODE)
"""The annotations that describe a gang, as opposed to the `LINKS`: the labels and annotations that name it."""
_GANG_KEYS: Final = frozenset((*LINKS, *_UNSUPPORTED_KEYS, *_DESCRIBING_KEYS))
_VALID_COUNT: Final = re.compile(r"[1-9][0-9]{0,8}")
_VALID_LABEL_KEY: Final = re.compile(r"([a-z0-9][-a-z0-9.]{0,252}/)?[A-Za-z0-9][-A-Za-z0-9_.]{0,62}")
_VALID_NAME: Final = re.compile(r"[A-Za-z0-9][-A-Za-z0-9_.]{0,252}")


class Declaration(Frozen):
    """What one Pod or one PodGroup declares about a gang. An empty value means that the object does not state it."""

    source: str = ""
    """The API group of the gang's PodGroup, or Berth's label if the members' annotations describe the gang."""
    name: str = ""
    """Empty for a gang that Berth cannot identify. It then has a `refusal`."""
    minimum: int = 0
    key: str = ""
    """The topology key: a Node label of which all members must get the same value."""
    disruption_mode: str = ""
    """`all` if the members are evicted only together, `single`, or empty."""
    refusal: str = ""
    """What Berth cannot honour, and the fix."""
    accepts_split: bool = False
    """Whether the Pod may be placed in spite of a refusal."""
    arrival: int = 0
    """The creationTimestamp of a PodGroup, in wall microseconds."""
    phase: str = ""
    """`status.phase` of a PodGroup."""
    has_conditions: bool = False
    """Whether a scheduler has written conditions to the PodGroup. Berth never does."""
    wants_all: bool = False
    """Whether a Pod asks for all Pods of its Job, and not for a number."""
    task: str = ""
    """The task of a Pod in a PodGroup of Volcano."""
    tasks: tuple[tuple[str, int], ...] = ()
    """(task, minimum) pairs from Volcano's minTaskMember. A task is a role within the gang, such as `worker`."""
    hint: str = ""
    """For a Pod whose fellow members may be created only after it is placed: the cause of that, and the fix."""
    revision: int = 0
    """For the template of a ReplicaSet: the revision number that its Deployment gave the ReplicaSet."""
    sub_groups: tuple[tuple[str, int], ...] = ()
    """For each entry of Volcano's subGroupPolicy: its name, and how many Pods of the minimum it has."""


def declaration_of_pod(metadata: ObjectMeta) -> Declaration | None:
    """Return what a Pod's labels and annotations say about its gang, or None if they do not mention one."""
    labels = metadata.labels or {}
    annotations = metadata.annotations or {}
    if _GANG_KEYS.isdisjoint(labels) and _GANG_KEYS.isdisjoint(annotations):
        return None

    link = link_of(labels, annotations)  # the gang's name, and the project whose key names it
    if link is None:
        return _refusal_for_unnamed_gang(labels, annotations)
    if not _VALID_NAME.fullmatch(link.name):
        return Declaration(refusal="the name of its group is not valid: use letters, digits, '-', '_' and '.'")
    if link.source == OLD_COSCHEDULING:
        refusal = f"PodGroups of {OLD_COSCHEDULING} are not supported: use those of {COSCHEDULING}"
        return with_topology_and_disruption(Declaration(COSCHEDULING, link.name, refusal=refusal), annotations)

    task = annotations.get(TASK) or labels.get(TASK, "")
    hint = _startup_order_hint(link.source, labels, annotations)
    declaration = with_topology_and_disruption(Declaration(link.source, link.name, task=task, hint=hint), annotations)
    for key in _DESCRIBING_KEYS:
        if key in labels and key not in annotations:
            return replace(declaration, refusal=f"{key} must be an annotation, not a label")
    if MIN_COUNT not in annotations:
        return declaration

    min_count = annotations[MIN_COUNT]
    if min_count == ALL_PODS:
        return replace(declaration, wants_all=True)
    if not _VALID_COUNT.fullmatch(min_count):
        return replace(declaration, refusal=f"the annotation {MIN_COUNT} must be a whole number of at least 1, or all")
    return replace(declaration, minimum=int(min_count))


def is_split_by_operator(declaration: Declaration | None, labels: Mapping[str, str], minimum: int) -> bool:
    """Whether a Pod is a worker of a LeaderWorkerSet whose PodGroup asks only for the leader.

    With `startupPolicy: LeaderReady`, the operator gives its PodGroup a minimum of 1, so the group can start in part.
    `minimum` is that of the Pod's group.
    """
    is_worker = labels.get(_WORKER_INDEX, "0") != "0"
    return is_worker and minimum == 1 and declaration is not None and declaration.source == VOLCANO


def _startup_order_hint(source: str, labels: Mapping[str, str], annotations: Mapping[str, str]) -> str:
    """Return `Declaration.hint` for a Pod of a JobSet or a LeaderWorkerSet, or "" if nothing can hold back its gang."""
    if binds_leader_first(annotations):
        return LEADER_BOUND_FIRST
    # A Pod does not show the startup policy, only whether one could hold back the others.
    is_leader = labels.get(_WORKER_INDEX) == "0"
    if is_leader and source != VOLCANO:  # for Volcano, the operator lowers the minimum of its own PodGroup
        return f"check its LeaderWorkerSet: {LEADER_READY_FIRST}"
    has_other_replicated_jobs = labels.get(_ALL_JOBS) != labels.get(_SIBLING_JOBS)
    # `min-count: all` asks only for the Pods of the Pod's own Job, which no other Job can hold back.
    if has_other_replicated_jobs and annotations.get(MIN_COUNT) != ALL_PODS:
        return f"check its JobSet: {JOBS_IN_ORDER}"
    return ""


def _refusal_for_unnamed_gang(labels: Mapping[str, str], annotations: Mapping[str, str]) -> Declaration | None:
    """Return the refusal for a Pod that names no group which Berth reads, or None if the Pod wants no gang at all."""
    # A label without a prefix, such as `pod-group-name`, may be the user's own, so it declares nothing.
    prefixed_labels = (key for key in labels if "/" in key)
    keys = {*annotations, *prefixed_labels}
    for key, scheduler in _UNSUPPORTED_KEYS.items():
        if key in keys:
            return Declaration(refusal=f"{key} of {scheduler} is not supported: {USE_THE_LABEL}")
    for key in _DESCRIBING_KEYS:
        if key in keys:
            return Declaration(refusal=f"it has {key}, but names no group: set the label {LABEL}")
    return None


def with_topology_and_disruption(declaration: Declaration, annotations: Mapping[str, str]) -> Declaration:
    """Add the topology key and the disruption mode from the annotations, or a refusal if either is invalid."""
    key = annotations.get(TOPOLOGY_KEY, "")
    mode = annotations.get(DISRUPTION_MODE, "")
    # Running members may have a bad value too. In doubt they are evicted together.
    safe_mode = mode if mode in ("", "single") else "all"
    with_mode = replace(declaration, disruption_mode=safe_mode)

    if key and not _VALID_LABEL_KEY.fullmatch(key):
        return replace(with_mode, refusal=f"the annotation {TOPOLOGY_KEY} must be the key of one Node label")
    if mode not in ("", "single", "all"):
        return replace(with_mode, refusal=f"the annotation {DISRUPTION_MODE} must be single or all")
    return replace(with_mode, key=key)
