"""Carries what a real API server has made of a Pod to the simulation, in an annotation of the Pod's workload.

The template itself stays as it is. Its controller compares it with the stored templates, and a DaemonSet selects its
Nodes by it, before any webhook has added a sidecar or a toleration.
"""

from typing import Any, Final

import msgspec

from berth_server.objects.template import JSON, TEMPLATES, at

ANNOTATION: Final = "simulation.berth.dev/admitted-pod"
_OF_POD: Final = (
    *("nodeSelector", "tolerations", "schedulerName", "schedulingGates", "priorityClassName", "runtimeClassName"),
    *("hostNetwork", "resources", "resourceClaims"),
)
_OF_CONTAINER: Final = ("name", "image", "resources", "ports", "restartPolicy")


def annotated(workload: JSON, *, sent: JSON, returned: JSON) -> JSON:
    """Return the workload with the parts of the `returned` Pod that affect placement."""
    admitted = at(returned, "spec")
    spec = {field: admitted.get(field) for field in _OF_POD}
    for field in ("containers", "initContainers"):
        spec[field] = [{key: one[key] for key in _OF_CONTAINER if key in one} for one in admitted.get(field) or ()]
    # The API server writes the values of matchLabelKeys into the selectors, and the hash of `sent` is made up.
    affinity = {name: rules for name, rules in at(admitted, "affinity").items() if not _has_label_keys(rules)}
    spec["affinity"] = at(sent, "spec", "affinity") | affinity
    if not _has_label_keys(admitted.get("topologySpreadConstraints")):
        spec["topologySpreadConstraints"] = admitted.get("topologySpreadConstraints")
    own_labels = at(sent, "metadata", "labels")
    labels = {key: value for key, value in at(returned, "metadata", "labels").items() if own_labels.get(key) != value}
    changes = {"labels": labels, "spec": spec}
    if workload["kind"] == "Pod":
        # It has no template to keep. Its containers stay whole, because later checks read the Secrets that they name.
        spec |= {field: admitted.get(field) for field in ("containers", "initContainers")}
        return workload | _changed(workload, changes)
    encoded = msgspec.json.encode(changes).decode()
    metadata = at(workload, "metadata")
    return workload | {"metadata": metadata | {"annotations": at(metadata, "annotations") | {ANNOTATION: encoded}}}


def admitted_spec(workload: JSON) -> JSON | None:
    """Return the `spec` of an annotated workload with the admitted Pod as its template, or else None."""
    annotation = at(workload, "metadata", "annotations").get(ANNOTATION)
    if not isinstance(annotation, str) or workload.get("kind") not in TEMPLATES:
        return None
    try:
        changes = msgspec.json.decode(annotation)
    except (msgspec.DecodeError, RecursionError):
        return None
    path = TEMPLATES[workload["kind"]][1]
    admitted = _changed(at(workload, *path), changes)
    return at(_replaced(workload, path, admitted), "spec")


def _changed(template: JSON, changes: JSON) -> JSON:
    labels = at(template, "metadata", "labels") | at(changes, "labels")
    spec = at(template, "spec") | at(changes, "spec")
    return {
        "metadata": at(template, "metadata") | {"labels": labels},
        "spec": {field: value for field, value in spec.items() if value is not None},
    }


def _replaced(parent: JSON, path: tuple[str, ...], value: JSON) -> JSON:
    return parent | {path[0]: _replaced(at(parent, path[0]), path[1:], value)} if path else value


def _has_label_keys(rules: Any) -> bool:
    encoded = msgspec.json.encode(rules)
    return b'"matchLabelKeys"' in encoded or b'"mismatchLabelKeys"' in encoded
