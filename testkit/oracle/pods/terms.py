"""Lists a Pod's affinity and anti-affinity terms, and matches them against other Pods."""

from collections.abc import Iterator

from testkit.oracle.pods.world import Json, World, labels, selects


def terms(pod: Json, side: str, *, required: bool) -> Iterator[tuple[int, Json]]:
    """Yield (weight, term) for `side`, which is `podAffinity` or `podAntiAffinity`."""
    found = pod["spec"].get("affinity", {}).get(side, {})
    if required:
        for term in found.get("requiredDuringSchedulingIgnoredDuringExecution", []):
            yield 0, term
    else:
        for one in found.get("preferredDuringSchedulingIgnoredDuringExecution", []):
            yield one["weight"], one["podAffinityTerm"]


def weighted(pod: Json) -> Iterator[tuple[int, Json]]:
    """Yield preferred terms, anti-affinity with negative weights."""
    yield from terms(pod, "podAffinity", required=False)
    for weight, term in terms(pod, "podAntiAffinity", required=False):
        yield -weight, term


def matches(world: World, owner: Json, term: Json, pod: Json) -> bool:
    """Whether a term of the owner selects a Pod."""
    namespace = pod["metadata"]["namespace"]
    names = term.get("namespaces", [])
    if not names and term.get("namespaceSelector") is None:
        names = [owner["metadata"]["namespace"]]
    if namespace not in names and not selects(term.get("namespaceSelector"), world.namespaces.get(namespace, {})):
        return False
    if not selects(term.get("labelSelector"), labels(pod)):
        return False
    own, its = labels(owner), labels(pod)
    return all(its.get(key) == own[key] for key in term.get("matchLabelKeys", []) if key in own) and all(
        its.get(key) != own[key] for key in term.get("mismatchLabelKeys", []) if key in own
    )


def together(one: Json, other: Json, key: str) -> bool:
    """Whether two Nodes are in one domain."""
    return key in labels(one) and labels(one)[key] == labels(other).get(key)
