"""Finds the objects of a release that change which Pods the cluster admits, for `berth simulate --helm`.

A dry run meets the cluster as it is today, but the real Pods meet it after the upgrade. That can go either way. A
release that brings a new policy may refuse a Pod that passed. A release that raises the maximum of a LimitRange may
lift a refusal: the Pod was refused today, but will be admitted.

A *change* is an object that the upgrade creates, updates or deletes. Its `body` is the release's version, and `live` is
the version in the cluster.
"""

from collections.abc import Sequence
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, put, sequence, text
from berth_server.inspection.gate import messages
from berth_server.inspection.gate.rules import POD_SECURITY_LABEL

_POLICIES: Final = ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy")
_BINDINGS: Final = ("ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicyBinding")
_WEBHOOK_CONFIGURATIONS: Final = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")
_UNRESTRICTED_LEVEL: Final = "privileged"
_CORE_API_GROUP: Final = ""


def changes_among(objects: Sequence[TriedObject]) -> list[TriedObject]:
    """Return the objects that the upgrade may change.

    A Namespace always counts: `is_unchanged` ignores labels, and those of a Namespace set its Pod Security level.
    """
    return [tried for tried in objects if not tried.is_unchanged or text(tried.body, "kind") == "Namespace"]


def may_refuse_more_pods(change: TriedObject, namespace: str, release_objects: Sequence[TriedObject]) -> bool:
    """Whether the change may refuse Pods in the namespace that the cluster admits today."""
    if change.is_dropped:
        return False
    if _changes_security_level(change, namespace) and _security_level(change.body) != _UNRESTRICTED_LEVEL:
        return True
    if _changes_rules_for_pods(change):
        return True
    return change.body["kind"] in _BINDINGS and _may_bind_policy_for_pods(change.body, release_objects)


def may_lift_refusal(change: TriedObject, message: str, namespace: str) -> bool:
    """Whether the change may admit a Pod that the API server has refused with `message`."""
    kind = change.body["kind"]
    if kind in ("LimitRange", "ResourceQuota"):  # the forecast applies the new ones
        is_in_namespace = not change.namespace or change.namespace == namespace
        return is_in_namespace and messages.is_about_limits(message)
    if kind.startswith("Mutating") and _changes_rules_for_pods(change):  # it may repair the Pod
        return True
    if kind in _POLICIES or kind in _BINDINGS:
        name = text(change.body, "metadata", "name")
        return f"'{name}'" in message
    if kind in _WEBHOOK_CONFIGURATIONS:
        is_changed = change.is_dropped or _has_other_rules(change)
        return is_changed and messages.is_from_webhook_of(change, message)
    return messages.is_from_pod_security(message) and _changes_security_level(change, namespace)


def _changes_security_level(change: TriedObject, namespace: str) -> bool:
    """Whether the change is this Namespace, with another Pod Security level than today."""
    if change.body["kind"] != "Namespace" or text(change.body, "metadata", "name") != namespace:
        return False
    return _security_level(change.body) != _security_level(change.live)


def _security_level(namespace: JSON) -> str:
    return text(namespace, "metadata", "labels", POD_SECURITY_LABEL) or _UNRESTRICTED_LEVEL


def _changes_rules_for_pods(change: TriedObject) -> bool:
    if change.body["kind"] not in (*_POLICIES, *_WEBHOOK_CONFIGURATIONS):
        return False
    return _matches_pods(change.body) and _has_other_rules(change)


def _may_bind_policy_for_pods(binding: JSON, release_objects: Sequence[TriedObject]) -> bool:
    """Whether the policy of a binding may see Pods. A policy that is not part of the release may see anything."""
    policy_kind = binding["kind"].removesuffix("Binding")
    policy_name = text(binding, "spec", "policyName")
    for tried in release_objects:
        if tried.title == f"{policy_kind} {policy_name}" and not _matches_pods(tried.body):
            return False
    return True


def _matches_pods(body: JSON) -> bool:
    """Whether a policy, or one of the webhooks of a configuration, sees Pods."""
    resource_rules = list(sequence(body, "spec", "matchConstraints", "resourceRules"))
    for webhook in sequence(body, "webhooks"):
        resource_rules += sequence(webhook, "rules")
    return any(_covers_pods(rule) for rule in resource_rules)


def _covers_pods(resource_rule: JSON) -> bool:
    groups = sequence(resource_rule, "apiGroups")
    if _CORE_API_GROUP not in groups and "*" not in groups:
        return False
    return any(resource in ("pods", "*", "*/*") for resource in sequence(resource_rule, "resources"))


def _has_other_rules(change: TriedObject) -> bool:
    """Whether the release's version of a policy or a webhook configuration may decide differently from today's."""
    if change.body.get("spec") != change.live.get("spec"):
        return True
    return _webhooks_without_certificates(change.body) != _webhooks_without_certificates(change.live)


def _webhooks_without_certificates(configuration: JSON) -> list[JSON]:
    """Many charts renew the certificate in each upgrade, which changes no decision."""
    return [put(webhook, ("clientConfig", "caBundle"), "") for webhook in sequence(configuration, "webhooks")]
