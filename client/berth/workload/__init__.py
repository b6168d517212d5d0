"""The Kubernetes Workload API (scheduling.k8s.io) for controller authors: models, versions and validation.

Build a group and write its manifest:

    from berth.workload import ObjectMeta, PodGroup, PodGroupSpec, gang, topology, write

    group = PodGroup(
        metadata=ObjectMeta(name="training", namespace="ml"),
        spec=PodGroupSpec(scheduling_policy=gang(8), scheduling_constraints=topology("topology.kubernetes.io/zone")),
    )
    manifest = write(group)  # a dict, ready for any Kubernetes client

Read any version into the same models, or predict an API server's answer:

    from berth.workload import normalise, review

    group = normalise(manifest)
    answer = review("create", manifest, version="v1beta1")
    for cause in answer.causes:
        print(cause.field, cause.reason, cause.message)

Models are frozen structs that can hold invalid values. `review` validates them, and `replace(group.spec, ...)` makes a
changed copy. Support for v1alpha2 (Kubernetes v1.36) is based on its documentation alone, because no API server since
v1.37 serves it.

The models and their JSON:

- `models`: the structs, which all versions share.
- `codec`: converts JSON to models and back.
- `type_checks`: finds values that have the wrong type for their field.
- `versions`, `v1alpha2`: read and write each version of the API.

What differs between clusters:

- `gates`: the feature gates.
- `releases`: what each Kubernetes release serves, defaults and validates.

Predicting an API server's answer:

- `review`: decodes the request, and runs the steps below in order.
- `defaulting`: fills in unset fields.
- `admission`: resolves the PriorityClass, and adds the finalizer.
- `gating`: drops the fields of disabled feature gates.
- `resources`: the supported kinds, and what an update keeps of the stored object.
- `validation`: finds the invalid fields.
- `errors`, `answer`: the field errors, and the result.

`builder` makes a Workload and its groups from a controller's own API.
"""

from msgspec.structs import replace

from berth.workload.admission import COMPOSITE_FINALIZER, FINALIZER, PriorityClasses
from berth.workload.answer import Answer
from berth.workload.errors import CauseType, FieldError
from berth.workload.gates import Gate
from berth.workload.models import (
    CompositeGangSchedulingPolicy,
    CompositePodGroup,
    CompositePodGroupSchedulingPolicy,
    CompositePodGroupSpec,
    CompositePodGroupStatus,
    CompositePodGroupTemplate,
    Condition,
    DisruptionMode,
    Empty,
    GangSchedulingPolicy,
    ObjectMeta,
    OwnerReference,
    PodGroup,
    PodGroupResourceClaim,
    PodGroupResourceClaimStatus,
    PodGroupSchedulingPolicy,
    PodGroupSpec,
    PodGroupStatus,
    PodGroupTemplate,
    PriorityClass,
    SchedulingConstraints,
    TopologyConstraint,
    TypedLocalObjectReference,
    Workload,
    WorkloadReference,
    WorkloadSpec,
    basic,
    claim,
    composite_basic,
    composite_gang,
    gang,
    single,
    topology,
    whole,
)
from berth.workload.releases import ALL, DOCUMENTED, NEWEST, RELEASES, SERVER, Release, Rules, rules_of
from berth.workload.review import review
from berth.workload.type_checks import DecodeError
from berth.workload.v1alpha2 import NotExpressibleError
from berth.workload.versions import UnknownFieldsError, normalise, read_part, stored_version, write, write_part

__all__ = [
    "ALL",
    "COMPOSITE_FINALIZER",
    "DOCUMENTED",
    "FINALIZER",
    "NEWEST",
    "RELEASES",
    "SERVER",
    "Answer",
    "CauseType",
    "CompositeGangSchedulingPolicy",
    "CompositePodGroup",
    "CompositePodGroupSchedulingPolicy",
    "CompositePodGroupSpec",
    "CompositePodGroupStatus",
    "CompositePodGroupTemplate",
    "Condition",
    "DecodeError",
    "DisruptionMode",
    "Empty",
    "FieldError",
    "GangSchedulingPolicy",
    "Gate",
    "NotExpressibleError",
    "ObjectMeta",
    "OwnerReference",
    "PodGroup",
    "PodGroupResourceClaim",
    "PodGroupResourceClaimStatus",
    "PodGroupSchedulingPolicy",
    "PodGroupSpec",
    "PodGroupStatus",
    "PodGroupTemplate",
    "PriorityClass",
    "PriorityClasses",
    "Release",
    "Rules",
    "SchedulingConstraints",
    "TopologyConstraint",
    "TypedLocalObjectReference",
    "UnknownFieldsError",
    "Workload",
    "WorkloadReference",
    "WorkloadSpec",
    "basic",
    "claim",
    "composite_basic",
    "composite_gang",
    "gang",
    "normalise",
    "read_part",
    "replace",
    "review",
    "rules_of",
    "single",
    "stored_version",
    "topology",
    "whole",
    "write",
    "write_part",
]
