"""Finds the cluster's webhooks and admission policies that apply to an object, for `berth simulate --helm`.

Berth never evaluates them. It only has to know whether one exists where a dry run could not ask it: a full quota hides
what a webhook adds to a Pod, which matters only if a webhook sees that Pod.

A `Rule` is one such webhook or policy. `Rule.applies` compares its selectors and resource rules with a request, and
errs towards yes. `ClusterRules` lists the rules, and can lay the release's changes over them.
"""

from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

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
POD_SECURITY_LABEL: Final = "pod-security.kubernetes.io/enforce"
"""The label of a Namespace that sets its Pod Security level."""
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
    """A request that admission sees: the object, and its resource as in an API path, such as `pods`."""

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

    @property
    def is_webhook(self) -> bool:
        """Whether the rule is a webhook, so that Berth cannot see which labels it reads."""
        return not self.expressions

    def applies(self, write: Write, namespace_labels: JSON | None) -> bool:
        """Whether the rule may see the request. `namespace_labels` is None if the labels are unknown.

        Unknown labels count as a match, and exclusions and match conditions are ignored.
        """
        return all(_scope_matches(scope, write, namespace_labels) for scope in self.scopes)

    def is_switched(self, write: Write, old_labels: JSON, new_labels: JSON) -> bool:
        """Whether new labels of the namespace turn the rule on or off, or change a label that the rule reads."""
        applied_before = self.applies(write, old_labels)
        applies_now = self.applies(write, new_labels)
        if applies_now != applied_before:
            return True
        return applies_now and self._may_read_changed_label(old_labels, new_labels)

    def _may_read_changed_label(self, old_labels: JSON, new_labels: JSON) -> bool:
        # The CEL of a policy reads the namespace through the variable `namespaceObject`.
        if "namespaceObject" not in self.expressions:
            return False
        changed_keys = [key for key in old_labels | new_labels if old_labels.get(key) != new_labels.get(key)]
        return any(key in self.expressions for key in changed_keys)


class _KindAndName(NamedTuple):
    kind: str
    name: str


_RuleObjects = dict[_KindAndName, JSON]
"""Webhook configurations, admission policies and the bindings of those policies."""


class KnownRules(NamedTuple):
    """The rules that Berth could read. More may exist among the `forbidden_kinds`, which the account may not list."""

    rules: list[Rule]
    forbidden_kinds: Sequence[str]

    def forbidden_resources(self, stages: Collection[AdmissionStage]) -> list[str]:
        """Return the resources that may have a rule for these stages, but cannot be listed."""
        return [RESOURCES[kind] for kind in self.forbidden_kinds if _stage_of(kind) in stages]


class ClusterRules:
    """The cluster's webhooks and policies. The methods raise KubeError.

    They are listed once, and only on demand, because most upgrades need none of them.
    """

    def __init__(self, client: DryRunClient) -> None:
        self._client = client
        self._live_objects: _RuleObjects | None = None
        """None until the objects are listed."""
        self._forbidden_kinds: list[str] = []

    async def today(self) -> KnownRules:
        """Return the rules that the cluster has before the upgrade."""
        return await self.after(changes=())

    async def after(self, changes: Sequence[TriedObject]) -> KnownRules:
        """Return the rules that the cluster has once Helm has applied these changes."""
        if self._live_objects is None:
            self._live_objects = await self._list_all_kinds()

        objects = dict(self._live_objects)
        for change in changes:
            key = _KindAndName(change.body["kind"], text(change.body, "metadata", "name"))
            if change.is_dropped:
                objects.pop(key, None)
            elif key.kind in RESOURCES:
                objects[key] = change.body
        return KnownRules(list(_rules_of(objects)), self._forbidden_kinds)

    async def _list_all_kinds(self) -> _RuleObjects:
        objects: _RuleObjects = {}
        for kind in RESOURCES:
            for body in await self._list_kind(kind):
                objects[_KindAndName(kind, text(body, "metadata", "name"))] = body
        return objects

    async def _list_kind(self, kind: str) -> list[JSON]:
        """List a kind in the newest version that the cluster serves."""
        for version in _VERSIONS:
            listed = await self._client.list_if_allowed(f"/apis/{GROUP}/{version}/{RESOURCES[kind]}")
            if listed is None:
                self._forbidden_kinds.append(kind)
                return []
            if listed:  # a version that is not served gives {}; a list without items still has other keys
                return sequence(listed, "items")
        return []


def _stage_of(kind: str) -> AdmissionStage:
    if kind.startswith("Mutating"):
        return AdmissionStage.MUTATION
    return AdmissionStage.WEBHOOKS if "Webhook" in kind else AdmissionStage.POLICIES


def _rules_of(objects: _RuleObjects) -> Iterator[Rule]:
    """Yield the rules that can change or refuse a request."""
    for key, body in objects.items():
        yield from _rules_of_webhooks(key.kind, body)
        # A policy has no effect without a binding, so it is the binding that makes a rule.
        if key.kind.endswith("Binding"):
            rule = _rule_of_binding(key.kind, body, objects)
            if rule is not None:
                yield rule


def _rules_of_webhooks(kind: str, configuration: JSON) -> Iterator[Rule]:
    for webhook in sequence(configuration, "webhooks"):
        resource_rules = sequence(webhook, "rules")
        if not resource_rules:
            continue
        name = text(webhook, "name")
        scope = webhook | {"resourceRules": resource_rules}  # the key under which a policy has them
        yield Rule(title=f"webhook {name}", mention=f'"{name}"', stage=_stage_of(kind), scopes=[scope])


def _rule_of_binding(kind: str, binding: JSON, objects: _RuleObjects) -> Rule | None:
    """Return the rule that a binding makes, or None if its policy is missing or it only warns or audits."""
    stage = _stage_of(kind)
    if stage is not AdmissionStage.MUTATION and "Deny" not in sequence(binding, "spec", "validationActions"):
        return None
    name = text(binding, "spec", "policyName")
    policy = objects.get(_KindAndName(kind.removesuffix("Binding"), name))
    if not policy:
        return None
    return Rule(
        title=f"policy {name}",
        mention=f"'{name}'",
        stage=stage,
        scopes=[mapping(policy, "spec", "matchConstraints"), mapping(binding, "spec", "matchResources")],
        expressions=str(policy.get("spec")),
    )


def _scope_matches(scope: JSON, write: Write, namespace_labels: JSON | None) -> bool:
    if namespace_labels is not None and not _selects(scope.get("namespaceSelector"), namespace_labels):
        return False
    if not _selects(scope.get("objectSelector"), mapping(write.body, "metadata", "labels")):
        return False
    resource_rules = sequence(scope, "resourceRules")
    return not resource_rules or any(_covers(rule, write) for rule in resource_rules)


def _selects(raw: object, labels: JSON) -> bool:
    """An absent selector selects everything here, and so does one that Berth cannot read."""
    selector = compile_selector(raw or {}, "selector", Faults())
    return selector is None or selector.matches(labels)


def _covers(rule: JSON, write: Write) -> bool:
    """Whether a resource rule matches the request's API group, resource and operation."""
    groups = set(sequence(rule, "apiGroups"))
    resources = set(sequence(rule, "resources"))
    operations = set(get(rule, "operations") or ["*"])
    return (
        _has_any(groups, api_group(write.body), "*")
        and _has_any(resources, write.resource, f"{write.resource}/*", "*", "*/*")
        and _has_any(operations, write.operation, "*")
    )


def _has_any(values: set[str], *wanted: str) -> bool:
    return any(value in values for value in wanted)
