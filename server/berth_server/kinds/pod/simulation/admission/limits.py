"""Predicts what the LimitRanger admission plugin does with a manifest.

It gives containers default requests and limits, and refuses amounts outside the bounds of a LimitRange. In all
functions, `ranges` has the LimitRanges of the namespace as JSON, by name. A *rule* is one entry of `spec.limits`.
"""

from collections.abc import Iterator, Mapping

from berth_server.kinds.pod.model.requests import CPU, MILLI, Amount, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import (
    container_amounts,
    containers,
    fill_missing,
    format_amount,
    objects_in_list,
    parse_quantities,
    pod_amounts,
)
from berth_server.objects.template import at


def apply_defaults(spec: JSON, ranges: Mapping[str, JSON]) -> None:
    """Give each container the default limits and requests that it lacks."""
    for content in ranges.values():
        limits, requests = defaults_of(content)
        for container in containers(spec):
            fill_missing(container, ("resources", "limits"), limits)
            fill_missing(container, ("resources", "requests"), requests)


def defaults_of(limit_range: JSON) -> tuple[JSON, JSON]:
    """Return the default limits and the default requests that a LimitRange has for containers."""
    limits: JSON = {}
    requests: JSON = {}
    for rule in objects_in_list(at(limit_range, "spec").get("limits")):
        if rule.get("type") == "Container":
            # The API server fills in a LimitRange this way. One that comes from a file has not been filled in.
            default = {**at(rule, "max"), **at(rule, "default")}
            limits |= default
            requests |= {**at(rule, "min"), **default, **at(rule, "defaultRequest")}
    return limits, requests


def violations(spec: JSON, ranges: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the LimitRanges would refuse a Pod."""
    for name, rule in _rules_of_type(ranges, "Container"):
        for container in containers(spec):
            requests = container_amounts(container, "requests")
            limits = container_amounts(container, "limits")
            for problem in _rule_violations(rule, requests, limits):
                yield f"LimitRange {name}: container {container.get('name')} {problem}"
    for name, rule in _rules_of_type(ranges, "Pod"):
        for problem in _rule_violations(rule, pod_amounts(spec, "requests"), pod_amounts(spec, "limits")):
            yield f"LimitRange {name}: the Pod {problem}"


def claim_violations(requests: Amounts, ranges: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the LimitRanges would refuse a PersistentVolumeClaim."""
    for name, rule in _rules_of_type(ranges, "PersistentVolumeClaim"):
        for resource, least in parse_quantities(rule.get("min")).items():
            if resource not in requests or requests[resource] < least:
                yield f"LimitRange {name}: a claim must request at least {format_amount(resource, least)} {resource}"
        for resource, most in parse_quantities(rule.get("max")).items():
            if resource not in requests or requests[resource] > most:
                yield f"LimitRange {name}: a claim must request at most {format_amount(resource, most)} {resource}"


def _rules_of_type(ranges: Mapping[str, JSON], kind: str) -> Iterator[tuple[str, JSON]]:
    """Yield each rule whose `type` is `kind`, as (name of its LimitRange, rule)."""
    for name, content in ranges.items():
        for rule in objects_in_list(at(content, "spec").get("limits")):
            if rule.get("type") == kind:
                yield name, rule


def _rule_violations(rule: JSON, requests: Amounts, limits: Amounts) -> Iterator[str]:
    """Yield each way in which the amounts break a rule, worded to follow "the Pod" or "container app"."""
    for name, least in parse_quantities(rule.get("min")).items():
        if not _meets_minimum(requests.get(name), limits.get(name), least):
            yield f"must request at least {format_amount(name, least)} {name}"

    for name, most in parse_quantities(rule.get("max")).items():
        if not _meets_maximum(requests.get(name), limits.get(name), most):
            yield f"must have a {name} limit of at most {format_amount(name, most)}"

    for name, ratio in parse_quantities(rule.get("maxLimitRequestRatio")).items():
        scale = MILLI if name == CPU else 1  # cpu is parsed in millicores, but a ratio has no unit
        request = requests.get(name)
        limit = limits.get(name)
        if not request or not limit or limit * scale > request * ratio:
            yield f"must have a {name} limit of at most {float(ratio / scale):g} times its request"


def _meets_minimum(request: Amount | None, limit: Amount | None, least: Amount) -> bool:
    """Whether there is a request, and neither it nor the limit is below `least`."""
    if request is None or request < least:
        return False
    return limit is None or limit >= least


def _meets_maximum(request: Amount | None, limit: Amount | None, most: Amount) -> bool:
    """Whether there is a limit, and neither it nor the request is above `most`."""
    if limit is None or limit > most:
        return False
    return request is None or request <= most
