"""A slow reference implementation of kube-scheduler's default scores, normalized over the feasible Nodes."""

import math

from testkit.oracle.pods.filters import constraints, counted, included
from testkit.oracle.pods.requests import allocatable, asked, assumed
from testkit.oracle.pods.terms import matches, terms, together, weighted
from testkit.oracle.pods.world import HOST, Json, World, labels, name, node_affinity, taints, term_selects, tolerates

MIB = 2**20


def scores(world: World, pod: Json, feasible: list[Json]) -> dict[str, list[int]]:
    """Return each plugin's normalized scores of the feasible Nodes, in their order."""
    return {
        "TaintToleration": taint_scores(pod, feasible),
        "NodeAffinity": proportional([preference(pod, node) for node in feasible]),
        "NodeResourcesFit": [least_allocated(world, pod, node) for node in feasible],
        "PodTopologySpread": spread_scores(world, pod, feasible),
        "InterPodAffinity": affinity_scores(world, pod, feasible),
        "NodeResourcesBalancedAllocation": [balance(world, pod, node) for node in feasible],
        "ImageLocality": [image_score(world, pod, node) for node in feasible],
        # The oracle's worlds have no waiting claims and no devices.
        "VolumeBinding": [0] * len(feasible),
        "DynamicResources": [0] * len(feasible),
    }


def proportional(raw: list[int]) -> list[int]:
    """Return each value as a percentage of the largest."""
    most = max(raw)
    return [value * 100 // most if most else 0 for value in raw]


def taint_scores(pod: Json, feasible: list[Json]) -> list[int]:
    """Score Nodes by their untolerated PreferNoSchedule taints; fewer is better."""
    mild = "PreferNoSchedule"
    raw = [
        sum(taint["effect"] == mild and not tolerates(pod, taint, ("", mild)) for taint in taints(node))
        for node in feasible
    ]
    return [100 - share for share in proportional(raw)]


def preference(pod: Json, node: Json) -> int:
    """Sum the weights of the preferred node affinity terms that the Node matches."""
    every = node_affinity(pod).get("preferredDuringSchedulingIgnoredDuringExecution", [])
    return sum(one["weight"] for one in every if term_selects(one["preference"], node))


def least_allocated(world: World, pod: Json, node: Json) -> int:
    """Score how empty the Node would be."""
    found = []
    for key in ("cpu", "memory"):
        whole = allocatable(node, key)
        if whole:
            use = assumed(pod, key) + sum(assumed(other, key) for other in world.on(node))
            found.append((whole - use) * 100 // whole if use <= whole else 0)
    return sum(found) // len(found) if found else 0


def balance(world: World, pod: Json, node: Json) -> int:
    """Score how the Pod would change the Node's balance of cpu and memory."""
    if not asked(pod, "cpu") and not asked(pod, "memory"):
        return 0

    def even(uses: list[int]) -> int:
        wholes = [allocatable(node, key) for key in ("cpu", "memory")]
        shares = [min(use / whole, 1.0) for use, whole in zip(uses, wholes, strict=True) if whole]
        deviation = abs((shares[0] - shares[1]) / 2) if len(shares) == 2 else 0.0
        return int((1 - deviation) * 100)

    before = [sum(asked(other, key) for other in world.on(node)) for key in ("cpu", "memory")]
    after = [use + asked(pod, key) for use, key in zip(before, ("cpu", "memory"), strict=True)]
    return 50 + (50 + even(after) - even(before)) // 2


def default_constraints(world: World, pod: Json) -> list[Json]:
    """Return the built-in constraints of a Pod that Services select."""
    merged: dict[str, str] = {}
    for service in world.services:
        selector = service["spec"].get("selector", {})
        if service["metadata"]["namespace"] == pod["metadata"]["namespace"] and selector.items() <= labels(pod).items():
            merged |= selector
    skews = {HOST: 3, "topology.kubernetes.io/zone": 5} if merged else {}
    return [{"topologyKey": key, "maxSkew": skews[key], "labelSelector": {"matchLabels": merged}} for key in skews]


def spread_scores(world: World, pod: Json, feasible: list[Json]) -> list[int]:
    """Score the ScheduleAnyway topology spread constraints."""
    soft = constraints(pod, "ScheduleAnyway")
    keys = [one["topologyKey"] for one in soft]
    if not pod["spec"].get("topologySpreadConstraints"):
        soft = default_constraints(world, pod)
    if not soft:
        return [0] * len(feasible)
    known = [node for node in feasible if all(key in labels(node) for key in keys)]
    raw: dict[str, int] = {}
    for node in known:
        total = 0.0
        for one in soft:
            key = one["topologyKey"]
            if key not in labels(node):
                continue
            if key == HOST:
                size, count = len(known), counted(pod, one, world.on(node))
            else:
                size = len({labels(each).get(key, "") for each in known})
                count = sum(
                    counted(pod, one, world.on(each))
                    for each in world.nodes
                    if all(other in labels(each) for other in keys)
                    and included(pod, one, each)
                    and labels(each).get(key, "") == labels(node)[key]
                )
            total += count * math.log(size + 2) + (one["maxSkew"] - 1)
        raw[name(node)] = math.floor(total + 0.5)
    most, least = max(raw.values(), default=0), min(raw.values(), default=0)
    return [
        0 if name(node) not in raw else 100 * (most + least - raw[name(node)]) // most if most else 100
        for node in feasible
    ]


def affinity_scores(world: World, pod: Json, feasible: list[Json]) -> list[int]:
    """Score the preferred inter-Pod terms of the incoming and existing Pods, and existing Pods' required affinity."""
    raw = []
    for node in feasible:
        total = 0
        for each in world.nodes:
            for other in world.on(each):
                pairs = [(pod, weight, term, other) for weight, term in weighted(pod)]
                pairs += [(other, weight, term, pod) for weight, term in weighted(other)]
                pairs += [(other, 1, term, pod) for _, term in terms(other, "podAffinity", required=True)]
                for owner, weight, term, target in pairs:
                    if together(node, each, term["topologyKey"]) and matches(world, owner, term, target):
                        total += weight
        raw.append(total)
    least, most = min(raw), max(raw)
    return [int(100.0 * (float(value - least) / float(most - least))) if most > least else 0 for value in raw]


def image_score(world: World, pod: Json, node: Json) -> int:
    """Score the Pod's images that the Node already has."""

    def sizes(each: Json) -> dict[str, int]:
        return {key: one["sizeBytes"] for one in each["status"].get("images", []) for key in one["names"]}

    containers = [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]
    total = 0
    for container in containers:
        image = container["image"] if ":" in container["image"].rpartition("/")[2] else container["image"] + ":latest"
        if image in sizes(node):
            share = sum(image in sizes(each) for each in world.nodes) / len(world.nodes)
            total += int(float(sizes(node)[image]) * share)
    most = 1000 * MIB * len(containers)
    return 100 * (min(max(total, 23 * MIB), most) - 23 * MIB) // (most - 23 * MIB)
