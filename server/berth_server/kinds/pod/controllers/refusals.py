"""Finds the updates of a workload that the API server refuses, so that no rollout starts.

The usual case is a change to an immutable field, such as a Deployment's selector. The forecast of an upgrade asks here
before it plays the rollout. "Follows" names the function of Kubernetes that a rule follows.
"""

from typing import Any, Final

import msgspec

from berth_server.kinds.pod.controllers.census import Census
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.objects.faults import Faults
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.selectors import Requirement, Selector, compile_selector
from berth_server.objects.template import JSON, at
from berth_server.objects.updates import Strategy, UpdatePolicy

_STRATEGIES: Final = {"Deployment": "strategy", "StatefulSet": "updateStrategy"}
"""The field of the strategy, for the kinds that allow `rollingUpdate` only with the type RollingUpdate.

A DaemonSet may have `rollingUpdate` with any type.
"""
ALL_AT_ONCE: Final = "set maxSurge to 0 and maxUnavailable to 100%, which stops all old Pods at once"
"""Advice with the effect of the strategy Recreate. Unlike a change to Recreate, every way of applying accepts it."""


def refusal_of_update(census: Census, policy: UpdatePolicy, chance: Chance) -> tuple[str, str] | None:
    """Return (problem, fix) if the API server would refuse the update, or None if Berth knows of no problem.

    `census` is the running workload, and `policy` comes from the new manifest. Follows `ValidateDeploymentSpec` and
    `ValidateStatefulSetSpec`.
    """
    kind = census.key.kind
    if kind not in (*_STRATEGIES, "DaemonSet", "ReplicaSet"):
        return None
    spec = msgspec.json.decode(policy.spec)
    strategy_field = _STRATEGIES.get(kind)
    forbids_rolling_update = policy.strategy is not Strategy.ROLLING
    if strategy_field and forbids_rolling_update and at(spec, strategy_field).get("rollingUpdate") is not None:
        return f"{policy.strategy.value} allows no rollingUpdate", f"remove spec.{strategy_field}.rollingUpdate"
    selector = compile_selector(at(spec, "selector"), "", Faults())
    labels = at(msgspec.json.decode(policy.template), "metadata", "labels")
    if selector is not None and not selector.matches({name: str(value or "") for name, value in labels.items()}):
        return "spec.selector does not match the template", "give the template the labels of the selector"
    if policy.is_hook:
        return None  # a hook is deleted and created again, so the rules for updates do not apply
    if changed := _changed_immutable(census, spec):
        return f"spec.{changed} cannot be changed", f"keep its present value, or delete the {kind} first"
    # The running workload has `rollingUpdate`, which the new strategy forbids, so the upgrade must remove that field.
    # A manifest that `is_merged` comes from an API server, and shows the result. For any other, Berth cannot know, and
    # each rehearsal assumes one answer.
    leaves_rolling = strategy_field and forbids_rolling_update and _has_rolling_update(census.newest)
    question = "whether the upgrade removes the default rollingUpdate, which server-side apply does not"
    if leaves_rolling and not policy.is_merged and not chance.assumes(question):
        if kind == "Deployment":
            fix = f"keep RollingUpdate, and {ALL_AT_ONCE}"
        else:
            fix = f"patch spec.{strategy_field} by hand first"
        return f"{policy.strategy.value} allows no rollingUpdate", fix
    return None


def _has_rolling_update(stored: StoredController | None) -> bool:
    """Whether the running workload is known to have the field `rollingUpdate`."""
    if stored is None:
        return False
    # Berth stores no Deployments. Only a rolling one allows its ReplicaSet more Pods than it desires.
    has_surge = (stored.allowed or 0) > (stored.desired or 0)
    return has_surge or bool(at(stored.spec.update_strategy, "rollingUpdate"))


def _changed_immutable(census: Census, spec: JSON) -> str | None:
    """Name the first immutable field that changes. An upgrade also resets one that the manifest no longer has.

    Follows `ValidateStatefulSetUpdate`, `ValidateDeploymentUpdate` and `ValidateDaemonSetUpdate`.
    """
    # `newest` is the stored controller with the latest template. Of a Deployment that is scaled to 0, only the
    # selector is known.
    if census.newest is None:
        before: JSON = {"selector": _without_hash(census.idle_selector)}
    else:
        before = _immutable(census.newest.manifest(namespace="")["spec"])
    after = _immutable(spec)
    if not (before["selector"] and after["selector"]):  # a file that was written by hand may lack it
        del before["selector"]
    return next((name for name in before if before[name] != after[name]), None)


def _immutable(spec: JSON) -> JSON:
    """Return the immutable fields in a form that defaults and controllers do not affect."""
    claims = spec.get("volumeClaimTemplates")
    return {
        "selector": _without_hash(compile_selector(at(spec, "selector"), "", Faults())),
        "serviceName": spec.get("serviceName") or "",
        "podManagementPolicy": spec.get("podManagementPolicy") == "Parallel",
        "volumeClaimTemplates": list(map(_claim, claims)) if isinstance(claims, list) else [],
    }


def _without_hash(selector: Selector | None) -> set[Requirement]:
    """Return a selector's requirements, without the one that a Deployment adds to the selectors of its ReplicaSets."""
    if selector is None:
        return set()
    return {requirement for requirement in selector.requirements or () if requirement.key != "pod-template-hash"}


def _claim(template: Any) -> JSON:
    """Return the fields of a volumeClaimTemplate in a form that can be compared, so that `1Gi` equals `1024Mi`."""
    metadata = at(template, "metadata")
    spec = at(template, "spec")
    from_metadata = {key: metadata.get(key) or None for key in ("name", "labels", "annotations")}
    from_spec = {key: spec.get(key) or None for key in ("accessModes", "selector", "dataSource", "volumeName")}
    return {
        **from_metadata,
        **from_spec,
        "storageClassName": spec.get("storageClassName"),
        "volumeMode": spec.get("volumeMode") or "Filesystem",
        "size": parse_quantity(str(at(spec, "resources", "requests").get("storage"))),
    }
