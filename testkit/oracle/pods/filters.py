"""A slow reference implementation of kube-scheduler's default filters. It checks one Node at a time, from manifests."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from testkit.oracle.pods.requests import allocatable, asked
from testkit.oracle.pods.terms import matches, terms, together
from testkit.oracle.pods.volumes import volume_problem
from testkit.oracle.pods.world import RESTART_ALL, Json, World, labels, selected, selects, tolerates, untolerated

LACKS = {
    "pods": "TooManyPods",
    "cpu": "InsufficientCPU",
    "memory": "InsufficientMemory",
    "ephemeral-storage": "InsufficientEphemeralStorage",
}
VOLUMES = {
    "TooManyVolumes": "node(s) exceed max volume count",
    "VolumeNodeAffinity": "node(s) didn't match PersistentVolume's node affinity",
    "VolumeZone": "node(s) had no available volume zone",
}
SPREAD = {
    "MissingTopologyLabel": "node(s) didn't match pod topology spread constraints (missing required label)",
    "TopologySpread": "node(s) didn't match pod topology spread constraints",
}
BETWEEN = {
    "PodAffinity": "node(s) didn't match pod affinity rules",
    "PodAntiAffinity": "node(s) didn't match pod anti-affinity rules",
    "ExistingPodAntiAffinity": "node(s) didn't satisfy existing pods anti-affinity rules",
}


@dataclass(frozen=True)
class Rejection:
    """A filter's rejection of a Node. `reason` is Berth's reason, and `words` are kube-scheduler's messages."""

    plugin: str
    reason: str
    words: tuple[str, ...]


def first_rejection(world: World, pod: Json, node: Json) -> Rejection | None:
    """Return the rejection that kube-scheduler reports. It filters with the Node's nominated Pods, then without."""
    here = {"nodeName": node["metadata"]["name"]}
    coming = [{**other, "spec": other["spec"] | here} for other in world.coming_to(node, pod)]
    passes = [replace(world, pods=[*world.pods, *coming]), world] if coming else [world]
    return next((found for each in passes for found in rejections(each, pod, node)), None)


def rejections(world: World, pod: Json, node: Json) -> Iterator[Rejection]:
    """Yield the rejections in kube-scheduler's filter order."""
    cordon = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    if node["spec"].get("unschedulable") and not tolerates(pod, cordon):
        yield Rejection("NodeUnschedulable", "NodeUnschedulable", ("node(s) were unschedulable",))
    if untolerated(pod, node):
        yield Rejection("TaintToleration", "UntoleratedTaint", ("node(s) had untolerated taint(s)",))
    if not selected(pod, node):
        yield Rejection("NodeAffinity", "NodeAffinity", ("node(s) didn't match Pod's node affinity/selector",))
    if ports_taken(world, pod, node):
        yield Rejection("NodePorts", "PortsTaken", ("node(s) didn't have free ports for the requested pod ports",))
    short = lacks(world, pod, node)
    if short:
        yield Rejection("NodeResourcesFit", LACKS.get(short[0], "InsufficientResource"), tuple(map(said, short)))
    for plugin, problem, known in (
        ("NodeVolumes", volume_problem, VOLUMES),
        ("PodTopologySpread", spread_problem, SPREAD),
        ("InterPodAffinity", affinity_problem, BETWEEN),
    ):
        reason = problem(world, pod, node)
        if reason:
            yield Rejection(plugin, reason, (known[reason],))
    if restarts_all(pod) and RESTART_ALL not in node["status"].get("declaredFeatures", []):
        yield Rejection("NodeDeclaredFeatures", "MissingFeature", ("node(s) didn't match Pod's required features",))


def restarts_all(pod: Json) -> bool:
    """Whether the Pod needs RESTART_ALL, the one declared feature that a default API server lets a Pod use."""
    containers = [*pod["spec"]["containers"], *pod["spec"].get("initContainers", [])]
    rules = [rule for container in containers for rule in container.get("restartPolicyRules", [])]
    return any(rule["action"] == "RestartAllContainers" for rule in rules)


def host_ports(pod: Json) -> list[tuple[str, str, int]]:
    """Return address, protocol and number of each host port."""
    spec = pod["spec"]
    sidecars = [one for one in spec.get("initContainers", []) if one.get("restartPolicy") == "Always"]
    return [
        (port.get("hostIP") or "0.0.0.0", port.get("protocol", "TCP"), port["hostPort"])  # noqa: S104 -- a manifest's value
        for container in [*spec["containers"], *sidecars]
        for port in container.get("ports", [])
        if port.get("hostPort")
    ]


def ports_taken(world: World, pod: Json, node: Json) -> bool:
    """Whether a port of the Pod is taken on the Node."""
    taken = [port for other in world.on(node) for port in host_ports(other)]
    return any(
        mine[1:] == its[1:] and (mine[0] == its[0] or "0.0.0.0" in (mine[0], its[0]))  # noqa: S104 -- a manifest's value
        for mine in host_ports(pod)
        for its in taken
    )


def lacks(world: World, pod: Json, node: Json) -> list[str]:
    """Return the insufficient resources, in the order in which they are checked."""
    there = world.on(node)
    short = ["pods"] if len(there) + 1 > allocatable(node, "pods") else []
    for key in ("cpu", "memory", "ephemeral-storage", "example.com/gpu"):
        wanted = asked(pod, key)
        if wanted > 0 and wanted > allocatable(node, key) - sum(asked(other, key) for other in there):
            short.append(key)
    return short


def said(resource: str) -> str:
    """Return kube-scheduler's message for an insufficient resource."""
    return "Too many pods" if resource == "pods" else f"Insufficient {resource}"


def constraints(pod: Json, action: str) -> list[Json]:
    """Return the topology spread constraints whose `whenUnsatisfiable` is `action`."""
    every = pod["spec"].get("topologySpreadConstraints", [])
    return [one for one in every if one["whenUnsatisfiable"] == action]


def counted(pod: Json, one: Json, others: list[Json]) -> int:
    """Count the Pods in `others` that match the spread constraint `one`."""
    selector = one.get("labelSelector")
    keys = [key for key in one.get("matchLabelKeys", []) if key in labels(pod)]
    if selector is None:
        return 0
    return sum(
        other["metadata"]["namespace"] == pod["metadata"]["namespace"]
        and "deletionTimestamp" not in other["metadata"]
        and selects(selector, labels(other))
        and all(labels(other).get(key) == labels(pod)[key] for key in keys)
        for other in others
    )


def included(pod: Json, one: Json, node: Json) -> bool:
    """Whether the node inclusion policies of the spread constraint `one` include a Node."""
    if one.get("nodeAffinityPolicy", "Honor") == "Honor" and not selected(pod, node):
        return False
    return one.get("nodeTaintsPolicy", "Ignore") == "Ignore" or not untolerated(pod, node)


def spread_problem(world: World, pod: Json, node: Json) -> str:
    """Return the reason for the first required spread constraint that the Node violates, or ""."""
    hard = constraints(pod, "DoNotSchedule")
    eligible = [each for each in world.nodes if all(one["topologyKey"] in labels(each) for one in hard)]
    for one in hard:
        key = one["topologyKey"]
        if key not in labels(node):
            return "MissingTopologyLabel"
        numbers: dict[str, int] = {}
        for each in eligible:
            if included(pod, one, each):
                value = labels(each)[key]
                numbers[value] = numbers.get(value, 0) + counted(pod, one, world.on(each))
        least = min(numbers.values(), default=0) if len(numbers) >= one.get("minDomains", 1) else 0
        own = selects(one.get("labelSelector"), labels(pod))
        if numbers.get(labels(node)[key], 0) + own - least > one["maxSkew"]:
            return "TopologySpread"
    return ""


def affinity_problem(world: World, pod: Json, node: Json) -> str:
    """Return the reason for the first inter-Pod affinity or anti-affinity rule that the Node violates, or ""."""
    wanted = [term for _, term in terms(pod, "podAffinity", required=True)]
    if wanted:
        everybody = [(each, other) for each in world.nodes for other in world.on(each)]
        good = [(each, other) for each, other in everybody if all(matches(world, pod, term, other) for term in wanted)]
        labelled = all(term["topologyKey"] in labels(node) for term in wanted)
        met = all(any(together(node, each, term["topologyKey"]) for each, _ in good) for term in wanted)
        anywhere = any(term["topologyKey"] in labels(each) for each, _ in good for term in wanted)
        first = not anywhere and all(matches(world, pod, term, pod) for term in wanted)
        if not labelled or not (met or first):
            return "PodAffinity"
    return _anti_affinity_problem(world, pod, node)


def _anti_affinity_problem(world: World, pod: Json, node: Json) -> str:
    for each in world.nodes:
        for other in world.on(each):
            for _, term in terms(pod, "podAntiAffinity", required=True):
                if together(node, each, term["topologyKey"]) and matches(world, pod, term, other):
                    return "PodAntiAffinity"
    for each in world.nodes:
        for other in world.on(each):
            for _, term in terms(other, "podAntiAffinity", required=True):
                if together(node, each, term["topologyKey"]) and matches(world, other, term, pod):
                    return "ExistingPodAntiAffinity"
    return ""
