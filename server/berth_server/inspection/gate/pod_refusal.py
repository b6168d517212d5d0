"""Decides what it means for a Helm upgrade that the API server has refused the dry run of a workload's Pod.

Not every refusal makes the upgrade fail. The upgrade itself may lift it, as by raising a LimitRange's maximum. So the
workload gets one of three results: a refusal (the upgrade will fail), a doubt (it may fail), or a harmless note.

Admission runs in stages, and stops at the first refusal. If that refusal is harmless, the later stages have still not
seen the Pod. `unchecked` reports that gap.

`RefusedPod.interpret` tells five cases apart:

1. Berth's account may not create Pods, so nothing was checked: a doubt.
2. A quota is full. If the forecast knows that quota, only a gap remains. Otherwise: a doubt.
3. The namespace does not exist yet: a gap, and a doubt if the Pod's ServiceAccount will be missing.
4. The upgrade lifts the refusal: a note, and a gap.
5. The refusal lasts. It is only a doubt if the real Pod may fare better, or if the upgrade needs no new Pod.

A *gap* is a stage of admission whose result for the real Pod is unknown. The *forecast* is the simulation of the
rollout, which follows the dry runs.
"""

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus

from berth.application.helm_needs import NAMED_BY, needs
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, pod_count, text
from berth_server.inspection.gate import messages
from berth_server.inspection.gate.changes import changes_among, may_lift_refusal
from berth_server.inspection.gate.pod_requests import dry_run_pod, is_refusal, titles_of_new_objects, without_resources
from berth_server.inspection.gate.quotas import RESOURCE_QUOTA
from berth_server.inspection.gate.rules import AdmissionStage
from berth_server.inspection.gate.unchecked import GapReporter
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.frozen import Frozen


class RefusedPod(Frozen):
    """A Pod whose dry run was refused, with all that is needed to interpret the refusal."""

    client: DryRunClient
    gap_reporter: GapReporter
    release_objects: list[TriedObject]
    release_namespace: str
    changes: list[TriedObject]
    """The objects that Helm will have created, changed or deleted when the real Pod is created."""
    workload: TriedObject
    pod: JSON
    is_substitute: bool
    """Whether `pod` has the workload's present ServiceAccount or class, because the new one does not exist yet."""

    @property
    def _namespace(self) -> str:
        return text(self.pod, "metadata", "namespace")

    async def interpret(self, response: Response) -> TriedObject:
        """Return the workload with the refusal, doubt or notes that follow from the response. Raises KubeError."""
        message = messages.message_of(response)
        if messages.is_missing_right(message):
            return self._report_missing_right()
        if messages.is_full_quota(message):
            return await self._report_full_quota(message)
        if messages.is_missing_namespace(message, self._namespace):
            return await self._report_new_namespace()

        lifting_title = await self._find_lifting_object(message)
        if lifting_title is not None:
            return await self._report_lifted_refusal(message, lifting_title)
        return self._report_lasting_refusal(message, response.code)

    def _report_missing_right(self) -> TriedObject:
        fix = f"allow this account to create Pods in namespace {self._namespace}, which a dry run needs"
        return self.workload.with_doubt(f"its Pods were not checked against Pod Security, policies and webhooks; {fix}")

    async def _report_full_quota(self, message: str) -> TriedObject:
        """Quotas come last in admission, so all else has passed. The forecast knows what the old Pods give back."""
        quotas = await self.client.list_like(RESOURCE_QUOTA, self._namespace) or []
        if messages.exceeded_quota(message) not in [text(quota, "metadata", "name") for quota in quotas]:
            # Such as a quota over several namespaces, or one whose usage nobody has counted yet.
            return self.workload.with_doubt(f"{_describe_refusal(message)}; Berth cannot tell when that ends")
        gap = "what webhooks and policies change in its Pods is unknown while a quota is full"
        return await self.gap_reporter.report_gap(self.workload, self.pod, self.changes, gap, [AdmissionStage.MUTATION])

    async def _report_new_namespace(self) -> TriedObject:
        """Report a Pod whose namespace does not exist yet, so that the API server has checked nothing."""
        workload = self.workload
        account = text(self.pod, "spec", "serviceAccountName") or "default"
        if not self._new_namespace_has_account(account):
            problem = "which neither the release nor the new namespace has"
            workload = workload.with_doubt(f"its Pods need ServiceAccount {account}, {problem}")

        gap = "the namespace is new, so no webhook or policy has seen its Pods"
        stages = [AdmissionStage.MUTATION, AdmissionStage.POLICIES, AdmissionStage.WEBHOOKS]
        return await self.gap_reporter.report_gap(workload, self.pod, self.changes, gap, stages)

    def _new_namespace_has_account(self, account: str) -> bool:
        """A new namespace has only the ServiceAccount `default` and those of the release."""
        new_titles = titles_of_new_objects(self.release_objects, self._namespace, self.release_namespace)
        return account == "default" or f"ServiceAccount {account}" in new_titles

    async def _find_lifting_object(self, message: str) -> str | None:
        """Return the kind and name of the object whose change may lift the refusal, or None if the refusal lasts."""
        # New labels of the namespace may turn on a rule that repairs the Pod, or turn off the rule that refused it.
        rules = await self.gap_reporter.rules_gained_and_lost(self.pod, self.changes)
        may_be_repaired = any(rule.stage is AdmissionStage.MUTATION for rule in rules.gained)
        is_refusing_rule_off = any(rule.mention in message for rule in rules.lost)
        if may_be_repaired or is_refusing_rule_off:
            return f"Namespace {self._namespace}"

        for change in self.changes:
            if may_lift_refusal(change, message, self._namespace):
                return change.title
        return None

    async def _report_lifted_refusal(self, message: str, lifting_title: str) -> TriedObject:
        hidden_stages = _stages_hidden_by(messages.refusing_stage(message, self.changes))
        limits_hide_security = AdmissionStage.POD_SECURITY in hidden_stages and messages.is_about_limits(message)
        if limits_hide_security:
            return await self._report_after_asking_pod_security(message, lifting_title, hidden_stages)
        return await self._add_note_and_gap(message, lifting_title, hidden_stages)

    async def _report_after_asking_pod_security(
        self, message: str, lifting_title: str, hidden_stages: Sequence[AdmissionStage]
    ) -> TriedObject:
        """Send the Pod again without resources, which gets it past the LimitRange. Pod Security ignores resources."""
        retry = await dry_run_pod(self.client, without_resources(self.pod))
        if is_refusal(retry) and messages.is_from_pod_security(messages.message_of(retry)):
            # This refusal replaces the lifted one. It does not hide Pod Security, so no third Pod is sent.
            return await self.interpret(retry)

        if self._has_passed_pod_security(retry):
            still_hidden = [stage for stage in hidden_stages if stage is not AdmissionStage.POD_SECURITY]
            return await self._add_note_and_gap(message, lifting_title, still_hidden)
        return await self._add_note_and_gap(message, lifting_title, hidden_stages)

    async def _add_note_and_gap(
        self, message: str, lifting_title: str, hidden_stages: Sequence[AdmissionStage]
    ) -> TriedObject:
        """Note the harmless refusal in `why_unvalidated`, and report the stages that it has kept the Pod from."""
        note = f"until the upgrade has changed {lifting_title}, {_describe_refusal(message)}"
        workload = replace(self.workload, why_unvalidated=note)
        if "insufficient quota" in message:  # the API server's own configuration demands a quota, unknown to a forecast
            workload = self.workload.with_doubt(note)
        gap = "a refusal that the upgrade lifts hides what other webhooks and policies do with its Pods"
        return await self.gap_reporter.report_gap(workload, self.pod, self.changes, gap, hidden_stages)

    def _has_passed_pod_security(self, response: Response) -> bool:
        if not is_refusal(response) or messages.is_name_taken(response):
            return True
        stage = messages.refusing_stage(messages.message_of(response), self.changes)
        return stage > AdmissionStage.POD_SECURITY

    def _report_lasting_refusal(self, message: str, code: int) -> TriedObject:
        problem = _describe_refusal(message)
        # A policy may have refused only the substitute. Pod Security would refuse the real Pod too.
        if self.is_substitute and not messages.is_from_pod_security(message):
            return self.workload.with_doubt(f"without the release's new ServiceAccount or class, {problem}")

        may_be_unreachable_webhook = code == HTTPStatus.INTERNAL_SERVER_ERROR
        if may_be_unreachable_webhook or not _upgrade_needs_new_pods(self.workload):
            return self.workload.with_doubt(problem)
        return replace(self.workload, refusal=f"{problem}; {self._suggest_fix(problem)}")

    def _suggest_fix(self, problem: str) -> str:
        late_change = self._find_change_too_late_for_hook(problem)
        if late_change is None:
            return "correct the Pod template"
        return f"Helm applies {late_change.title} only after this hook, so apply that in an earlier release"

    def _find_change_too_late_for_hook(self, problem: str) -> TriedObject | None:
        """Return the change anywhere in the release that would admit the Pod.

        Those in `self.changes` have not helped, or the refusal would not last. Only for a pre-upgrade hook does the
        release have further changes, because Helm runs such a hook before it applies the other objects.
        """
        for change in changes_among(self.release_objects):
            if self._is_refused_for_lack_of(change, problem) or may_lift_refusal(change, problem, self._namespace):
                return change
        return None

    def _is_refused_for_lack_of(self, change: TriedObject, problem: str) -> bool:
        """Whether `change` is a new ServiceAccount or class that the Pod needs, and that the refusal names."""
        is_account_or_class = change.body["kind"] in NAMED_BY
        if not change.is_new or not is_account_or_class:
            return False
        # Pod Security never misses an object, but its message may have the same name, as that of a container.
        if messages.is_from_pod_security(problem):
            return False
        name = text(change.body, "metadata", "name")
        return name in problem and needs(self.workload.body, change.body, self._namespace)


def _describe_refusal(message: str) -> str:
    return f"the API server refuses its Pods: {messages.without_pod_name(message)}"


def _stages_hidden_by(refusing_stage: AdmissionStage) -> list[AdmissionStage]:
    """Return the stages whose result a refusal hides."""
    hidden = {stage for stage in AdmissionStage if stage > refusing_stage}  # these have not run
    hidden.add(AdmissionStage.MUTATION)  # no Pod comes back to show the mutations
    # The refusing stage may have a second policy or webhook, but a namespace has only one Pod Security level.
    if refusing_stage is not AdmissionStage.POD_SECURITY:
        hidden.add(refusing_stage)
    return sorted(hidden)


def _upgrade_needs_new_pods(workload: TriedObject) -> bool:
    """Whether the upgrade fails without new Pods of this workload.

    It does not if no Pod is replaced, as with the strategy OnDelete or a partition that covers all replicas.
    """
    if workload.is_hook:
        return text(workload.body, "kind") in ("Job", "Pod")  # Helm waits for no other hook
    if workload.is_new:
        return True
    strategy = mapping(workload.body, "spec", "updateStrategy")
    if strategy.get("type") == "OnDelete":
        return False
    partition = get(strategy, "rollingUpdate", "partition") or 0
    return partition < pod_count(workload.body)
