"""Builds what other programs write about Pods: Events, and Kueue's Workloads."""

from itertools import count
from typing import Any, Final, NamedTuple

from testkit.builders import Json, ago

_numbers: Final = count()


class Said(NamedTuple):
    """The words of an Event."""

    source: str
    reason: str
    message: str
    type: str = "Warning"


NO_SECRET: Final = Said("kubelet", "FailedMount", 'MountVolume.SetUp failed for volume "tls" : secret "cert" not found')
ATTACHED_ELSEWHERE: Final = Said(
    "attachdetach-controller", "FailedAttachVolume", 'Multi-Attach error for volume "pv-1" Volume is already used'
)
NO_ADDRESS: Final = Said("kubelet", "FailedCreatePodSandBox", "add cmd: failed to assign an IP address to container")
NO_DISK: Final = Said("disk_host-1_4f2a", "ProvisioningFailed", "failed to provision volume: SSD quota exceeded")
UNKNOWN: Final = Said("mesh-agent", "IdentityMissing", "no identity has been issued")
NOMINATED: Final = Said("karpenter", "Nominated", "Pod should schedule on: nodeclaim/big-1", "Normal")
NO_INSTANCE: Final = Said("karpenter", "FailedScheduling", "Failed to schedule pod, no instance type is large enough")
SCALE_UP: Final = Said("cluster-autoscaler", "TriggeredScaleUp", "pod triggered scale-up: [{big 1->2}]", "Normal")
AT_MAXIMUM: Final = Said(
    "cluster-autoscaler", "NotTriggerScaleUp", "pod didn't trigger scale-up: 1 max node group size reached", "Normal"
)


def reference(thing: Json) -> Json:
    """Refer to an object, as an Event or an owned object does."""
    return {"kind": thing["kind"], **{key: thing["metadata"][key] for key in ("namespace", "name", "uid")}}


def event_json(about: Json, said: Said, age: float = 0, **more: Any) -> Json:
    """Build a core/v1 Event that last happened `age` seconds before the time of tests."""
    involved = reference(about)
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": f"{involved['name']}.{next(_numbers):08x}", "namespace": involved["namespace"]},
        "involvedObject": involved,
        "lastTimestamp": ago(age),
        **said._asdict(),
        "source": {"component": said.source},
        **more,
    }


def workload_json(owner: Json, *conditions: tuple[str, bool, str], **status: Any) -> Json:
    """Build Kueue's Workload for an object. A condition is its type, its status and its message."""
    entries = [{"type": name, "status": str(holds), "reason": name, "message": why} for name, holds, why in conditions]
    owned = reference(owner)
    return {
        "apiVersion": "kueue.x-k8s.io/v1beta2",
        "kind": "Workload",
        "metadata": {"name": f"of-{owned['name']}", "namespace": owned["namespace"], "ownerReferences": [owned]},
        "spec": {"queueName": "research"},
        "status": {"conditions": entries, **status},
    }


def waiting(reason: str = "ContainerCreating", message: str = "") -> Json:
    """Build the status of a Pod whose container has not started."""
    state = {"waiting": {"reason": reason, "message": message}}
    return {"containerStatuses": [{"name": "main", "image": "main:1", "imageID": "", "state": state}]}
