"""Finds the updates of a workload that the API server refuses, so that no rollout starts."""

from typing import Any, Final

import msgspec

from berth_server.kinds.pod.controllers.census import Census
from berth_server.objects.faults import Faults
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.selectors import compile_selector
from berth_server.objects.template import JSON, at
from berth_server.objects.updates import Strategy, UpdatePolicy

_STRATEGIES: Final = {"Deployment": "strategy", "StatefulSet": "updateStrategy"}
"""A DaemonSet may have `rollingUpdate` with any strategy."""


def refusal_of_update(census: Census, policy: UpdatePolicy) -> tuple[str, str] | None:
    """Return the problem and its fix, or None if Berth knows of none."""
    kind = census.key.kind
    if kind not in (*_STRATEGIES, "DaemonSet", "ReplicaSet"):
        return None
    spec, key = msgspec.json.decode(policy.spec), _STRATEGIES.get(kind)
    if key and policy.strategy is not Strategy.ROLLING and at(spec, key).get("rollingUpdate") is not None:
        return f"{policy.strategy.value} allows no rollingUpdate", f"set spec.{key}.rollingUpdate to null"
    selector = compile_selector(at(spec, "selector"), "", Faults())
    labels = at(msgspec.json.decode(policy.template), "metadata", "labels")
    if selector is not None and not selector.matches({name: str(value or "") for name, value in labels.items()}):
        return "spec.selector does not match the template", "give the template the labels of the selector"
    newest = max(census.stored.values(), key=lambda stored: stored.serial, default=None)
    if newest is None or policy.is_hook:
        return None
    before, after = _immutable(newest.manifest("")["spec"]), _immutable(spec)
    # Applying a manifest may keep the fields that it leaves out.
    if changed := next((name for name in after if spec.get(name) and before[name] != after[name]), None):
        return f"spec.{changed} cannot be changed", f"keep its present value, or delete the {kind} first"
    return None


def _immutable(spec: JSON) -> JSON:
    """Return those fields in a form that defaults and controllers do not affect."""
    selector, claims = at(spec, "selector"), spec.get("volumeClaimTemplates")
    labels = at(selector, "matchLabels") | {"pod-template-hash": ""}
    return {
        "selector": compile_selector(selector | {"matchLabels": labels}, "", Faults()),
        "serviceName": spec.get("serviceName"),
        "podManagementPolicy": spec.get("podManagementPolicy") == "Parallel",
        "volumeClaimTemplates": list(map(_claim, claims)) if isinstance(claims, list) else [],
    }


def _claim(template: Any) -> tuple[object, ...]:
    metadata, spec = at(template, "metadata"), at(template, "spec")
    size = parse_quantity(str(at(spec, "resources", "requests").get("storage")))
    return metadata.get("name"), at(metadata, "labels"), size, spec.get("accessModes"), spec.get("storageClassName")
