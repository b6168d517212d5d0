"""Warns of Pods that will not start during a Helm upgrade, because an object that they need is not there.

For example, a pre-upgrade Job reads a ConfigMap that Helm creates only after its hooks. A forecast does not see that.

Helm applies the pre-upgrade hooks, then the ordinary resources, and then the post-upgrade hooks. The `events` of a hook
say when it runs.
"""

from collections.abc import Iterator, Sequence

from berth.application.helm_needs import CONFIGURATION_KINDS, missing_keys, needs
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, template_of, text
from berth.manifests.faults import shown


def warn_of_unmet_needs(objects: Sequence[TriedObject], namespace: str) -> Iterator[str]:
    """Yield a warning for each object that a workload needs and will not find. `objects` are in Helm's order."""
    workloads = {position: tried for position, tried in enumerate(objects) if _is_remaining_workload(tried)}
    for needed_position, needed in enumerate(objects):
        for workload_position, workload in workloads.items():
            if not needs(workload.body, needed.body, namespace):
                continue
            is_hook_before_needed = workload.is_hook and workload_position < needed_position
            problem = _why_unmet(workload, needed, is_hook_before_needed=is_hook_before_needed)
            if problem is not None:
                yield f"{workload.title}: its Pods need {needed.title}, {problem}"


def _is_remaining_workload(tried: TriedObject) -> bool:
    return bool(template_of(tried.body)) and not tried.is_dropped


def _why_unmet(workload: TriedObject, needed: TriedObject, *, is_hook_before_needed: bool) -> str | None:
    """Return why the Pods of `workload` will not find the object `needed`, or None if they will."""
    if needed.is_dropped:
        if workload.events == ["pre-upgrade"]:  # Helm deletes objects only after these hooks have run
            return None
        return "which the upgrade deletes; keep it in the chart"

    if needed.is_new and is_hook_before_needed and _forecast_overlooks_absence(needed):
        return "which Helm creates after this hook; make it a hook too, with a lower weight"
    if needed.is_new and needed.events == ["post-upgrade"] and not workload.is_hook:
        return "which is a post-upgrade hook, so that --wait would hang; make it a pre-upgrade hook"
    if _is_deleted_before_use(needed, workload):
        return "which Helm deletes after its hooks; remove hook-succeeded from its helm.sh/hook-delete-policy"

    if is_hook_before_needed and needed.live:  # the hook still sees the old content
        return _describe_missing_keys(workload, needed.live)
    return _describe_missing_keys(workload, needed.body)


def _forecast_overlooks_absence(needed: TriedObject) -> bool:
    """Whether only this warning can say that a hook runs before `needed` exists.

    A forecast itself reports a claim or a class that comes too late, but only if that is an ordinary resource.
    """
    return needed.body["kind"] in ("ServiceAccount", *CONFIGURATION_KINDS) or needed.is_hook


def _is_deleted_before_use(needed: TriedObject, workload: TriedObject) -> bool:
    """Whether `needed` is a hook that exists only while the hooks of its events run, and `workload` runs outside them.

    For example, a pre-upgrade Secret with `hook-succeeded` serves a pre-upgrade Job, but no Deployment.
    """
    delete_policy = text(needed.body, "metadata", "annotations", "helm.sh/hook-delete-policy")
    is_temporary = needed.is_hook and "hook-succeeded" in delete_policy
    runs_at_other_events = any(event not in needed.events for event in workload.events)
    return is_temporary and (runs_at_other_events or not workload.is_hook)


def _describe_missing_keys(workload: TriedObject, configuration: JSON) -> str | None:
    if text(configuration, "type") == "kubernetes.io/service-account-token":  # Kubernetes fills in its keys later
        return None
    keys = missing_keys(workload.body, configuration)
    if not keys:
        return None
    return shown(f"which has no key {', '.join(keys)}; add it, or correct the reference")
