"""The objects of a cluster at one revision, and a change to them."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from testkit.oracle.pods.world import Json, World, labels, name

Key = tuple[str, str]
"""A namespace and a name."""
GANG_LABEL: Final = "berth.dev/pod-group-name"
GUARD_TAINT: Final = "status-taint.cluster-autoscaler.kubernetes.io/berth-preempting"
"""Keeps kube-scheduler's Pods from the Nodes of a preemption. Berth's own Pods ignore it."""


class Device(NamedTuple):
    driver: str
    pool: str
    name: str


@dataclass(frozen=True)
class Change:
    """One write. `before` is empty for a creation, and `after` for a deletion."""

    kind: str
    before: Json
    after: Json

    @property
    def is_bind(self) -> bool:
        return self.kind == "Pod" and bool(self.before and node_name(self.after)) and not node_name(self.before)


class State:
    """The current objects. Callers must not modify them.

    Nodes are stored without GUARD_TAINT, so that the filters never see a Node change. `guarded_nodes` has the names of
    those that have it.
    """

    def __init__(self) -> None:
        self._objects: defaultdict[str, dict[Key, Json]] = defaultdict(dict)
        # A bind that is in flight can outlast its PodGroup, so these are kept.
        self._groups: dict[Key, Json] = {}
        self._declared: dict[Key, Json] = {}
        self.guarded_nodes: set[str] = set()

    def apply(self, change: Change) -> None:
        if not change.after:
            del self._objects[change.kind][key_of(change.before)]
            return
        self._objects[change.kind][key_of(change.after)] = change.after
        if change.kind == "Node":
            self._set_guard_aside(change.after)
        elif change.kind == "PodGroup":
            self._groups[key_of(change.after)] = change.after
        elif change.kind == "Pod" and GANG_LABEL in labels(change.after):
            self._groups[group_key(change.after)] = self._declared[group_key(change.after)] = declared_by(change.after)

    def _set_guard_aside(self, node: Json) -> None:
        taints = node["spec"].get("taints", [])
        lasting = [taint for taint in taints if taint["key"] != GUARD_TAINT]
        if lasting == taints:
            self.guarded_nodes.discard(name(node))
            return
        self.guarded_nodes.add(name(node))
        self._objects["Node"][key_of(node)] = node | {"spec": node["spec"] | {"taints": lasting}}

    def get(self, kind: str, namespace: str, object_name: str) -> Json:
        """Return an object, or an empty one if it does not exist."""
        return self._objects[kind].get((namespace, object_name), {})

    def all(self, kind: str) -> list[Json]:
        return list(self._objects[kind].values())

    def node_of(self, pod: Json) -> Json:
        return self.get("Node", "", node_name(pod))

    def group_of(self, pod: Json) -> Json:
        """Return the last version of the Pod's PodGroup, or an empty object."""
        return self._groups.get(group_key(pod), {})

    def declared_gang(self, namespace: str, gang: str) -> Json:
        """Return the equivalent PodGroup of a gang that Pods have declared by a label, or an empty object."""
        return self._declared.get((namespace, gang), {})

    def gangs(self) -> list[Json]:
        """Return the PodGroups, and an equivalent one for each gang that Pods have declared by a label."""
        return [*self.all("PodGroup"), *self._declared.values()]

    def members(self, group: Json) -> list[Json]:
        """Return the members of a PodGroup that have not ended and are not terminating."""
        return [pod for pod in self.all("Pod") if group_key(pod) == key_of(group) and is_live(pod)]

    def domains(self, group: Json) -> dict[str, list[Json]]:
        """Return the Nodes of each domain in which a PodGroup could run."""
        domains = defaultdict(list)
        for node in self.all("Node"):
            domains[domain_of(node, group)].append(node)
        return domains

    def volume_claims(self, pod: Json) -> list[Json]:
        """Return the Pod's PersistentVolumeClaims, with an empty object for each one that is missing."""
        return [self.get("PersistentVolumeClaim", namespace_of(pod), claim) for claim in _volume_claim_names(pod)]

    def device_claims(self, pod: Json) -> list[Json]:
        """Return the Pod's ResourceClaims, with an empty object for each one that is missing."""
        made = {entry["name"]: entry["resourceClaimName"] for entry in pod["status"].get("resourceClaimStatuses", ())}
        entries = pod["spec"].get("resourceClaims", ())
        names = [entry.get("resourceClaimName") or made.get(entry["name"], "") for entry in entries]
        return [self.get("ResourceClaim", namespace_of(pod), claim) for claim in names]

    def devices_on(self, node: Json) -> set[Device]:
        specs = [published["spec"] for published in self.all("ResourceSlice")]
        return {
            Device(spec["driver"], spec["pool"]["name"], device["name"])
            for spec in specs
            if spec["nodeName"] == name(node)
            for device in spec["devices"]
        }

    def world(self) -> World:
        """Return the state for the oracle of the filters. Pass each Pod to it through `with_claim_names`."""
        return World(
            nodes=self.all("Node"),
            pods=[with_claim_names(pod) for pod in self.all("Pod") if node_name(pod)],
            namespaces={},
            claims=[claim for claim in self.all("PersistentVolumeClaim") if claim["spec"].get("volumeName")],
            volumes=self.all("PersistentVolume"),
            csi_nodes=self.all("CSINode"),
        )


Invariant = Callable[[State, Change], Iterable[str]]
"""Gets every change in order, with the state before it. Yields a sentence for each violation."""


def namespace_of(thing: Json) -> str:
    return thing["metadata"].get("namespace", "")


def key_of(thing: Json) -> Key:
    return namespace_of(thing), name(thing)


def title(thing: Json) -> str:
    return "/".join(filter(None, key_of(thing)))


def scheduling_reason(pod: Json) -> str:
    conditions = pod.get("status", {}).get("conditions", ())
    return next((shown.get("reason", "") for shown in conditions if shown["type"] == "PodScheduled"), "")


def node_name(pod: Json) -> str:
    return pod.get("spec", {}).get("nodeName", "")


def is_deleted(thing: Json) -> bool:
    return not thing or "deletionTimestamp" in thing["metadata"]


def is_live(pod: Json) -> bool:
    return not is_deleted(pod) and pod["status"].get("phase") not in ("Succeeded", "Failed")


def group_key(pod: Json) -> Key:
    return namespace_of(pod), pod["spec"].get("schedulingGroup", {}).get(
        "podGroupName", labels(pod).get(GANG_LABEL, "")
    )


def declared_by(pod: Json) -> Json:
    """Return the PodGroup that a Pod's label stands for, with a UID that only the checker uses."""
    annotations, (namespace, gang) = pod["metadata"]["annotations"], group_key(pod)
    spec = {
        "schedulingPolicy": {"gang": {"minCount": int(annotations["berth.dev/min-count"])}},
        "schedulingConstraints": {"topology": [{"key": annotations["berth.dev/topology-key"]}]},
    }
    uid = f"{namespace}/{gang}"
    return {"kind": "PodGroup", "metadata": {"namespace": namespace, "name": gang, "uid": uid}, "spec": spec}


def minimum_of(group: Json) -> int:
    return group["spec"]["schedulingPolicy"]["gang"]["minCount"]


def domain_of(node: Json, group: Json) -> str:
    return labels(node)[group["spec"]["schedulingConstraints"]["topology"][0]["key"]]


def is_bound(volume_claim: Json) -> bool:
    """Whether the volume controller has bound a claim. It writes the phase later."""
    return "pv.kubernetes.io/bind-completed" in volume_claim.get("metadata", {}).get("annotations", {})


def allocated(device_claim: Json) -> list[Device]:
    results = device_claim.get("status", {}).get("allocation", {}).get("devices", {}).get("results", ())
    return [Device(result["driver"], result["pool"], result["device"]) for result in results]


def with_claim_names(pod: Json) -> Json:
    """Return a copy in which ephemeral volumes name their claims, as other volumes do."""
    volumes = [{"persistentVolumeClaim": {"claimName": claim}} for claim in _volume_claim_names(pod)]
    return pod | {"spec": pod["spec"] | {"volumes": volumes}}


def _volume_claim_names(pod: Json) -> list[str]:
    return [
        f"{name(pod)}-{volume['name']}" if "ephemeral" in volume else volume["persistentVolumeClaim"]["claimName"]
        for volume in pod["spec"].get("volumes", ())
        if volume.keys() & {"ephemeral", "persistentVolumeClaim"}
    ]
