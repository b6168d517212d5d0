"""Refuses a manifest that would block the event loop. One Pod is admitted, and then evaluated, without a pause.

The size of a manifest does not bound that time, because some entries are compared with every Node, Pod or policy.

So the constraints of a Pod are weighed by the time that they take. `model.points` has the weights. These limits are
Berth's own, and no rule of the API server.
"""

from collections import Counter
from typing import Final

from berth_server.kinds.pod.model.points import CLAIM, CONTAINER, LABEL, PORT_OR_DISK, RESOURCE, selector_points
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import containers, objects_in_list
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
    parts = _count_containers(spec) + _count_volume_claims(spec) + _count_resource_claims(spec)
    size = policies.size(LimitRange, namespace) + policies.size(ResourceQuota, namespace)
    if max(parts, 1) * size > MAX_COMPARED_BYTES:
        raise TooCostlyError(
            f"its containers and claims ({parts:,}) times the bytes of the LimitRanges and ResourceQuotas of its"
            f" namespace ({size:,}) exceed the limit of {MAX_COMPARED_BYTES:,}: use fewer of either"
        )


def check_constraints(pod: JSON) -> None:
    """Raise TooCostlyError if the constraints of a Pod, with those that admission has added, are above MAX_POINTS."""
    points = _points_by_field(pod)
    if points.total() > MAX_POINTS:
        field, field_points = points.most_common(1)[0]
        raise TooCostlyError(
            f"the constraints of its Pod count {points.total():,} points, and the limit is {MAX_POINTS}:"
            f" use fewer entries in {field} ({field_points:,} points)"
        )


def _points_by_field(pod: JSON) -> Counter[str]:
    """Return the points of each part of the Pod, under the name that an error gives to the part.

    CLAIM, PORT_OR_DISK, LABEL, CONTAINER and RESOURCE are the points of one such entry.
    """
    spec = pod["spec"]
    points = Counter[str]()
    for field in ("nodeSelector", "affinity", "topologySpreadConstraints"):
        points[field] = selector_points(field, spec.get(field))
    # Default spreading uses the selector of the controller. For a Pod that Berth has built from a workload's manifest,
    # that selector is in an extra field of the owner reference.
    points["selector"] = selector_points("", at(pod, "metadata").get("ownerReferences"))

    points["volumes and volumeClaimTemplates"] = CLAIM * _count_volume_claims(spec)
    points["resourceClaims"] = CLAIM * _count_resource_claims(spec)
    points["volumes"] = PORT_OR_DISK * _count_disks(spec)
    points["ports"] = PORT_OR_DISK * _count_host_ports(spec)
    points["labels"] = LABEL * len(at(pod, "metadata", "labels"))
    points["containers"] = CONTAINER * _count_containers(spec)
    points["resources"] = RESOURCE * len(_resource_names(spec))
    return points


def _count_containers(spec: JSON) -> int:
    return len(list(containers(spec)))


def _count_volume_claims(spec: JSON) -> int:
    """Count the volumes that need a claim. A StatefulSet's volumeClaimTemplates have become such volumes by now."""
    volumes = objects_in_list(spec.get("volumes"))
    return sum(1 for volume in volumes if "persistentVolumeClaim" in volume or "ephemeral" in volume)


def _count_resource_claims(spec: JSON) -> int:
    return len(objects_in_list(spec.get("resourceClaims")))


def _count_disks(spec: JSON) -> int:
    volumes = objects_in_list(spec.get("volumes"))
    return sum(1 for volume in volumes if not _DISKS.isdisjoint(volume))


def _count_host_ports(spec: JSON) -> int:
    count = 0
    for container in containers(spec):
        for port in objects_in_list(container.get("ports")):
            if port.get("hostPort"):
                count += 1
    return count


def _resource_names(spec: JSON) -> set[str]:
    names = set(at(spec, "overhead"))
    for pod_or_container in (spec, *containers(spec)):
        resources = at(pod_or_container, "resources")
        names.update(at(resources, "requests"), at(resources, "limits"))
    return names
