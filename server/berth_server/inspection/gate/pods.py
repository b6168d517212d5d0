"""Asks the API server whether the Pods of a release may be created, for `berth simulate --helm`.

The API server accepts a StatefulSet whose Pods it will refuse. The controller then deletes a running Pod, and cannot
replace it. A dry run of one Pod shows that beforehand, whether the cause is Pod Security, a policy or a webhook.

So Berth sends one Pod of each workload that gets new Pods. An admitted Pod goes to the simulation with what the
webhooks have added, such as a sidecar. Otherwise the workload gets a refusal (the upgrade will fail), a doubt (it may
fail), or a harmless note.

A `TriedObject` is an object of the release with its results so far. Each check returns a copy with its own results
added, by `with_doubt`, `with_caveat` or `replace`.

Throughout, `changes` are the objects that Helm will have created, changed or deleted when the real Pod is created.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import quote

from berth.application.helm import awaits_pods, describe_unawaited
from berth.application.helm_needs import required_configuration
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, sequence, text
from berth_server.inspection.gate import messages
from berth_server.inspection.gate.changes import changes_among, may_refuse_more_pods
from berth_server.inspection.gate.defaults import without_old_defaults
from berth_server.inspection.gate.pod_refusal import RefusedPod
from berth_server.inspection.gate.pod_requests import (
    build_first_pod,
    build_substitute,
    daemon_selects_node,
    dry_run_pod,
    find_other_owner,
    find_present_owner,
    future_owner,
    is_refusal,
    tied_to_node,
    titles_of_new_objects,
    untied,
    with_owner,
    with_unused_name,
)
from berth_server.inspection.gate.rules import AdmissionStage
from berth_server.inspection.gate.unchecked import GapReporter
from berth_server.kube.client.connection import decode_json_response
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import admitted_pods

_IN_EVERY_NAMESPACE: Final = "ConfigMap kube-root-ca.crt"
"""Kubernetes creates it, also in a namespace that does not exist yet."""


class PodChecks:
    """Checks the Pods of a release after the dry runs of all its objects. Its methods raise KubeError."""

    def __init__(self, client: DryRunClient, release_objects: Sequence[TriedObject], release_namespace: str) -> None:
        self._client = client
        self._release_objects = list(release_objects)
        self._release_namespace = release_namespace
        self._gap_reporter = GapReporter(client)
        self._node_list: JSON | None = None

    async def run(self) -> list[TriedObject]:
        """Return all objects of the release, each workload with the refusal, doubts and notes about its Pods."""
        results = []
        for position, tried in enumerate(self._release_objects):
            changes = self._changes_seen_by_object_at(position)
            results.append(await self._check_object(tried, changes))
        return results

    def _changes_seen_by_object_at(self, position: int) -> list[TriedObject]:
        """A pre-upgrade hook sees only the hooks before it. Any other controller retries until Helm has applied all."""
        hook_events = self._release_objects[position].events
        if "pre-upgrade" in hook_events:
            return changes_among(self._release_objects[:position])
        return changes_among(self._release_objects)

    async def _check_object(self, tried: TriedObject, changes: list[TriedObject]) -> TriedObject:
        """Check one object of the release and, if the object gets new Pods, one of those Pods."""
        namespace = self._namespace_of(tried)
        checked_alone = await self._gap_reporter.report_new_labels(tried, namespace, pod=None, changes=changes)
        if not tried.creates_pods:
            return checked_alone

        pod = build_first_pod(tried.body, namespace)
        checked_with_pod = await self._check_workload(tried, pod, changes)

        # A DaemonSet that selects no Node creates no Pod. So whatever its Pod has added to the result is only a note.
        pods_have_problem = bool(checked_with_pod.refusal) or checked_with_pod.doubt != checked_alone.doubt
        if pods_have_problem and await self._nodes_of_daemon_set(tried, pod) == []:
            problems = "; ".join(problem for problem in (checked_with_pod.refusal, checked_with_pod.doubt) if problem)
            return checked_alone.with_caveat(
                f"it selects no Node and so creates no Pod; once it selects one, {problems}"
            )
        if checked_with_pod.refusal and not awaits_pods(tried, self._release_objects, self._release_namespace):
            warning = describe_unawaited(tried.body["kind"], checked_with_pod.refusal)
            return replace(checked_with_pod, refusal="").with_doubt(warning)
        return checked_with_pod

    async def _check_workload(self, workload: TriedObject, pod: JSON, changes: list[TriedObject]) -> TriedObject:
        """Run all checks of a workload's Pod. Each step adds its findings to the result."""
        checked = await self._gap_reporter.report_new_labels(workload, self._namespace_of(workload), pod, changes)
        checked = await self._report_missing_configuration(checked)
        checked = self._report_stricter_admission(checked, changes)
        if _is_admitted_bare_pod(workload):
            return checked
        return await self._try_pod(checked, pod, changes)

    async def _report_missing_configuration(self, workload: TriedObject) -> TriedObject:
        """Look for the ConfigMaps and Secrets that the Pods need and the release does not mention."""
        namespace = self._namespace_of(workload)
        titles_in_release = {tried.title for tried in self._release_objects if self._namespace_of(tried) == namespace}

        for kind, name in required_configuration(workload.body):
            title = f"{kind} {name}"
            if title in titles_in_release or title == _IN_EVERY_NAMESPACE:
                continue
            exists = await self._client.exists(_path_of(kind, namespace, name))
            if exists is None:
                workload = workload.with_doubt(f"its Pods need {title}, which this account may not look up")
            elif not exists:
                problem = "which neither the release nor the cluster has; they start only once something creates it"
                workload = workload.with_doubt(f"its Pods need {title}, {problem}")
        return workload

    def _report_stricter_admission(self, workload: TriedObject, changes: list[TriedObject]) -> TriedObject:
        """Add a doubt about the first change that may refuse Pods which the cluster admits today."""
        namespace = self._namespace_of(workload)
        for change in changes:
            if may_refuse_more_pods(change, namespace, self._release_objects):
                doubt = f"a dry run cannot check its Pods against the release's change to {change.title}"
                return workload.with_doubt(doubt)
        return workload

    async def _try_pod(self, workload: TriedObject, pod: JSON, changes: list[TriedObject]) -> TriedObject:
        """Send the dry run of `pod`, and add the result to the workload."""
        node_names = await self._nodes_of_daemon_set(workload, pod)
        tied_pod = tied_to_node(pod, node_names[0]) if node_names else pod
        sent_pod, response = await self._send_with_owner(workload, tied_pod)
        is_substitute = False

        # The API server stops at a ServiceAccount or class that does not exist yet, before it asks any policy. In that
        # case, send a substitute: the same Pod with the ServiceAccount or class that the workload has today.
        if is_refusal(response):
            new_titles = titles_of_new_objects(changes, pod["metadata"]["namespace"], self._release_namespace)
            substitute = build_substitute(tied_pod, workload, new_titles)
            is_substitute = substitute != tied_pod
            if is_substitute:
                sent_pod, response = await self._send_with_owner(workload, substitute)

        # The API server notices a taken name only after admission. So the Pod has passed, but has not come back.
        if messages.is_name_taken(response):
            response = await dry_run_pod(self._client, with_unused_name(sent_pod, workload))
            if is_refusal(response):
                gap = "what webhooks and policies change in its Pods is unknown while their names are taken"
                return await self._gap_reporter.report_gap(workload, pod, changes, gap, [AdmissionStage.MUTATION])

        if not is_refusal(response):
            returned_pod = decode_json_response(response)
            if node_names:
                returned_pod = untied(returned_pod, pod)
            return await self._attach_admitted_pod(
                workload, pod, sent_pod=sent_pod, returned_pod=returned_pod, changes=changes
            )
        refused_pod = RefusedPod(
            client=self._client,
            gap_reporter=self._gap_reporter,
            release_objects=self._release_objects,
            release_namespace=self._release_namespace,
            changes=changes,
            workload=workload,
            pod=sent_pod,
            is_substitute=is_substitute,
        )
        return await refused_pod.interpret(response)

    async def _send_with_owner(self, workload: TriedObject, pod: JSON) -> tuple[JSON, Response]:
        """Send the Pod with the workload's present controller, or else without an owner. Return the Pod as sent too."""
        namespace = self._namespace_of(workload)
        present_owner = await find_present_owner(self._client, workload, namespace)
        sent_pod, response = await self._send(pod, present_owner)
        if present_owner or workload.body["kind"] == "Pod":
            return sent_pod, response
        is_refused_by_rule = is_refusal(response) and messages.is_from_rule(messages.message_of(response))
        if not is_refused_by_rule and not await self._gap_reporter.has_policy_on_owners(pod):
            return sent_pod, response

        # The result may be due to the missing owner, as under a policy against bare Pods.
        sent_pod, response = await self._send(pod, future_owner(workload, pod))
        if is_refusal(response) and messages.is_from_webhook(messages.message_of(response)):
            return await self._send(pod, await find_other_owner(self._client, workload, namespace))
        return sent_pod, response

    async def _send(self, pod: JSON, owner: JSON | None) -> tuple[JSON, Response]:
        sent_pod = with_owner(pod, owner) if owner else pod
        return sent_pod, await dry_run_pod(self._client, sent_pod)

    async def _attach_admitted_pod(
        self, workload: TriedObject, pod: JSON, *, sent_pod: JSON, returned_pod: JSON, changes: list[TriedObject]
    ) -> TriedObject:
        """Hand the returned Pod to the simulation, unless the Pod will look different after the upgrade.

        `pod` is the Pod as its controller would create it. `sent_pod` is that Pod or its substitute.
        """
        if await self._gap_reporter.may_lose_mutating_rule(pod, changes):
            # The Pod may have passed only thanks to that rule, as with a webhook that adds a securityContext.
            gap = "its Pods were checked with a mutating webhook or policy that the release turns off"
            return await self._gap_reporter.report_gap(workload, pod, changes, gap, list(AdmissionStage))

        admitted_pod = without_old_defaults(pod, sent=sent_pod, returned=returned_pod, changes=changes)
        if admitted_pod is None:
            cause = "the release changes their LimitRange or class"
            gap = f"what webhooks and policies change in its Pods is unknown, as {cause}"
            return await self._gap_reporter.report_gap(workload, pod, changes, gap, [AdmissionStage.MUTATION])

        return replace(
            workload, body=admitted_pods.annotate_with_admitted_pod(workload.body, sent=pod, returned=admitted_pod)
        )

    async def _nodes_of_daemon_set(self, workload: TriedObject, pod: JSON) -> list[str] | None:
        """Name the Nodes that a DaemonSet selects. None for another kind, or if the Nodes cannot be listed."""
        if workload.body["kind"] != "DaemonSet":
            return None
        self._node_list = self._node_list or await self._client.list_if_allowed("/api/v1/nodes")
        if not self._node_list:
            return None
        nodes = sequence(self._node_list, "items")
        return [text(node, "metadata", "name") for node in nodes if daemon_selects_node(pod, node)]

    def _namespace_of(self, tried: TriedObject) -> str:
        return tried.namespace or self._release_namespace


def _is_admitted_bare_pod(tried: TriedObject) -> bool:
    """Whether the object is itself a Pod, and its dry run as an object of the release has returned the admitted Pod.

    No Pod came back if that dry run stopped at a new ServiceAccount, which leaves it unvalidated, or at the name of an
    earlier hook, which is still in the cluster.
    """
    return tried.body["kind"] == "Pod" and not tried.why_unvalidated and not tried.live


def _path_of(kind: str, namespace: str, name: str) -> str:
    """Return the API path of a ConfigMap or a Secret."""
    return f"/api/v1/namespaces/{quote(namespace, safe='')}/{kind.lower()}s/{quote(name, safe='')}"
