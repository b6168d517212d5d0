"""Refuses a manifest that would block the event loop. One Pod is admitted, and then evaluated, without a pause.

The size of a manifest does not bound that time, because some entries are compared with every Node, Pod or policy.

So the constraints of a Pod are weighed in *points*, a measure of the time that they take. `model.points` has the
weights. These limits are Berth's own, and no rule of the API server.
"""

from collections import Counter
from typing import Final

from berth_server.kinds.pod.model.points import CLAIM, CONTAINER, LABEL, PORT_OR_DISK, RESOURCE, selector_points
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import containers, entries
from berth_server.objects.admission import TooCostlyError
from berth_server.objects.template import at

MAX_COMPARED_BYTES: Final = 256 * 2**10
"""The limit on the size of a namespace's LimitRanges and quotas, times the containers and claims of one manifest."""
MAX_POINTS: Final = 256
"""The limit on the constraints of a manifest's Pod. A caller can send any number of manifests, so it is low."""
_DISKS: Final = frozenset(("awsElasticBlockStore", "gcePersistentDisk", "iscsi", "rbd"))
"""The volumes that can conflict with those of other Pods."""


def check_policies(spec: JSON, namespace: str, policies: Policies) -> None:
    """Raise TooCostlyError if it would take too long to apply the namespace's LimitRanges and quotas to a spec.

    Every rule is applied to every container and claim, and a caller can supply both the rules and the spec.
    """
    parts = len(list(containers(spec))) + _volume_claims(spec) + len(entries(spec.get("resourceClaims")))
    size = policies.size(LimitRange, namespace) + policies.size(ResourceQuota, namespace)
    if max(parts, 1) * size > MAX_COMPARED_BYTES:
        raise TooCostlyError(
            f"its containers and claims ({parts:,}) times the bytes of the LimitRanges and ResourceQuotas of its"
            f" namespace ({size:,}) exceed the limit of {MAX_COMPARED_BYTES:,}: use fewer of either"
        )


def check_constraints(pod: JSON) -> None:
    """Raise TooCostlyError if the constraints of a Pod, with those that admission has added, are above MAX_POINTS."""
    spec = pod["spec"]
    points = Counter[str]()
    for field in ("nodeSelector", "affinity", "topologySpreadConstraints"):
        points[field] = selector_points(field, spec.get(field))
    # Default spreading uses the selector of the controller.
    points["selector"] = selector_points("", at(pod, "metadata").get("ownerReferences"))
    points["volumes and volumeClaimTemplates"] = CLAIM * _volume_claims(spec)
    points["resourceClaims"] = CLAIM * len(entries(spec.get("resourceClaims")))
    disks = sum(not _DISKS.isdisjoint(volume) for volume in entries(spec.get("volumes")))
    points["volumes"] = PORT_OR_DISK * disks
    ports = [port for container in containers(spec) for port in entries(container.get("ports"))]
    points["ports"] = PORT_OR_DISK * sum(bool(port.get("hostPort")) for port in ports)
    points["labels"] = LABEL * len(at(pod, "metadata", "labels"))
    points["containers"] = CONTAINER * len(list(containers(spec)))
    points["resources"] = RESOURCE * len(_resource_names(spec))
    if points.total() > MAX_POINTS:
        ((field, most),) = points.most_common(1)
        raise TooCostlyError(
            f"the constraints of its Pod count {points.total():,} points, and the limit is {MAX_POINTS}:"
            f" use fewer entries in {field} ({most:,} points)"
        )


def _volume_claims(spec: JSON) -> int:
    """Count the volumes that need a claim. A StatefulSet's volumeClaimTemplates have become such volumes by now."""
    return sum("persistentVolumeClaim" in volume or "ephemeral" in volume for volume in entries(spec.get("volumes")))


def _resource_names(spec: JSON) -> set[str]:
    names = set(at(spec, "overhead"))
    for owner in (spec, *containers(spec)):
        resources = at(owner, "resources")
        names.update(at(resources, "requests"), at(resources, "limits"))
    return names
