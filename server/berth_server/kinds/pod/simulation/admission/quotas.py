"""The ResourceQuota admission plugin: which quotas cover a Pod, and what the Pod counts against them.

A `Charge` is what one Pod adds to one limit, such as 2 cpu to `requests.cpu`. The caller sums the charges of all new
Pods, and compares them with the limit. `quotas` always has ResourceQuotas as JSON, by name.
"""

from collections.abc import Iterator, Mapping
from functools import cache, partial
from typing import Any, Final

from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import CPU, EPHEMERAL_STORAGE, MEMORY, PODS, added
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import containers, entries, of_pod, parsed
from berth_server.objects.admission import Charge
from berth_server.objects.template import at

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"


def covering(spec: JSON, quotas: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the quotas whose scopes all match the Pod."""
    # Cached, because `_has_trait` walks the whole Pod, and a caller's quotas can repeat a scope thousands of times.
    has_trait = cache(partial(_has_trait, spec))

    def in_scope(scope: JSON) -> bool:
        name = str(scope.get("scopeName"))
        return _selects(scope, spec.get("priorityClassName")) if name == "PriorityClass" else has_trait(name)

    return {name: quota for name, quota in quotas.items() if all(map(in_scope, _scopes(quota)))}


def covers_claim(quota: JSON, attributes_class: str) -> bool:
    """Whether all scopes of a quota match a claim. Only the scope VolumeAttributesClass can match a claim."""
    return all(
        scope.get("scopeName") == "VolumeAttributesClass" and _selects(scope, attributes_class)
        for scope in _scopes(quota)
    )


def _scopes(quota: JSON) -> list[JSON]:
    """Return a quota's `scopes` and `scopeSelector` as one list of match expressions."""
    plain = at(quota, "spec").get("scopes")
    named = [{"scopeName": name, "operator": "Exists"} for name in plain] if isinstance(plain, list) else []
    return [*named, *entries(at(quota, "spec", "scopeSelector").get("matchExpressions"))]


def violations(spec: JSON, quotas: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the quotas would refuse the Pod, however much they have left.

    If a quota limits cpu or memory, each container must state that amount, unless the Pod states it as a whole.
    """
    for name, quota in quotas.items():
        for limit in at(quota, "spec", "hard"):
            field, resource = _counted(limit)
            is_required = resource in (CPU, MEMORY) and resource not in at(spec, "resources", field)
            if not is_required:
                continue
            for container in containers(spec):
                if resource not in at(container, "resources", field):
                    who = f"container {container.get('name')}"
                    yield f"ResourceQuota {name}: {who} must set resources.{field}.{resource}"


def charges(spec: JSON, namespace: str, quotas: Mapping[str, JSON]) -> Iterator[Charge]:
    """Yield what the Pod counts against each limit of the quotas."""
    if not quotas:
        return
    overhead = parsed(spec.get("overhead"))
    limits = of_pod(spec, "limits")
    totals = {
        "requests": {**added(of_pod(spec, "requests"), overhead), PODS: 1},
        "limits": added(limits, {name: amount for name, amount in overhead.items() if name in limits}),
    }
    for name, quota in quotas.items():
        for limit, quantity in at(quota, "spec", "hard").items():
            field, resource = _counted(limit)
            hard = parsed({resource: quantity}).get(resource)
            used = parsed({resource: at(quota, "status", "used").get(limit)}).get(resource)
            # The quota has no status. With None, the caller sums the requests of all Pods in the namespace. That would
            # be wrong for limits, and for a quota that covers only some Pods.
            if used is None and (field == "limits" or at(quota, "spec").keys() & {"scopes", "scopeSelector"}):
                used = 0
            if hard is not None and (amount := totals[field].get(resource)):
                yield Charge(f"{namespace}/{name}", limit, POD, resource, amount, hard, used)


def _counted(limit: str) -> tuple[str, str]:
    """Return the field and the resource that a key of `spec.hard` counts. The resource is "" if Pods do not count.

    For example, `limits.cpu` gives ("limits", "cpu"), `memory` gives ("requests", "memory"), and `services` gives
    ("requests", "").
    """
    field, _, resource = limit.partition(".")
    if (field == "requests" and resource != "storage") or (
        field == "limits" and resource in (CPU, MEMORY, EPHEMERAL_STORAGE)
    ):
        return field, resource
    if limit in (CPU, MEMORY, EPHEMERAL_STORAGE) or limit.startswith("hugepages-"):
        return "requests", limit
    return "requests", PODS if limit in (PODS, "count/pods") else ""


def _has_trait(spec: JSON, scope: str) -> bool:
    """Whether a Pod is in a quota scope other than PriorityClass. `Terminating` means that it has a deadline."""
    match scope:
        case "Terminating" | "NotTerminating" as name:
            return (spec.get("activeDeadlineSeconds") is not None) == bool(name == "Terminating")
        case "BestEffort" | "NotBestEffort" as name:
            asks = any(
                of_pod(spec, field).get(resource) for field in ("requests", "limits") for resource in (CPU, MEMORY)
            )
            return asks == bool(name == "NotBestEffort")
        case "CrossNamespacePodAffinity":
            return any(term.get("namespaces") or term.get("namespaceSelector") is not None for term in _terms(spec))
    return False


def _selects(scope: JSON, name: Any) -> bool:
    """Whether a scope's match expression holds for the name of a class. An empty `name` means no class."""
    operator = scope.get("operator")
    values = scope.get("values")
    matches = bool(name) and (operator in ("Exists", "DoesNotExist") or (isinstance(values, list) and name in values))
    # NotIn and DoesNotExist are the negations of In and Exists.
    return matches == (operator in ("In", "Exists"))


def _terms(spec: JSON) -> Iterator[JSON]:
    """Yield all of a Pod's affinity and anti-affinity terms, both required and preferred."""
    for side in ("podAffinity", "podAntiAffinity"):
        affinity = at(spec, "affinity", side)
        yield from entries(affinity.get(_REQUIRED))
        yield from (at(weighted, "podAffinityTerm") for weighted in entries(affinity.get(_PREFERRED)))
