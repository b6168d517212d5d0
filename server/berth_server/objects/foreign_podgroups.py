"""Reads the PodGroups of Volcano and of scheduler-plugins (coscheduling), and translates each to a `Declaration`.

For example, a PodGroup with `minMember: 4` makes the Pods that name it a gang of at least four. Nothing here raises for
a bad value, so the fields are typed `Any`. What Berth cannot honour becomes the declaration's `refusal`, a message with
the fix. The gang then waits, and is not split.
"""

from collections import Counter
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

from berth.manifests.gangs import COSCHEDULING, TOPOLOGY_KEY, VOLCANO
from berth_server.objects.declarations import Declaration, with_topology_and_disruption
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import micros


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
        # The CRD may have no status subresource. The phase is then written by a patch of the object itself.
        volcano = replace(volcano, writes=(("patch", ""), ("patch", "status")), write_limitation=limitation)
    return FOREIGN_GROUPS[COSCHEDULING], volcano


def declaration_of_group(resource: ForeignGroup) -> Declaration:
    """Return the gang that another project's PodGroup declares."""
    metadata = resource.metadata
    spec = resource.spec or ForeignGroupSpec()
    status = resource.status or ForeignGroupStatus()
    # Both projects omit a minMember of 0, which asks for no gang.
    minimum = max(spec.min_member, 1) if type(spec.min_member) is int else 1
    refusal = _refusal_for_counts(spec) or _refusal_for_features(spec)
    declaration = Declaration(
        resource.source,
        metadata.name,
        minimum=minimum,
        refusal=refusal,
        arrival=micros(metadata.creation_timestamp) or 0,
        phase=str(status.phase or ""),
        has_conditions=bool(status.conditions),
        tasks=_task_minimums(spec),
        sub_groups=_sub_group_minimums(spec),
    )
    return with_topology_and_disruption(declaration, metadata.annotations or {})


def _refusal_for_counts(spec: ForeignGroupSpec) -> str:
    """Return the refusal for a count that is not a whole number of at least 0, or ""."""
    if spec.min_member is not None and not _is_count(spec.min_member):
        return "spec.minMember must be a whole number of at least 0"
    tasks = spec.min_task_member or {}
    if not isinstance(tasks, dict) or not all(_is_count(minimum) for minimum in tasks.values()):
        return "spec.minTaskMember must give each task a whole number of at least 0"
    return ""


def _refusal_for_features(spec: ForeignGroupSpec) -> str:
    """Return the refusal for a feature of Volcano that Berth lacks, or ""."""
    if spec.sub_group_policy and not _sub_group_minimums(spec):
        return (
            "spec.subGroupPolicy is supported only if its subgroups add up to spec.minMember and have no hard "
            "networkTopology: remove it, and count all required Pods in spec.minMember"
        )
    if spec.device_topology:
        return "spec.deviceTopology is not supported: remove it, and use the constraints of a ResourceClaim"
    if _is_hard_topology(spec.network_topology):
        return f"spec.networkTopology is not supported: remove it, and set the annotation {TOPOLOGY_KEY}"
    return ""


def _task_minimums(spec: ForeignGroupSpec) -> tuple[tuple[str, int], ...]:
    """Return the sorted (task, minimum) pairs of minTaskMember, or () if they do not apply."""
    minimums = spec.min_task_member
    if _refusal_for_counts(spec) or not minimums:
        return ()
    # Volcano ignores the minimums of tasks if they exceed minMember in sum, as they do in every elastic Job.
    if sum(minimums.values()) > (spec.min_member or 0):
        return ()
    nonzero_minimums = [(task, minimum) for task, minimum in minimums.items() if minimum]
    return tuple(sorted(nonzero_minimums))


def _sub_group_minimums(spec: ForeignGroupSpec) -> tuple[tuple[str, int], ...]:
    """Return the sorted (name, required Pods) pairs of subGroupPolicy, or () if Berth cannot honour that policy.

    Berth honours subgroups that only divide minMember, as those of KubeRay do.
    """
    if not isinstance(spec.sub_group_policy, list):
        return ()
    required_pods = Counter[str]()
    for entry in spec.sub_group_policy:
        if not isinstance(entry, dict) or _is_hard_topology(entry.get("networkTopology")):
            return ()
        pods_per_sub_group = entry.get("subGroupSize", 1)
        sub_group_count = entry.get("minSubGroups", 0)
        if not _is_count(pods_per_sub_group) or not _is_count(sub_group_count):
            return ()
        required_pods[str(entry.get("name"))] += pods_per_sub_group * sub_group_count

    if required_pods.total() != spec.min_member:
        return ()
    nonzero_minimums = [(name, minimum) for name, minimum in required_pods.items() if minimum]
    return tuple(sorted(nonzero_minimums))


def _is_hard_topology(topology: Any) -> bool:
    """Whether a `networkTopology` of Volcano is required. The default mode is hard, and soft is only a preference."""
    if not topology:
        return False
    only_steers = isinstance(topology, dict) and topology.get("mode") == "soft"
    return not only_steers


def _is_count(value: Any) -> bool:
    return type(value) is int and value >= 0  # `isinstance` would accept True and False too
