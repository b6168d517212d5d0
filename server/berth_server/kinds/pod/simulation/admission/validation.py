"""Predicts whether the API server's validation would refuse a Pod, as far as resources and placement are concerned.

For example, a container requests more cpu than its limit. Such a Pod may fit on a Node, but would never be created. The
rules that `model.spec_parser` checks when it parses a Pod are not repeated here.

Each function yields a message for each violation in one part of the spec.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from berth.amounts import is_extended
from berth_server.kinds.pod.model.requests import CPU, EPHEMERAL_STORAGE, MEMORY, Amount, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import (
    container_amounts,
    containers,
    containers_peak,
    format_amount,
    host_ports,
    parse_quantities,
)
from berth_server.objects.faults import shown
from berth_server.objects.json_values import at, objects_in_list
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.selectors import LABEL_KEY, LABEL_VALUE


def violations(spec: JSON) -> Iterator[str]:
    """Yield the reasons for which the API server would refuse a Pod that has its defaults."""
    yield from container_violations(spec)
    yield from pod_level_violations(spec)
    yield from _host_port_violations(spec)
    if spec.get("nodeName") and spec.get("schedulingGates"):
        yield "a Pod with schedulingGates must not set nodeName"
    yield from _toleration_violations(spec)
    yield from _spread_violations(spec)
    yield from _resource_claim_violations(spec)
    yield from label_violations(spec)


def _host_port_violations(spec: JSON) -> Iterator[str]:
    ports = list(host_ports(objects_in_list(spec.get("containers"))))
    if spec.get("hostNetwork") is True:
        for port in ports:
            if port["hostPort"] != port.get("containerPort"):
                yield f"with hostNetwork, hostPort {port['hostPort']} must equal its containerPort"

    uses = Counter[tuple[str, str]]()
    for port in ports:
        protocol = port.get("protocol") or "TCP"
        host_ip = str(port.get("hostIP") or "")
        uses[f"{port['hostPort']}/{protocol}", host_ip] += 1
    for (port_and_protocol, _host_ip), count in uses.items():
        if count > 1:
            yield f"hostPort {port_and_protocol} is given twice"


def _toleration_violations(spec: JSON) -> Iterator[str]:
    for toleration in objects_in_list(spec.get("tolerations")):
        if toleration.get("operator") == "Exists" and toleration.get("value"):
            yield "a toleration with the operator Exists must have no value"
        if toleration.get("tolerationSeconds") is not None and toleration.get("effect") != "NoExecute":
            yield "a toleration with tolerationSeconds must have the effect NoExecute"


def _spread_violations(spec: JSON) -> Iterator[str]:
    spreads = objects_in_list(spec.get("topologySpreadConstraints"))
    distinct = {(str(spread.get("topologyKey")), str(spread.get("whenUnsatisfiable"))) for spread in spreads}
    if len(distinct) < len(spreads):
        yield "two topologySpreadConstraints have the same topologyKey and whenUnsatisfiable"

    for spread in spreads:
        if spread.get("minDomains") is not None and spread.get("whenUnsatisfiable") != "DoNotSchedule":
            yield "a topology spread constraint with minDomains must be DoNotSchedule"
        if spread.get("matchLabelKeys") and spread.get("labelSelector") is None:
            yield "a topology spread constraint with matchLabelKeys must have a labelSelector"


def _resource_claim_violations(spec: JSON) -> Iterator[str]:
    for claim in objects_in_list(spec.get("resourceClaims")):
        names_claim = bool(claim.get("resourceClaimName"))
        names_template = bool(claim.get("resourceClaimTemplateName"))
        if names_claim == names_template:
            yield f"the claim {claim.get('name')} must set one of resourceClaimName and resourceClaimTemplateName"


# --- resources ----------------------------------------------------------------------------------------------------

_HUGE_PAGES: Final = "hugepages-"
_SWAP: Final = "swap"
"""A feature gate decides whether this resource is allowed, so Berth lets it pass."""


def container_violations(spec: JSON) -> Iterator[str]:
    """Yield the violations in the `resources` of the containers."""
    pod_claim_names = [claim.get("name") for claim in objects_in_list(spec.get("resourceClaims"))]
    for container in containers(spec):
        who = f"container {container.get('name')}"
        resources = at(container, "resources")
        for name in (*at(resources, "limits"), *at(resources, "requests")):
            if not _is_container_resource(name):
                yield f"{who} asks for {name}, which is no resource; write cpu, memory or a name such as nvidia.com/gpu"

        yield from _amount_violations(who, resources)

        for claim in objects_in_list(resources.get("claims")):
            if claim.get("name") not in pod_claim_names:
                yield f"{who} uses the claim {claim.get('name')}, which is not in spec.resourceClaims"


def _is_container_resource(name: str) -> bool:
    if name in (CPU, MEMORY, EPHEMERAL_STORAGE, _SWAP) or name.startswith(_HUGE_PAGES):
        return True
    # Any other resource has the form of a label key with a domain, such as nvidia.com/gpu.
    return "/" in name and not name.startswith("requests.") and LABEL_KEY.fullmatch(name) is not None


def pod_level_violations(spec: JSON) -> Iterator[str]:
    """Yield the violations in `spec.resources`, which must also cover what the containers ask for."""
    resources = at(spec, "resources")
    if not resources:
        return
    requests = parse_quantities(resources.get("requests"))
    limits = parse_quantities(resources.get("limits"))

    for name in (*limits, *requests):
        if name not in (CPU, MEMORY, _SWAP) and not name.startswith(_HUGE_PAGES):
            yield f"spec.resources has {name}, which only a container can ask for"
    if resources.get("claims"):
        yield "spec.resources has claims, which only a container can use"
    if at(spec, "os").get("name") == "windows":
        yield "a Windows Pod must not set spec.resources"
    yield from _amount_violations("the Pod", resources)

    # The containers' requests are summed. Their limits are compared one by one, because limits can be overcommitted.
    # Those of huge pages cannot be, but they equal the requests, and so are summed too.
    yield from _uncovered_amounts("request", requests, "its containers", containers_peak(spec, "requests"))
    for container in containers(spec):
        who = f"container {container.get('name')}"
        yield from _uncovered_amounts("limit", limits, who, container_amounts(container, "limits"))


def _uncovered_amounts(noun: str, pod_level_amounts: Amounts, who: str, needed_amounts: Amounts) -> Iterator[str]:
    """Yield a message for each Pod-level amount that is below what `who` needs. `noun` is "request" or "limit"."""
    for name, needed in needed_amounts.items():
        if name in pod_level_amounts and pod_level_amounts[name] < needed:
            given = format_amount(name, pod_level_amounts[name])
            yield f"the Pod's {name} {noun} of {given} is below the {format_amount(name, needed)} of {who}"


def _amount_violations(who: str, resources: JSON) -> Iterator[str]:
    """Yield the violations in one `resources` field. `who` is its owner: "the Pod" or "container app"."""
    requests = parse_quantities(resources.get("requests"))
    limits = parse_quantities(resources.get("limits"))

    for name, amount in (*limits.items(), *requests.items()):
        if is_extended(name) and amount % 1 != 0:
            yield f"{who} asks for {float(amount):g} {name}, which must be a whole number"
        if name.startswith(_HUGE_PAGES) and not _is_whole_pages(name, amount):
            yield f"{who} asks for {format_amount(name, amount)} {name}, which is not a whole number of pages"

    for name, request in requests.items():
        limit = limits.get(name)
        if limit is not None and request > limit:
            limit_text = format_amount(name, limit)
            yield f"{who} requests {format_amount(name, request)} {name}, above its limit of {limit_text}"
        elif limit != request and not _can_be_overcommitted(name):
            yield f"{who} must have a {name} limit that equals its request of {format_amount(name, request)}"

    names = requests.keys() | limits.keys()
    has_huge_pages = any(name.startswith(_HUGE_PAGES) for name in names)
    if has_huge_pages and CPU not in names and MEMORY not in names:
        yield f"{who} asks for huge pages, and so must also ask for cpu or memory"


def _can_be_overcommitted(name: str) -> bool:
    return not is_extended(name) and not name.startswith(_HUGE_PAGES)


def _is_whole_pages(name: str, amount: Amount) -> bool:
    page_size = parse_quantity(name.removeprefix(_HUGE_PAGES))
    return page_size is not None and page_size > 0 and amount % page_size == 0


# --- the syntax of labels -----------------------------------------------------------------------------------------

_MAX_DEPTH: Final = 10
"""How deep the search for selectors goes."""


class _NamedLabel(NamedTuple):
    """A label key that a selector names, with its list of values. Both come from JSON, and may have any type."""

    key: Any
    values: Any


def label_violations(spec: JSON) -> Iterator[str]:
    """Yield a message for each malformed key or value in the Pod's selectors, except in preferred terms."""
    for field in ("affinity", "topologySpreadConstraints", "nodeSelector"):
        for label in _find_labels({field: spec.get(field)}, _MAX_DEPTH):
            for problem in _syntax_problems(label):
                yield f"spec.{field}: {problem}"


def _find_labels(part: Any, depth_left: int) -> Iterator[_NamedLabel]:
    """Yield the labels of all selectors in a part of the spec, which is an object or a list of objects."""
    if depth_left == 0:
        return
    objects = objects_in_list(part if isinstance(part, list) else [part])
    for mapping in objects:
        for field, value in mapping.items():
            yield from _find_labels_in_field(field, value, depth_left)


def _find_labels_in_field(field: str, value: Any, depth_left: int) -> Iterator[_NamedLabel]:
    if field in ("nodeSelector", "matchLabels"):
        for key, label_value in at(value).items():
            yield _NamedLabel(key, [label_value])
    elif field == "matchExpressions":
        for expression in objects_in_list(value):
            # The bounds of Gt and Lt are numbers, which may have a sign.
            if expression.get("operator") not in ("Gt", "Lt"):
                yield _NamedLabel(expression.get("key"), expression.get("values"))
    elif not field.startswith("preferred"):
        yield from _find_labels(value, depth_left - 1)


def _syntax_problems(label: _NamedLabel) -> Iterator[str]:
    if label.key and isinstance(label.key, str) and not LABEL_KEY.fullmatch(label.key):
        yield f"{shown(label.key)} is not the key of a label, such as example.com/zone"
    if not isinstance(label.values, list):
        return
    for value in label.values:
        if isinstance(value, str) and not LABEL_VALUE.fullmatch(value):
            yield f"{shown(value)} is not the value of a label, which has up to 63 letters, digits, dots and hyphens"
