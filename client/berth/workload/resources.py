"""The kinds that `review` supports: where each is served, how it is validated, and what an update may change.

The `with_` and `without_` functions are what an API server does to an object before validation. For example, an update
of a PodGroup keeps the stored status, whatever status was sent. `review` calls these functions.
"""

from dataclasses import dataclass
from typing import assert_never

from msgspec.structs import replace

from berth.workload.gates import Gate
from berth.workload.gating import drop_hidden_status
from berth.workload.models import AnyObject, CompositePodGroup, Pod, PodGroup, PriorityClass, Workload
from berth.workload.releases import Release
from berth.workload.validation import objects
from berth.workload.validation.case import Case, Errors
from berth.workload.validation.neighbours import pod_metadata_and_group, priority_class
from berth.workload.versions import GROUP


@dataclass(frozen=True, slots=True, kw_only=True)
class Resource:
    """One kind of object.

    `api_version` is None if the version of the request determines it. The kind is served only if all of its `gates` are
    enabled.
    """

    model: type[AnyObject]
    api_version: str | None = None
    gates: tuple[Gate, ...] = ()
    has_status: bool = False
    allows_update_without_version: bool = False
    """Whether an update may omit the resourceVersion."""

    @property
    def kind(self) -> str:
        """The `kind` of its objects."""
        return self.model.__name__

    def api_version_in(self, version: str) -> str:
        """Return the `apiVersion` that an object has in a request for this version."""
        return self.api_version or f"{GROUP}/{version}"

    def versions(self, release: Release, gates: frozenset[Gate]) -> tuple[str, ...]:
        """Return the versions of scheduling.k8s.io that serve the kind, storage version first. Empty for v1 kinds."""
        if not gates.issuperset(self.gates):
            return ()
        return release.versions.get(self.kind, ())

    def served(self, version: str, release: Release, gates: frozenset[Gate]) -> bool:
        """Return whether an API server with these gates serves the kind in this version."""
        # A kind with a fixed `api_version`, such as Pod, is served whichever version the request names.
        return self.api_version is not None or version in self.versions(release, gates)


RESOURCES = {
    "Workload": Resource(model=Workload, gates=(Gate.GENERIC_WORKLOAD,)),
    "PodGroup": Resource(model=PodGroup, gates=(Gate.GENERIC_WORKLOAD,), has_status=True),
    "CompositePodGroup": Resource(
        model=CompositePodGroup, gates=(Gate.GENERIC_WORKLOAD, Gate.COMPOSITE), has_status=True
    ),
    "PriorityClass": Resource(model=PriorityClass, api_version=f"{GROUP}/v1", allows_update_without_version=True),
    "Pod": Resource(model=Pod, api_version="v1", allows_update_without_version=True),
}


def without_status(new: AnyObject) -> AnyObject:
    """Drop the status of a new object without validating it."""
    match new:
        case PodGroup():
            return replace(new, status=PodGroup().status)
        case CompositePodGroup():
            return replace(new, status=CompositePodGroup().status)
    return new


def without_system_fields(new: AnyObject) -> AnyObject:
    """Clear the server-set metadata of a new object (apiserver's WipeObjectMetaSystemFields).

    Workloads and groups keep the `generation` that was sent, because the API server does not manage it for these kinds.
    A PriorityClass loses its namespace.
    """
    meta = replace(
        new.metadata,
        uid="",
        creation_timestamp=None,
        deletion_timestamp=None,
        deletion_grace_period_seconds=None,
        self_link="",
        generation=1 if isinstance(new, Pod | PriorityClass) else new.metadata.generation,
        namespace="" if isinstance(new, PriorityClass) else new.metadata.namespace,
    )
    return replace(new, metadata=meta)


def with_stored_status(new: AnyObject, old: AnyObject) -> AnyObject:
    """Keep the stored status, which an update of the object cannot change."""
    if isinstance(new, PodGroup) and isinstance(old, PodGroup):
        return replace(new, status=old.status)
    if isinstance(new, CompositePodGroup) and isinstance(old, CompositePodGroup):
        return replace(new, status=old.status)
    return new


def with_stored_spec_and_metadata(new: AnyObject, old: AnyObject, gates: frozenset[Gate]) -> AnyObject:
    """Keep the stored spec and metadata, which an update of the status cannot change."""
    meta = replace(old.metadata, resource_version=new.metadata.resource_version)
    if isinstance(new, PodGroup) and isinstance(old, PodGroup):
        return drop_hidden_status(replace(new, spec=old.spec, metadata=meta), gates)
    if isinstance(new, CompositePodGroup) and isinstance(old, CompositePodGroup):
        return replace(new, spec=old.spec, metadata=meta)
    raise TypeError(type(new).__name__)  # only groups have a status


def with_stored_metadata(new: AnyObject, old: AnyObject) -> AnyObject:
    """Copy the metadata that an update inherits from the stored object (apiserver's BeforeUpdate)."""
    sent = new.metadata
    stored = old.metadata

    # An update can neither stop nor postpone a deletion that has begun.
    deletion_timestamp = stored.deletion_timestamp or sent.deletion_timestamp
    grace_period = sent.deletion_grace_period_seconds
    if grace_period is None:
        grace_period = stored.deletion_grace_period_seconds

    metadata = replace(
        sent,
        namespace=sent.namespace or stored.namespace,
        uid=sent.uid or stored.uid,
        resource_version=sent.resource_version or stored.resource_version,
        generation=stored.generation,
        creation_timestamp=stored.creation_timestamp,
        deletion_timestamp=deletion_timestamp,
        deletion_grace_period_seconds=grace_period,
        self_link="",
    )
    return replace(new, metadata=metadata)


def validation_errors(new: AnyObject, old: AnyObject | None, case: Case, *, status: bool) -> Errors:
    """Return all validation errors of a create (`old` is None), an update, or a status update."""
    match new:
        case Workload():
            return objects.workload(new, old if isinstance(old, Workload) else None, case)
        case PodGroup():
            old_group = old if isinstance(old, PodGroup) else None
            if status and old_group:
                return objects.pod_group_status(new, old_group)
            return objects.pod_group(new, old_group, case)
        case CompositePodGroup():
            old_composite = old if isinstance(old, CompositePodGroup) else None
            if status and old_composite:
                return objects.composite_pod_group_status(new, old_composite)
            return objects.composite_pod_group(new, old_composite, case)
        case PriorityClass():
            return priority_class(new, old if isinstance(old, PriorityClass) else None, case)
        case Pod():
            return pod_metadata_and_group(new, old if isinstance(old, Pod) else None)
    assert_never(new)
