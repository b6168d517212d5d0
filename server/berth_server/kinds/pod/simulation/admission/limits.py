"""The LimitRanger admission plugin, and the API server's own checks of requests against limits."""

from collections.abc import Iterator, Mapping
from math import ceil

from berth.amounts import of_item
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import CPU, MILLI, Amount, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import (
    at,
    containers,
    entries,
    fill,
    of_containers,
    of_pod,
    parsed,
)


def apply_defaults(spec: JSON, ranges: Mapping[str, JSON]) -> None:
    """Give each container the default limits and requests that it lacks."""
    for content in ranges.values():
        limits: JSON = {}
        requests: JSON = {}
        for rule in entries(at(content, "spec").get("limits")):
            if rule.get("type") == "Container":
                # The API server fills in a LimitRange this way. One that comes from a file has not been filled in.
                default = {**at(rule, "max"), **at(rule, "default")}
                limits |= default
                requests |= {**at(rule, "min"), **default, **at(rule, "defaultRequest")}
        for each in containers(spec):
            fill(each, ("resources", "limits"), limits)
            fill(each, ("resources", "requests"), requests)


def violations(spec: JSON, ranges: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the reasons for which the API server would refuse the Pod's resources."""
    own = [
        (
            f"container {each.get('name')}",
            parsed(at(each, "resources", "requests")),
            parsed(at(each, "resources", "limits")),
        )
        for each in containers(spec)
    ]
    level = parsed(at(spec, "resources", "requests")), parsed(at(spec, "resources", "limits"))
    for who, requests, limits in (*own, ("the Pod", *level)):
        for name, limit in limits.items():
            if requests.get(name, 0) > limit:
                yield f"{who} requests {_shown(name, requests[name])} {name}, above its limit of {_shown(name, limit)}"
    if any(level):
        yield from _below_containers(spec, *level)
    whole = [("the Pod", of_pod(spec, "requests"), of_pod(spec, "limits"))]
    for name, content in ranges.items():
        for rule in entries(at(content, "spec").get("limits")):
            kind = rule.get("type")
            for who, requests, limits in own if kind == "Container" else whole if kind == "Pod" else ():
                yield from (f"LimitRange {name}: {who} {each}" for each in _outside(rule, requests, limits))


def _below_containers(spec: JSON, requests: Amounts, limits: Amounts) -> Iterator[str]:
    """Compare Pod-level resources with the sum for all containers, or with each limit that can be overcommitted."""
    pages = {name: each for name, each in of_containers(spec, "limits").items() if name.startswith("hugepages-")}
    needs = [
        ("request", requests, "its containers", of_containers(spec, "requests")),
        ("limit", limits, "its containers", pages),
        *(
            ("limit", limits, f"container {each.get('name')}", parsed(at(each, "resources", "limits")))
            for each in entries(spec.get("containers"))
        ),
    ]
    for field, given, who, needed in needs:
        for name, need in needed.items():
            if given.get(name, need) < need:
                has, wanted = _shown(name, given[name]), _shown(name, need)
                yield f"the Pod's {name} {field} of {has} is below the {wanted} of {who}"


def _outside(rule: JSON, requests: Amounts, limits: Amounts) -> Iterator[str]:
    for name, least in parsed(rule.get("min")).items():
        if name not in requests or min(requests[name], limits.get(name, least)) < least:
            yield f"must request at least {_shown(name, least)} {name}"
    for name, most in parsed(rule.get("max")).items():
        if name not in limits or max(limits[name], requests.get(name, 0)) > most:
            yield f"must have a {name} limit of at most {_shown(name, most)}"
    for name, ratio in parsed(rule.get("maxLimitRequestRatio")).items():
        scale = MILLI if name == CPU else 1  # `parsed` reads cpu in millicores, but a ratio has no unit
        if not requests.get(name) or not limits.get(name) or limits[name] * scale > requests[name] * ratio:
            yield f"must have a {name} limit of at most {float(ratio / scale):g} times its request"


def _shown(name: str, amount: Amount) -> str:
    return of_item(POD, name, ceil(amount))
