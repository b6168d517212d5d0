"""A workload as a Helm chart installs it: its controllers, Service and budget, its Pods, and their claims."""

from dataclasses import dataclass
from functools import cached_property
from typing import Final, Literal

from berth.manifests.gangs import LABEL, MIN_COUNT
from testkit.builders import Json
from testkit.groups.training import labels_of
from testkit.lived_in.nodes import DISK_DRIVER, ZONES, Node
from testkit.lived_in.objects import (
    HOST,
    YESTERDAY,
    ZONE,
    conditions,
    controlled_by,
    digest,
    image_id,
    managed_by,
    node_selector,
    stored,
)
from testkit.objects.devices import device_claim
from testkit.pods import OURS

PRIORITIES: Final = {"batch": -10, "standard": 0, "important": 1_000, "urgent": 100_000, "daemon": 1_000_000}
STORAGE_CLASS: Final = "zonal"
Strength = Literal["", "preferred", "required"]
_SIDECAR_CPU, _SIDECAR_MEMORY = 20, 32
_SIZE: Final = {"storage": "10Gi"}
_DISK: Final = {"accessModes": ["ReadWriteOnce"], "storageClassName": STORAGE_CLASS}
_CLAIM: Final = _DISK | {"resources": {"requests": _SIZE}}
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_TOLERATIONS: Final = [
    {"key": f"node.kubernetes.io/{state}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
    for state in ("not-ready", "unreachable")
]
_API_ACCESS: Final = {
    "sources": [
        {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]
}


@dataclass(frozen=True, kw_only=True)
class Workload:
    """The objects that it builds share their parts, so copy one before you change it."""

    name: str
    namespace: str
    kind: Literal["Deployment", "StatefulSet", "DaemonSet", "Job"]
    replicas: int
    cpu: int
    memory: int
    """The requests of a whole Pod, in millicores and MiB."""
    variables: int
    """The number of environment variables, which varies the size of the Pods."""
    has_sidecar: bool
    has_budget: bool
    anti_affinity: Strength
    spreading: Strength
    priority: str
    disks: int
    gpus: int = 0
    """Only pending Pods can ask for GPUs."""
    is_gang: bool = False
    scheduler: str = OURS

    @property
    def image(self) -> str:
        return f"registry.example.com/{self.namespace}/{self.name}:1.{self.variables}"

    def pending(self) -> list[Json]:
        """Build all objects of the workload, with no Pod bound."""
        return [*self.owners(ready=0), *(thing for index in range(self.replicas) for thing in self.pod(index))]

    def owners(self, *, ready: int) -> list[Json]:
        """Build the controllers, the Service and the budget."""
        built = [self._controller(self.kind, self.name, self._selector, self.replicas, ready)]
        if self.kind == "Deployment":
            built += [self._replica_set(0, self.replicas, ready), self._replica_set(1), self._replica_set(2)]
        if self.kind in {"Deployment", "StatefulSet"}:
            spec = {"selector": self._selector, "clusterIP": "None", "ports": [{"port": 80}]}
            built.append(stored("Service", self.name, self.namespace, spec=spec))
        if self.has_budget:
            built.append(self._budget(ready))
        return built

    def pod(self, index: int, node: Node | None = None) -> list[Json]:
        """Build the claims of a Pod, and last the Pod. It runs on `node`, or is pending."""
        kind, owner, labels = self.kind, self.name, dict(self._labels)
        if kind == "Deployment":
            kind, owner = "ReplicaSet", f"{self.name}-{self._revision(0)}"
            labels["pod-template-hash"] = self._revision(0)
        name = f"{owner}-{index}"
        if kind == "StatefulSet":
            labels |= {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(index)}
        if kind == "Job" and self.is_gang:
            labels |= labels_of("Job", owner, index)

        token = {"name": f"kube-api-access-{digest(name)[:5]}", "projected": _API_ACCESS}
        spec = self._spec | {"priority": PRIORITIES[self.priority], "volumes": [*self._spec["volumes"], token]}
        claims = []
        for disk in self._disk_names:
            spec["volumes"].append({"name": disk, "persistentVolumeClaim": {"claimName": f"{disk}-{name}"}})
            claims += self._disk(f"{disk}-{name}", node.zone if node else ZONES[index % len(ZONES)], node)
        if self.gpus:
            spec["resourceClaims"] = [{"name": "gpus", "resourceClaimName": name}]
            claims.append(stored("ResourceClaim", name, self.namespace, spec=device_claim(name, self.gpus)["spec"]))
        if node is not None:
            spec["nodeName"] = node.name
            if kind == "DaemonSet":
                spec["affinity"] = {"nodeAffinity": {_REQUIRED: node_selector("metadata.name", node.name)}}

        meta = {
            "labels": labels,
            "annotations": {"checksum/config": digest(self.name), "prometheus.io/scrape": "true"},
            "generation": 1,
            "ownerReferences": controlled_by(kind, owner, self.namespace),
            "managedFields": self._managed_fields,
        }
        if self.is_gang:
            labels[LABEL] = self.name
            meta["annotations"][MIN_COUNT] = str(self.replicas)
        status = {"phase": "Pending"} if node is None else self._running(name)
        return [*claims, stored("Pod", name, self.namespace, meta, spec=spec, status=status)]

    @cached_property
    def _selector(self) -> Json:
        # Different releases of one chart share its name.
        return {"app.kubernetes.io/name": f"chart-{digest(self.name)[:2]}", "app.kubernetes.io/instance": self.name}

    @cached_property
    def _labels(self) -> Json:
        return self._selector | {"app.kubernetes.io/managed-by": "Helm", "example.com/team": self.namespace}

    @property
    def _disk_names(self) -> list[str]:
        return [f"data{number}" for number in range(self.disks)]

    @cached_property
    def _managed_fields(self) -> list[Json]:
        return [managed_by("kube-controller-manager", metadata={"labels": self._labels}, spec=self._spec)]

    @cached_property
    def _spec(self) -> Json:
        cpu, memory = self.cpu - _SIDECAR_CPU * self.has_sidecar, self.memory - _SIDECAR_MEMORY * self.has_sidecar
        spec = {
            "schedulerName": self.scheduler,
            "priorityClassName": self.priority,
            "serviceAccountName": "default",
            "restartPolicy": "Never" if self.kind == "Job" else "Always",
            "terminationGracePeriodSeconds": 0,  # no kubelet confirms a deletion
            "nodeSelector": {"kubernetes.io/os": "linux"},
            "tolerations": _TOLERATIONS,
            "volumes": [{"name": "config", "configMap": {"name": self.name}}],
            "containers": [_container("main", self.image, cpu, memory, self.variables)],
        }
        if self.has_sidecar:
            proxy = _container("proxy", "registry.example.com/mesh/proxy:1.27", _SIDECAR_CPU, _SIDECAR_MEMORY, 4)
            spec["initContainers"] = [proxy | {"restartPolicy": "Always"}]
        own = {"labelSelector": {"matchLabels": self._selector}}
        if self.anti_affinity:
            term = own | {"topologyKey": HOST}
            preferred = {_PREFERRED: [{"weight": 1, "podAffinityTerm": term}]}
            rule = {_REQUIRED: [term]} if self.anti_affinity == "required" else preferred
            spec["affinity"] = {"podAntiAffinity": rule}
        if self.spreading:
            otherwise = "DoNotSchedule" if self.spreading == "required" else "ScheduleAnyway"
            constraint = own | {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": otherwise}
            spec["topologySpreadConstraints"] = [constraint]
        return spec

    def _running(self, pod: str) -> Json:
        return {
            "phase": "Running",
            "startTime": YESTERDAY,
            "conditions": conditions(PodScheduled=True, Initialized=True, ContainersReady=True, Ready=True),
            "containerStatuses": [_started(container, pod) for container in self._spec["containers"]],
            "initContainerStatuses": [_started(container, pod) for container in self._spec.get("initContainers", ())],
        }

    def _revision(self, age: int) -> str:
        return digest(self.name, age)[:10]

    def _replica_set(self, age: int, replicas: int = 0, ready: int = 0) -> Json:
        selector = self._selector | {"pod-template-hash": self._revision(age)}
        built = self._controller("ReplicaSet", f"{self.name}-{self._revision(age)}", selector, replicas, ready)
        built["metadata"]["ownerReferences"] = controlled_by("Deployment", self.name, self.namespace)
        return built

    def _controller(self, kind: str, name: str, selector: Json, replicas: int, ready: int) -> Json:
        labels = self._labels | selector
        spec = {"selector": {"matchLabels": selector}, "template": {"metadata": {"labels": labels}, "spec": self._spec}}
        if kind == "Job":
            spec |= {"manualSelector": True, "parallelism": replicas, "completions": replicas}
            status = {"active": replicas, "ready": ready}
        elif kind == "DaemonSet":
            status = {"desiredNumberScheduled": replicas, "currentNumberScheduled": replicas, "numberReady": ready}
        else:
            spec["replicas"] = replicas
            status = {"replicas": replicas, "readyReplicas": ready}
        if kind == "StatefulSet":
            spec["podManagementPolicy"] = "Parallel"
            spec["volumeClaimTemplates"] = [{"metadata": {"name": disk}, "spec": _CLAIM} for disk in self._disk_names]
        meta = {"labels": labels, "managedFields": self._managed_fields}
        return stored(kind, name, self.namespace, meta, spec=spec, status=status)

    def _budget(self, ready: int) -> Json:
        spec = {"maxUnavailable": 1, "selector": {"matchLabels": self._selector}}
        status = {
            "observedGeneration": 1,
            "expectedPods": self.replicas,
            "desiredHealthy": self.replicas - 1,
            "currentHealthy": ready,
            "disruptionsAllowed": int(ready == self.replicas),
        }
        return stored("PodDisruptionBudget", self.name, self.namespace, {"generation": 1}, spec=spec, status=status)

    def _disk(self, name: str, zone: str, node: Node | None) -> list[Json]:
        """Build a zonal volume, its bound claim and, with a Node, its VolumeAttachment."""
        meta = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
        claim = stored("PersistentVolumeClaim", name, self.namespace, meta, status={"phase": "Bound"})
        uid = claim["metadata"]["uid"]
        volume = f"pvc-{uid}"
        claim["spec"] = _CLAIM | {"volumeName": volume}
        spec = _DISK | {
            "capacity": _SIZE,
            "csi": {"driver": DISK_DRIVER, "volumeHandle": f"vol-{digest(uid)[:17]}"},
            "claimRef": {"namespace": self.namespace, "name": name, "uid": uid},
            "nodeAffinity": {"required": node_selector(ZONE, zone)},
        }
        built = [stored("PersistentVolume", volume, spec=spec, status={"phase": "Bound"}), claim]
        if node is not None:
            spec = {"attacher": DISK_DRIVER, "nodeName": node.name, "source": {"persistentVolumeName": volume}}
            built.append(stored("VolumeAttachment", f"csi-{digest(volume)}", spec=spec, status={"attached": True}))
        return built


def _container(name: str, image: str, cpu: int, memory: int, variables: int) -> Json:
    probe = {"httpGet": {"path": "/healthz", "port": name}, "periodSeconds": 10}
    return {
        "name": name,
        "image": image,
        "resources": {"requests": {"cpu": f"{cpu}m", "memory": f"{memory}Mi"}, "limits": {"memory": f"{memory}Mi"}},
        "env": [{"name": f"OPTION_{number}", "value": digest(image, number)[:32]} for number in range(variables)],
        "ports": [{"name": name, "containerPort": 8080 if name == "main" else 15001}],
        "livenessProbe": probe,
        "readinessProbe": probe,
        "securityContext": {"runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/config"}],
    }


def _started(container: Json, pod: str) -> Json:
    """Build the status of a running container."""
    return {key: container[key] for key in ("name", "image", "resources", "volumeMounts")} | {
        "ready": True,
        "started": True,
        "restartCount": 0,
        "state": {"running": {"startedAt": YESTERDAY}},
        "imageID": image_id(container["image"]),
        "containerID": f"containerd://{digest(pod, container['name'])}",
        "allocatedResources": container["resources"]["requests"],
    }
