"""Translates the other objects that affect Pod placement, such as Namespaces, Services and volumes.

The cluster state stores the translated values by name, and plugins look them up with `View.related`.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.devices.stored import device_related_of
from berth_server.kinds.pod.model.controllers import (
    Job,
    missing_daemons,
    missing_of_job,
    missing_replicas,
    progress_of_job,
    template_gang,
    wanted_replicas,
)
from berth_server.kinds.pod.model.node import NODES
from berth_server.kinds.pod.model.objects import Namespace
from berth_server.kinds.pod.model.owners import parent_of
from berth_server.kinds.pod.model.pod_selectors import DaemonSet, ReplicaSet, Replicating, Selecting
from berth_server.kinds.pod.model.revisions import revision_of
from berth_server.kinds.pod.model.stored import deleted_controller, stored_controller
from berth_server.kinds.pod.volumes.facts import storage_value
from berth_server.objects.candidate import PoolKey
from berth_server.objects.declarations import ForeignGroup, declaration_of_group
from berth_server.objects.related import Related
from berth_server.objects.resources import Resource
from berth_server.state.view import View

NAMESPACE: Final = Namespace.kind
TERMINATING: Final = "/terminating"
"""Marks the labels of a Namespace that is being deleted. It is no valid key, so no selector can name it."""
_NO_POOL: Final = PoolKey(NODES.kind, "", "jobs")
"""A pool that no Pod is in, so that a change to a Job or a DaemonSet wakes no Pod.

`DeclaredGroups` wakes the gang of a Job.
"""


def related_of(resource: Resource) -> Related | None:
    """Translate a related resource, or return None if the resource is of another type or has no effect.

    The stored value depends on the type:
    - Namespace: its labels.
    - Service or controller: its Selector.
    - Job: its JobProgress. One that has ended is stored only if it names a group.
    - Objects of resource.k8s.io: a DeviceObject.
    - Another project's PodGroup: its Declaration.
    - Storage objects: see `storage_value`.
    """
    metadata = resource.metadata
    identity = resource.kind, metadata.namespace, metadata.name, metadata.uid, metadata.version
    value: object
    match resource:
        case Job():
            job = progress_of_job(resource)
            matters = job.ended is None or job.target  # the target is the group that the Job names
            return Related(_NO_POOL, *identity, job, missing_of_job(resource, job.owed)) if matters else None
        case DaemonSet():
            related = Related(_NO_POOL, *identity, None, missing_daemons(resource), parent=parent_of(resource.metadata))
            return _with_template(related, resource)
        case Namespace():
            value = (metadata.labels or {}) | ({TERMINATING: ""} if metadata.deletion_timestamp else {})
        case Selecting():
            value = resource.selector()
        case ForeignGroup():
            value = declaration_of_group(resource)
        case _:
            value = storage_value(resource)
    if value is None:
        return device_related_of(resource)
    if not isinstance(resource, Replicating):
        return Related(NODES, *identity, value)
    gang = template_gang(resource)
    parent = parent_of(resource.metadata)
    replicas = wanted_replicas(resource)
    related = Related(NODES, *identity, value, missing_replicas(resource), gang=gang, parent=parent, replicas=replicas)
    return _with_template(related, resource)


def _with_template(related: Related, resource: Resource) -> Related:
    """Add a controller's Pod template and its digest, from which forecasts predict the controller's next Pods."""
    if not isinstance(resource, Replicating) or resource.spec is None:
        return related
    # Most ReplicaSets are history and have no Pods, so their template is not worth its time and memory.
    if isinstance(resource, ReplicaSet) and resource.spec.replicas == 0:
        return related
    if resource.metadata.deletion_timestamp:
        return replace(related, controller=deleted_controller(resource))
    digest = revision_of(resource.spec.template, is_stored=True)
    return replace(related, revision=digest, controller=stored_controller(resource, resource.spec))


def namespace_labels(view: View, namespace: str) -> Mapping[str, str]:
    """Return the labels of a namespace, or an empty mapping if the namespace is unknown."""
    labels: Mapping[str, str] | None = view.related(NAMESPACE, "", namespace)
    return labels or {}
