"""Predicts whether the API server's validation would refuse a Pod, as far as resources and placement are concerned.

For example, a container requests more cpu than its limit. Such a Pod may fit on a Node, but would never be created. The
rules that `model.spec` checks when it parses a Pod are not repeated here.

Each `_of_...` function yields a message for each violation in one part of the spec.
"""

import re
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from berth.amounts import is_extended
from berth_server.kinds.pod.model.requests import CPU, EPHEMERAL_STORAGE, MEMORY, Amount
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import containers, entries, of_containers, parsed, written
from berth_server.objects.faults import shown
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.template import at

_PAGES: Final = "hugepages-"
_SWAP: Final = "swap"
"""A feature gate decides whether this resource is allowed, so Berth lets it pass."""
_DNS_LABEL: Final = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_NAME: Final = r"[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
_KEY: Final = re.compile(rf"(?:(?=[^/]{{1,253}}/){_DNS_LABEL}(?:\.{_DNS_LABEL})*/)?{_NAME}")
"""A label key: an optional DNS prefix with a slash, and a name. An extended resource has the same form."""
_VALUE: Final = re.compile(rf"(?:{_NAME})?")
_MAX_DEPTH: Final = 10
"""How deep `_labels` searches for selectors."""


def violations(spec: JSON) -> Iterator[str]:
    """Yield the reasons for which the API server would refuse a Pod that has its defaults."""
    claims = [claim.get("name") for claim in entries(spec.get("resourceClaims"))]
    for container in containers(spec):
        who = f"container {container.get('name')}"
        resources = at(container, "resources")
        for name in (*at(resources, "limits"), *at(resources, "requests")):
            if not (name in (CPU, MEMORY, EPHEMERAL_STORAGE, _SWAP) or name.startswith(_PAGES) or _is_qualified(name)):
                yield f"{who} asks for {name}, which is no resource; write cpu, memory or a name such as nvidia.com/gpu"
        yield from (f"{who} {problem}" for problem in _of_amounts(resources))
        for claim in entries(resources.get("claims")):
            if claim.get("name") not in claims:
                yield f"{who} uses the claim {claim.get('name')}, which is not in spec.resourceClaims"
    yield from _of_pod_level(spec)
    yield from _of_ports(spec)
    yield from _of_constraints(spec)
    for field in ("affinity", "topologySpreadConstraints", "nodeSelector"):
        for key, values in _labels({field: spec.get(field)}, _MAX_DEPTH):
            yield from (f"spec.{field}: {problem}" for problem in _of_label(key, values))


def _is_qualified(name: str) -> bool:
    """Whether `name` is a valid resource name with a domain, such as nvidia.com/gpu."""
    return "/" in name and not name.startswith("requests.") and _KEY.fullmatch(name) is not None


def _of_amounts(resources: JSON) -> Iterator[str]:
    """Yield the violations in one `resources` field, worded to follow "the Pod" or "container app"."""
    requests = parsed(resources.get("requests"))
    limits = parsed(resources.get("limits"))
    for name, amount in (*limits.items(), *requests.items()):
        if is_extended(name) and amount % 1:
            yield f"asks for {float(amount):g} {name}, which must be a whole number"
        if name.startswith(_PAGES) and not _is_whole_pages(name, amount):
            yield f"asks for {written(name, amount)} {name}, which is not a whole number of pages"
    for name, request in requests.items():
        if request > limits.get(name, request):
            yield f"requests {written(name, request)} {name}, above its limit of {written(name, limits[name])}"
        elif (is_extended(name) or name.startswith(_PAGES)) and limits.get(name) != request:
            yield f"must have a {name} limit that equals its request of {written(name, request)}"
    names = requests.keys() | limits.keys()
    if any(name.startswith(_PAGES) for name in names) and names.isdisjoint((CPU, MEMORY)):
        yield "asks for huge pages, and so must also ask for cpu or memory"


def _is_whole_pages(name: str, amount: Amount) -> bool:
    size = parse_quantity(name.removeprefix(_PAGES))
    return size is not None and size > 0 and not amount % size


def _of_pod_level(spec: JSON) -> Iterator[str]:
    """Yield the violations in `spec.resources`, which must also cover what the containers ask for."""
    resources = at(spec, "resources")
    if not resources:
        return
    requests = parsed(resources.get("requests"))
    limits = parsed(resources.get("limits"))
    for name in (*limits, *requests):
        if name not in (CPU, MEMORY, _SWAP) and not name.startswith(_PAGES):
            yield f"spec.resources has {name}, which only a container can ask for"
    if resources.get("claims"):
        yield "spec.resources has claims, which only a container can use"
    if at(spec, "os").get("name") == "windows":
        yield "a Windows Pod must not set spec.resources"
    # Each entry is (field, the Pod's amounts, whose amounts they must cover, those amounts). The containers' requests
    # are summed. Their limits are compared one by one, because limits can be overcommitted. Those of huge pages equal
    # their requests.
    needs = [
        ("request", requests, "its containers", of_containers(spec, "requests")),
        *(
            ("limit", limits, f"container {container.get('name')}", parsed(at(container, "resources", "limits")))
            for container in containers(spec)
        ),
    ]
    yield from (f"the Pod {problem}" for problem in _of_amounts(resources))
    for field, given, who, needed in needs:
        for name, need in needed.items():
            if given.get(name, need) < need:
                has = written(name, given[name])
                wanted = written(name, need)
                yield f"the Pod's {name} {field} of {has} is below the {wanted} of {who}"


def _of_ports(spec: JSON) -> Iterator[str]:
    ports = [port for container in entries(spec.get("containers")) for port in entries(container.get("ports"))]
    on_host = [port for port in ports if port.get("hostPort")]
    if not on_host:
        return
    for port in on_host:
        if spec.get("hostNetwork") is True and port["hostPort"] != port.get("containerPort"):
            yield f"with hostNetwork, hostPort {port['hostPort']} must equal its containerPort"
    uses = Counter(
        (f"{port['hostPort']}/{port.get('protocol') or 'TCP'}", str(port.get("hostIP") or "")) for port in on_host
    )
    yield from (f"hostPort {port} is given twice" for (port, _), count in uses.items() if count > 1)


def _of_constraints(spec: JSON) -> Iterator[str]:
    if spec.get("nodeName") and spec.get("schedulingGates"):
        yield "a Pod with schedulingGates must not set nodeName"
    for toleration in entries(spec.get("tolerations")):
        if toleration.get("operator") == "Exists" and toleration.get("value"):
            yield "a toleration with the operator Exists must have no value"
        if toleration.get("tolerationSeconds") is not None and toleration.get("effect") != "NoExecute":
            yield "a toleration with tolerationSeconds must have the effect NoExecute"
    yield from _of_spreads(entries(spec.get("topologySpreadConstraints")))
    for claim in entries(spec.get("resourceClaims")):
        if bool(claim.get("resourceClaimName")) == bool(claim.get("resourceClaimTemplateName")):
            yield f"the claim {claim.get('name')} must set one of resourceClaimName and resourceClaimTemplateName"


def _of_spreads(spreads: list[JSON]) -> Iterator[str]:
    distinct = {(str(spread.get("topologyKey")), str(spread.get("whenUnsatisfiable"))) for spread in spreads}
    if len(distinct) < len(spreads):
        yield "two topologySpreadConstraints have the same topologyKey and whenUnsatisfiable"
    for spread in spreads:
        if spread.get("minDomains") is not None and spread.get("whenUnsatisfiable") != "DoNotSchedule":
            yield "a topology spread constraint with minDomains must be DoNotSchedule"
        if spread.get("matchLabelKeys") and spread.get("labelSelector") is None:
            yield "a topology spread constraint with matchLabelKeys must have a labelSelector"


def _labels(part: Any, depth: int) -> Iterator[tuple[Any, Any]]:
    """Yield (key, values) for each label that a selector in this part of the spec names, except in preferred terms."""
    if not depth:
        return
    for mapping in entries(part if isinstance(part, list) else [part]):
        for field, value in mapping.items():
            if field in ("nodeSelector", "matchLabels"):
                yield from ((key, [label]) for key, label in at(value).items())
            elif field == "matchExpressions":
                # The bounds of Gt and Lt are numbers, which may have a sign.
                terms = (term for term in entries(value) if term.get("operator") not in ("Gt", "Lt"))
                yield from ((term.get("key"), term.get("values")) for term in terms)
            elif not field.startswith("preferred"):
                yield from _labels(value, depth - 1)


def _of_label(key: Any, values: Any) -> Iterator[str]:
    if key and isinstance(key, str) and not _KEY.fullmatch(key):
        yield f"{shown(key)} is not the key of a label, such as example.com/zone"
    if not isinstance(values, list):
        return
    for value in values:
        if isinstance(value, str) and not _VALUE.fullmatch(value):
            yield f"{shown(value)} is not the value of a label, which has up to 63 letters, digits, dots and hyphens"
