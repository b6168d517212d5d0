"""Predicts whether the API server's validation would refuse a Pod, as far as resources and placement are concerned.

For example, a container requests more cpu than its limit. Such a Pod may fit on a Node, but would never be created. The
rules that `model.spec_parser` checks when it parses a Pod are not repeated here.

Each function yields a message for each violation in one part of the spec.
"""

from collections import Counter
from collections.abc import Iterator

from berth_server.kinds.pod.simulation.admission.label_syntax import label_violations
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.resource_validation import container_violations, pod_level_violations
from berth_server.kinds.pod.simulation.admission.values import objects_in_list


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
    ports = list(_ports_with_host_port(spec))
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


def _ports_with_host_port(spec: JSON) -> Iterator[JSON]:
    for container in objects_in_list(spec.get("containers")):
        for port in objects_in_list(container.get("ports")):
            if port.get("hostPort"):
                yield port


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
