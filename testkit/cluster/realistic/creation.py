"""Random manifests of the built-in workload kinds, and the fields of their Pods that affect placement."""

import json
from random import Random
from typing import Any, Final

from testkit.cluster.api import JSON
from testkit.cluster.realistic.plan import manifest
from testkit.cluster.realistic.worlds import WORKLOAD
from testkit.oracle.pods.random_pods import pod
from testkit.oracle.pods.requests import amount

KINDS: Final = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "ReplicationController", "Pod")
POLICIES: Final = (
    manifest("LimitRange", "maximum", "c", spec={"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]}),
    manifest("PriorityClass", "usual", value=7, globalDefault=True),
    manifest("PriorityClass", "polite", value=500, preemptionPolicy="Never"),
)
"""These are in addition to the objects that all realistic worlds have."""
_CLAIM: Final = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
_UNIQUE: Final = ("pod-template-hash", "controller-revision-hash", "controller-uid")
"""Labels whose values cannot be predicted. For placement it matters only that the Pods of one workload share them."""
_COPIED: Final = ("nodeSelector", "schedulingGates", "runtimeClassName", "priorityClassName", "priority", "hostNetwork")


def workload(rng: Random, name: str, kind: str) -> JSON:
    """Return a manifest that the API server accepts."""
    made, own = pod(rng, name), {WORKLOAD: name}
    namespace, replicas = made["metadata"]["namespace"], rng.randint(0, 3)
    template: JSON = {"metadata": {"labels": made["metadata"]["labels"] | own}, "spec": _spec(rng, made["spec"])}
    if kind == "Pod":
        return manifest(kind, name, namespace, template["metadata"], spec=template["spec"])
    spec: JSON = {"selector": own if kind == "ReplicationController" else {"matchLabels": own}}
    if kind == "Job":
        template["spec"]["restartPolicy"] = "Never"
        spec = {"completions": rng.randint(1, 3), "completionMode": rng.choice(("Indexed", "NonIndexed"))}
    if replicas and kind != "DaemonSet":
        spec["parallelism" if kind == "Job" else "replicas"] = replicas
    if kind == "StatefulSet":
        spec |= {"podManagementPolicy": "Parallel", "ordinals": {"start": rng.choice((0, 5))}}
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": _CLAIM}] * rng.randint(0, 1)
    return manifest(kind, name, namespace, spec=spec | {"template": template})


def _spec(rng: Random, spec: JSON) -> JSON:
    spec.pop("overhead", None)  # admission refuses one that does not come from a RuntimeClass
    for each in _containers(spec):
        resources = each["resources"]
        if rng.random() < 0.3:
            resources["limits"] = resources.pop("requests")
    if rng.random() < 0.15:
        spec["resources"] = {"limits": {"cpu": "8", "memory": "40Gi"}}
    if rng.random() < 0.2:
        spec["hostNetwork"] = True
        spec["containers"][0].setdefault("ports", []).append({"containerPort": 443})
    if rng.random() < 0.2 and not spec.get("nodeSelector"):
        spec["runtimeClassName"] = "sandbox"
    if rng.random() < 0.4:
        spec["priorityClassName"] = rng.choice(("high", "polite", "system-node-critical"))
    if rng.random() < 0.2:
        toleration = {"key": "node.kubernetes.io/not-ready", "operator": "Exists"}
        spec.setdefault("tolerations", []).append(toleration | rng.choice(({}, {"effect": "NoSchedule"})))
    if rng.random() < 0.15:
        spec["volumes"] = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": _CLAIM}}}]
    return spec


def placement_fields(whole: JSON, *, is_daemon: bool) -> JSON:
    """Return the fields of a Pod that affect placement, in a form in which equal meanings compare equal.

    A DaemonSet's controller replaces the required node affinity with the Node's name, so that is left out. The caller
    compares the Nodes.
    """
    spec, given = whole["spec"], whole["metadata"].get("labels") or {}
    labels = {key: "unique" if key.endswith(_UNIQUE) else value for key, value in given.items()}
    affinity = dict(spec.get("affinity") or {})
    if is_daemon:
        affinity["nodeAffinity"] = {key: each for key, each in affinity.get("nodeAffinity", {}).items() if "pre" in key}
    volumes = (each for each in spec.get("volumes", ()) if each.keys() & {"ephemeral", "persistentVolumeClaim"})
    return _pruned(
        {key: spec.get(key) for key in _COPIED}
        | {
            "labels": labels,
            "preempts": spec.get("preemptionPolicy") != "Never",
            "schedulerName": spec.get("schedulerName") or "default-scheduler",
            "affinity": _merged(affinity, given),
            "spread": _merged(spec.get("topologySpreadConstraints"), given),
            "tolerations": _tolerations(spec.get("tolerations", ())),
            "overhead": _amounts(spec.get("overhead")),
            "requests": _amounts(spec.get("resources", {}).get("requests")),
            "containers": [_container(each) for each in _containers(spec)],
            "claims": sorted(_claim(each, whole["metadata"]["name"]) for each in volumes),
        }
    )


def _containers(spec: JSON) -> list[JSON]:
    return [*spec.get("initContainers", ()), *spec["containers"]]


def _container(container: JSON) -> JSON:
    ports = [(one.get("hostIP"), one.get("protocol", "TCP"), one.get("hostPort")) for one in container.get("ports", ())]
    resources = {key: _amounts(each) for key, each in container.get("resources", {}).items()}
    return {key: container.get(key) for key in ("name", "image", "restartPolicy")} | resources | {"ports": ports}


def _amounts(found: JSON | None) -> JSON:
    return {name: amount(text) for name, text in (found or {}).items()}


def _tolerations(found: list[JSON]) -> list[tuple[str, ...]]:
    """Drop each toleration that another one includes, as the RuntimeClass admission plugin does."""
    every = {
        (*(one.get(key) or "" for key in ("key", "value", "effect")), one.get("operator") or "Equal") for one in found
    }

    def includes(wide: tuple[str, ...], narrow: tuple[str, ...]) -> bool:
        has_key = (
            wide[0] in ("", narrow[0]) if wide[3] == "Exists" else (*wide[:2], wide[3]) == (*narrow[:2], narrow[3])
        )
        return has_key and wide[2] in ("", narrow[2])

    return sorted(one for one in every if not any(includes(other, one) for other in every - {one}))


def _claim(volume: JSON, pod_name: str) -> str:
    name = volume.get("persistentVolumeClaim", {}).get("claimName") or f"{pod_name}-{volume['name']}"
    return "scratch of its own" if name == f"{pod_name}-scratch" else name


def _merged(value: Any, labels: JSON) -> Any:
    """Merge matchLabelKeys into the selectors, as the API server does. Berth does it when it evaluates them."""
    if isinstance(value, list):
        return [_merged(each, labels) for each in value]
    if not isinstance(value, dict):
        return value
    if (selector := value.get("labelSelector")) is None:
        return {key: _merged(each, labels) for key, each in value.items()}
    terms = [*selector.get("matchExpressions", ())]
    for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
        keys = (key for key in value.get(field, ()) if key in labels)
        terms += ({"key": key, "operator": operator, "values": [labels[key]]} for key in keys)
    unique = sorted({json.dumps(_pruned(each), sort_keys=True) for each in terms})
    return value | {"labelSelector": selector | {"matchExpressions": unique, "isSet": True}}


def _pruned(value: Any) -> Any:
    """Drop empty values, as the API server does. An empty namespaceSelector selects everything, so it stays."""
    if isinstance(value, list):
        return [_pruned(each) for each in value]
    if not isinstance(value, dict):
        return value
    members = ((key, _pruned(each)) for key, each in value.items())
    return {key: each for key, each in members if each not in (None, "", [], {}) or key == "namespaceSelector"}
