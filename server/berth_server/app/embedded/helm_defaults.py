"""Takes the defaults that a release changes out of a Pod that has come back from a dry run.

The API server has given that Pod the defaults of the present LimitRanges and classes. The simulation fills in those of
the release, but only where the Pod has no value. What the webhooks have added, such as a sidecar, must stay.

For example, a release raises a LimitRange's default cpu request from 100m to 500m. The dry run returns a Pod with 100m.
That request is removed here, so that the simulation gives the Pod 500m.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, sequence, text
from berth_server.kinds.pod.model.limit_ranger import LIMIT_RANGER, defaulted_resources

_DEFAULTS: Final = {"requests": "defaultRequest", "limits": "default"}
"""For each part of a container's resources, the field of a LimitRange that fills it."""


def without_old_defaults(pod: JSON, sent: JSON, returned: JSON, changes: Sequence[TriedObject]) -> JSON | None:
    """Return the `returned` Pod without the old defaults, or None if they cannot be told from a webhook's changes.

    `pod` is the Pod as its controller would create it, and `sent` is the Pod of the dry run. They differ if `pod` names
    a class that does not exist yet: `sent` then has a stand-in, which is the workload's present class or none.
    """
    result = deepcopy(returned)
    if not _restore_classes(result["spec"], pod["spec"], sent["spec"]):
        return None
    # Each change is an object of the release: `body` is its new version, and `live` the one in the cluster now.
    for change in changes:
        kind = change.body["kind"]
        name = text(change.body, "metadata", "name")
        if kind == "LimitRange" and change.namespace in ("", pod["metadata"]["namespace"]):
            if not _remove_old_resources(result, sent, change):
                return None
        elif kind == "PriorityClass" and not text(pod, "spec", "priorityClassName"):
            # The Pod has got this class only because it is the cluster's default today.
            if get(change.live, "globalDefault") and text(result, "spec", "priorityClassName") == name:
                del result["spec"]["priorityClassName"]
        elif kind == "RuntimeClass" and text(result, "spec", "runtimeClassName") == name:
            # The old class's node selector and tolerations are now mixed with what webhooks have added. If the release
            # changes them, they cannot be taken out again.
            old_rules = mapping(change.live, "scheduling")
            if old_rules not in ({}, mapping(change.body, "scheduling")):
                return None
    return result


def _restore_classes(result: JSON, wanted: JSON, sent: JSON) -> bool:
    """Put the release's new classes in place of their stand-ins. Return whether that gives the real Pod."""
    for field in ("priorityClassName", "runtimeClassName"):
        if sent.get(field) == wanted.get(field):
            continue
        is_chosen_by_admission = text(result, field) != text(sent, field)
        # A stand-in RuntimeClass has left its own settings in the Pod.
        has_other_runtime = field == "runtimeClassName" and text(sent, field)
        if is_chosen_by_admission or has_other_runtime:
            return False
        result[field] = wanted[field]
    return True


def _remove_old_resources(result: JSON, sent: JSON, limit_range: TriedObject) -> bool:
    """Remove the requests and limits that came from the LimitRange. Return False if a webhook may have had a part."""
    sent_containers = {text(container, "name"): container for container in _containers(sent)}
    # The API server applies the LimitRanges again after a webhook, so its annotation covers injected containers too.
    defaulted = set(defaulted_resources(text(result, "metadata", "annotations", LIMIT_RANGER)))
    for part, resource, old in _changed_defaults(limit_range):
        if mapping(result, "spec", "resources"):  # the requests of the whole Pod may be the sum of the old defaults
            return False
        for container in _containers(result):
            name = text(container, "name")
            values = mapping(container, "resources", part)
            if name in sent_containers:
                # A request without a value takes that of the limit, before any LimitRange is asked.
                if any(resource in mapping(sent_containers[name], "resources", stated) for stated in (part, "limits")):
                    continue  # the value is the Pod's own
                if values.get(resource) != old:
                    return False  # the value is neither the Pod's nor the old default
                values.pop(resource, None)
            # A webhook has injected this container, so only the annotation tells whether its value is a default.
            elif (name, part, resource) in defaulted and values.get(resource) == old:
                values.pop(resource, None)
    return True


def _changed_defaults(limit_range: TriedObject) -> Iterator[tuple[str, str, str | None]]:
    """Yield the part, the resource and the old value of each default that differs, such as requests, cpu and 100m."""
    for part, field in _DEFAULTS.items():
        old = _defaults(limit_range.live, field)
        new = {} if limit_range.is_dropped else _defaults(limit_range.body, field)
        for resource in old | new:
            if old.get(resource) != new.get(resource):
                yield part, resource, old.get(resource)


def _defaults(limit_range: JSON, field: str) -> JSON:
    entries = [entry for entry in sequence(limit_range, "spec", "limits") if text(entry, "type") == "Container"]
    return {resource: value for entry in entries for resource, value in mapping(entry, field).items()}


def _containers(pod: JSON) -> list[JSON]:
    return [*sequence(pod, "spec", "initContainers"), *sequence(pod, "spec", "containers")]
