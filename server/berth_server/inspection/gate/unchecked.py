"""Says in the answer of `berth simulate --helm` what the dry runs could not check.

Such a *gap* arises, for example, if a full quota refuses a Pod: no Pod comes back, so nobody knows whether a webhook
would add a sidecar. A gap is a warning (a doubt) if the cluster has a *rule*, which is a webhook or an admission
policy, that could change the result, or if the account may not look for one. Otherwise the gap is only a note.

The release itself causes two more gaps, because a dry run meets the rules of today:

- It relabels a namespace, which turns on a rule that no dry run has met (`report_new_labels`).
- It deletes a mutating rule, or turns it off by a label, although the Pod may have passed only thanks to that rule
  (`may_lose_mutating_rule`).
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, mapping, sequence, text
from berth_server.inspection.gate.rules import POD_SECURITY_LABEL, AdmissionStage, ClusterRules, Rule, Write
from berth_server.kube.dry_run import DryRunClient

_NAME_LABEL: Final = "kubernetes.io/metadata.name"


class GainedAndLostRules(NamedTuple):
    """The rules that start to apply to a Pod, and those that stop."""

    gained: list[Rule]
    lost: list[Rule]


class _NamespaceLabels:
    """Looks up the labels of a namespace: today, during the dry runs, or after the release's changes."""

    def __init__(self, client: DryRunClient) -> None:
        self._client = client

    async def today(self, name: str) -> JSON | None:
        """Return the labels in the cluster, or None without the right to know."""
        # The role `berth-why` may list namespaces, but not get one.
        listed = await self._client.list_if_allowed("/api/v1/namespaces", fieldSelector=f"metadata.name={name}")
        if listed is None:
            return None
        found = sequence(listed, "items")
        if found:
            return _labels_of(found[0])
        return {_NAME_LABEL: name, "name": name}  # the labels that Helm's --create-namespace will give it

    async def during_dry_runs(self, namespace: TriedObject) -> JSON:
        """Return the labels under which the namespace's objects were tried. For a new one, that was in `default`."""
        if namespace.is_new:
            return await self.today("default") or {}
        return _labels_of(namespace.live)

    async def after(self, name: str, changes: Sequence[TriedObject]) -> JSON | None:
        """Return the labels once Helm has applied the changes, or None without the right to know."""
        namespace = _find_new_or_relabelled_namespace(name, changes)
        if namespace is not None:
            return _labels_of(namespace.body)
        return await self.today(name)


class GapReporter:
    """Adds the gaps to the objects of a release. The methods raise KubeError.

    Their parameter `changes` has the objects that Helm will have created, changed or deleted by the time of the
    request.
    """

    def __init__(self, client: DryRunClient) -> None:
        self._client = client
        self._rules = ClusterRules(client)
        self._labels = _NamespaceLabels(client)

    async def report_gap(
        self,
        workload: TriedObject,
        pod: JSON,
        changes: Sequence[TriedObject],
        gap: str,
        stages: Sequence[AdmissionStage],
    ) -> TriedObject:
        """Add `gap`, which says why the result of these stages of admission is not known for the Pod."""
        labels = await self._labels.after(pod["metadata"]["namespace"], changes)
        known = await self._rules.after(changes)
        concerned_titles = _titles_of_checks_for(pod, labels, known.rules, stages)
        if concerned_titles:
            return workload.with_doubt(f"{gap}; that concerns {_join_unique(concerned_titles)}")

        # No rule is known to apply, but one may be among the resources that the account may not list.
        forbidden = known.forbidden_resources(stages)
        if AdmissionStage.POD_SECURITY in stages and labels is None:
            forbidden.append("namespaces")
        if forbidden:
            return workload.with_doubt(f"{gap}; {_ask_for_right_to_list(forbidden)}")

        return workload.with_caveat(f"{gap}; Berth found none that could change the result")

    async def has_policy_on_owners(self, pod: JSON) -> bool:
        """Whether a policy may read the Pod's owner, as one that applies only to the Pods of Jobs does."""
        known = await self._rules.today()
        on_owners = [rule for rule in known.rules if "ownerReferences" in rule.expressions]
        if not on_owners:
            return False
        labels = await self._labels.today(pod["metadata"]["namespace"])
        return any(rule.applies(_creation_of(pod), labels) for rule in on_owners)

    async def may_lose_mutating_rule(self, pod: JSON, changes: Sequence[TriedObject]) -> bool:
        """Whether the release may end a rule that mutates the Pod today.

        The release can change the namespace's labels so that the rule no longer applies, or delete the rule.
        """
        rules = await self.rules_gained_and_lost(pod, changes)
        if any(rule.stage is AdmissionStage.MUTATION for rule in rules.lost):
            return True
        return await self._may_delete_mutating_rule(pod, changes)

    async def _may_delete_mutating_rule(self, pod: JSON, changes: Sequence[TriedObject]) -> bool:
        deletions = [change for change in changes if change.is_dropped and change.body["kind"].startswith("Mutating")]
        if not deletions:
            return False
        remaining = await self._rules.after(deletions)
        if remaining.forbidden_resources([AdmissionStage.MUTATION]):
            return True

        today = await self._rules.today()
        deleted_rules = [rule for rule in today.rules if rule not in remaining.rules]
        labels = await self._labels.today(pod["metadata"]["namespace"])
        return any(rule.applies(_creation_of(pod), labels) for rule in deleted_rules)

    async def rules_gained_and_lost(self, pod: JSON, changes: Sequence[TriedObject]) -> GainedAndLostRules:
        """Return the rules for the Pod that the release turns on and off with the labels of its namespace."""
        namespace = _find_new_or_relabelled_namespace(pod["metadata"]["namespace"], changes)
        if namespace is None or namespace.is_new:  # a new namespace has no old labels to compare with
            return GainedAndLostRules(gained=[], lost=[])

        write = _creation_of(pod)
        known = await self._rules.after(changes)
        before = [rule for rule in known.rules if rule.applies(write, _labels_of(namespace.live))]
        after = [rule for rule in known.rules if rule.applies(write, _labels_of(namespace.body))]
        return GainedAndLostRules(
            gained=[rule for rule in after if rule not in before],
            lost=[rule for rule in before if rule not in after],
        )

    async def report_new_labels(
        self, tried: TriedObject, namespace_name: str, pod: JSON | None, changes: Sequence[TriedObject]
    ) -> TriedObject:
        """Report the rules that the release turns on by relabelling the namespace, for the object or for its Pod.

        The dry runs were made under the old labels, so those rules have seen neither. With `pod=None`, only Helm's own
        request for the object counts.
        """
        namespace = _find_new_or_relabelled_namespace(namespace_name, changes)
        if namespace is None:
            return tried

        writes = await self._writes_by_helm(tried, namespace_name)
        if pod and not namespace.is_new:  # in a new namespace, the Pod has had no dry run at all
            writes.append(_creation_of(pod))
        if not writes:
            return tried
        return await self._report_rules_affected_by_labels(tried, namespace, writes, changes)

    async def _writes_by_helm(self, tried: TriedObject, namespace_name: str) -> list[Write]:
        """Return Helm's own request for the object, or [] if that request changes nothing inside the namespace."""
        if tried.is_unchanged or tried.is_dropped or tried.refusal:
            return []
        path = await self._client.path_of(tried.body, namespace_name)
        if tried.body["kind"] == "Namespace" or "/namespaces/" not in path:
            return []

        *_, resource, _name = path.split("/")
        is_update = bool(tried.live) and not tried.is_hook  # Helm creates a hook anew, even if it exists
        return [Write(tried.body, resource, "UPDATE" if is_update else "CREATE")]

    async def _report_rules_affected_by_labels(
        self, tried: TriedObject, namespace: TriedObject, writes: Sequence[Write], changes: Sequence[TriedObject]
    ) -> TriedObject:
        """Add a doubt if the new labels may affect a rule for these writes, or a note if a webhook may read them."""
        old_labels = await self._labels.during_dry_runs(namespace)
        new_labels = _labels_of(namespace.body)
        known = await self._rules.after(changes)
        gap = f"a dry run cannot check it with the new labels of {namespace.title}"

        affected_titles = [rule.title for rule in known.rules if _is_affected(rule, writes, old_labels, new_labels)]
        if affected_titles:
            return tried.with_doubt(f"{gap}; that concerns {_join_unique(affected_titles)}")

        forbidden = known.forbidden_resources(list(AdmissionStage))
        if forbidden:
            return tried.with_doubt(f"{gap}; {_ask_for_right_to_list(forbidden)}")

        # A webhook may read any label of the namespace, and Berth cannot see which.
        webhook_titles = [rule.title for rule in known.rules if _is_webhook_for(rule, writes, new_labels)]
        if webhook_titles:
            return tried.with_caveat(f"{gap}; they turn on nothing, but {_join_unique(webhook_titles)} may read them")
        return tried


def _is_affected(rule: Rule, writes: Sequence[Write], old_labels: JSON, new_labels: JSON) -> bool:
    """Whether the new labels turn the rule on for a write, or the rule sees a write and reads a changed label."""
    seen_writes = [write for write in writes if rule.applies(write, new_labels)]
    return any(rule.is_switched(write, old_labels, new_labels) for write in seen_writes)


def _is_webhook_for(rule: Rule, writes: Sequence[Write], namespace_labels: JSON) -> bool:
    return rule.is_webhook and any(rule.applies(write, namespace_labels) for write in writes)


def _titles_of_checks_for(
    pod: JSON, namespace_labels: JSON | None, rules: Sequence[Rule], stages: Sequence[AdmissionStage]
) -> list[str]:
    """Name the rules, and the Pod Security level, that will see the Pod in these stages."""
    rules_in_stages = [rule for rule in rules if rule.stage in stages]
    titles = [rule.title for rule in rules_in_stages if rule.applies(_creation_of(pod), namespace_labels)]

    level = text(namespace_labels, POD_SECURITY_LABEL)
    if AdmissionStage.POD_SECURITY in stages and level not in ("", "privileged"):
        titles.append(f"the Pod Security level {level}")
    return titles


def _creation_of(pod: JSON) -> Write:
    return Write(pod, resource="pods", operation="CREATE")


def _find_new_or_relabelled_namespace(name: str, changes: Sequence[TriedObject]) -> TriedObject | None:
    for change in changes:
        if change.title != f"Namespace {name}" or change.is_dropped or change.refusal:
            continue
        if change.is_new or _labels_of(change.body) != _labels_of(change.live):
            return change
    return None


def _labels_of(namespace: JSON) -> JSON:
    """Return a Namespace's labels, with the name label that the API server adds to every Namespace."""
    return mapping(namespace, "metadata", "labels") | {_NAME_LABEL: text(namespace, "metadata", "name")}


def _ask_for_right_to_list(resources: Sequence[str]) -> str:
    return f"to see whether that matters, allow this account to list {_join_unique(resources)}"


def _join_unique(titles: Sequence[str]) -> str:
    """Join the titles with commas, without repeats."""
    return ", ".join(dict.fromkeys(titles))
