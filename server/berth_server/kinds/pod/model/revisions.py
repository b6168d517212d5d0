"""Computes a digest of a Pod template, to tell whether applying a manifest would start a rollout.

The stored template has the API server's defaults, and the manifest usually does not. So both are first brought into one
form: defaults and empty values are dropped, and `1Gi` equals `1024Mi`.

A default that is not known here makes equal templates differ. That is the safe error: a rollout is then simulated.
"""

from hashlib import sha256
from math import ceil
from typing import Any, Final

import msgspec

from berth_server.objects.quantity import parse_quantity

_DEFAULTS: Final[dict[str, Any]] = {
    **dict.fromkeys(("securityContext", "resources", "limits", "requests", "metadata"), {}),  # noqa: RUF024 - read only
    **dict.fromkeys(("hostNetwork", "hostPID", "hostIPC", "readOnly", "stdin", "stdinOnce", "tty"), False),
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
_UNSET_IF_ZERO: Final = ("hostPort", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")
_FREE_FORM: Final = ("nodeSelector", "matchLabels", "labels", "annotations", "volumeAttributes", "options")
"""Mappings whose keys the user chooses. They have no defaults, and an empty value counts."""
_HASH: Final = "pod-template-hash"
RESTARTED: Final = "kubectl.kubernetes.io/restartedAt"


def revision_of(template: Any, *, is_stored: bool = False) -> str:
    """Return a digest that two templates of a controller share only if they are the same, or "" for a malformed one.

    `is_stored` says that the template comes from the cluster, and not from a manifest.
    """
    given = template.get("spec") if isinstance(template, dict) else None
    if not isinstance(given, dict):
        return ""
    metadata = template.get("metadata")
    # `serviceAccount` is the deprecated name of `serviceAccountName`.
    spec = given | {
        "restartPolicy": given.get("restartPolicy") or "Always",
        "serviceAccountName": given.get("serviceAccountName") or given.get("serviceAccount"),
    }
    spec.pop("serviceAccount", None)
    # Applying a manifest keeps what the controller and `kubectl rollout restart` have added to the stored template. But
    # a manifest that has the restart annotation itself may start a rollout, so there the annotation counts.
    ignored = (_HASH, RESTARTED) if is_stored else (_HASH,)
    marks = [_labels_or_annotations(metadata, field, ignored) for field in ("labels", "annotations")]
    try:
        plain = _plain(spec)
    except RecursionError:  # the API server stores the managedFields of a volumeClaimTemplate at any depth
        return ""
    return sha256(msgspec.json.encode([marks, plain], order="sorted")).hexdigest()[:32]


def _labels_or_annotations(metadata: Any, field: str, ignored: tuple[str, ...]) -> Any:
    marks = metadata.get(field) if isinstance(metadata, dict) else None
    return {key: value or "" for key, value in marks.items() if key not in ignored} if isinstance(marks, dict) else {}


def _plain(value: Any) -> Any:
    """Drop empty values and defaults, and spell quantities in one way."""
    if isinstance(value, list):
        return [_plain(element) for element in value]
    if not isinstance(value, dict):
        return value
    plain: dict[str, Any] = {}
    for key, given in value.items():
        if type(given) is str and key not in _QUANTITIES:  # most values, so they take the shortest way
            if given and given != _DEFAULTS.get(key):
                plain[key] = given
            continue
        field = _plain_field(key, given)
        if field not in (None, "", [], _DEFAULTS.get(key)):
            plain[key] = field
    if isinstance(plain.get("image"), str):
        plain.setdefault("imagePullPolicy", _pull_policy(plain["image"]))
    if isinstance(plain.get("reference"), str):  # an image volume
        plain.setdefault("pullPolicy", _pull_policy(plain["reference"]))
    return plain


def _plain_field(key: str, given: Any) -> Any:
    if key in _QUANTITIES and given is not None:
        return _amount(given)
    if key in {"limits", "requests", "overhead"} and isinstance(given, dict):
        return {name: _amount(amount) for name, amount in given.items()} or None
    if key in _UNSET_IF_ZERO or (key in _FREE_FORM and isinstance(given, dict)):
        return given or None  # the caller drops None
    return _plain(given)


def _amount(quantity: object) -> str:
    """Return a quantity in thousandths, rounded up as the API server does."""
    amount = parse_quantity(str(quantity or 0))
    return repr(quantity) if amount is None else str(ceil(amount * 1000))


def _pull_policy(image: str) -> str:
    """Return the API server's default pull policy for an image."""
    name, has_digest, _ = image.partition("@")
    _, _, last_part = name.rpartition("/")  # a colon before the last slash belongs to the registry's port
    _, _, tag = last_part.partition(":")
    return "Always" if tag == "latest" or not (tag or has_digest) else "IfNotPresent"
