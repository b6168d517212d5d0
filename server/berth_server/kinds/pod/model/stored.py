"""What the state keeps of a controller, so that forecasts can predict its next Pods. See `controllers.census`.

Of the template it keeps only what affects placement. Commands, variables and annotations are large, and may be secret.
"""

from collections.abc import Container, Mapping
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.model import objects
from berth_server.kinds.pod.model.owners import owners_above
from berth_server.kinds.pod.model.pod_selectors import Replicating, ReplicatingSpec, ReplicatingStatus
from berth_server.objects.json_values import JSON, at
from berth_server.objects.workload import direct_owner

_ADMISSION_FIELDS: Final = ("priorityClassName", "os")
_KEPT_SPEC_FIELDS: Final = frozenset((*objects.PodSpec.__struct_encode_fields__, *_ADMISSION_FIELDS))
"""The fields that are kept of a template's spec: those that Berth decodes of a Pod, and those that admission reads."""
_KEPT_ENTRY_FIELDS: Final = {
    "containers": frozenset(objects.Container.__struct_encode_fields__),
    "initContainers": frozenset(objects.Container.__struct_encode_fields__),
    "volumes": frozenset(objects.Volume.__struct_encode_fields__),
}
"""The fields that are kept of each entry of these lists."""
_FIELD_OF_ANNOTATION: Final = {
    "deployment.kubernetes.io/desired-replicas": "desired",
    "deployment.kubernetes.io/max-replicas": "allowed",
    "deployment.kubernetes.io/revision": "serial",
    "deprecated.daemonset.template.generation": "serial",
}
"""The field of `StoredController` that holds the number in each of these annotations."""
_MAX_DIGITS: Final = 10
"""Anybody can write an annotation, so a number is cut to the length of an int32."""


class StoredController(msgspec.Struct, frozen=True, omit_defaults=True):
    """A ReplicaSet, ReplicationController, StatefulSet or DaemonSet. `Related.controller` has it as JSON."""

    owners: tuple[str, ...]
    """The `Item.owners` that the controller's Pods have."""
    spec: ReplicatingSpec
    status: ReplicatingStatus
    created: str = ""
    serial: int = 0
    """The number of the template among those that its workload has had. The latest has the highest."""
    desired: int | None = None
    """For a Deployment's ReplicaSet: the Deployment's `replicas` when it last scaled the ReplicaSet."""
    allowed: int | None = None
    """Likewise, `replicas` plus maxSurge."""

    @property
    def replicas(self) -> int:
        """The number of Pods that the controller wants."""
        return 1 if self.spec.replicas is None else max(self.spec.replicas, 0)

    def manifest(self, namespace: str) -> JSON:
        """Return the controller in the form of a manifest."""
        kind, _, name = direct_owner(self.owners).partition("/")
        return {
            "kind": kind,
            "metadata": {"name": name, "namespace": namespace},
            "spec": msgspec.to_builtins(self.spec),
        }


def stored_controller(controller: Replicating, spec: ReplicatingSpec) -> bytes:
    """Return the JSON of a `StoredController`. `spec` is `controller.spec`, which the caller knows not to be None."""
    metadata = controller.metadata
    template = _trim_template(spec.template)
    numbers = _numbers_in_annotations(metadata.annotations or {})
    status = controller.status or ReplicatingStatus()
    stored = StoredController(
        owners=owners_above(controller.kind, metadata),
        spec=msgspec.structs.replace(spec, template=template),
        status=msgspec.structs.replace(status, conditions=None),
        created=metadata.creation_timestamp or "",
        **numbers,
    )
    return msgspec.json.encode(stored)


def deleted_controller(controller: Replicating) -> bytes:
    """Like `stored_controller`, for a controller that is being deleted. It wants no Pods, and has no template."""
    owners = owners_above(controller.kind, controller.metadata)
    return msgspec.json.encode(StoredController(owners, ReplicatingSpec(replicas=0), ReplicatingStatus()))


def _trim_template(template: Any) -> JSON | None:
    """Return a Pod template with only its labels and the kept fields of its spec. None if it has no such field."""
    pod_spec = _keep_fields(at(template, "spec"), _KEPT_SPEC_FIELDS)
    if not pod_spec:
        return None
    for list_name, fields in _KEPT_ENTRY_FIELDS.items():
        entries = pod_spec.get(list_name)
        if isinstance(entries, list):
            pod_spec[list_name] = [_keep_fields(entry, fields) for entry in entries]
    return {"metadata": {"labels": at(template, "metadata", "labels")}, "spec": pod_spec}


def _numbers_in_annotations(annotations: Mapping[str, str]) -> dict[str, int]:
    """Return the numbers that Kubernetes' controllers keep in annotations, by field of `StoredController`."""
    texts = {}
    for annotation, field in _FIELD_OF_ANNOTATION.items():
        text = annotations.get(annotation)
        if text:
            texts[field] = text
    return {field: int(text[:_MAX_DIGITS]) for field, text in texts.items() if text.isdecimal()}


def _keep_fields(value: Any, fields: Container[str]) -> JSON:
    """Return the JSON object `value` with only these fields. Any other type of value gives {}."""
    return {key: field for key, field in at(value).items() if key in fields}
