"""Digests a Pod template, so that a manifest can be compared with what an API server has stored for it.

A default that is not known here makes equal templates differ. That is the safe error: a rollout is then simulated.
"""

from hashlib import sha256
from typing import Any, Final

import msgspec

from berth_server.objects.quantity import parse_quantity

_DEFAULTS: Final[dict[str, Any]] = {
    **dict.fromkeys(("securityContext", "resources", "limits", "requests", "nodeSelector"), {}),  # noqa: RUF024 - read only
    **dict.fromkeys(("hostNetwork", "hostPID", "hostIPC", "readOnly", "stdin", "tty"), False),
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
}
_NOT_APPLIED: Final = ("pod-template-hash", "kubectl.kubernetes.io/restartedAt")
"""The controller and `kubectl rollout restart` add these, and applying a manifest keeps them."""


def revision_of(template: Any) -> str:
    """Return a digest that two templates of a Deployment share only if they are the same, or "" for a malformed one."""
    match template:
        case {"spec": dict() as given}:
            metadata = template.get("metadata")
        case _:
            return ""
    spec = {"restartPolicy": "Always", "serviceAccountName": given.get("serviceAccount")} | given
    spec.pop("serviceAccount", None)
    marks = [_marks(metadata, field) for field in ("labels", "annotations")]
    return sha256(msgspec.json.encode([marks, _plain(spec)], order="sorted")).hexdigest()[:32]


def _marks(metadata: Any, field: str) -> Any:
    marks = metadata.get(field) if isinstance(metadata, dict) else None
    return {key: value for key, value in marks.items() if key not in _NOT_APPLIED} if isinstance(marks, dict) else {}


def _plain(value: Any) -> Any:
    """Drop empty values and defaults, and spell quantities in one way."""
    if isinstance(value, list):
        return [_plain(element) for element in value]
    if not isinstance(value, dict):
        return value
    plain: dict[str, Any] = {}
    for key, given in value.items():
        if key in ("limits", "requests") and isinstance(given, dict):
            field = {name: str(parse_quantity(str(amount))) for name, amount in given.items()}
        else:
            field = _plain(given)
        if field not in (None, "", [], _DEFAULTS.get(key)):
            plain[key] = field
    if isinstance(plain.get("image"), str):
        plain.setdefault("imagePullPolicy", _pull_policy(plain["image"]))
    return plain


def _pull_policy(image: str) -> str:
    name, has_digest, _ = image.partition("@")
    tag = name.rpartition("/")[2].partition(":")[2]
    return "Always" if tag == "latest" or not (tag or has_digest) else "IfNotPresent"
