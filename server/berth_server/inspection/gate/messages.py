"""Tells from the API server's message which check has refused a Pod, for `berth simulate --helm`.

The status code is 403 for most refusals. Only the text shows whether it was, say, Pod Security or a full quota.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import sequence, text
from berth_server.inspection.gate.rules import AdmissionStage
from berth_server.kube.client.errors import status_of
from berth_server.kube.client.exchange import Response

_FULL_QUOTA: Final = re.compile(r"is forbidden: (exceeded quota|status unknown for quota)")
_QUOTA_RULE: Final = re.compile(r"(failed|insufficient) quota")
"""Matches the refusals of a quota for another cause than being full."""
_LIMIT_RANGE: Final = re.compile(r"(usage|ratio) per (Container|Pod)|must be less than")
_INVALID_VALUE: Final = "Invalid value: "
_LONGEST_VALUE: Final = 200


def message_of(response: Response) -> str:
    """Return the message of a refusal, or its status code if it has no message."""
    return status_of(response.body).message or f"HTTP {response.code}"


def without_pod_name(message: str) -> str:
    """Drop the Pod's name from the start of a message. The name is random, and would make each answer differ."""
    return re.sub(r'^pods? "[^"]*" is forbidden: ', "", message, flags=re.IGNORECASE)


def is_missing_right(message: str) -> bool:
    """Whether Berth's account may not create Pods, so that no check has seen the Pod."""
    return 'cannot create resource "pods"' in message


def is_missing_namespace(message: str, namespace: str) -> bool:
    """Whether the namespace does not exist. The code 404 would not prove that, because a webhook may choose it."""
    return f'namespaces "{namespace}" not found' in message


def is_name_taken(response: Response) -> bool:
    """Whether the object has passed admission, and only its name is in use. A webhook may choose the code 409 too."""
    return response.code == HTTPStatus.CONFLICT and not is_from_rule(message_of(response))


def is_from_webhook(message: str) -> bool:
    """Whether a webhook has refused the object, or has not answered."""
    return 'admission webhook "' in message or "failed calling webhook" in message


def is_from_rule(message: str) -> bool:
    """Whether a webhook or a policy has refused the object. The rest of such a message may be any text."""
    return is_from_webhook(message) or "AdmissionPolicy '" in message


def exceeded_quota(message: str) -> str:
    """Return the name of the quota that has too little left, or "" for any other refusal."""
    match = re.search(r"is forbidden: exceeded quota: ([^,\s]+)", message)
    return match[1] if match and not is_from_rule(message) else ""


def is_full_quota(message: str) -> bool:
    """Whether a ResourceQuota has nothing left, or does not know yet what is left."""
    return bool(_FULL_QUOTA.search(message)) and not is_from_rule(message)


def is_about_limits(message: str) -> bool:
    """Whether a LimitRange has refused the Pod, or a quota for another cause than being full."""
    return bool(_QUOTA_RULE.search(message) or _LIMIT_RANGE.search(message)) and not is_from_rule(message)


def is_from_pod_security(message: str) -> bool:
    """Whether the Pod violates the Pod Security level of its namespace."""
    return "violates PodSecurity" in message


def is_from_webhook_of(configuration: TriedObject, message: str) -> bool:
    """Whether the message names a webhook that this webhook configuration has in the cluster today."""
    webhooks = sequence(configuration.live, "webhooks")
    return any(f'"{text(webhook, "name")}"' in message for webhook in webhooks)


def refusing_stage(message: str, changes: Sequence[TriedObject]) -> AdmissionStage:
    """Return the earliest stage of admission that a refusal can come from. `changes` are objects of the release."""
    if "ValidatingAdmissionPolicy" in message:
        return AdmissionStage.POLICIES
    if "webhook" in message:
        return _stage_of_webhook(message, changes)
    if is_from_pod_security(message):
        return AdmissionStage.POD_SECURITY
    if _QUOTA_RULE.search(message) or is_full_quota(message):
        return AdmissionStage.QUOTAS
    if _LIMIT_RANGE.search(message):
        return AdmissionStage.LIMITS
    return AdmissionStage.MUTATION


def _stage_of_webhook(message: str, changes: Sequence[TriedObject]) -> AdmissionStage:
    """The message does not say whether the webhook mutates or validates, but the release may have its configuration."""
    for change in changes:
        if change.body["kind"] == "ValidatingWebhookConfiguration" and is_from_webhook_of(change, message):
            return AdmissionStage.WEBHOOKS
    return AdmissionStage.MUTATION


def without_long_values(message: str) -> str:
    """Leave out the large structures that a refusal quotes, such as a Job's whole Pod template."""
    first, *others = message.split(_INVALID_VALUE)
    parts = [first]
    for part in others:
        length = _length_of_structure(part)
        parts.append(part[length:] if length > _LONGEST_VALUE else part)
    return _INVALID_VALUE.join(parts)


def _length_of_structure(text: str) -> int:
    """Return the length of the Go or JSON structure that starts `text`, with the colon after it, or else 0."""
    depth = 0
    for token in re.finditer(r'"(?:[^"\\]|\\.)*"|[][{}]|: ', text):
        if token[0] in "[{":
            depth += 1
        elif token[0] in "]}":
            depth -= 1
        elif depth == 0:
            return token.end() if token[0] == ": " else 0
    return 0
