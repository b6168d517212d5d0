"""The API server's defaults for a Pod, as far as they affect placement. Each function changes `spec` in place."""

from functools import partial
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.model.requests import CPU, MEMORY, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import containers, entries, fill, of_containers, written
from berth_server.objects.template import at

_GRACE_SECONDS: Final = 300
_TOLERATED: Final = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
_EVICTING: Final = ("NoExecute", "", None)
"""The effects with which a toleration covers a NoExecute taint. An empty effect matches every effect."""


def default_containers(spec: JSON) -> None:
    """Default requests to limits and, under hostNetwork, host ports to container ports."""
    for container in containers(spec):
        fill(container, ("resources", "requests"), at(container, "resources", "limits"))
        if spec.get("hostNetwork") is not True:
            continue
        for port in entries(container.get("ports")):
            if not port.get("hostPort"):
                port["hostPort"] = port.get("containerPort")


def default_pod_resources(spec: JSON) -> None:
    """Default Pod-level requests to those of the containers, or else to the Pod-level limits.

    Since Kubernetes 1.37 this happens after admission, so the defaults of a LimitRange count.
    """
    requests = at(spec, "resources", "requests")
    limits = at(spec, "resources", "limits")
    if not requests and not limits:
        return
    # Huge pages get a Pod-level limit from the containers' limits, unless the Pod requests them itself.
    pages = {name: amount for name, amount in of_containers(spec, "limits").items() if name.startswith("hugepages-")}
    fill(
        spec,
        ("resources", "limits"),
        _written({name: amount for name, amount in pages.items() if name not in requests}),
    )
    asked = {name: amount for name, amount in of_containers(spec, "requests").items() if name in (CPU, MEMORY)}
    fill(spec, ("resources", "requests"), {**at(spec, "resources", "limits"), **_written(asked)})


def default_tolerations(spec: JSON) -> None:
    """Tolerate a Node that is not ready or unreachable for five minutes, as DefaultTolerationSeconds does."""
    given = entries(spec.get("tolerations"))
    missing = [
        {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": _GRACE_SECONDS}
        for key in _TOLERATED
        if not any(_covers(toleration, key) for toleration in given)
    ]
    add_tolerations(spec, missing)


def _covers(toleration: JSON, key: str) -> bool:
    """Whether a toleration is about the NoExecute taint with this key, so that the Pod gets no default for it."""
    return toleration.get("key") in (key, "", None) and toleration.get("effect") in _EVICTING


def add_tolerations(spec: JSON, more: list[JSON]) -> None:
    """Append the tolerations that the Pod does not have yet."""
    given: Any = spec.get("tolerations")
    if more and isinstance(given, list | None):
        as_key = partial(msgspec.json.encode, order="sorted")
        present = set(map(as_key, given or ()))
        spec["tolerations"] = [*(given or ()), *(new for new in more if as_key(new) not in present)]


def _written(amounts: Amounts) -> JSON:
    return {name: written(name, amount) for name, amount in amounts.items()}
