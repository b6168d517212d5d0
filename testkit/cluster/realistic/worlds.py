"""Random worlds of workloads, whose Pods are made by the real controllers and changed by the real admission plugins.

Every Pod template has a scheduling gate, so that the comparison can release one Pod at a time.
"""

from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.realistic import devices, storage
from testkit.cluster.realistic.plan import Plan, manifest
from testkit.oracle.pods.random_pods import pod
from testkit.oracle.pods.random_terms import DISK
from testkit.oracle.pods.worlds import NAMESPACES, world

WORKLOAD: Final = "workload"
"""The label whose value is the name of a Pod's workload."""
KINDS: Final = ("Deployment", "StatefulSet", "Job", "DaemonSet", "ReplicationController")
_RESTARTS: Final = "RestartAllContainersOnContainerExits"
_DEFAULTS: Final = {"type": "Container", "defaultRequest": {"cpu": "300m", "memory": "200Mi"}}
SHARED: Final = (
    *(manifest("Namespace", name, "", {"labels": labels}) for name, labels in NAMESPACES.items()),
    manifest("LimitRange", "defaults", "b", spec={"limits": [_DEFAULTS]}),
    manifest("PriorityClass", "high", value=1000),
    manifest(
        "RuntimeClass",
        "sandbox",
        handler="sandbox",
        overhead={"podFixed": {"cpu": "250m", "memory": "128Mi"}},
        scheduling={"nodeSelector": {DISK: "ssd"}, "tolerations": [{"key": "k", "operator": "Exists"}]},
    ),
    *storage.SHARED,
    *devices.SHARED,
)
"""The objects that all worlds have."""


def realistic(rng: Random, name: str) -> Plan:
    """Return a world whose objects' names start with `name`."""
    plan = Plan(name, world(rng).nodes)
    for node in plan.nodes:
        del node["metadata"]["uid"]
        node["status"]["declaredFeatures"] = [_RESTARTS] if rng.random() < 0.5 else []
    has_storage, has_devices = rng.random() < 0.5, rng.random() < 0.3
    if has_storage:
        storage.add_storage(rng, plan)
    if has_devices:
        devices.add_devices(rng, plan)
    for number in range(rng.randint(2, 4)):
        workload = _workload(rng, f"{name}-{number}")
        plan.workloads.append(workload)
        if has_storage and rng.random() < 0.6:
            storage.use_storage(rng, plan, workload)
        if has_devices and rng.random() < 0.6:
            devices.use_devices(rng, plan, workload)
        if rng.random() < 0.5:
            labels = workload["spec"]["template"]["metadata"]["labels"]
            selector = dict(rng.sample(sorted(labels.items()), 1))
            spec = {"selector": selector, "clusterIP": "None"}
            plan.add("Service", f"{name}-{number}", workload["metadata"]["namespace"], spec=spec)
    return plan


def _workload(rng: Random, name: str) -> JSON:
    kind, made = rng.choices(KINDS, (4, 3, 2, 1, 1))[0], pod(rng, name)
    own, replicas = {WORKLOAD: name}, rng.randint(1, 4)
    template = {"metadata": {"labels": made["metadata"]["labels"] | own}, "spec": _pod_spec(rng, made["spec"])}
    spec: JSON = {"replicas": replicas, "selector": own if kind == "ReplicationController" else {"matchLabels": own}}
    if kind == "Job":
        spec = {"parallelism": replicas, "completions": replicas}
        template["spec"]["restartPolicy"] = "Never"
    elif kind == "DaemonSet":
        del spec["replicas"]
    elif kind == "StatefulSet":
        spec["podManagementPolicy"] = "Parallel"
    namespace = rng.choice("aab") if rng.random() < 0.9 else "c"
    return manifest(kind, name, namespace, spec=spec | {"template": template})


def _pod_spec(rng: Random, spec: JSON) -> JSON:
    # Admission refuses an overhead that does not come from a RuntimeClass.
    spec.pop("overhead", None)
    if rng.random() < 0.5:
        # Most real workloads have no constraints of their own. Only those get the default spreading.
        for key in ("affinity", "topologySpreadConstraints", "nodeSelector"):
            spec.pop(key, None)
    if rng.random() < 0.12:
        spec["runtimeClassName"] = "sandbox"
    if rng.random() < 0.2:
        spec["priorityClassName"] = "high"
    if rng.random() < 0.08:
        rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}
        spec["containers"][0] |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}
    return spec | {"schedulingGates": [{"name": "example.com/turn"}]}
