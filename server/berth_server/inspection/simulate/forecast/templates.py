"""Makes the Pods that a controller creates in a rehearsal.

A controller's model asks only for "a Pod of revision X", where a revision identifies one template of the workload. That
Pod comes from one of these sources:

- The template that the cluster stores for the revision, as in a ReplicaSet.
- The manifest of a step, for a template that the cluster does not have.
- A copy of an existing Pod, if Berth has no template, or if the Pod shows more than its template does. For example, a
  webhook has injected a sidecar, which the replacement will get too.
- An edited Pod of an earlier revision, to prove a remedy such as lower requests.
- As a last resort, any other template or Pod of the workload. The result then has a caveat.

The factory also takes a Pod that has gone out of its quotas, because only a template shows which quotas those are.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.requests import HypotheticalItem
from berth_server.inspection.controllers.base import NewPod, OwnedPod
from berth_server.inspection.controllers.census import Census
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects import template
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.objects.json_values import JSON, at, no_complaint

NEW: Final = "(new)"
"""The revision of a template that the cluster does not have."""
_STORED_TEMPLATE_FIELD: Final = "the stored template"
"""Takes the place of the path in the request, for a manifest that comes from the cluster."""
_ANY_REPLICA: Final = -1
"""Takes the place of the replica's number in the key of a cached Pod."""
# Caveats. Each names what Berth did not evaluate.
_UNKNOWN_TEMPLATE: Final = "the template of an earlier revision, which Berth cannot read"
_CHANGED_POD: Final = "the template of a Pod that has changed since it was created; Berth places a copy of that Pod"
OLD_LIMITS: Final = "what a ResourceQuota counts for the limits and devices of the old Pods; Berth estimates it"


class _PodManifest(NamedTuple):
    """The manifest for the Pods of a revision, with its path in the request."""

    what: HypotheticalItem
    field: str


class _Derivation(NamedTuple):
    """How to make the Pods of a revision from those of an earlier one."""

    earlier_revision: str
    edit: Callable[[Item], Item]


class PodFactory:
    """Makes the Pods of one workload in one rehearsal. Its methods raise PlacementError for the manifest of a step."""

    def __init__(self, survey: Survey, census: Census, chance: Chance) -> None:
        self.caveats: dict[str, None] = {}
        """What is uncertain about the Pods that were made, as an ordered set."""
        self._survey = survey
        self._census = census
        self._chance = chance
        self._manifests: dict[str, _PodManifest | None] = {}
        """By revision. None if the revision's template is not known."""
        self._applied_revision = ""
        """The revision that the request's step has brought, if any."""
        self._derivations: dict[str, _Derivation] = {}
        """By the revision that is derived."""
        self._pods_with_claims: dict[tuple[bytes, str, int], Item] = {}
        """A cache like `Survey.admitted_pods`, but for one rehearsal only: the rollback removes the Pods' claims."""
        self._copies: dict[str, Item] = {}
        """The pending copy of each existing Pod, by the UID of the original."""

    def set_template(self, revision: str, what: HypotheticalItem, field: str) -> None:
        """Take a step's manifest as the template of a revision. A stored template stays, as it has the real hash."""
        if self._manifest_of(revision) is None:
            self._manifests[revision] = _PodManifest(what, field)
        self._applied_revision = revision

    def derive_revision(self, revision: str, earlier: str, edit: Callable[[Item], Item]) -> None:
        """Make the Pods of a revision by editing those of an earlier one, as a remedy that lowers requests does."""
        self._derivations[revision] = _Derivation(earlier, edit)

    def typical_pod(self, revision: str) -> Item | None:
        """Return a Pod of the revision without its claims, or None if its template is not known."""
        manifest = self._manifest_of(revision)
        return None if manifest is None else self.admitted_pod(manifest.what, manifest.field)

    def admitted_pod(self, what: HypotheticalItem, field: str) -> Item:
        """Return a Pod of the manifest as the API server would admit it. Its claims are not created."""
        key = (what.manifest, field, _ANY_REPLICA)
        cache = self._survey.admitted_pods
        if key not in cache:
            cache[key] = self._survey.creator.create_without_claims(what, field)
        return cache[key]

    async def make(self, new: NewPod, index: int) -> Item:
        """Return a pending Pod without a UID. `index` numbers the replica, for Pods that differ in names or claims."""
        if derivation := self._derivations.get(new.revision):
            earlier_pod = await self.make(new._replace(revision=derivation.earlier_revision), index)
            return derivation.edit(earlier_pod)

        original = self._pod_to_copy(new)
        manifest = self._manifest_of(new.revision)
        if original is not None and (manifest is None or self._is_better_copied(original, manifest)):
            return self._pending_copy(original)
        if manifest is None:
            return await self._make_by_guess(index)
        return await self._make_from_manifest(manifest, index)

    def release_quota(self, pod: OwnedPod) -> None:
        """Take a Pod out of its quotas. For an existing Pod, the template shows which quotas those are."""
        admission = self._survey.creator.admission
        was_made_from_manifest = pod.item.admitted is not None
        of_own_template = pod.item if was_made_from_manifest else self.typical_pod(pod.revision)
        if of_own_template is not None:
            admission.release(pod.item, [of_own_template], is_exact=of_own_template.requests == pod.item.requests)
        elif of_new_template := self.typical_pod(self._applied_revision):
            # Without the Pod's own template, the request's new template gives an estimate.
            admission.release(pod.item, [of_new_template], is_exact=False)

    def has_injected_containers(self) -> bool:
        """Whether Pods of the cluster have more containers than their template."""
        for revision, pods in self._census.by_revision.items():
            from_template = self.typical_pod(revision)
            if from_template is not None and _has_extra_containers(pods[-1], from_template):
                return True
        return False

    # --- Pods from a manifest -------------------------------------------------------------------------------------

    def _manifest_of(self, revision: str) -> _PodManifest | None:
        """Return the manifest of a revision, or None if there is no valid template."""
        if revision not in self._manifests:
            self._manifests[revision] = self._stored_manifest(revision)
        return self._manifests[revision]

    def _stored_manifest(self, revision: str) -> _PodManifest | None:
        stored = self._census.stored.get(revision)
        if not stored or not stored.spec.template:
            return None
        what = pod_manifest(stored.manifest(self._census.key.namespace), revision)
        try:
            self.admitted_pod(what, _STORED_TEMPLATE_FIELD)
        except PlacementError:  # an invalid template in the cluster is no error of the request
            return None
        return _PodManifest(what, _STORED_TEMPLATE_FIELD)

    async def _make_from_manifest(self, manifest: _PodManifest, index: int) -> Item:
        what, field = manifest
        if what.numbered is None:  # all replicas are equal
            return self.admitted_pod(what, field)
        key = (what.manifest, field, index)
        cache = self._pods_with_claims if what.has_claims else self._survey.admitted_pods
        if key not in cache:
            cache[key] = await self._survey.creator.create_numbered(what, field, index)
        return cache[key]

    async def _make_by_guess(self, index: int) -> Item:
        """Make a Pod of a revision with no template and no Pod, from any other template or Pod of the workload."""
        self.caveats[_UNKNOWN_TEMPLATE] = None
        for revision in (*self._census.stored, self._applied_revision):
            if manifest := self._manifest_of(revision):
                return await self._make_from_manifest(manifest, index)
        return self._pending_copy(self._census.live[-1])

    # --- copies of existing Pods ----------------------------------------------------------------------------------

    def _pod_to_copy(self, new: NewPod) -> Item | None:
        """Return a Pod of the cluster that the new Pod would be like, or None if there is none."""
        pods_of_revision = self._census.by_revision.get(new.revision)
        if not pods_of_revision:
            return None
        if same_ordinal := self._pod_with_same_ordinal(new, pods_of_revision):
            return same_ordinal

        # A DaemonSet's Pod is tied to its Node, and a StatefulSet's Pod to the claims of its ordinal. A copy of either
        # cannot stand in for another Node or ordinal.
        last_pod = pods_of_revision[-1]
        is_for_node_or_ordinal = new.pod_index >= 0
        if is_for_node_or_ordinal and (last_pod.is_daemon or needs_of(last_pod).claims):
            return None
        return last_pod

    def _pod_with_same_ordinal(self, new: NewPod, pods_of_revision: Sequence[Item]) -> Item | None:
        """For a StatefulSet, return the Pod that has the new Pod's ordinal, and so has the right claims."""
        census = self._census
        if census.key.kind != "StatefulSet":
            return None
        # Without stored templates, look among the Pods of all revisions.
        pods = pods_of_revision if census.stored else census.live
        for pod in pods:
            if pod.name.endswith(f"-{new.pod_index}"):
                return pod
        return None

    def _is_better_copied(self, pod: Item, manifest: _PodManifest) -> bool:
        """Whether an existing Pod differs from a Pod made from its template, in a way that its replacement will too."""
        from_template = self.admitted_pod(manifest.what, manifest.field)
        # A Pod made from the template may lack the group, the declared gang, the annotations or injected containers.
        if pod.group or pod.declaration or pod.annotations or _has_extra_containers(pod, from_template):
            return True
        if _is_scheduled_alike(pod, from_template):
            return False
        if _sets_node_name(from_template):
            return False  # a copy would lose the template's nodeName
        # Berth cannot know why the Pods differ. `assumes` is True for the good end, in which no webhook is at work.
        follows_template = self._chance.assumes("whether a webhook changes new Pods, as the running ones suggest")
        return not follows_template

    def _pending_copy(self, pod: Item) -> Item:
        if pod.uid not in self._copies:
            self._copies[pod.uid] = self._make_pending_copy(pod)
        return self._copies[pod.uid]

    def _make_pending_copy(self, pod: Item) -> Item:
        """Return a pending copy of an existing Pod, which takes as much of the quotas as the original frees."""
        if pod.kind == POD and pod.owners and _has_changed(pod):
            self.caveats[_CHANGED_POD] = None
        copy = self._survey.reader.kind(pod).simulation.recreated(pod)
        from_template = self.typical_pod(self._census.revision_of(pod)) or self.typical_pod(self._applied_revision)
        admitted = None if from_template is None else self._survey.creator.admission.of_copy(pod, from_template)
        return replace(copy, admitted=admitted, unready=False, resizing_from=None, gone_by=None)


def resembles(pod: Item, made: Item) -> bool:
    """Whether an existing Pod may have the same template as the new Pod `made`. A webhook may have added containers."""
    existing = needs_of(pod)
    templated = needs_of(made)
    size_matches = _has_size_of_template(pod, made) or _has_extra_containers(pod, made)
    has_all_images = set(templated.images) <= set(existing.images)
    has_whole_selector = set(templated.selector) <= set(existing.selector)
    return size_matches and has_all_images and has_whole_selector


def may_be_unchanged(pod: Item, from_template: Item) -> bool:
    """Whether an existing Pod is scheduled like its template, but for what admission commonly adds.

    That is a sidecar, node labels to select, as Kueue adds them, and a toleration for a device that the Pod requests.
    """
    existing = needs_of(pod)
    templated = needs_of(from_template)
    requests = dict(pod.requests)
    asks_no_more = all(amount <= requests.get(resource, 0) for resource, amount in from_template.requests)
    is_larger_by_sidecar = asks_no_more and _has_extra_containers(pod, from_template)
    size_matches = is_larger_by_sidecar or _has_size_of_template(pod, from_template)
    has_whole_selector = set(templated.selector) <= set(existing.selector)
    keeps_tolerations = all(each in templated.tolerations or each.key in requests for each in existing.tolerations)
    has_same_rules = existing.nodes == templated.nodes and existing.priority == templated.priority
    return size_matches and has_whole_selector and keeps_tolerations and has_same_rules


def _is_scheduled_alike(pod: Item, from_template: Item) -> bool:
    """Whether an existing Pod has the size and the placement rules of its template."""
    existing = needs_of(pod)
    templated = needs_of(from_template)
    return (
        _has_size_of_template(pod, from_template)
        and existing.selector == templated.selector
        and existing.nodes == templated.nodes
        and existing.priority == templated.priority
        and set(existing.tolerations) <= set(templated.tolerations)
    )


def _has_size_of_template(pod: Item, from_template: Item) -> bool:
    """Whether the Pod has the requests of its template, or may have had them before a resize."""
    return pod.requests == from_template.requests or _has_changed(pod)


def _has_extra_containers(pod: Item, from_template: Item) -> bool:
    return len(needs_of(pod).images) > len(needs_of(from_template).images)


def _has_changed(pod: Item) -> bool:
    """Whether the Pod's spec has changed since its creation, as by a resize. A deletion raises the generation too."""
    unchanged_generation = 2 if pod.terminating else 1
    return (pod.generation or 1) > unchanged_generation


def _sets_node_name(made: Item) -> bool:
    """Whether the Pod's template sets a nodeName."""
    return made.admitted is not None and bool(made.admitted.pinned_to)


def pod_manifest(owner: JSON, revision: str) -> HypotheticalItem:
    """Return the manifest of the Pods that a controller creates. `owner` is the controller's own manifest."""
    # The claim of an ephemeral volume ends with its Pod, so a new Pod must not find the old claim under its name.
    pod = template.with_unmade_claims(template.pod_of(owner, "", no_complaint), {})
    labels = at(pod, "metadata", "labels")
    if template.REVISION_LABEL in labels:
        labels[template.REVISION_LABEL] = revision

    def encoded(body: JSON) -> HypotheticalItem:
        return HypotheticalItem(body["kind"], msgspec.json.encode(body), owner["metadata"]["namespace"])

    def numbered(index: int) -> list[HypotheticalItem]:
        return list(map(encoded, template.numbered(pod, owner, index)))

    if not template.is_numbered(pod, owner):
        return encoded(pod)
    return replace(encoded(pod), numbered=numbered, has_claims=bool(template.claim_templates(pod, owner)))
