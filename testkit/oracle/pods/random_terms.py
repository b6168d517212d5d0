"""Random Pod constraints: node selectors and affinity, tolerations, inter-Pod affinity and topology spread."""

from random import Random
from typing import Any

from testkit.oracle.pods.world import HOST, Json

ZONE, DISK = "topology.kubernetes.io/zone", "disk"


def toleration(rng: Random) -> Json:
    """Return a toleration of some of the taints."""
    found: Json = {"operator": "Exists"} if rng.random() < 0.2 else {"key": rng.choice("kl")}
    if "key" in found:
        found |= rng.choice(({"operator": "Exists"}, {"value": "v"}, {"operator": "Equal"}))
    if rng.random() < 0.5:
        found["effect"] = rng.choice(("NoSchedule", "NoExecute", "PreferNoSchedule"))
    return found


def choose_nodes(rng: Random, spec: Json) -> None:
    """Give a Pod a node selector and node affinity."""
    if rng.random() < 0.15:
        spec["nodeSelector"] = {DISK: "ssd"}
    affinity: Json = {}
    if rng.random() < 0.2:
        terms = [_node_term(rng) for _ in range(rng.randint(1, 2))]
        affinity["requiredDuringSchedulingIgnoredDuringExecution"] = {"nodeSelectorTerms": terms}
    if rng.random() < 0.4:
        affinity["preferredDuringSchedulingIgnoredDuringExecution"] = [
            {"weight": rng.choice((1, 7, 50)), "preference": _node_term(rng)} for _ in range(rng.randint(1, 3))
        ]
    spec["affinity"]["nodeAffinity"] = affinity


def _node_term(rng: Random) -> Json:
    every: list[Json] = [
        {"key": ZONE, "operator": "In", "values": ["1"]},
        {"key": DISK, "operator": "NotIn", "values": ["ssd"]},
        {"key": DISK, "operator": "Exists"},
        {"key": ZONE, "operator": "DoesNotExist"},
        {"key": DISK, "operator": "Gt", "values": ["7"]},
        {"key": DISK, "operator": "Lt", "values": ["8"]},
    ]
    found: Json = {"matchExpressions": rng.sample(every, rng.randint(0, 2))}
    if rng.random() < 0.3:
        found["matchFields"] = [
            {"key": "metadata.name", "operator": rng.choice(("In", "NotIn")), "values": [f"n{rng.randint(0, 3)}"]}
        ]
    return found


def pod_terms(rng: Random) -> Json:
    """Return a random `podAffinity` or `podAntiAffinity`."""
    found: dict[str, Any] = {}
    if rng.random() < 0.5:
        found["requiredDuringSchedulingIgnoredDuringExecution"] = [_term(rng) for _ in range(rng.randint(1, 2))]
    if rng.random() < 0.6:
        found["preferredDuringSchedulingIgnoredDuringExecution"] = [
            {"weight": rng.choice((1, 10, 100)), "podAffinityTerm": _term(rng)} for _ in range(rng.randint(1, 2))
        ]
    return found


def _term(rng: Random) -> Json:
    found: Json = {"topologyKey": rng.choice((ZONE, HOST, DISK)), "labelSelector": _selector(rng)}
    if rng.random() < 0.2:
        found["namespaces"] = rng.sample("abc", 2)
    if rng.random() < 0.25:
        found["namespaceSelector"] = rng.choice(({}, {"matchLabels": {"team": "x"}}))
    if rng.random() < 0.15 and not _names(found["labelSelector"], "tier"):
        found[rng.choice(("matchLabelKeys", "mismatchLabelKeys"))] = ["tier"]
    return found


def _selector(rng: Random) -> Json:
    if rng.random() < 0.1:
        return {}
    if rng.random() < 0.6:
        return {"matchLabels": {rng.choice(("app", "tier")): rng.choice("uv")}}
    one: Json = {"key": "app", "operator": rng.choice(("Exists", "DoesNotExist"))}
    return {"matchExpressions": [one if rng.random() < 0.5 else {"key": "tier", "operator": "NotIn", "values": ["u"]}]}


def _names(selector: Json, key: str) -> bool:
    return key in selector.get("matchLabels", {}) or any(
        one["key"] == key for one in selector.get("matchExpressions", [])
    )


def constraints(rng: Random) -> list[Json]:
    """Return topology spread constraints with distinct (`topologyKey`, `whenUnsatisfiable`) pairs."""
    found = [_constraint(rng) for _ in range(rng.randint(1, 2))]
    return list({(one["topologyKey"], one["whenUnsatisfiable"]): one for one in found}.values())


def _constraint(rng: Random) -> Json:
    found: Json = {
        "topologyKey": rng.choice((ZONE, HOST, DISK)),
        "maxSkew": rng.choice((1, 1, 2)),
        "whenUnsatisfiable": rng.choice(("DoNotSchedule", "ScheduleAnyway")),
        "labelSelector": _selector(rng),
    }
    if rng.random() < 0.3:
        found["nodeAffinityPolicy"] = rng.choice(("Honor", "Ignore"))
    if rng.random() < 0.4:
        found["nodeTaintsPolicy"] = rng.choice(("Honor", "Ignore"))
    if rng.random() < 0.2 and found["whenUnsatisfiable"] == "DoNotSchedule":
        found["minDomains"] = rng.choice((2, 3))
    if rng.random() < 0.2 and not _names(found["labelSelector"], "tier"):
        found["matchLabelKeys"] = ["tier"]
    return found
