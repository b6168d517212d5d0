"""Makes the Pods that a controller creates in a rehearsal.

A controller's model asks only for "a Pod of revision X", where a revision identifies one template of the workload. That
Pod comes from one of three sources:

- The template that the cluster stores for the revision, as in a ReplicaSet.
- The manifest of a step, for a template that the cluster does not have.
- A copy of an existing Pod, if Berth has no template, or if the Pod shows more than its template does. For example, a
  webhook has injected a sidecar, which the replacement will get too.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.requests import HypotheticalItem
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.controllers.base import NewPod, OwnedPod
from berth_server.kinds.pod.controllers.census import Census
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects import template
from berth_server.objects.item import Item

NEW: Final = "(new)"
"""The revision of a template that the cluster does not have."""
_OF_CLUSTER: Final = "the stored template"
"""Takes the place of the path in the request, for a manifest that comes from the cluster."""
_ANY_REPLICA: Final = -1
"""Takes the place of the replica's number in the key of a cached Pod."""
# Caveats. Each names what Berth did not evaluate.
_UNKNOWN: Final = "the template of an earlier revision, which Berth cannot read"
_RESIZED: Final = "the template of a Pod that has changed since it was created; Berth places a copy of that Pod"


class PodFactory:
    """Makes the Pods of one workload in one rehearsal. Its methods raise PlacementError for the manifest of a step."""

    def __init__(self, survey: Survey, census: Census, chance: Chance) -> None:
        self.caveats: dict[str, None] = {}
        """What is uncertain about the Pods that were made, as an ordered set."""
        self._survey = survey
        self._census = census
        self._chance = chance
        self._sources: dict[str, tuple[HypotheticalItem, str] | None] = {}
        """Revision -> (its manifest, the path of that in the request), or None if the template is not known."""
        self._applied = ""
        """The revision that the request's step has brought, if any."""
        self._with_claims: dict[tuple[bytes, str, int], Item] = {}
        """Like `Survey.admitted`, for Pods with claims. The rollback after a rehearsal removes those claims."""
        self._copies: dict[str, Item] = {}
        """The pending copy of each existing Pod, by the UID of the original."""
        self._derived: dict[str, tuple[str, Callable[[Item], Item]]] = {}
        """Revision -> (an earlier revision, the edit that turns its Pods into those of this one)."""

    def apply(self, revision: str, what: HypotheticalItem, field: str) -> None:
        """Take a step's manifest as the template of a revision. A stored template stays, as it has the real hash."""
        self._sources[revision] = self._source(revision) or (what, field)
        self._applied = revision

    def derive(self, revision: str, earlier: str, edit: Callable[[Item], Item]) -> None:
        """Make the Pods of a revision by editing those of an earlier one, as a remedy that lowers requests does."""
        self._derived[revision] = earlier, edit

    def typical(self, revision: str) -> Item | None:
        """Return a Pod of the revision without its claims, or None if its template is not known."""
        source = self._source(revision)
        return None if source is None else self.admitted(*source)

    def admitted(self, what: HypotheticalItem, field: str) -> Item:
        """Return a Pod of the manifest as the API server would admit it. Its claims are not created."""
        key = (what.manifest, field, _ANY_REPLICA)
        cache = self._survey.admitted
        return cache.get(key) or cache.setdefault(key, self._survey.creator.copy(what, field))

    async def make(self, new: NewPod, index: int) -> Item:
        """Return a pending Pod without a UID. `index` numbers the replica, for Pods that differ in names or claims."""
        if new.revision in self._derived:
            earlier, edit = self._derived[new.revision]
            return edit(await self.make(new._replace(revision=earlier), index))
        original = self._original(new)
        source = self._source(new.revision)
        if original is not None and (source is None or self._is_better_copied(original, self.admitted(*source))):
            return self._copy(original)
        if source is None:
            # There is neither a template nor a Pod to copy. Any other template of the workload is the best guess.
            self.caveats[_UNKNOWN] = None
            source = next(filter(None, map(self._source, (*self._census.stored, self._applied))), None)
        if source is None:
            return self._copy(self._census.live[-1])
        what, field = source
        if what.numbered is None:  # all replicas are equal
            return self.admitted(what, field)
        key = (what.manifest, field, index)
        cache = self._with_claims if what.has_claims else self._survey.admitted
        return cache.get(key) or cache.setdefault(key, await self._survey.creator.replica(what, field, index))

    def release(self, pod: OwnedPod) -> None:
        """Take a Pod out of its quotas. For an existing Pod, the template shows which quotas those are."""
        was_made_from_manifest = pod.item.admitted is not None
        of_own_template = pod.item if was_made_from_manifest else self.typical(pod.revision)
        # Without the Pod's own template, the request's new template gives an estimate.
        if similar := of_own_template or self.typical(self._applied):
            is_exact = of_own_template is not None and of_own_template.requests == pod.item.requests
            self._survey.creator.admission.release(pod.item, [similar], is_exact=is_exact)

    def has_injected_containers(self) -> bool:
        """Whether Pods of the cluster have more containers than their template."""
        pairs = ((items[-1], self.typical(revision)) for revision, items in self._census.by_revision.items())
        return any(made and len(needs_of(pod).images) > len(needs_of(made).images) for pod, made in pairs)

    def _original(self, new: NewPod) -> Item | None:
        """Return a Pod of the cluster that the new Pod would be like, or None if there is none to copy."""
        census = self._census
        items = census.by_revision.get(new.revision, [])
        if census.key.kind == "StatefulSet":
            # Prefer the Pod with the same ordinal, which has the right claims. Without stored templates, look among the
            # Pods of all revisions.
            named = census.live if items and not census.stored else items
            if same := next((item for item in named if item.name.endswith(f"-{new.slot}")), None):
                return same
        # A DaemonSet's Pod is tied to its Node, and a StatefulSet's Pod to the claims of its ordinal. A copy of either
        # cannot stand in for another Node or ordinal.
        has_slot = new.slot >= 0  # a Node or an ordinal
        is_tied = items and has_slot and (items[-1].is_daemon or needs_of(items[-1]).claims)
        return items[-1] if items and not is_tied else None

    def _is_better_copied(self, pod: Item, from_template: Item) -> bool:
        """Whether an existing Pod differs from a Pod made from its template, in a way that its replacement will too."""
        existing = needs_of(pod)
        templated = needs_of(from_template)
        # A Pod made from the template may lack the group, the declared gang, the annotations or the injected
        # containers.
        if pod.group or pod.declaration or pod.annotations or len(existing.images) > len(templated.images):
            return True
        # A resize explains other requests, and the replacement will not have that resize.
        has_same_size = pod.requests == from_template.requests or _has_changed(pod)
        has_same_rules = (existing.selector, existing.nodes, existing.priority) == (
            templated.selector,
            templated.nodes,
            templated.priority,
        )
        has_no_extra_tolerations = set(existing.tolerations) <= set(templated.tolerations)
        if has_same_size and has_same_rules and has_no_extra_tolerations:
            return False
        if _is_pinned(from_template):
            return False  # a copy would lose the template's nodeName
        # Berth cannot know why the Pods differ. `assumes` is True in the rehearsals in which no webhook is the cause.
        return not self._chance.assumes("whether a webhook changes new Pods, as the running ones suggest")

    def _copy(self, pod: Item) -> Item:
        """Return a pending copy of an existing Pod, which takes as much of the quotas as the original frees."""
        if pod.uid not in self._copies:
            if pod.kind == POD and pod.owners and _has_changed(pod):
                self.caveats[_RESIZED] = None
            copy = self._survey.reader.kind(pod).simulation.recreated(pod)
            like = self.typical(self._census.revision_of(pod)) or self.typical(self._applied)
            admitted = None if like is None else self._survey.creator.admission.of_copy(pod, like)
            self._copies[pod.uid] = replace(copy, admitted=admitted, unready=False, resizing_from=None, gone_by=None)
        return self._copies[pod.uid]

    def _source(self, revision: str) -> tuple[HypotheticalItem, str] | None:
        """Return the manifest of a revision with its path in the request, or None if there is no valid template."""
        if revision not in self._sources:
            self._sources[revision] = None
            if (stored := self._census.stored.get(revision)) and stored.spec.template:
                what = pod_manifest(stored.manifest(self._census.key.namespace), revision)
                try:
                    self.admitted(what, _OF_CLUSTER)
                except PlacementError:  # an invalid template in the cluster is no error of the request
                    return None
                self._sources[revision] = what, _OF_CLUSTER
        return self._sources[revision]


def resembles(pod: Item, made: Item) -> bool:
    """Whether an existing Pod may have the same template as the new Pod `made`. A webhook may have added containers."""
    existing = needs_of(pod)
    templated = needs_of(made)
    has_same_size = pod.requests == made.requests or _has_changed(pod) or len(existing.images) > len(templated.images)
    return (
        has_same_size
        and set(templated.images) <= set(existing.images)
        and set(templated.selector) <= set(existing.selector)
    )


def _has_changed(pod: Item) -> bool:
    """Whether the Pod's spec has changed since its creation, as by a resize. A deletion raises the generation too."""
    unchanged_generation = 2 if pod.terminating else 1
    return (pod.generation or 1) > unchanged_generation


def _is_pinned(made: Item) -> bool:
    """Whether the Pod's template sets a nodeName."""
    return made.admitted is not None and bool(made.admitted.pinned_to)


def pod_manifest(owner: template.JSON, revision: str) -> HypotheticalItem:
    """Return the manifest of the Pods that a controller creates. `owner` is the controller's own manifest."""
    # The claim of an ephemeral volume ends with its Pod, so a new Pod must not find the old claim under its name.
    pod = template.with_unmade_claims(template.pod_of(owner, "", template.no_complaint), {})
    if template.REVISION_LABEL in (labels := template.at(pod, "metadata", "labels")):
        labels[template.REVISION_LABEL] = revision

    def encoded(body: template.JSON) -> HypotheticalItem:
        return HypotheticalItem(body["kind"], msgspec.json.encode(body), owner["metadata"]["namespace"])

    def numbered(index: int) -> list[HypotheticalItem]:
        return list(map(encoded, template.numbered(pod, owner, index)))

    if not template.is_numbered(pod, owner):
        return encoded(pod)
    return replace(encoded(pod), numbered=numbered, has_claims=bool(template.claim_templates(pod, owner)))
