"""Finds the cluster's webhooks and admission policies that apply to an object, for `berth simulate --helm`.

Berth never evaluates them. It only has to know whether one exists where a dry run could not ask it: a full quota hides
what a webhook adds to a Pod, which matters only if a webhook sees that Pod.
"""

from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, api_group, get, mapping, sequence, text
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.selectors import compile_selector

GROUP: Final = "admissionregistration.k8s.io"
RESOURCES: Final = {
    "MutatingWebhookConfiguration": "mutatingwebhookconfigurations",
    "ValidatingWebhookConfiguration": "validatingwebhookconfigurations",
    "MutatingAdmissionPolicy": "mutatingadmissionpolicies",
    "MutatingAdmissionPolicyBinding": "mutatingadmissionpolicybindings",
    "ValidatingAdmissionPolicy": "validatingadmissionpolicies",
    "ValidatingAdmissionPolicyBinding": "validatingadmissionpolicybindings",
}
_VERSIONS: Final = ("v1", "v1beta1", "v1alpha1")


class AdmissionStage(IntEnum):
    """The steps of admission, in the API server's order. It stops at the first one that refuses."""

    MUTATION = 1
    LIMITS = 2
    POD_SECURITY = 3
    POLICIES = 4
    WEBHOOKS = 5
    QUOTAS = 6


class Write(Frozen):
    """A request that admission sees."""

    body: JSON
    resource: str
    operation: str = "CREATE"


class Rule(Frozen):
    """One webhook, or one policy with one of its bindings."""

    title: str
    """The rule's name for Berth's messages, such as `webhook a.example.com`."""
    mention: str
    """The text by which the API server names the rule in a refusal."""
    stage: AdmissionStage
    scopes: Sequence[JSON]
    """Each has selectors and resource rules, and all must match: a binding narrows its policy."""
    expressions: str = ""
    """The spec of a policy as text, in which `is_switched` looks for label keys. Empty for a webhook."""

    def applies(self, write: Write, namespace_labels: JSON | None) -> bool:
        """Whether the rule may see the request. `namespace_labels` is None if the labels are unknown.

        Unknown labels count as a match, and exclusions and match conditions are ignored.
        """
        for scope in self.scopes:
            if namespace_labels is not None and not _selects(scope.get("namespaceSelector"), namespace_labels):
                return False
            if not _selects(scope.get("objectSelector"), mapping(write.body, "metadata", "labels")):
                return False
            resource_rules = sequence(scope, "resourceRules")
            if resource_rules and not any(_covers(rule, write) for rule in resource_rules):
                return False
        return True

    def is_switched(self, write: Write, old_labels: JSON, new_labels: JSON) -> bool:
        """Whether new labels of the namespace turn the rule on or off, or change a label that the rule reads."""
        applies_now = self.applies(write, new_labels)
        if applies_now != self.applies(write, old_labels):
            return True
        changed = [key for key in old_labels | new_labels if old_labels.get(key) != new_labels.get(key)]
        # The CEL of a policy reads the namespace through the variable `namespaceObject`.
        reads_namespace = applies_now and "namespaceObject" in self.expressions
        return reads_namespace and any(key in self.expressions for key in changed)


class ClusterRules:
    """The cluster's webhooks and policies. The methods raise KubeError.

    They are listed once, and only on demand, because most upgrades need none of them.
    """

    def __init__(self, client: DryRunClient) -> None:
        self._client = client
        self._objects: dict[tuple[str, str], JSON] | None = None
        """The webhook configurations, policies and bindings by kind and name, or None until they are listed."""
        self._forbidden: list[str] = []
        """The kinds that the account may not list."""

    def unlisted(self, stages: Collection[AdmissionStage]) -> list[str]:
        """Return the resources that may have a rule for these stages, but cannot be listed. Call `after` first."""
        return [RESOURCES[kind] for kind in self._forbidden if _stage_of(kind) in stages]

    async def after(self, changes: Sequence[TriedObject]) -> list[Rule]:
        """Return the rules that the cluster has once Helm has applied these changes."""
        if self._objects is None:
            self._objects = await self._list()
        objects = dict(self._objects)
        for change in changes:
            key = (change.body["kind"], text(change.body, "metadata", "name"))
            if change.is_dropped:
                objects.pop(key, None)
            elif change.body["kind"] in RESOURCES:
                objects[key] = change.body
        return list(_rules_of(objects))

    async def _list(self) -> dict[tuple[str, str], JSON]:
        objects: dict[tuple[str, str], JSON] = {}
        for kind in RESOURCES:
            for body in await self._items(kind):
                objects[kind, text(body, "metadata", "name")] = body
        return objects

    async def _items(self, kind: str) -> list[JSON]:
        """List a kind in the newest version that the cluster serves."""
        for version in _VERSIONS:
            listed = await self._client.list_if_allowed(f"/apis/{GROUP}/{version}/{RESOURCES[kind]}")
            if listed is None:
                self._forbidden.append(kind)
                return []
            if listed:  # empty if this version is not served
                return sequence(listed, "items")
        return []


def _stage_of(kind: str) -> AdmissionStage:
    if kind.startswith("Mutating"):
        return AdmissionStage.MUTATION
    return AdmissionStage.WEBHOOKS if "Webhook" in kind else AdmissionStage.POLICIES


def _rules_of(objects: dict[tuple[str, str], JSON]) -> Iterator[Rule]:
    """Yield the rules that can change or refuse a request. `objects` are keyed by kind and name."""
    for (kind, _), body in objects.items():
        stage = _stage_of(kind)
        is_mutating = stage is AdmissionStage.MUTATION
        for webhook in sequence(body, "webhooks"):
            if resource_rules := sequence(webhook, "rules"):
                name = text(webhook, "name")
                yield Rule(f"webhook {name}", f'"{name}"', stage, [webhook | {"resourceRules": resource_rules}])
        # A policy has no effect without a binding. A validating binding that only warns or audits refuses nothing.
        if kind.endswith("Binding") and (is_mutating or "Deny" in sequence(body, "spec", "validationActions")):
            name = text(body, "spec", "policyName")
            if policy := objects.get((kind.removesuffix("Binding"), name)):
                scopes = [mapping(policy, "spec", "matchConstraints"), mapping(body, "spec", "matchResources")]
                yield Rule(f"policy {name}", f"'{name}'", stage, scopes, str(policy.get("spec")))


def _selects(raw: object, labels: JSON) -> bool:
    """An absent selector selects everything here, and so does one that Berth cannot read."""
    selector = compile_selector(raw or {}, "selector", Faults())
    return selector is None or selector.matches(labels)


def _covers(rule: JSON, write: Write) -> bool:
    """Whether a resource rule matches the request's API group, resource and operation."""
    has_group = {api_group(write.body), "*"} & set(sequence(rule, "apiGroups"))
    has_resource = {write.resource, f"{write.resource}/*", "*", "*/*"} & set(sequence(rule, "resources"))
    has_operation = {write.operation, "*"} & set(get(rule, "operations") or ["*"])
    return bool(has_group and has_resource and has_operation)
