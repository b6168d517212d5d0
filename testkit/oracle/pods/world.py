"""A world of Nodes and Pods as plain Kubernetes JSON, and how selectors and taints match in it."""

from dataclasses import dataclass, field
from typing import Any

Json = dict[str, Any]
EFFECTS = ("NoSchedule", "NoExecute")
HOST = "kubernetes.io/hostname"


@dataclass
class World:
    """Nodes, Pods on them, and what bears on Pods: labels of namespaces by name, claims, volumes and CSINodes."""

    nodes: list[Json]
    pods: list[Json]
    namespaces: dict[str, dict[str, str]]
    claims: list[Json] = field(default_factory=list)
    volumes: list[Json] = field(default_factory=list)
    csi_nodes: list[Json] = field(default_factory=list)

    def on(self, node: Json) -> list[Json]:
        """Return the Pods of a Node that have not come to their end."""
        return [
            pod
            for pod in self.pods
            if pod["spec"].get("nodeName") == name(node)
            and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed")
        ]

    def coming_to(self, node: Json, pod: Json) -> list[Json]:
        """Return the other Pods, no less important, for which room was made on a Node."""
        return [
            other
            for other in self.pods
            if not other["spec"].get("nodeName")
            and other.get("status", {}).get("nominatedNodeName") == name(node)
            and other["spec"].get("priority", 0) >= pod["spec"].get("priority", 0)
            and other["metadata"]["uid"] != pod["metadata"]["uid"]
        ]


def labels(thing: Json) -> dict[str, str]:
    """Return the labels of an object."""
    return thing["metadata"].get("labels") or {}


def name(thing: Json) -> str:
    """Return the name of an object."""
    found: str = thing["metadata"]["name"]
    return found


def expression(one: Json, found: dict[str, str]) -> bool:
    """Whether labels meet one requirement of a selector."""
    value, operator, values = found.get(one["key"]), one["operator"], one.get("values", [])
    if operator == "In":
        return value in values
    if operator == "NotIn":
        return value not in values
    if operator == "Exists":
        return value is not None
    if operator == "DoesNotExist":
        return value is None
    if value is None or not value.lstrip("-").isdigit():
        return False
    return int(value) > int(values[0]) if operator == "Gt" else int(value) < int(values[0])


def selects(selector: Json | None, found: dict[str, str]) -> bool:
    """Whether a label selector selects labels."""
    if selector is None:
        return False
    wanted = selector.get("matchLabels", {}).items()
    return all(found.get(key) == value for key, value in wanted) and all(
        expression(one, found) for one in selector.get("matchExpressions", [])
    )


def term_selects(term: Json, node: Json) -> bool:
    """Whether a term of a node selector selects a Node."""
    expressions, fields = term.get("matchExpressions", []), term.get("matchFields", [])
    if not expressions and not fields:
        return False
    return all(expression(one, labels(node)) for one in expressions) and all(
        expression(one, {"metadata.name": name(node)}) for one in fields
    )


def node_affinity(pod: Json) -> Json:
    """Return the Pod's node affinity."""
    found: Json = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    return found


def selected(pod: Json, node: Json) -> bool:
    """Whether the Pod selects the Node."""
    if any(labels(node).get(key) != value for key, value in pod["spec"].get("nodeSelector", {}).items()):
        return False
    required = node_affinity(pod).get("requiredDuringSchedulingIgnoredDuringExecution")
    return required is None or any(term_selects(term, node) for term in required["nodeSelectorTerms"])


def tolerates(pod: Json, taint: Json, effects: tuple[str, ...] | None = None) -> bool:
    """Whether any toleration, of some effects alone, lets the Pod pass over a taint."""
    for one in pod["spec"].get("tolerations", []):
        if effects is not None and one.get("effect", "") not in effects:
            continue
        if one.get("effect") and one["effect"] != taint["effect"]:
            continue
        if one.get("key") and one["key"] != taint["key"]:
            continue
        if one.get("operator") == "Exists" or one.get("value", "") == taint.get("value", ""):
            return True
    return False


def taints(node: Json) -> list[Json]:
    """Return the taints of a Node."""
    found: list[Json] = node["spec"].get("taints", [])
    return found


def untolerated(pod: Json, node: Json) -> bool:
    """Whether a taint of the Node keeps the Pod off."""
    return any(taint["effect"] in EFFECTS and not tolerates(pod, taint) for taint in taints(node))
