"""Computes a digest of a Pod template, to tell whether applying a manifest would start a rollout.

The stored template has the API server's defaults, and the manifest usually does not. So both are first brought into one
form: defaults and empty values are dropped, and `1Gi` equals `1024Mi`.

A default that is not known here makes equal templates differ. That is the safe error: a rollout is then simulated.
"""

from hashlib import sha256
from math import ceil
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.model.owners import TEMPLATE_HASH
from berth_server.objects.json_values import at
from berth_server.objects.quantity import parse_quantity

_EMPTY_BY_DEFAULT: Final = ("securityContext", "resources", "limits", "requests", "metadata")
_FALSE_BY_DEFAULT: Final = ("hostNetwork", "hostPID", "hostIPC", "readOnly", "stdin", "stdinOnce", "tty")
_DEFAULTS: Final[dict[str, Any]] = {
    **{name: {} for name in _EMPTY_BY_DEFAULT},
    **dict.fromkeys(_FALSE_BY_DEFAULT, False),
    "dnsPolicy": "ClusterFirst",
    "schedulerName": "default-scheduler",
    "terminationGracePeriodSeconds": 30,
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
    "protocol": "TCP",
    "scheme": "HTTP",
    "path": "/",
    "volumeMode": "Filesystem",
    "initialDelaySeconds": 0,
    "timeoutSeconds": 1,
    "periodSeconds": 10,
    "successThreshold": 1,
    "failureThreshold": 3,
    "defaultMode": 0o644,
    "expirationSeconds": 3600,
    "apiVersion": "v1",
    "divisor": "0",
    "iscsiInterface": "default",
    "pool": "rbd",
    "user": "admin",
    "keyring": "/etc/ceph/keyring",
}
"""The API server's default for each field name, wherever in the template the field is."""
_QUANTITIES: Final = frozenset({"sizeLimit", "divisor"})
_RESOURCE_LISTS: Final = frozenset({"limits", "requests", "overhead"})
_UNSET_IF_ZERO: Final = ("hostPort", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")
_FREE_FORM: Final = ("nodeSelector", "matchLabels", "labels", "annotations", "volumeAttributes", "options")
"""Mappings whose keys the user chooses. They have no defaults, and an empty value counts."""
_DIGEST_LENGTH: Final = 32
RESTARTED: Final = "kubectl.kubernetes.io/restartedAt"
"""The annotation with which `kubectl rollout restart` changes a template, and so starts a rollout."""


def revision_of(template: Any, *, is_stored: bool = False) -> str:
    """Return a digest that two templates of a controller share only if they are the same, or "" for a malformed one.

    `is_stored` says that the template comes from the cluster, and not from a manifest.
    """
    spec = template.get("spec") if isinstance(template, dict) else None
    if not isinstance(spec, dict):
        return ""
    try:
        normal_spec = _normalize(_with_pod_defaults(spec))
    except RecursionError:  # the API server stores the managedFields of a volumeClaimTemplate at any depth
        return ""

    # Applying a manifest keeps what the controller and `kubectl rollout restart` have added to the stored template. But
    # a manifest that has the restart annotation itself may start a rollout, so there the annotation counts.
    ignored_keys = (TEMPLATE_HASH, RESTARTED) if is_stored else (TEMPLATE_HASH,)
    labels = _without_keys(at(template, "metadata", "labels"), ignored_keys)
    annotations = _without_keys(at(template, "metadata", "annotations"), ignored_keys)

    encoded = msgspec.json.encode([[labels, annotations], normal_spec], order="sorted")
    return sha256(encoded).hexdigest()[:_DIGEST_LENGTH]


def _with_pod_defaults(spec: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of a Pod's spec with its restart policy and service account filled in."""
    completed = dict(spec)
    completed["restartPolicy"] = spec.get("restartPolicy") or "Always"
    deprecated_account_name = completed.pop("serviceAccount", None)
    completed["serviceAccountName"] = spec.get("serviceAccountName") or deprecated_account_name
    return completed


def _without_keys(entries: dict[str, Any], ignored_keys: tuple[str, ...]) -> dict[str, Any]:
    """Return labels or annotations without some keys, and with "" in place of null."""
    return {key: value or "" for key, value in entries.items() if key not in ignored_keys}


def _normalize(value: Any) -> Any:
    """Drop empty values and defaults, and spell quantities in one way."""
    if isinstance(value, list):
        return [_normalize(element) for element in value]
    if not isinstance(value, dict):
        return value

    normal: dict[str, Any] = {}
    for key, given in value.items():
        if type(given) is str and key not in _QUANTITIES:  # most values, so they take the shortest way
            if given and given != _DEFAULTS.get(key):
                normal[key] = given
            continue
        field = _normalize_field(key, given)
        dropped_values: tuple[Any, ...] = (None, "", [], _DEFAULTS.get(key))
        if field not in dropped_values:
            normal[key] = field

    # The default pull policy depends on the image, so it is filled in rather than dropped.
    if isinstance(normal.get("image"), str):  # a container
        normal.setdefault("imagePullPolicy", _default_pull_policy(normal["image"]))
    if isinstance(normal.get("reference"), str):  # an image volume
        normal.setdefault("pullPolicy", _default_pull_policy(normal["reference"]))
    return normal


def _normalize_field(key: str, given: Any) -> Any:
    """Return the normal form of a field's value. None means that the field counts as unset."""
    if key in _QUANTITIES and given is not None:
        return _normalize_quantity(given)
    if key in _RESOURCE_LISTS and isinstance(given, dict):
        quantities = {name: _normalize_quantity(quantity) for name, quantity in given.items()}
        return quantities or None
    if key in _UNSET_IF_ZERO:
        return given or None
    if key in _FREE_FORM and isinstance(given, dict):
        return given or None
    return _normalize(given)


def _normalize_quantity(quantity: object) -> str:
    """Return a quantity in thousandths, rounded up as the API server does."""
    amount = parse_quantity(str(quantity or 0))
    if amount is None:
        return repr(quantity)  # it is malformed
    return str(ceil(amount * 1000))


def _default_pull_policy(image: str) -> str:
    """Return the API server's default pull policy for an image."""
    name, _, _ = image.partition("@")
    has_digest = "@" in image
    _, _, last_part = name.rpartition("/")  # a colon before the last slash belongs to the registry's port
    _, _, tag = last_part.partition(":")
    if tag == "latest":
        return "Always"
    return "IfNotPresent" if tag or has_digest else "Always"
