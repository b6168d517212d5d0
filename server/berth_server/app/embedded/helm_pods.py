"""Asks the API server whether the Pods of a release may be created, for `berth simulate --helm`.

The API server accepts a StatefulSet whose Pods it will refuse. The controller then deletes a running Pod, and cannot
replace it. A dry run of one Pod shows that beforehand, whether the cause is Pod Security, a policy or a webhook.

For each workload that gets new Pods, `PodChecks` takes these steps:

1. It builds one Pod as the controller would, and looks for the ConfigMaps and Secrets that the Pod needs.
2. It sends the Pod as a dry run. If the Pod is refused, and names a ServiceAccount or class that the release has yet to
   create, it sends a *stand-in*: the same Pod with the workload's present ServiceAccount or class.
3. An admitted Pod goes to the simulation with what the webhooks have added, such as a sidecar.
4. For a refused Pod, it asks whether the upgrade itself *lifts* the refusal, as by raising a LimitRange's maximum. If
   so, the workload gets a note, and `helm_unchecked` reports what that refusal hides. Otherwise the workload gets a
   refusal, or a doubt if the upgrade may succeed anyway.

`changes` are the objects of the release that Helm will have created, changed or deleted when the Pod is created. A
*gap* is a sentence about what a dry run could not check, and a *title* is a kind and a name, such as `Role reader`.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from berth.application.helm_needs import NAMED_BY, needs, required_configuration
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, pod_count, put, sequence, template_of, text
from berth_server.app.embedded.helm_daemons import selects
from berth_server.app.embedded.helm_defaults import without_old_defaults
from berth_server.app.embedded.helm_rules import AdmissionStage
from berth_server.app.embedded.helm_unchecked import ENFORCE, Unchecked
from berth_server.kube.client.about import json_object
from berth_server.kube.client.api_errors import status_of
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import admitted_pods, template

_REFUSED: Final = (400, 403, 404, 413, 422, 500)
"""The status codes of a refused Pod. A webhook that cannot be reached gives 500."""
_ENFORCE: Final = ("metadata", "labels", ENFORCE)
_POD_SECURITY: Final = "violates PodSecurity"
_NO_RIGHT: Final = 'cannot create resource "pods"'
_IN_EVERY_NAMESPACE: Final = "ConfigMap kube-root-ca.crt"
"""Kubernetes creates it, also in a namespace that does not exist yet."""
_QUOTA_IS_FULL: Final = re.compile(r"is forbidden: (exceeded quota|status unknown for quota)")
_OF_LIMITS: Final = re.compile(r"failed quota|insufficient quota|(usage|ratio) per (Container|Pod)|must be less than")
"""Matches the refusals of a LimitRange, and those of a quota for another cause than being full."""
_OF_QUOTA: Final = re.compile(r"(failed|insufficient) quota")
_POLICIES: Final = ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy")
_BINDINGS: Final = tuple(f"{kind}Binding" for kind in _POLICIES)
_WEBHOOKS: Final = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


class PodChecks:
    """Checks the Pods of a release after the dry runs of all its objects. Its methods raise KubeError."""

    def __init__(self, client: DryRunClient, tried: Sequence[TriedObject], namespace: str) -> None:
        self._client = client
        self._tried = tried
        self._namespace = namespace
        self._unchecked = Unchecked(client)

    async def run(self) -> list[TriedObject]:
        """Return all objects of the release, each workload with the refusal, doubts and notes about its Pods."""
        return [await self._check(tried, self._changes_for(position)) for position, tried in enumerate(self._tried)]

    async def _check(self, tried: TriedObject, changes: list[TriedObject]) -> TriedObject:
        """Check one object of the release and, if the object gets new Pods, one of those Pods."""
        namespace = tried.namespace or self._namespace
        # Add a doubt if the release relabels the namespace, and so turns on a rule that the dry run did not meet.
        object_only = await self._unchecked.with_new_labels(tried, namespace, None, changes)
        if not tried.creates_pods:
            return object_only
        pod = _first_pod(tried.body, namespace)
        checked = await self._unchecked.with_new_labels(tried, namespace, pod, changes)
        checked = await self._with_missing_configuration(checked)
        if rule := self._new_rule(namespace, changes):
            checked = checked.doubting(f"a dry run cannot check its Pods against the release's change to {rule}")
        # A bare Pod has had its dry run as an object of the release. It needs another if no admitted Pod came back: the
        # dry run stopped at a new ServiceAccount, which left a note, or at the name of an earlier hook, which is
        # `live`.
        is_admitted_already = tried.body["kind"] == "Pod" and not tried.note and not tried.live
        if not is_admitted_already:
            checked = await self._try_pod(checked, pod, changes)
        has_problem = checked.refusal or checked.doubt != object_only.doubt
        if has_problem and tried.body["kind"] == "DaemonSet" and await self._selects_no_node(pod):
            problems = "; ".join(filter(None, (checked.refusal, checked.doubt)))
            return object_only.noting(f"it selects no Node and so creates no Pod; once it selects one, {problems}")
        return checked

    async def _selects_no_node(self, pod: JSON) -> bool:
        """Whether a DaemonSet's Pod is for none of the cluster's Nodes. False if the Nodes cannot be listed."""
        nodes = await self._client.list_if_allowed("/api/v1/nodes")
        return bool(nodes) and not any(selects(pod, node) for node in sequence(nodes, "items"))

    def _changes_for(self, position: int) -> list[TriedObject]:
        """Return the changes that take effect for a workload's Pods.

        A pre-upgrade hook sees only the hooks before it. Any other controller retries until Helm has applied all.
        """
        is_pre_upgrade_hook = "pre-upgrade" in self._tried[position].events  # Helm's hook events
        visible = self._tried[:position] if is_pre_upgrade_hook else self._tried
        return list(filter(_is_change, visible))

    async def _with_missing_configuration(self, workload: TriedObject) -> TriedObject:
        """Look for the ConfigMaps and Secrets that the Pods need and the release does not mention."""
        namespace = workload.namespace or self._namespace
        of_release = {tried.title for tried in self._tried if (tried.namespace or self._namespace) == namespace}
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

    async def _try_pod(self, workload: TriedObject, pod: JSON, changes: list[TriedObject]) -> TriedObject:
        """Send the dry run of `pod`, or of its stand-in, and add the result to the workload."""
        namespace = pod["metadata"]["namespace"]
        answer = await self._send(pod)
        # The API server stops at a ServiceAccount or class that does not exist yet, before it asks any policy.
        sent = pod
        stand_in = _without_new_objects(pod, workload, self._created(namespace, changes))
        if answer.code in _REFUSED and stand_in != pod:
            sent = stand_in
            answer = await self._send(sent)
        if answer.code not in _REFUSED:
            return await self._with_admitted_pod(workload, pod, sent, json_object(answer), changes)
        checked = await self._with_refusal(workload, sent, answer, changes, is_stand_in=sent != pod)
        if checked.refusal:
            return replace(checked, refusal=f"{checked.refusal}; {self._fix(workload, checked.refusal, namespace)}")
        return checked

    def _created(self, namespace: str, changes: list[TriedObject]) -> set[str]:
        """Return the titles of the new objects that a Pod in this namespace can name."""
        new = [change for change in changes if change.is_new]
        accounts = [change for change in new if change.body["kind"] == "ServiceAccount"]
        local = {change.title for change in accounts if (change.namespace or self._namespace) == namespace}
        return local | {change.title for change in new if change.body["kind"] != "ServiceAccount"}

    async def _send(self, pod: JSON) -> Response:
        return await self._client.create(
            f"/api/v1/namespaces/{quote(pod['metadata']['namespace'], safe='')}/pods/", pod
        )

    async def _with_admitted_pod(
        self, workload: TriedObject, pod: JSON, sent: JSON, returned: JSON, changes: list[TriedObject]
    ) -> TriedObject:
        """Hand the returned Pod to the simulation, unless the Pod will look different after the upgrade."""
        if await self._unchecked.loses_mutation(pod, changes):
            # The Pod may have passed only thanks to that rule, as with a webhook that adds a securityContext.
            gap = "its Pods were checked with a mutating webhook or policy that the release turns off"
            return await self._unchecked.report(workload, pod, changes, gap, list(AdmissionStage))
        admitted = without_old_defaults(pod, sent, returned, changes)
        if admitted is None:
            cause = "the release changes their LimitRange or class"
            gap = f"what webhooks and policies change in its Pods is unknown, as {cause}"
            return await self._unchecked.report(workload, pod, changes, gap, [AdmissionStage.MUTATION])
        return replace(workload, body=admitted_pods.annotated(workload.body, sent=pod, returned=admitted))

    async def _with_refusal(
        self, workload: TriedObject, pod: JSON, answer: Response, changes: list[TriedObject], *, is_stand_in: bool
    ) -> TriedObject:
        """Interpret the API server's refusal of a Pod: it is final, is in doubt, or will be lifted by the upgrade.

        Admission stops at the first refusal. So if the upgrade lifts that refusal, the later stages are still
        unchecked, and are reported as a gap.
        """
        namespace = pod["metadata"]["namespace"]
        message = _message(answer)
        if _NO_RIGHT in message:
            fix = f"allow this account to create Pods in namespace {namespace}, which a dry run needs"
            return workload.doubting(f"its Pods were not checked against Pod Security, policies and webhooks; {fix}")
        if _QUOTA_IS_FULL.search(message):
            # Quotas come last in admission, so all else has passed. The forecast knows what the old Pods give back.
            gap = "what webhooks and policies change in its Pods is unknown while a quota is full"
            return await self._unchecked.report(workload, pod, changes, gap, [AdmissionStage.MUTATION])
        # The name is random, and would make each answer differ.
        reason = re.sub(r'^pods? "[^"]*" is forbidden: ', "", message, flags=re.IGNORECASE)
        problem = f"the API server refuses its Pods: {reason}"
        if f'namespaces "{namespace}" not found' in message:  # the code 404 is not enough, as a webhook may choose it
            return await self._in_new_namespace(workload, pod, changes)
        if lifting_title := await self._lifting(pod, message, changes):
            hidden_stages = _hidden_by(_stage_of(message, changes))
            if AdmissionStage.POD_SECURITY in hidden_stages and _OF_LIMITS.search(message):
                # Pod Security ignores resources, so a Pod without them gets past the LimitRange to the true answer.
                retried = await self._send(_without_resources(pod))
                if retried.code in _REFUSED and _POD_SECURITY in _message(retried):
                    return await self._with_refusal(workload, pod, retried, changes, is_stand_in=is_stand_in)
                # The retry got past Pod Security, so that stage is no longer unknown.
                if retried.code not in _REFUSED or _stage_of(_message(retried), changes) > AdmissionStage.POD_SECURITY:
                    hidden_stages.remove(AdmissionStage.POD_SECURITY)
            lifted = replace(workload, note=f"until the upgrade has changed {lifting_title}, {problem}")
            gap = "a refusal that the upgrade lifts hides what other webhooks and policies do with its Pods"
            return await self._unchecked.report(lifted, pod, changes, gap, hidden_stages)
        # A policy may have refused only the stand-in. Pod Security would refuse the real Pod too.
        if is_stand_in and _POD_SECURITY not in message:
            return workload.doubting(f"without the release's new ServiceAccount or class, {problem}")
        # Only a doubt: the webhook may just be unreachable for now, or the upgrade succeeds without these Pods.
        if answer.code == HTTPStatus.INTERNAL_SERVER_ERROR or not _is_awaited(workload):
            return workload.doubting(problem)
        return replace(workload, refusal=problem)

    async def _in_new_namespace(self, workload: TriedObject, pod: JSON, changes: list[TriedObject]) -> TriedObject:
        """Report a Pod whose namespace does not exist yet, so that the API server has checked nothing.

        The new namespace will have only the ServiceAccount `default` and those of the release.
        """
        account = text(pod, "spec", "serviceAccountName") or "default"
        is_created = f"ServiceAccount {account}" in self._created(pod["metadata"]["namespace"], list(self._tried))
        if account != "default" and not is_created:
            problem = "which neither the release nor the new namespace has"
            workload = workload.doubting(f"its Pods need ServiceAccount {account}, {problem}")
        gap = "the namespace is new, so no webhook or policy has seen its Pods"
        stages = [AdmissionStage.MUTATION, AdmissionStage.POLICIES, AdmissionStage.WEBHOOKS]
        return await self._unchecked.report(workload, pod, changes, gap, stages)

    async def _lifting(self, pod: JSON, message: str, changes: list[TriedObject]) -> str:
        """Return the title of the object whose change may lift a refusal, or "" if the refusal lasts."""
        namespace = pod["metadata"]["namespace"]
        switched = await self._unchecked.switched(pod, changes)
        # The namespace's new labels may turn on a rule that repairs the Pod, or turn off the rule that refused it.
        may_be_repaired = any(rule.stage is AdmissionStage.MUTATION for rule in switched.on)
        if may_be_repaired or any(rule.mention in message for rule in switched.off):
            return f"Namespace {namespace}"
        return next((change.title for change in changes if _may_lift(change, message, namespace)), "")

    def _fix(self, workload: TriedObject, refusal: str, namespace: str) -> str:
        """Return what helps against a lasting refusal. For a pre-upgrade hook, the help may just come too late."""
        for change in filter(_is_change, self._tried):
            # The Pod was refused either for lack of a new ServiceAccount or class, or by an object that the release
            # changes.
            is_missing = change.is_new and change.body["kind"] in NAMED_BY and _POD_SECURITY not in refusal
            is_named = text(change.body, "metadata", "name") in refusal and needs(workload.body, change.body, namespace)
            if (is_missing and is_named) or _may_lift(change, refusal, namespace):
                return f"Helm applies {change.title} only after this hook, so apply that in an earlier release"
        return "correct the Pod template"

    def _new_rule(self, namespace: str, changes: list[TriedObject]) -> str:
        """Return the title of an object with which the release may refuse Pods that the cluster admits today."""
        for change in changes:
            kind = change.body["kind"]
            if change.is_dropped:
                continue
            if _new_security_level(change, namespace) not in ("", "privileged"):
                return change.title
            if _changes_rules_for_pods(change):
                return change.title
            if kind in _BINDINGS:
                title = f"{kind.removesuffix('Binding')} {text(change.body, 'spec', 'policyName')}"
                policies = [tried.body for tried in self._tried if tried.title == title]
                if all(map(_matches_pods, policies)):  # a policy outside the release may match anything
                    return change.title
        return ""


def _is_change(tried: TriedObject) -> bool:
    """Whether the upgrade may change the object.

    A Namespace always counts: `is_unchanged` ignores labels, and those of a Namespace set its Pod Security level.
    """
    return not tried.is_unchanged or text(tried.body, "kind") == "Namespace"


def _message(answer: Response) -> str:
    return status_of(answer.body).message or f"HTTP {answer.code}"


def _stage_of(message: str, changes: list[TriedObject]) -> AdmissionStage:
    """Return the earliest stage of admission that a refusal can come from."""
    if "ValidatingAdmissionPolicy" in message:
        return AdmissionStage.POLICIES
    if "webhook" in message:
        # The message does not say whether the webhook is a mutating one, but the release may know it.
        validating = [change for change in changes if change.body["kind"] == "ValidatingWebhookConfiguration"]
        return (
            AdmissionStage.WEBHOOKS
            if any(_has_refused(change, message) for change in validating)
            else AdmissionStage.MUTATION
        )
    if _POD_SECURITY in message:
        return AdmissionStage.POD_SECURITY
    if _OF_QUOTA.search(message) or _QUOTA_IS_FULL.search(message):
        return AdmissionStage.QUOTAS
    return AdmissionStage.LIMITS if _OF_LIMITS.search(message) else AdmissionStage.MUTATION


def _hidden_by(refusing: AdmissionStage) -> list[AdmissionStage]:
    """Return the stages whose result a refusal hides. No Pod comes back, so that includes the mutations."""
    hidden = [stage for stage in AdmissionStage if stage >= refusing or stage is AdmissionStage.MUTATION]
    if refusing is AdmissionStage.POD_SECURITY:  # a namespace has only one level
        hidden.remove(AdmissionStage.POD_SECURITY)
    return hidden


def _without_resources(pod: JSON) -> JSON:
    spec = pod["spec"] | {"resources": None}
    for field in ("containers", "initContainers"):
        spec[field] = [container | {"resources": None} for container in sequence(spec, field)]
    return pod | {"spec": spec}


def _is_awaited(workload: TriedObject) -> bool:
    """Whether the upgrade fails without new Pods of this workload.

    It does not if no Pod is replaced, as with the strategy OnDelete or a partition that covers all replicas.
    """
    if workload.events:  # a hook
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
        return is_changed and _has_refused(change, message)
    return _POD_SECURITY in message and bool(_new_security_level(change, namespace))


def _has_refused(configuration: TriedObject, message: str) -> bool:
    """Whether the refusal `message` names one of the live webhooks of this configuration."""
    return any(f'"{text(hook, "name")}"' in message for hook in sequence(configuration.live, "webhooks"))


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
    # Pods are in the core API group, whose name is "".
    of_core_group = [rule for rule in rules if {"", "*"} & set(sequence(rule, "apiGroups"))]
    return any({"pods", "*", "*/*"} & set(sequence(rule, "resources")) for rule in of_core_group)


def _rules(body: JSON) -> object:
    """Return the parts of a policy or a webhook configuration that decide, for comparisons.

    The CA bundle is left out, because many charts renew the certificate in each upgrade.
    """
    return body.get("spec"), [put(webhook, ("clientConfig", "caBundle"), "") for webhook in sequence(body, "webhooks")]


def _first_pod(workload: JSON, namespace: str) -> JSON:
    """Return a Pod as the workload's controller would send it. A policy may demand its labels or its owner."""
    name = text(workload, "metadata", "name") or text(workload, "metadata", "generateName").rstrip("-")
    # The real name may be taken, as by a running Pod or an earlier hook.
    naming = {"generateName": f"{name}-", "namespace": namespace}
    if workload["kind"] == "Pod":
        return workload | {"metadata": _labels_and_annotations(workload) | naming}
    owner = workload | {"metadata": {"name": name, "namespace": namespace}}
    common_part = template.pod_of(owner, field="", complain=template.no_complaint)
    pod, *_claims = template.numbered(common_part, owner, index=0)
    (controller,) = pod["metadata"]["ownerReferences"]
    reference = {key: controller[key] for key in ("apiVersion", "kind", "name", "controller")}
    reference["uid"] = text(workload, "metadata", "uid") or "00000000-0000-0000-0000-000000000000"
    return pod | {"metadata": _labels_and_annotations(pod) | naming | {"ownerReferences": [reference]}}


def _labels_and_annotations(pod: JSON) -> JSON:
    return {key: mapping(pod, "metadata", key) for key in ("labels", "annotations")}


def _without_new_objects(pod: JSON, workload: TriedObject, created: set[str]) -> JSON:
    """Return the Pod with its present ServiceAccount and classes in place of those that the release creates."""
    spec = dict(pod["spec"])
    for kind, field in NAMED_BY.items():
        if f"{kind} {spec.get(field)}" in created:
            spec[field] = get(template_of(workload.live), "spec", field)
            # The present one does not exist yet either.
            if f"{kind} {spec[field]}" in created:
                spec[field] = None
            if kind == "ServiceAccount":
                spec.pop("serviceAccount", None)  # the API server would fall back to this older spelling
    return pod | {"spec": spec}
