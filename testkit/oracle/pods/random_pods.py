"""Random Pods, pending or on a Node."""

from collections.abc import Sequence
from random import Random

from testkit.oracle.pods.random_terms import choose_nodes, constraints, pod_terms, toleration
from testkit.oracle.pods.requests import asked
from testkit.oracle.pods.world import Json

IMAGES = ("app", "db:1", "registry.example:5000/web")
MIB = 2**20


def tagged(image: str) -> str:
    """Return the image name as a Node lists it, with the tag defaulted to `latest`."""
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def pod(rng: Random, name: str, claims: Sequence[Json] = (), *, on: str = "") -> Json:
    """Return a Pod, on a Node or pending, that may use one of the claims."""
    claim = rng.choice(claims) if claims and rng.random() < 0.5 else None
    namespace = rng.choice("abc") if claim is None else claim["metadata"]["namespace"]
    metadata: Json = {"name": name, "namespace": namespace, "uid": f"uid-{name}", "labels": _labels(rng)}
    spec: Json = {"affinity": {}, "containers": [_container(rng, f"main-{n}") for n in range(rng.randint(1, 2))]}
    if rng.random() < 0.3:
        spec["initContainers"] = [
            _container(rng, f"init-{n}") | ({"restartPolicy": "Always"} if rng.random() < 0.5 else {})
            for n in range(rng.randint(1, 2))
        ]
    _take_ports(rng, spec)
    if rng.random() < 0.1:
        spec["overhead"] = {"cpu": "50m", "memory": "64Mi"}
    if rng.random() < 0.08:
        # At least the sum of any generated Pod's container requests, or the API server would reject the Pod.
        spec["resources"] = {"requests": {"cpu": "4"} if rng.random() < 0.5 else {"memory": "4Gi"}}
    if rng.random() < 0.5:
        spec["tolerations"] = [toleration(rng) for _ in range(rng.randint(1, 2))]
    for side in ("podAffinity", "podAntiAffinity"):
        if rng.random() < 0.25:
            spec["affinity"][side] = pod_terms(rng)
    if claim is not None:
        use = {"claimName": claim["metadata"]["name"]}
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": use}]
    found: Json = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    if on:
        spec["nodeName"] = on
        _live(rng, found)
        return found
    _add_rules_of_pending_pod(rng, spec)
    return found


def _add_rules_of_pending_pod(rng: Random, spec: Json) -> None:
    choose_nodes(rng, spec)
    if rng.random() < 0.6:
        spec["topologySpreadConstraints"] = constraints(rng)
    if rng.random() < 0.1:
        rule = {
            "action": rng.choice(("Restart", "RestartAllContainers")),
            "exitCodes": {"operator": "In", "values": [1]},
        }
        spec["containers"][-1] |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}


def _live(rng: Random, found: Json) -> None:
    """Randomly make a bound Pod terminating, finished, in the middle of a resize, or a user of extra resources."""
    stage = rng.random()
    if stage < 0.15:
        found["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    elif stage < 0.22:
        found["status"] = {"phase": rng.choice(("Succeeded", "Failed"))}
    elif stage < 0.34:
        # A resize that the kubelet has not carried out: the larger amount counts.
        names = [container["name"] for container in found["spec"]["containers"]]
        had = {"cpu": rng.choice(("100m", "1")), "memory": "256Mi"}
        containers = [{"name": name, "allocatedResources": had} | _running() for name in names]
        found["status"] = {"phase": "Running", "containerStatuses": containers}
        if rng.random() < 0.4:
            # These Pod-level values override the container statuses.
            found["status"] |= {"allocatedResources": had, "resources": {"requests": {**had, "cpu": "500m"}}}
        if stage < 0.25:
            found["status"]["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]
    elif stage < 0.4:
        taken = {"cpu": "250m", "memory": "128Mi"}
        found["status"] = {"extraNodeAllocatableResources": [{"containerName": "", "requests": taken, "limits": taken}]}
    elif "overhead" in found["spec"]:
        # A kubelet's totals include the overhead.
        total = {"cpu": f"{asked(found, 'cpu')}m", "memory": str(asked(found, "memory"))}
        found["status"] = {"phase": "Running", "allocatedResources": total, "resources": {"requests": total}}


def _running() -> Json:
    return {"image": "app", "imageID": "app", "ready": True, "restartCount": 0}


def _labels(rng: Random) -> dict[str, str]:
    return {key: rng.choice("uv") for key in ("app", "tier") if rng.random() < 0.7}


def _container(rng: Random, name: str) -> Json:
    wanted: Json = {}
    if rng.random() < 0.7:
        wanted["cpu"] = rng.choice(("100m", "250m", "500m", "1"))
    if rng.random() < 0.6:
        wanted["memory"] = rng.choice(("64Mi", "256Mi", "1Gi"))
    if rng.random() < 0.06:
        wanted["ephemeral-storage"] = rng.choice(("512Mi", "1Gi"))
    resources: Json = {"requests": wanted}
    if rng.random() < 0.06:
        wanted["example.com/gpu"] = "1"
        resources["limits"] = {"example.com/gpu": "1"}
    return {"name": name, "image": rng.choice(IMAGES), "resources": resources}


def _take_ports(rng: Random, spec: Json) -> None:
    """Randomly add host ports to the Pod, using each port at most once."""
    for port in (80, 81):
        if rng.random() < 0.15:
            container = rng.choice([*spec["containers"], *spec.get("initContainers", [])])
            taken = {"containerPort": port, "hostPort": port, "protocol": rng.choice(("TCP", "TCP", "UDP"))}
            address = rng.choice(("", "10.0.0.1", "10.0.0.2"))
            container.setdefault("ports", []).append(taken | ({"hostIP": address} if address else {}))
