"""Reads the gangs that are declared outside the Workload API: by other projects' PodGroups, or by Pods alone.

For example, Pods with the label `berth.dev/pod-group-name: train` and the annotation `berth.dev/min-count: "4"` are a
gang of at least four. Pods may also name a PodGroup of Volcano or of scheduler-plugins (coscheduling), which then has
the minimum. Each such Pod and PodGroup gives one `Declaration`, and `groups.model.declared` makes a Group of them.

Nothing here raises for a bad value. What Berth cannot honour becomes a `refusal`, so that the gang waits and is not
split.
"""

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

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
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import ObjectMeta, Resource
from berth_server.objects.timestamps import micros

USE_THE_LABEL: Final = f"set the label {LABEL} and the annotation {MIN_COUNT} on the Pods"
TASK: Final = "volcano.sh/task-spec"
_WORKER_INDEX: Final = "leaderworkerset.sigs.k8s.io/worker-index"
_ALL_JOBS: Final = "jobset.sigs.k8s.io/global-replicas"
"""The number of Jobs in a JobSet. The next label has the number in the Pod's own replicated Job."""
_SIBLING_JOBS: Final = "jobset.sigs.k8s.io/replicatedjob-replicas"
_UNREAD: Final = {
    "yunikorn.apache.org/task-groups": "YuniKorn",
    "yunikorn.apache.org/task-group-name": "YuniKorn",
    "pod-group-name": "KAI",
    "kai.scheduler/batch-min-member": "KAI",
    "gang.scheduling.koordinator.sh/name": "Koordinator",
    "pod-group.scheduling.sigs.k8s.io/name": "coscheduling",
    "scheduling.volcano.sh/group-min-member": "Volcano",
}
"""The keys of a Pod that declare a gang which Berth does not read, each with its scheduler."""
_TERMS: Final = (MIN_COUNT, TOPOLOGY_KEY, DISRUPTION_MODE)
"""The annotations that describe a gang, as opposed to the `LINKS`, which name it."""
_KEYS: Final = frozenset((*LINKS, *_UNREAD, *_TERMS))
_COUNT: Final = re.compile(r"[1-9][0-9]{0,8}")
_LABEL_KEY: Final = re.compile(r"([a-z0-9][-a-z0-9.]{0,252}/)?[A-Za-z0-9][-A-Za-z0-9_.]{0,62}")
_NAME: Final = re.compile(r"[A-Za-z0-9][-A-Za-z0-9_.]{0,252}")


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


class ForeignGroupSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The `spec` of another project's PodGroup. Only Volcano's has more than the first field."""

    min_member: Any = None
    min_task_member: Any = None
    sub_group_policy: Any = None
    network_topology: Any = None
    device_topology: Any = None


class ForeignGroupStatus(msgspec.Struct, frozen=True):
    """The `status` of another project's PodGroup."""

    phase: Any = None
    conditions: Any = None


class ForeignGroup(Resource, frozen=True, rename="camel"):
    """A PodGroup of another project."""

    source: ClassVar[str]
    spec: ForeignGroupSpec | None = None
    status: ForeignGroupStatus | None = None


class CoschedulingGroup(ForeignGroup, frozen=True, rename="camel"):
    """A PodGroup of the scheduler-plugins project."""

    source: ClassVar[str] = COSCHEDULING
    kind: ClassVar[str] = f"PodGroup.{COSCHEDULING}"


class VolcanoGroup(ForeignGroup, frozen=True, rename="camel"):
    """A PodGroup of Volcano."""

    source: ClassVar[str] = VOLCANO
    kind: ClassVar[str] = f"PodGroup.{VOLCANO}"


_MEMBERS_WAIT: Final = "Pods that name such a PodGroup are not bound"
FOREIGN_GROUPS: Final = {
    COSCHEDULING: Followed(
        Api(CoschedulingGroup.kind, COSCHEDULING, "v1alpha1", "podgroups"),
        CoschedulingGroup,
        Role.RELATED,
        addon=True,
        limitation=_MEMBERS_WAIT,
    ),
    VOLCANO: Followed(
        Api(VolcanoGroup.kind, VOLCANO, "v1beta1", "podgroups", has_status=False),
        VolcanoGroup,
        Role.RELATED,
        addon=True,
        limitation=_MEMBERS_WAIT,
    ),
}
"""The resources to watch, by source."""
FOREIGN_KINDS: Final = frozenset(followed.kind for followed in FOREIGN_GROUPS.values())


def foreign_groups(*, schedules: bool) -> tuple[Followed, ...]:
    """Return the resources to watch. A server that `schedules` Pods also writes the phase of Volcano's PodGroups."""
    volcano = FOREIGN_GROUPS[VOLCANO]
    if schedules:
        limitation = "operators that wait for the phase Inqueue create no Pods"
        volcano = replace(volcano, writes=(("patch", ""), ("patch", "status")), write_limitation=limitation)
    return FOREIGN_GROUPS[COSCHEDULING], volcano


def declaration_of_pod(metadata: ObjectMeta) -> Declaration | None:
    """Return what a Pod's labels and annotations say about its gang, or None if they do not mention one."""
    labels = metadata.labels or {}
    annotations = metadata.annotations or {}
    if _KEYS.isdisjoint(labels) and _KEYS.isdisjoint(annotations):
        return None
    link = link_of(labels, annotations)  # the gang's name, and the project whose key names it
    if link is None:
        # A label without a prefix, such as `pod-group-name`, may be the user's own, so it declares nothing.
        return _unlinked({*annotations, *(key for key in labels if "/" in key)})
    if not _NAME.fullmatch(link.name):
        return Declaration(refusal="the name of its group is not valid: use letters, digits, '-', '_' and '.'")
    if link.source == OLD_COSCHEDULING:
        refusal = f"PodGroups of {OLD_COSCHEDULING} are not supported: use those of {COSCHEDULING}"
        return _annotated(Declaration(COSCHEDULING, link.name, refusal=refusal), annotations)
    task = annotations.get(TASK) or labels.get(TASK, "")
    hint = _order_hint(link.source, labels, annotations)
    declaration = _annotated(Declaration(link.source, link.name, task=task, hint=hint), annotations)
    for key in _TERMS:
        if key in labels and key not in annotations:
            return replace(declaration, refusal=f"{key} must be an annotation, not a label")
    if MIN_COUNT not in annotations:
        return declaration
    if annotations[MIN_COUNT] == ALL_PODS:
        return replace(declaration, wants_all=True)
    if not _COUNT.fullmatch(annotations[MIN_COUNT]):
        return replace(declaration, refusal=f"the annotation {MIN_COUNT} must be a whole number of at least 1, or all")
    return replace(declaration, minimum=int(annotations[MIN_COUNT]))


def declaration_of_group(resource: ForeignGroup) -> Declaration:
    """Return the gang that another project's PodGroup declares."""
    metadata = resource.metadata
    spec = resource.spec or ForeignGroupSpec()
    status = resource.status or ForeignGroupStatus()
    # Both projects omit a minMember of 0, which asks for no gang.
    minimum = max(spec.min_member, 1) if type(spec.min_member) is int else 1
    declaration = Declaration(
        resource.source,
        metadata.name,
        minimum=minimum,
        refusal=_malformed(spec) or _unsupported(spec),
        arrival=micros(metadata.creation_timestamp) or 0,
        phase=str(status.phase or ""),
        has_conditions=bool(status.conditions),
        tasks=_tasks(spec),
        sub_groups=_sub_groups(spec),
    )
    return _annotated(declaration, metadata.annotations or {})


def is_split_by_operator(declaration: Declaration | None, labels: Mapping[str, str], minimum: int) -> bool:
    """Whether a Pod is a worker of a LeaderWorkerSet whose PodGroup asks only for the leader.

    With `startupPolicy: LeaderReady`, the operator gives its PodGroup a minimum of 1, so the group can start in part.
    `minimum` is that of the Pod's group.
    """
    is_worker = labels.get(_WORKER_INDEX, "0") != "0"
    return is_worker and minimum == 1 and declaration is not None and declaration.source == VOLCANO


def _order_hint(source: str, labels: Mapping[str, str], annotations: Mapping[str, str]) -> str:
    """Return `Declaration.hint` for a Pod of a JobSet or a LeaderWorkerSet, or "" if nothing can hold back its gang."""
    if binds_leader_first(annotations):
        return LEADER_BOUND_FIRST
    # A Pod does not show the startup policy, only whether one could hold back the others.
    is_leader = labels.get(_WORKER_INDEX) == "0"
    if is_leader and source != VOLCANO:  # for Volcano, the operator lowers the minimum of its own PodGroup
        return f"check its LeaderWorkerSet: {LEADER_READY_FIRST}"
    has_other_replicated_jobs = labels.get(_ALL_JOBS) != labels.get(_SIBLING_JOBS)
    if has_other_replicated_jobs and annotations.get(MIN_COUNT) != ALL_PODS:
        return f"check its JobSet: {JOBS_IN_ORDER}"
    return ""


def _tasks(spec: ForeignGroupSpec) -> tuple[tuple[str, int], ...]:
    """Return the (task, minimum) pairs of minTaskMember, or () if they do not apply.

    Volcano ignores the minimums of tasks if they exceed minMember in sum, as they do in every elastic Job.
    """
    if _malformed(spec) or not spec.min_task_member:
        return ()
    if sum(spec.min_task_member.values()) > (spec.min_member or 0):
        return ()
    return tuple(sorted((task, count) for task, count in spec.min_task_member.items() if count))


def _sub_groups(spec: ForeignGroupSpec) -> tuple[tuple[str, int], ...]:
    """Return `Declaration.sub_groups` if the subgroups only divide minMember, as those of KubeRay do. Otherwise ()."""
    if not isinstance(spec.sub_group_policy, list):
        return ()
    pods = Counter[str]()
    for entry in spec.sub_group_policy:
        if not isinstance(entry, dict) or _is_hard(entry.get("networkTopology")):
            return ()
        size = entry.get("subGroupSize", 1)
        count = entry.get("minSubGroups", 0)
        if not (_is_count(size) and _is_count(count)):
            return ()
        pods[str(entry.get("name"))] += size * count
    if pods.total() != spec.min_member:
        return ()
    return tuple(sorted((name, required) for name, required in pods.items() if required))


def _is_hard(topology: Any) -> bool:
    """Whether a `networkTopology` of Volcano is required. The default mode is hard, and soft is only a preference."""
    return bool(topology) and not (isinstance(topology, dict) and topology.get("mode") == "soft")


def _unlinked(keys: set[str]) -> Declaration | None:
    """Return the refusal for a Pod that has keys of a gang, but no name of a group that Berth reads.

    `keys` are those of the Pod's labels and annotations. Return None if none of them is about a gang.
    """
    for key, scheduler in _UNREAD.items():
        if key in keys:
            return Declaration(refusal=f"{key} of {scheduler} is not supported: {USE_THE_LABEL}")
    for key in _TERMS:
        if key in keys:
            return Declaration(refusal=f"it has {key}, but names no group: set the label {LABEL}")
    return None


def _annotated(declaration: Declaration, annotations: Mapping[str, str]) -> Declaration:
    """Add the topology key and the disruption mode from the annotations, or a refusal if either is invalid."""
    key = annotations.get(TOPOLOGY_KEY, "")
    mode = annotations.get(DISRUPTION_MODE, "")
    # Running members may have a bad value too. In doubt they are evicted together.
    declaration = replace(declaration, disruption_mode=mode if mode in ("", "single") else "all")
    if key and not _LABEL_KEY.fullmatch(key):
        return replace(declaration, refusal=f"the annotation {TOPOLOGY_KEY} must be the key of one Node label")
    if mode not in ("", "single", "all"):
        return replace(declaration, refusal=f"the annotation {DISRUPTION_MODE} must be single or all")
    return replace(declaration, key=key)


def _is_count(value: Any) -> bool:
    return type(value) is int and value >= 0


def _malformed(spec: ForeignGroupSpec) -> str:
    """Return the refusal for a count that is not a whole number of at least 0, or ""."""
    if spec.min_member is not None and not _is_count(spec.min_member):
        return "spec.minMember must be a whole number of at least 0"
    tasks = spec.min_task_member or {}
    if not (isinstance(tasks, dict) and all(map(_is_count, tasks.values()))):
        return "spec.minTaskMember must give each task a whole number of at least 0"
    return ""


def _unsupported(spec: ForeignGroupSpec) -> str:
    """Return the refusal for a feature of Volcano that Berth lacks, or ""."""
    if spec.sub_group_policy and not _sub_groups(spec):
        return (
            "spec.subGroupPolicy is supported only if its subgroups add up to spec.minMember and have no hard "
            "networkTopology: remove it, and count all required Pods in spec.minMember"
        )
    if spec.device_topology:
        return "spec.deviceTopology is not supported: remove it, and use the constraints of a ResourceClaim"
    if _is_hard(spec.network_topology):
        return f"spec.networkTopology is not supported: remove it, and set the annotation {TOPOLOGY_KEY}"
    return ""
