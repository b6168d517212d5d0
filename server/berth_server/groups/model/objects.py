"""The group resources of scheduling.k8s.io as msgspec structs, and their translation to a Group.

The fields read here are the same in v1beta1 and v1alpha3. Two of them differ in v1alpha2 (Kubernetes 1.36). A spec that
the API server would reject still decodes: the error is stored in `Group.fault` and reported for the group, and the
group is not placed.
"""

from typing import Any, ClassVar, Final, NamedTuple

import msgspec
from typing_extensions import override

from berth_server.objects.conditions import check_conditions
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, ClaimEntry, Group
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import micros

API_GROUP: Final = "scheduling.k8s.io"
MAX_KEYS: Final = 1
"""The most topology constraints that a group may have."""


class GroupSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a PodGroup or CompositePodGroup. Unions stay untyped."""

    parent_composite_pod_group_name: str | None = None
    workload_ref: dict[str, Any] | None = None
    pod_group_template_ref: dict[str, Any] | None = None
    """The v1alpha2 equivalent of `workload_ref`."""
    scheduling_policy: dict[str, Any] | None = None
    scheduling_constraints: dict[str, Any] | None = None
    disruption_mode: Any = None
    priority: int | None = None
    preemption_policy: str | None = None
    resource_claims: list[dict[str, Any]] | None = None


class GroupStatus(msgspec.Struct, frozen=True):
    """The `status` of a group. `conditions` stays raw JSON, so that a write preserves other writers' conditions."""

    conditions: msgspec.Raw = msgspec.Raw()


class GroupResource(Resource, frozen=True, rename="camel"):
    """A PodGroup or a CompositePodGroup."""

    spec: GroupSpec | None = None
    status: GroupStatus | None = None

    @override
    def detach(self) -> None:
        """Copies the raw conditions, which would otherwise keep the whole list response in memory."""
        if self.status is not None and (raw := self.status.conditions):
            check_conditions(raw)  # raises if they are malformed
            msgspec.structs.force_setattr(self.status, "conditions", raw.copy())

    @override
    def raw_conditions(self) -> bytes:
        return b"" if self.status is None else bytes(self.status.conditions or b"")


class PodGroup(GroupResource, frozen=True, rename="camel"):
    """A group of Pods or Runs that are placed together."""

    kind: ClassVar[str] = POD_GROUP


class CompositePodGroup(GroupResource, frozen=True, rename="camel"):
    """Groups that are placed together."""

    kind: ClassVar[str] = COMPOSITE_POD_GROUP


def follows(*, pod_group: str, composite_pod_group: str) -> tuple[Followed, ...]:
    """Return the group resources to watch. Each argument is an API version, or "" to skip that resource."""
    followed = []  # `addon` marks a resource that a cluster need not serve
    if pod_group:
        api = Api(POD_GROUP, API_GROUP, pod_group, "podgroups")
        followed.append(Followed(api, PodGroup, Role.GROUP, addon=True))
    if composite_pod_group:
        api = Api(COMPOSITE_POD_GROUP, API_GROUP, composite_pod_group, "compositepodgroups")
        followed.append(Followed(api, CompositePodGroup, Role.GROUP, addon=True))
    return tuple(followed)


def group_of(resource: GroupResource) -> Group:
    """Translate a group resource to a Group."""
    metadata = resource.metadata
    spec = resource.spec or GroupSpec()
    minimum_field = "minCount" if isinstance(resource, PodGroup) else "minGroupCount"
    policy = _parse_policy(spec.scheduling_policy or {}, minimum_field)
    key, key_error = _parse_topology_key(spec.scheduling_constraints or {})
    parent = spec.parent_composite_pod_group_name or ""
    arrival = micros(metadata.creation_timestamp) or 0
    labels = metadata.labels or {}
    return Group(
        uid=metadata.uid,
        kind=resource.kind,
        namespace=metadata.namespace,
        name=metadata.name,
        version=metadata.version,
        minimum=policy.minimum,
        gang=policy.is_gang,
        key=key,
        parent=parent,
        workload=_workload_name(spec),
        priority=spec.priority or 0,
        has_priority=spec.priority is not None,
        all_together=_is_evicted_together(spec.disruption_mode),
        preemption_policy=spec.preemption_policy or "",
        arrival=arrival,
        fault=policy.error or key_error,
        conditions=resource.raw_conditions(),
        labels=labels,
        claims=_parse_claims(spec),
    )


def _workload_name(spec: GroupSpec) -> str:
    """Return the name of the Workload that the group belongs to, or "" if it names none."""
    reference = spec.workload_ref
    if not reference and spec.pod_group_template_ref:
        reference = spec.pod_group_template_ref.get("workload")
    name = reference.get("workloadName") if reference else None
    return name if isinstance(name, str) else ""


def _parse_claims(spec: GroupSpec) -> tuple[ClaimEntry, ...]:
    entries = [ClaimEntry.of(claim) for claim in spec.resource_claims or ()]
    return tuple(entry for entry in entries if entry)


def _is_evicted_together(disruption_mode: Any) -> bool:
    if isinstance(disruption_mode, dict):
        return disruption_mode.get("all") is not None
    return bool(disruption_mode == "PodGroup")  # the spelling of v1alpha2


class _ParsedPolicy(NamedTuple):
    """The content of `schedulingPolicy`. `error` says why it is invalid, if it is."""

    is_gang: bool
    minimum: int = 1
    error: str = ""


def _parse_policy(policy: dict[str, Any], minimum_field: str) -> _ParsedPolicy:
    gang = policy.get("gang")
    if gang is None and policy.get("basic") is None:
        return _ParsedPolicy(is_gang=False, error="spec.schedulingPolicy: must be basic or gang")
    if gang is None:
        return _ParsedPolicy(is_gang=False)

    minimum = gang.get(minimum_field) if isinstance(gang, dict) else None
    if not isinstance(minimum, int) or isinstance(minimum, bool) or minimum < 1:  # Python's bool is an int
        error = f"spec.schedulingPolicy.gang.{minimum_field}: must be an integer of at least 1"
        return _ParsedPolicy(is_gang=True, error=error)
    return _ParsedPolicy(is_gang=True, minimum=minimum)


def _parse_topology_key(constraints: dict[str, Any]) -> tuple[str, str]:
    """Return the topology key, and a validation error or ""."""
    topology = constraints.get("topology") or []
    if not isinstance(topology, list) or len(topology) > MAX_KEYS:
        return "", f"spec.schedulingConstraints.topology: must be a list of at most {MAX_KEYS} entry"
    if not topology:
        return "", ""  # the group has no topology constraint
    key = topology[0].get("key") if isinstance(topology[0], dict) else None
    if not isinstance(key, str) or not key:
        return "", "spec.schedulingConstraints.topology[0].key: must be a label key"
    return key, ""
