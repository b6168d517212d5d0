"""Says in the answer of `berth simulate --helm` what the dry runs could not check.

Such a *gap* arises, for example, if a full quota refuses a Pod: no Pod comes back, so nobody knows whether a webhook
would add a sidecar. A gap is a warning (a doubt) if the cluster has a *rule*, which is a webhook or an admission
policy, that could change the result, or if the account may not look for one. Otherwise the gap is only a note.
"""

from collections.abc import Sequence
from itertools import product
from typing import Final, NamedTuple

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, mapping, sequence, text
from berth_server.app.embedded.helm_rules import AdmissionStage, ClusterRules, Rule, Write
from berth_server.kube.dry_run import DryRunClient

ENFORCE: Final = "pod-security.kubernetes.io/enforce"
_NAME_LABEL: Final = "kubernetes.io/metadata.name"


class Switched(NamedTuple):
    """The rules that start to apply, and those that stop."""

    on: list[Rule]
    off: list[Rule]


class Unchecked:
    """Adds the gaps to the objects of a release. The methods raise KubeError.

    Their parameter `changes` has the objects that Helm will have created, changed or deleted by the time of the
    request. `ClusterRules.after(changes)` gives the rules at that time, so `after(())` gives the rules of today.
    """

    def __init__(self, client: DryRunClient) -> None:
        self._client = client
        self._rules = ClusterRules(client)

    async def report(
        self,
        workload: TriedObject,
        pod: JSON,
        changes: Sequence[TriedObject],
        gap: str,
        stages: Sequence[AdmissionStage],
    ) -> TriedObject:
        """Add `gap`, which says why the result of these stages of admission is not known for the Pod."""
        labels = await self._labels(pod["metadata"]["namespace"], changes)
        rules = [rule for rule in await self._rules.after(changes) if rule.stage in stages]
        titles = [rule.title for rule in rules if rule.applies(Write(pod, "pods"), labels)]
        if AdmissionStage.POD_SECURITY in stages and (level := text(labels, ENFORCE)) not in ("", "privileged"):
            titles.append(f"the Pod Security level {level}")
        if titles:
            return workload.doubting(f"{gap}; that concerns {_listed(titles)}")
        # No rule is known to apply, but one may be among the resources that the account may not list.
        unlisted = self._rules.unlisted(stages)
        if AdmissionStage.POD_SECURITY in stages and labels is None:
            unlisted.append("namespaces")
        if unlisted:
            return workload.doubting(f"{gap}; {_may_not_list(unlisted)}")
        return workload.noting(f"{gap}; Berth found none that could change the result")

    async def loses_mutation(self, pod: JSON, changes: Sequence[TriedObject]) -> bool:
        """Whether the release may end a rule that mutates the Pod today.

        The release can delete the rule, or change the namespace's labels so that the rule no longer applies.
        """
        switched = await self.switched(pod, changes)
        if any(rule.stage is AdmissionStage.MUTATION for rule in switched.off):
            return True
        dropped = [change for change in changes if change.is_dropped and change.body["kind"].startswith("Mutating")]
        if not dropped:
            return False
        remaining = await self._rules.after(dropped)
        if self._rules.unlisted([AdmissionStage.MUTATION]):
            return True
        lost = [rule for rule in await self._rules.after(()) if rule not in remaining]
        labels = await self._labels(pod["metadata"]["namespace"], ())
        return any(rule.applies(Write(pod, "pods"), labels) for rule in lost)

    async def switched(self, pod: JSON, changes: Sequence[TriedObject]) -> Switched:
        """Return the rules for the Pod that the release turns on and off with the labels of its namespace."""
        namespace = _relabelled(pod["metadata"]["namespace"], changes)
        if namespace is None or namespace.is_new:
            return Switched([], [])
        write = Write(pod, "pods")
        rules = await self._rules.after(changes)
        before = [rule for rule in rules if rule.applies(write, _labels_of(namespace.live))]
        after = [rule for rule in rules if rule.applies(write, _labels_of(namespace.body))]
        return Switched([rule for rule in after if rule not in before], [rule for rule in before if rule not in after])

    async def with_new_labels(
        self, tried: TriedObject, name: str, pod: JSON | None, changes: Sequence[TriedObject]
    ) -> TriedObject:
        """Report the rules that new labels of the namespace `name` turn on, for the object or for its Pod."""
        namespace = _relabelled(name, changes)
        writes = await self._writes(tried, name) if namespace else []
        if namespace and pod and not namespace.is_new:  # in a new namespace, the Pod has had no dry run at all
            writes.append(Write(pod, "pods"))
        if namespace is None or not writes:
            return tried
        return await self._with_rules_turned_on(tried, namespace, writes, changes)

    async def _with_rules_turned_on(
        self, tried: TriedObject, namespace: TriedObject, writes: Sequence[Write], changes: Sequence[TriedObject]
    ) -> TriedObject:
        """Compare the rules for these writes under the old and the new labels of the namespace."""
        # The objects of a new namespace have had their dry runs in `default`.
        old_labels = (await self._labels("default", ()) or {}) if namespace.is_new else _labels_of(namespace.live)
        new_labels = _labels_of(namespace.body)
        pairs = product(await self._rules.after(changes), writes)
        applying = [(rule, write) for rule, write in pairs if rule.applies(write, new_labels)]
        gap = f"a dry run cannot check it with the new labels of {namespace.title}"
        if titles := [rule.title for rule, write in applying if rule.is_switched(write, old_labels, new_labels)]:
            return tried.doubting(f"{gap}; that concerns {_listed(titles)}")
        if unlisted := self._rules.unlisted(list(AdmissionStage)):
            return tried.doubting(f"{gap}; {_may_not_list(unlisted)}")
        # A rule without expressions is a webhook, and Berth cannot see which labels a webhook reads.
        if titles := [rule.title for rule, _ in applying if not rule.expressions]:
            return tried.noting(f"{gap}; they turn on nothing, but {_listed(titles)} may read them")
        return tried

    async def _writes(self, tried: TriedObject, namespace: str) -> list[Write]:
        """Return Helm's own request for the object, or [] if that request changes nothing inside the namespace."""
        if tried.is_unchanged or tried.is_dropped or tried.refusal:
            return []
        path = await self._client.path_of(tried.body, namespace)
        if tried.body["kind"] == "Namespace" or "/namespaces/" not in path:
            return []
        *_, resource, _name = path.split("/")
        is_hook = bool(tried.events)  # Helm creates a hook anew, even if it exists
        return [Write(tried.body, resource, "UPDATE" if tried.live and not is_hook else "CREATE")]

    async def _labels(self, name: str, changes: Sequence[TriedObject]) -> JSON | None:
        """Return the labels that a namespace will have, or None without the right to know."""
        if namespace := _relabelled(name, changes):
            return _labels_of(namespace.body)
        # The role `berth-why` may list namespaces, but not get one.
        listed = await self._client.list_if_allowed("/api/v1/namespaces", fieldSelector=f"metadata.name={name}")
        if listed is None:
            return None
        found = sequence(listed, "items")
        if found:
            return _labels_of(found[0])
        return {_NAME_LABEL: name, "name": name}  # the labels that Helm's --create-namespace will give it


def _relabelled(name: str, changes: Sequence[TriedObject]) -> TriedObject | None:
    """Return the namespace if the release creates it or changes its labels."""
    for change in changes:
        is_applied = change.title == f"Namespace {name}" and not (change.is_dropped or change.refusal)
        if is_applied and (change.is_new or _labels_of(change.body) != _labels_of(change.live)):
            return change
    return None


def _labels_of(namespace: JSON) -> JSON:
    """Return a Namespace's labels, with the name label that the API server adds to every Namespace."""
    return mapping(namespace, "metadata", "labels") | {_NAME_LABEL: text(namespace, "metadata", "name")}


def _may_not_list(resources: Sequence[str]) -> str:
    return f"to see whether that matters, allow this account to list {_listed(resources)}"


def _listed(titles: Sequence[str]) -> str:
    """Join the titles with commas, without repeats."""
    return ", ".join(dict.fromkeys(titles))
