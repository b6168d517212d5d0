"""Predicts what the LimitRanger admission plugin does with a manifest.

It gives containers default requests and limits, and refuses amounts outside the bounds of a LimitRange. In all
functions, `ranges` has the LimitRanges of the namespace as JSON, by name. A *rule* is one entry of `spec.limits`.
"""

from collections.abc import Iterator, Mapping

from berth_server.kinds.pod.model.requests import CPU, MILLI, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import containers, entries, fill, of_pod, parsed, written
from berth_server.objects.template import at


def apply_defaults(spec: JSON, ranges: Mapping[str, JSON]) -> None:
    """Give each container the default limits and requests that it lacks."""
    for content in ranges.values():
        limits, requests = defaults_of(content)
        for container in containers(spec):
            fill(container, ("resources", "limits"), limits)
            fill(container, ("resources", "requests"), requests)


def defaults_of(limit_range: JSON) -> tuple[JSON, JSON]:
    """Return the default limits and the default requests that a LimitRange has for containers."""
    limits: JSON = {}
    requests: JSON = {}
    for rule in entries(at(limit_range, "spec").get("limits")):
        if rule.get("type") == "Container":
            # The API server fills in a LimitRange this way. One that comes from a file has not been filled in.
            default = {**at(rule, "max"), **at(rule, "default")}
            limits |= default
            requests |= {**at(rule, "min"), **default, **at(rule, "defaultRequest")}
    return limits, requests


def violations(spec: JSON, ranges: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the LimitRanges would refuse a Pod."""
    for name, rule in _rules(ranges, "Container"):
        for container in containers(spec):
            requests, limits = (parsed(at(container, "resources", field)) for field in ("requests", "limits"))
            for problem in _outside(rule, requests, limits):
                yield f"LimitRange {name}: container {container.get('name')} {problem}"
    for name, rule in _rules(ranges, "Pod"):
        for problem in _outside(rule, of_pod(spec, "requests"), of_pod(spec, "limits")):
            yield f"LimitRange {name}: the Pod {problem}"


def claim_violations(requests: Amounts, ranges: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the LimitRanges would refuse a PersistentVolumeClaim."""
    for name, rule in _rules(ranges, "PersistentVolumeClaim"):
        for resource, least in parsed(rule.get("min")).items():
            if resource not in requests or requests[resource] < least:
                yield f"LimitRange {name}: a claim must request at least {written(resource, least)} {resource}"
        for resource, most in parsed(rule.get("max")).items():
            if resource not in requests or requests[resource] > most:
                yield f"LimitRange {name}: a claim must request at most {written(resource, most)} {resource}"


def _rules(ranges: Mapping[str, JSON], kind: str) -> Iterator[tuple[str, JSON]]:
    """Yield each rule whose `type` is `kind`, as (name of its LimitRange, rule)."""
    for name, content in ranges.items():
        yield from ((name, rule) for rule in entries(at(content, "spec").get("limits")) if rule.get("type") == kind)


def _outside(rule: JSON, requests: Amounts, limits: Amounts) -> Iterator[str]:
    """Yield each way in which the amounts break a rule, worded to follow "the Pod" or "container app"."""
    for name, least in parsed(rule.get("min")).items():
        if name not in requests or min(requests[name], limits.get(name, least)) < least:
            yield f"must request at least {written(name, least)} {name}"
    for name, most in parsed(rule.get("max")).items():
        if name not in limits or max(limits[name], requests.get(name, 0)) > most:
            yield f"must have a {name} limit of at most {written(name, most)}"
    for name, ratio in parsed(rule.get("maxLimitRequestRatio")).items():
        scale = MILLI if name == CPU else 1  # `parsed` reads cpu in millicores, but a ratio has no unit
        if not requests.get(name) or not limits.get(name) or limits[name] * scale > requests[name] * ratio:
            yield f"must have a {name} limit of at most {float(ratio / scale):g} times its request"
