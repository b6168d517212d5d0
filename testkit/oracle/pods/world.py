"""A world of Nodes and Pods as plain Kubernetes JSON, and how selectors and taints match in it."""

from dataclasses import dataclass, field
from typing import Any

Json = dict[str, Any]
EFFECTS = ("NoSchedule", "NoExecute")
HOST = "kubernetes.io/hostname"
RESTART_ALL = "RestartAllContainersOnContainerExits"


@dataclass
class World:
    """Nodes, Pods and related objects: namespace labels by name, claims, volumes and CSINodes."""

    nodes: list[Json]
    pods: list[Json]
    namespaces: dict[str, dict[str, str]]
    claims: list[Json] = field(default_factory=list)
    volumes: list[Json] = field(default_factory=list)
    csi_nodes: list[Json] = field(default_factory=list)
    services: list[Json] = field(default_factory=list)

    def on(self, node: Json) -> list[Json]:
        """Return the Pods on a Node that have not succeeded or failed."""
        return [
            pod
            for pod in self.pods
            if pod["spec"].get("nodeName") == name(node)
            and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed")
        ]

    def coming_to(self, node: Json, pod: Json) -> list[Json]:
        """Return the other Pods of equal or higher priority that are nominated to a Node."""
        return [
            other
            for other in self.pods
            if not other["spec"].get("nodeName")
            and other.get("status", {}).get("nominatedNodeName") == name(node)
            and other["spec"].get("priority", 0) >= pod["spec"].get("priority", 0)
            and other["metadata"]["uid"] != pod["metadata"]["uid"]
        ]


def labels(thing: Json) -> dict[str, str]:
    return thing["metadata"].get("labels") or {}


def name(thing: Json) -> str:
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
    found: Json = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    return found


def selected(pod: Json, node: Json) -> bool:
    """Whether the Node matches the Pod's node selector and required node affinity."""
    if any(labels(node).get(key) != value for key, value in pod["spec"].get("nodeSelector", {}).items()):
        return False
    required = node_affinity(pod).get("requiredDuringSchedulingIgnoredDuringExecution")
    return required is None or any(term_selects(term, node) for term in required["nodeSelectorTerms"])


def tolerates(pod: Json, taint: Json, effects: tuple[str, ...] | None = None) -> bool:
    """Whether the Pod tolerates a taint. If `effects` is given, only tolerations with those effects count."""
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
    found: list[Json] = node["spec"].get("taints", [])
    return found


def untolerated(pod: Json, node: Json) -> bool:
    """Whether the Node has a NoSchedule or NoExecute taint that the Pod does not tolerate."""
    return any(taint["effect"] in EFFECTS and not tolerates(pod, taint) for taint in taints(node))
