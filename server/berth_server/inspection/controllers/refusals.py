"""Finds the updates of a workload that the API server refuses, so that no rollout starts.

The usual case is a change to an immutable field, such as a Deployment's selector. The forecast of an upgrade asks here
before it plays the rollout. "Follows" names the function of Kubernetes that a rule follows.
"""

from typing import Any, Final

import msgspec

from berth_server.inspection.controllers.census import Census
from berth_server.inspection.controllers.chance import Chance
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.objects.faults import Faults
from berth_server.objects.json_values import JSON, at
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.selectors import Requirement, Selector, compile_selector
from berth_server.objects.updates import APPS_KINDS, RefusedUpdate, UpdatePolicy, forbids_rolling_update

ALL_AT_ONCE: Final = "set maxSurge to 0 and maxUnavailable to 100%, which stops all old Pods at once"
"""Advice with the effect of the strategy Recreate. Unlike a change to Recreate, every way of applying accepts it."""


def refusal_of_update(census: Census, policy: UpdatePolicy, chance: Chance) -> RefusedUpdate | None:
    """Return why the API server would refuse the update, or None if Berth knows of no problem.

    `census` is the running workload, and `policy` comes from the new manifest.
    """
    kind = census.key.kind
    if policy.refusal or kind not in APPS_KINDS:
        return policy.refusal
    if policy.is_hook:
        return None  # a hook is deleted and created again, so the rules for updates do not apply
    if field := _first_changed_immutable_field(census, msgspec.json.decode(policy.spec)):
        return RefusedUpdate(f"spec.{field} cannot be changed", f"keep its present value, or delete the {kind} first")
    return _check_leftover_rolling_update(census, policy, chance)


def _check_leftover_rolling_update(census: Census, policy: UpdatePolicy, chance: Chance) -> RefusedUpdate | None:
    """Refuse a new strategy that forbids `rollingUpdate`, if the running workload has that field and keeps it."""
    kind = census.key.kind
    if not forbids_rolling_update(kind, policy.strategy) or not _has_rolling_update(census.newest):
        return None
    if policy.is_merged:
        return None  # the manifest comes from an API server and shows the result, which `policy.refusal` covers
    # Whether the field stays depends on how the manifest is applied. Berth cannot know that, so each rehearsal assumes
    # one answer.
    if chance.assumes("whether the upgrade removes the default rollingUpdate, which server-side apply does not"):
        return None

    problem = f"{policy.strategy.value} allows no rollingUpdate"
    if kind == "Deployment":
        return RefusedUpdate(problem, f"keep RollingUpdate, and {ALL_AT_ONCE}")
    return RefusedUpdate(problem, "patch spec.updateStrategy by hand first")


def _has_rolling_update(stored: StoredController | None) -> bool:
    """Whether the running workload is known to have the field `rollingUpdate`."""
    if stored is None:
        return False
    # Berth stores no Deployments, but a ReplicaSet records its Deployment's `replicas` as `desired`, and `replicas`
    # plus maxSurge as `allowed`. Only a Deployment with `rollingUpdate` has a surge.
    has_surge = (stored.allowed or 0) > (stored.desired or 0)
    return has_surge or bool(at(stored.spec.update_strategy, "rollingUpdate"))


def _first_changed_immutable_field(census: Census, spec: JSON) -> str | None:
    """Name the first immutable field that changes. An upgrade also resets one that the manifest no longer has.

    Follows `ValidateStatefulSetUpdate`, `ValidateDeploymentUpdate` and `ValidateDaemonSetUpdate`.
    """
    # `newest` is the stored controller with the latest template. Of a Deployment that is scaled to 0, only the
    # selector is known.
    if census.newest is None:
        before: JSON = {"selector": _without_hash(census.idle_selector)}
    else:
        before = _immutable_fields(census.newest.manifest(namespace="")["spec"])
    after = _immutable_fields(spec)
    if not (before["selector"] and after["selector"]):  # a file that was written by hand may lack it
        del before["selector"]

    for field, value in before.items():
        if value != after[field]:
            return field
    return None


def _immutable_fields(spec: JSON) -> JSON:
    """Return the immutable fields in a form that defaults and controllers do not affect."""
    claims = spec.get("volumeClaimTemplates")
    return {
        "selector": _without_hash(compile_selector(at(spec, "selector"), "", Faults())),
        "serviceName": spec.get("serviceName") or "",
        "podManagementPolicy": spec.get("podManagementPolicy") == "Parallel",
        "volumeClaimTemplates": [_comparable_claim(claim) for claim in claims] if isinstance(claims, list) else [],
    }


def _without_hash(selector: Selector | None) -> set[Requirement]:
    """Return a selector's requirements, without the one that a Deployment adds to the selectors of its ReplicaSets."""
    if selector is None:
        return set()
    return {requirement for requirement in selector.requirements or () if requirement.key != "pod-template-hash"}


def _comparable_claim(template: Any) -> JSON:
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
