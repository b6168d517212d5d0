"""What the state keeps of a controller, so that forecasts can predict its next Pods. See `controllers.census`.

Of the template it keeps only what affects placement. Commands, variables and annotations are large, and may be secret.
"""

from collections.abc import Container
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.model import objects
from berth_server.kinds.pod.model.owners import owners_above
from berth_server.kinds.pod.model.pod_selectors import Replicating, ReplicatingSpec, ReplicatingStatus
from berth_server.objects.template import JSON, at
from berth_server.objects.workload import direct_owner

_OF_POD: Final = frozenset((*objects.PodSpec.__struct_encode_fields__, "priorityClassName", "runtimeClassName", "os"))
"""The fields that are kept of a template's spec: those that Berth decodes of a Pod, and three that admission reads."""
_OF_ENTRIES: Final = {
    "containers": frozenset(objects.Container.__struct_encode_fields__),
    "initContainers": frozenset(objects.Container.__struct_encode_fields__),
    "volumes": frozenset(objects.Volume.__struct_encode_fields__),
}
"""The fields that are kept of each entry of these lists."""
_COUNTERS: Final = {
    "deployment.kubernetes.io/desired-replicas": "desired",
    "deployment.kubernetes.io/max-replicas": "allowed",
    "deployment.kubernetes.io/revision": "serial",
    "deprecated.daemonset.template.generation": "serial",
}
"""The field of `StoredController` that holds the number in each of these annotations."""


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
    """Return the JSON of a `StoredController`."""
    metadata = controller.metadata
    pod = _only(at(spec.template, "spec"), _OF_POD)
    for key, fields in _OF_ENTRIES.items():
        if isinstance(pod.get(key), list):
            pod[key] = [_only(entry, fields) for entry in pod[key]]
    template = {"metadata": {"labels": at(spec.template, "metadata", "labels")}, "spec": pod}
    texts = {field: text for key, field in _COUNTERS.items() if (text := (metadata.annotations or {}).get(key))}
    # Anybody can write an annotation, so a number is cut to the ten digits of an int32.
    counters = {field: int(text[:10]) for field, text in texts.items() if text.isdecimal()}
    stored = StoredController(
        owners=owners_above(controller.kind, metadata),
        spec=msgspec.structs.replace(spec, template=template if pod else None),
        status=msgspec.structs.replace(controller.status or ReplicatingStatus(), conditions=None),
        created=metadata.creation_timestamp or "",
        **counters,
    )
    return msgspec.json.encode(stored)


def deleted_controller(controller: Replicating) -> bytes:
    """Like `stored_controller`, for a controller that is being deleted. It wants no Pods, and has no template."""
    owners = owners_above(controller.kind, controller.metadata)
    return msgspec.json.encode(StoredController(owners, ReplicatingSpec(replicas=0), ReplicatingStatus()))


def _only(value: Any, fields: Container[str]) -> JSON:
    """Return the JSON object `value` with only these fields. Any other type of value gives {}."""
    return {key: field for key, field in at(value).items() if key in fields}
