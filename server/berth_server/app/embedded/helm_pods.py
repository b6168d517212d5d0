"""Asks the API server whether the Pods of a release may be created, for `berth simulate --helm`.

The API server accepts a StatefulSet whose Pods it will refuse. The controller then deletes a running Pod, and cannot
replace it. A dry run of one Pod shows that beforehand, whether the cause is Pod Security, a policy or a webhook.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from berth.application.helm import TriedObject
from berth.application.helm_needs import NAMED_BY, needs, required_configuration
from berth.application.values import JSON, get, mapping, pod_count, put, sequence, template_of, text
from berth_server.kube.client.about import json_object
from berth_server.kube.client.api_errors import status_of
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import admitted_pods, template

_REFUSED: Final = (400, 403, 404, 413, 422, 500)
"""A webhook that cannot be reached gives 500."""
_ENFORCE: Final = ("metadata", "labels", "pod-security.kubernetes.io/enforce")
_POD_SECURITY: Final = "violates PodSecurity"
_NO_RIGHT: Final = 'cannot create resource "pods"'
_IN_EVERY_NAMESPACE: Final = "ConfigMap kube-root-ca.crt"
"""Kubernetes creates it, also in a namespace that does not exist yet."""
_QUOTA_IS_FULL: Final = re.compile(r"is forbidden: (exceeded quota|status unknown for quota)")
_OF_LIMITS: Final = re.compile(r"failed quota|insufficient quota|(usage|ratio) per (Container|Pod)|must be less than")
_POLICIES: Final = ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy")
_BINDINGS: Final = tuple(f"{kind}Binding" for kind in _POLICIES)
_WEBHOOKS: Final = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


class PodChecks:
    """Checks the Pods of a release after the dry runs of all its objects. Its methods raise KubeError."""

    def __init__(self, client: DryRunClient, tried: Sequence[TriedObject], namespace: str) -> None:
        self._client = client
        self._tried = tried
        self._namespace = namespace

    async def run(self) -> list[TriedObject]:
        """Return the objects, with what was found out about their Pods."""
        results = []
        for position, one in enumerate(self._tried):
            checked = one
            if one.creates_pods:
                checked = await self._with_missing_configuration(checked)
            # A bare Pod has had its dry run. With a note, that stopped early, as at a new ServiceAccount.
            was_admitted = one.body["kind"] == "Pod" and not one.note
            if one.creates_pods and not was_admitted:
                checked = await self._try_pod(checked, self._changes_for(position))
            results.append(checked)
        return results

    def _changes_for(self, position: int) -> list[TriedObject]:
        """Return the changes that take effect for a workload's Pods.

        A pre-upgrade hook sees only the hooks before it. Any other controller retries until Helm has applied all.
        """
        is_first_hook = "pre-upgrade" in self._tried[position].events
        visible = self._tried[:position] if is_first_hook else self._tried
        return list(filter(_is_change, visible))

    async def _with_missing_configuration(self, workload: TriedObject) -> TriedObject:
        """Look for the ConfigMaps and Secrets that the Pods need and the release does not mention."""
        namespace = workload.namespace or self._namespace
        of_release = {one.title for one in self._tried if (one.namespace or self._namespace) == namespace}
        for kind, name in required_configuration(workload.body):
            if f"{kind} {name}" in (*of_release, _IN_EVERY_NAMESPACE):
                continue
            path = f"/api/v1/namespaces/{quote(namespace, safe='')}/{kind.lower()}s/{quote(name, safe='')}"
            exists = await self._client.exists(path)
            if exists is None:
                workload = workload.doubting(f"its Pods need {kind} {name}, which this account may not look up")
            elif not exists:
                problem = "which neither the release nor the cluster has; they start only once something creates it"
                workload = workload.doubting(f"its Pods need {kind} {name}, {problem}")
        return workload

    async def _try_pod(self, workload: TriedObject, changes: list[TriedObject]) -> TriedObject:
        namespace = workload.namespace or self._namespace
        pod = _first_pod(workload.body, namespace)
        path = f"/api/v1/namespaces/{quote(namespace, safe='')}/pods/"
        if rule := self._new_rule(namespace, changes):
            workload = workload.doubting(f"a dry run cannot check its Pods against the release's change to {rule}")
        answer = await self._client.create(path, pod)
        # The API server stops at a ServiceAccount or class that does not exist yet, before it asks any policy.
        stand_in = _without_new_objects(pod, workload, changes)
        if answer.code in _REFUSED and stand_in != pod:
            answer = await self._client.create(path, stand_in)
        if answer.code not in _REFUSED:
            returned = json_object(answer)
            # The Pod has got the defaults of the present LimitRanges and classes, which the release may change.
            if _changes_any(changes, "LimitRange", "PriorityClass", "RuntimeClass"):
                return workload
            return replace(workload, body=admitted_pods.annotated(workload.body, sent=pod, returned=returned))
        checked = _with_refusal(workload, answer, changes, namespace, is_stand_in=stand_in != pod)
        if checked.refusal:
            return replace(checked, refusal=f"{checked.refusal}; {self._fix(workload, checked.refusal, namespace)}")
        return checked

    def _fix(self, workload: TriedObject, refusal: str, namespace: str) -> str:
        """Return what helps against a lasting refusal. For a pre-upgrade hook, the help may just come too late."""
        for change in filter(_is_change, self._tried):
            is_missing = change.is_new and change.body["kind"] in NAMED_BY and _POD_SECURITY not in refusal
            is_named = text(change.body, "metadata", "name") in refusal and needs(workload.body, change.body, namespace)
            if (is_missing and is_named) or _may_lift(change, refusal, namespace):
                return f"Helm applies {change.title} only after this hook, so apply that in an earlier release"
        return "correct the Pod template"

    def _new_rule(self, namespace: str, changes: list[TriedObject]) -> str:
        """Return the title of an object with which the release may refuse Pods that the cluster admits today."""
        for one in changes:
            kind = one.body["kind"]
            if one.is_dropped:
                continue
            if _new_security_level(one, namespace) not in ("", "privileged"):
                return one.title
            if _changes_rules_for_pods(one):
                return one.title
            if kind in _BINDINGS:
                title = f"{kind.removesuffix('Binding')} {text(one.body, 'spec', 'policyName')}"
                policies = [other.body for other in self._tried if other.title == title]
                if all(map(_matches_pods, policies)):  # a policy outside the release may match anything
                    return one.title
        return ""


def _is_change(tried: TriedObject) -> bool:
    """`is_unchanged` ignores labels, and those of a Namespace set its Pod Security level."""
    return not tried.is_unchanged or text(tried.body, "kind") == "Namespace"


def _with_refusal(
    workload: TriedObject, answer: Response, changes: list[TriedObject], namespace: str, *, is_stand_in: bool
) -> TriedObject:
    """Decide whether the refusal of a Pod is final, is in doubt, or will be lifted."""
    message = status_of(answer.body).message or f"HTTP {answer.code}"
    if _NO_RIGHT in message:
        fix = f"allow this account to create Pods in namespace {namespace}, which a dry run needs"
        return workload.doubting(f"its Pods were not checked against Pod Security, policies and webhooks; {fix}")
    if _QUOTA_IS_FULL.search(message):
        # Quotas come last in admission, so all else has passed. The forecast knows what the old Pods give back.
        return workload
    # The name is random, and would make each answer differ.
    reason = re.sub(r'^pods? "[^"]*" is forbidden: ', "", message, flags=re.IGNORECASE)
    problem = f"the API server refuses its Pods: {reason}"
    if f'namespaces "{namespace}" not found' in message:  # the code 404 is not enough, as a webhook may choose it
        return replace(workload, note=workload.note or "the namespace is new, so its Pods had no dry run")
    if lifting := next((one for one in changes if _may_lift(one, message, namespace)), None):
        return replace(workload, note=f"until the upgrade has changed {lifting.title}, {problem}")
    if is_stand_in and _POD_SECURITY not in message:
        return workload.doubting(f"without the release's new ServiceAccount or class, {problem}")
    if answer.code == HTTPStatus.INTERNAL_SERVER_ERROR or not _is_awaited(workload):
        return workload.doubting(problem)
    return replace(workload, refusal=problem)


def _is_awaited(workload: TriedObject) -> bool:
    """Whether the upgrade fails without new Pods. OnDelete replaces no Pod."""
    if workload.events:
        return text(workload.body, "kind") in ("Job", "Pod")  # Helm waits for no other hook
    strategy = mapping(workload.body, "spec", "updateStrategy")
    keeps_all_pods = (get(strategy, "rollingUpdate", "partition") or 0) >= pod_count(workload.body)
    return workload.is_new or not (strategy.get("type") == "OnDelete" or keeps_all_pods)


def _may_lift(change: TriedObject, message: str, namespace: str) -> bool:
    """Whether the release changes or deletes the object that has refused a Pod."""
    kind = change.body["kind"]
    if kind in ("LimitRange", "ResourceQuota"):  # the forecast applies the new ones
        return (change.namespace or namespace) == namespace and bool(_OF_LIMITS.search(message))
    if kind.startswith("Mutating") and _changes_rules_for_pods(change):  # it may repair the Pod
        return True
    if kind in (*_POLICIES, *_BINDINGS):
        return f"'{text(change.body, 'metadata', 'name')}'" in message
    if kind in _WEBHOOKS:
        is_changed = change.is_dropped or _rules(change.body) != _rules(change.live)
        return is_changed and any(f'"{text(hook, "name")}"' in message for hook in sequence(change.live, "webhooks"))
    return _POD_SECURITY in message and bool(_new_security_level(change, namespace))


def _new_security_level(change: TriedObject, namespace: str) -> str:
    """Return the Pod Security level that an object gives the namespace, or "" if it leaves the level alone."""
    if change.body["kind"] != "Namespace" or text(change.body, "metadata", "name") != namespace:
        return ""
    level = text(change.body, *_ENFORCE) or "privileged"
    return "" if level == (text(change.live, *_ENFORCE) or "privileged") else level


def _changes_rules_for_pods(change: TriedObject) -> bool:
    is_rule = change.body["kind"] in (*_POLICIES, *_WEBHOOKS)
    return is_rule and _matches_pods(change.body) and _rules(change.body) != _rules(change.live)


def _matches_pods(body: JSON) -> bool:
    """Whether a policy or one of the webhooks of a configuration sees Pods."""
    rules = [*sequence(body, "spec", "matchConstraints", "resourceRules")]
    for webhook in sequence(body, "webhooks"):
        rules += sequence(webhook, "rules")
    of_core_group = [rule for rule in rules if {"", "*"} & set(sequence(rule, "apiGroups"))]
    return any({"pods", "*", "*/*"} & set(sequence(rule, "resources")) for rule in of_core_group)


def _rules(body: JSON) -> object:
    """Return what decides in a policy or a webhook. Many charts renew the certificate in each upgrade."""
    return body.get("spec"), [put(webhook, ("clientConfig", "caBundle"), "") for webhook in sequence(body, "webhooks")]


def _changes_any(changes: list[TriedObject], *kinds: str) -> bool:
    return any(one.body["kind"] in kinds for one in changes)


def _first_pod(workload: JSON, namespace: str) -> JSON:
    """Return a Pod as the workload's controller would send it. A policy may demand its labels or its owner."""
    name = text(workload, "metadata", "name") or text(workload, "metadata", "generateName").rstrip("-")
    # The real name may be taken, as by a running Pod or an earlier hook.
    naming = {"generateName": f"{name}-", "namespace": namespace}
    if workload["kind"] == "Pod":
        return workload | {"metadata": _labels_and_annotations(workload) | naming}
    owner = workload | {"metadata": {"name": name, "namespace": namespace}}
    pod = template.numbered(template.pod_of(owner, "", template.no_complaint), owner, 0)[0]
    (controller,) = pod["metadata"]["ownerReferences"]
    reference = {key: controller[key] for key in ("apiVersion", "kind", "name", "controller")}
    reference["uid"] = text(workload, "metadata", "uid") or "00000000-0000-0000-0000-000000000000"
    return pod | {"metadata": _labels_and_annotations(pod) | naming | {"ownerReferences": [reference]}}


def _labels_and_annotations(pod: JSON) -> JSON:
    return {key: mapping(pod, "metadata", key) for key in ("labels", "annotations")}


def _without_new_objects(pod: JSON, workload: TriedObject, changes: list[TriedObject]) -> JSON:
    """Return the Pod with its present ServiceAccount and classes in place of those that the release creates."""
    created = {one.title for one in changes if one.is_new}
    spec = dict(pod["spec"])
    for kind, field in NAMED_BY.items():
        if f"{kind} {spec.get(field)}" in created:
            spec[field] = get(template_of(workload.live), "spec", field)
            if f"{kind} {spec[field]}" in created:
                spec[field] = None
            if kind == "ServiceAccount":
                spec.pop("serviceAccount", None)  # the API server would fall back to this older spelling
    return pod | {"spec": spec}
