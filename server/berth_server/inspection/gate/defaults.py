"""Takes the defaults that a release changes out of a Pod that has come back from a dry run.

The API server has given that Pod the defaults of the present LimitRanges and classes. The simulation fills in those of
the release, but only where the Pod has no value. What the webhooks have added, such as a sidecar, must stay.

For example, a release raises a LimitRange's default cpu request from 100m to 500m. The dry run returns a Pod with 100m.
That request is removed here, so that the simulation gives the Pod 500m.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Final, NamedTuple

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, sequence, text
from berth_server.kinds.pod.model.pod import LIMIT_RANGER, DefaultedResource, defaulted_resources

_LIMIT_RANGE_FIELDS: Final = {"requests": "defaultRequest", "limits": "default"}
"""For each section of a container's resources, the field of a LimitRange that fills it."""


class _InseparableError(Exception):
    """An old default cannot be told from what a webhook has changed."""


class _ChangedDefault(NamedTuple):
    """A default of a LimitRange that the release adds, changes or removes."""

    section: str
    """`requests` or `limits`."""
    resource: str
    old_value: str | None


def without_old_defaults(pod: JSON, *, sent: JSON, returned: JSON, changes: Sequence[TriedObject]) -> JSON | None:
    """Return the `returned` Pod without the old defaults, or None if they cannot be told from a webhook's changes.

    `pod` is the Pod as its controller would create it, and `sent` is the Pod of the dry run. They differ if `pod` names
    a class that does not exist yet: `sent` then has a substitute, which is the workload's present class or none.

    Each change is an object of the release: `body` is its new version, and `live` the one in the cluster now.
    """
    result = deepcopy(returned)  # the functions below edit this copy in place
    try:
        _replace_substitute_classes(result["spec"], wanted_spec=pod["spec"], sent_spec=sent["spec"])
        for change in changes:
            kind = change.body["kind"]
            if kind == "LimitRange" and change.namespace in ("", pod["metadata"]["namespace"]):
                _remove_old_resources(result, sent, change)
            elif kind == "PriorityClass":
                _remove_old_default_priority_class(result, pod, change)
            elif kind == "RuntimeClass":
                _check_runtime_class_is_separable(result, change)
    except _InseparableError:
        return None
    return result


def _replace_substitute_classes(result_spec: JSON, wanted_spec: JSON, sent_spec: JSON) -> None:
    """Put the release's new classes in place of their substitutes."""
    for field in ("priorityClassName", "runtimeClassName"):
        if sent_spec.get(field) == wanted_spec.get(field):
            continue
        substitute_class = text(sent_spec, field)
        if text(result_spec, field) != substitute_class:
            raise _InseparableError  # admission has chosen a class of its own
        if field == "runtimeClassName" and substitute_class:
            raise _InseparableError  # the substitute RuntimeClass has left its own settings in the Pod
        result_spec[field] = wanted_spec[field]


def _remove_old_default_priority_class(result: JSON, pod: JSON, priority_class: TriedObject) -> None:
    """Remove the class if the Pod has got it only because it is the cluster's default today."""
    has_own_class = bool(text(pod, "spec", "priorityClassName"))
    if has_own_class or not get(priority_class.live, "globalDefault"):
        return
    if text(result, "spec", "priorityClassName") == text(priority_class.body, "metadata", "name"):
        del result["spec"]["priorityClassName"]


def _check_runtime_class_is_separable(result: JSON, runtime_class: TriedObject) -> None:
    """Raise if the release changes the node selector or tolerations that the class has put into the Pod.

    Those are now mixed with what webhooks have added, so they cannot be taken out again.
    """
    if text(result, "spec", "runtimeClassName") != text(runtime_class.body, "metadata", "name"):
        return
    old_scheduling = mapping(runtime_class.live, "scheduling")
    new_scheduling = mapping(runtime_class.body, "scheduling")
    if old_scheduling and old_scheduling != new_scheduling:
        raise _InseparableError


def _remove_old_resources(result: JSON, sent: JSON, limit_range: TriedObject) -> None:
    """Remove the requests and limits that came from those defaults of the LimitRange that the release changes."""
    sent_containers = {text(container, "name"): container for container in _containers_of(sent)}
    for default in _find_changed_defaults(limit_range):
        if mapping(result, "spec", "resources"):
            raise _InseparableError  # the requests of the whole Pod may be the sum of the old defaults
        for container in _containers_of(result):
            sent_container = sent_containers.get(text(container, "name"))
            if sent_container is None:
                _remove_from_injected_container(container, result, default)
            else:
                _remove_from_own_container(container, sent_container, default)


def _remove_from_own_container(container: JSON, sent_container: JSON, default: _ChangedDefault) -> None:
    has_own_value = default.resource in mapping(sent_container, "resources", default.section)
    # A request without a value takes that of the limit, before any LimitRange is asked.
    has_own_limit = default.resource in mapping(sent_container, "resources", "limits")
    if has_own_value or has_own_limit:
        return

    values = mapping(container, "resources", default.section)
    if values.get(default.resource) != default.old_value:
        raise _InseparableError  # the value is neither the Pod's own nor the old default
    values.pop(default.resource, None)


def _remove_from_injected_container(container: JSON, pod: JSON, default: _ChangedDefault) -> None:
    """Remove the default from a container that a webhook has added.

    The API server applies the LimitRanges again after a webhook, and lists what it has filled in an annotation. Only
    that annotation tells a default from the webhook's own value.
    """
    filled = defaulted_resources(text(pod, "metadata", "annotations", LIMIT_RANGER))
    is_default = DefaultedResource(text(container, "name"), default.section, default.resource) in filled

    values = mapping(container, "resources", default.section)
    if is_default and values.get(default.resource) == default.old_value:
        values.pop(default.resource, None)


def _find_changed_defaults(limit_range: TriedObject) -> Iterator[_ChangedDefault]:
    for section, field in _LIMIT_RANGE_FIELDS.items():
        old = _container_defaults(limit_range.live, field)
        new = {} if limit_range.is_dropped else _container_defaults(limit_range.body, field)
        for resource in old | new:
            if old.get(resource) != new.get(resource):
                yield _ChangedDefault(section, resource, old.get(resource))


def _container_defaults(limit_range: JSON, field: str) -> JSON:
    defaults: JSON = {}
    for entry in sequence(limit_range, "spec", "limits"):
        if text(entry, "type") == "Container":
            defaults.update(mapping(entry, field))
    return defaults


def _containers_of(pod: JSON) -> list[JSON]:
    return [*sequence(pod, "spec", "initContainers"), *sequence(pod, "spec", "containers")]
