"""Carries what a real API server has made of a Pod to the simulation, in an annotation of the Pod's workload.

`berth simulate --helm` sends a Pod of a workload to the API server as a dry run. A webhook may add a sidecar to that
Pod, whose requests the simulation must count. `annotate_with_admitted_pod` stores such changes, and `admitted_spec`
applies them.

The template itself stays as it is. Its controller compares it with the stored templates, and a DaemonSet selects its
Nodes by it, before any webhook has added a sidecar or a toleration.
"""

from typing import Any, Final

import msgspec

from berth_server.objects.json_values import JSON, at
from berth_server.objects.template import TEMPLATES

ANNOTATION: Final = "simulation.berth.dev/admitted-pod"
_POD_FIELDS: Final = (
    *("nodeSelector", "tolerations", "schedulerName", "schedulingGates", "priorityClassName", "runtimeClassName"),
    *("hostNetwork", "resources", "resourceClaims"),
)
"""The fields of the admitted Pod's spec that are copied whole."""
_CONTAINER_LISTS: Final = ("containers", "initContainers")
_CONTAINER_FIELDS: Final = ("name", "image", "resources", "ports", "restartPolicy")
"""The fields that are kept of each admitted container."""


def annotate_with_admitted_pod(workload: JSON, *, sent: JSON, returned: JSON) -> JSON:
    """Return the workload with an annotation that has the parts of the admitted Pod which affect placement.

    `sent` is the Pod of the dry run, and `returned` is the API server's version of that Pod. A bare Pod gets no
    annotation: the changes are applied to it directly.
    """
    labels = _labels_set_by_admission(sent, returned)
    spec = _placement_fields(sent, returned)

    if workload["kind"] == "Pod":
        # A Pod has no template to keep. Its containers stay whole, because later checks read the Secrets they name.
        for field in _CONTAINER_LISTS:
            spec[field] = at(returned, "spec").get(field)
        return workload | _apply_changes(workload, {"labels": labels, "spec": spec})

    encoded_changes = msgspec.json.encode({"labels": labels, "spec": spec}).decode()
    metadata = at(workload, "metadata")
    annotations = at(metadata, "annotations") | {ANNOTATION: encoded_changes}
    return workload | {"metadata": metadata | {"annotations": annotations}}


def _labels_set_by_admission(sent: JSON, returned: JSON) -> JSON:
    sent_labels = at(sent, "metadata", "labels")  # `at` gives the object at a path, or {} if there is none
    returned_labels = at(returned, "metadata", "labels")
    return {key: value for key, value in returned_labels.items() if sent_labels.get(key) != value}


def _placement_fields(sent: JSON, returned: JSON) -> JSON:
    """Return the fields of the admitted Pod's spec that affect placement. A field that it lacks is None."""
    admitted = at(returned, "spec")
    spec = {field: admitted.get(field) for field in _POD_FIELDS}
    for field in _CONTAINER_LISTS:
        spec[field] = [_trim_container(container) for container in admitted.get(field) or ()]

    # The API server writes the values of matchLabelKeys into the selectors. The template hash in the labels of `sent`
    # is made up, so such a selector would match no real Pod. These rules therefore stay as the template has them.
    usable_affinity = {name: rules for name, rules in at(admitted, "affinity").items() if not _has_label_keys(rules)}
    spec["affinity"] = at(sent, "spec", "affinity") | usable_affinity
    spread_constraints = admitted.get("topologySpreadConstraints")
    if not _has_label_keys(spread_constraints):
        spec["topologySpreadConstraints"] = spread_constraints
    return spec


def _trim_container(container: JSON) -> JSON:
    return {field: container[field] for field in _CONTAINER_FIELDS if field in container}


def admitted_spec(workload: JSON) -> JSON | None:
    """Return the `spec` of an annotated workload with the admitted Pod as its template, or else None."""
    annotation = at(workload, "metadata", "annotations").get(ANNOTATION)
    if not isinstance(annotation, str) or workload.get("kind") not in TEMPLATES:
        return None
    try:
        changes = msgspec.json.decode(annotation)
    except (msgspec.DecodeError, RecursionError):
        return None

    _api_version, template_path = TEMPLATES[workload["kind"]]
    admitted_template = _apply_changes(at(workload, *template_path), changes)
    admitted_workload = _replace_at_path(workload, template_path, admitted_template)
    return at(admitted_workload, "spec")


def _apply_changes(template: JSON, changes: JSON) -> JSON:
    """Return a Pod template with the `labels` and `spec` of `changes` merged in. None removes a field of the spec."""
    labels = at(template, "metadata", "labels") | at(changes, "labels")
    spec = at(template, "spec") | at(changes, "spec")
    return {
        "metadata": at(template, "metadata") | {"labels": labels},
        "spec": {field: value for field, value in spec.items() if value is not None},
    }


def _replace_at_path(parent: JSON, path: tuple[str, ...], value: JSON) -> JSON:
    """Return a copy of `parent` with `value` at `path`."""
    if not path:
        return value
    key = path[0]
    return parent | {key: _replace_at_path(at(parent, key), path[1:], value)}


def _has_label_keys(rules: Any) -> bool:
    encoded = msgspec.json.encode(rules)
    return b'"matchLabelKeys"' in encoded or b'"mismatchLabelKeys"' in encoded
