"""Builds the item for a manifest that a caller sends to ask "would this Pod fit?", for `Reader`.

The Pod that the API server would store is not the Pod of the manifest. Admission may add default requests, and routing
may give the Pod to another scheduler. So Berth predicts those changes before it evaluates the item.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

from berth_server.api.errors import invalid_field
from berth_server.api.requests import HypotheticalItem
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.simulation.manifest_changes import pinned_manifest, routed_manifest
from berth_server.objects.admission import Admitted, TooCostlyError
from berth_server.objects.candidate import POD
from berth_server.objects.clock import Clock
from berth_server.objects.decode import DecodeError
from berth_server.objects.eligibility import AlreadyAssigned
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource
from berth_server.placement.context.priorities import with_priority
from berth_server.state.cluster import ClusterState


class _ItemDraft(NamedTuple):
    """An item that is being built, and the predicted result of its admission."""

    item: Item
    admitted: Admitted

    def finished(self) -> Item:
        # The manifest's resourceVersion did not come from this view, so ignore it.
        return replace(self.item, version=0, admitted=self.admitted)


@dataclass(eq=False)
class ManifestItemBuilder:
    """Builds the item of one manifest. Every method raises PlacementError INVALID_FIELD if the manifest is invalid."""

    _state: ClusterState
    _kinds: Kinds
    _clock: Clock
    _ref: HypotheticalItem
    _field: str
    """The field of the request that has the manifest. Errors name this field."""

    def build(self, extra_caveats: tuple[str, ...], *, is_copy: bool) -> Item:
        """Return the item that the API server would store.

        A manifest with the UID of an item of the cluster stands for that item, unless it `is_copy`.
        """
        self.decode()  # checks the shape, on which admission relies
        kind = self._kinds[self._ref.kind]
        draft = self._admit_and_translate(kind, extra_caveats)

        existing = self._state.items.get(draft.item.uid)
        # Access was checked only for the manifest's namespace, so drop a UID that belongs to an item elsewhere.
        is_in_other_namespace = existing is not None and existing.namespace != draft.item.namespace
        if is_copy or is_in_other_namespace:
            without_uid = draft._replace(item=replace(draft.item, uid=""))
            return self._build_new(kind, without_uid)
        if existing is None:
            return self._build_new(kind, draft)
        return self._build_existing(kind, draft, existing)

    def _build_new(self, kind: Kind, draft: _ItemDraft) -> Item:
        routed = self._route(kind, draft)
        return self._pin_if_candidate_is_named(kind, routed).finished()

    def _build_existing(self, kind: Kind, draft: _ItemDraft, existing: Item) -> Item:
        """The item was routed and admitted when it was created, and its quotas count it already."""
        if not existing.assigned:
            draft = self._pin_if_candidate_is_named(kind, draft)
        admitted = replace(draft.admitted, refusal="", charges=())
        return _ItemDraft(draft.item, admitted).finished()

    def _admit_and_translate(self, kind: Kind, extra_caveats: tuple[str, ...]) -> _ItemDraft:
        # The claims that a simulation has created for this manifest count against quotas too.
        admitted = self.admit(kind).with_parts(self._ref.created)
        if self._ref.refusal:
            admitted = replace(admitted, refusal=self._ref.refusal)
        if extra_caveats:
            admitted = replace(admitted, caveats=(*admitted.caveats, *extra_caveats))
        return _ItemDraft(self._translate(admitted.manifest), admitted)

    def _route(self, kind: Kind, draft: _ItemDraft) -> _ItemDraft:
        """Give a new Pod to the scheduler that routing would choose, which its manifest may not name."""
        scheduler = kind.eligibility.next_scheduler(draft.item)
        if scheduler == draft.item.scheduler or draft.item.assigned:
            return draft

        manifest = routed_manifest(draft.admitted.manifest, scheduler)
        return _ItemDraft(self._translate_again(draft, manifest), replace(draft.admitted, manifest=manifest))

    def _pin_if_candidate_is_named(self, kind: Kind, draft: _ItemDraft) -> _ItemDraft:
        """Turn a manifest with a `nodeName`, which does not run yet, into a waiting item that may only go there."""
        names_candidate = isinstance(kind.eligibility.lasting_ineligibility(draft.item), AlreadyAssigned)
        if not names_candidate:
            return draft

        manifest = draft.admitted.manifest
        if draft.item.kind == POD:
            manifest = pinned_manifest(manifest)
        admitted = replace(draft.admitted, pinned_to=draft.item.assigned_name)

        if draft.item.fault is not None:
            # Keep the item with its fault, and only make it a waiting one. Pinning rewrites fields such as the
            # affinity, so a new translation could lose the fault.
            return _ItemDraft(kind.simulation.recreated(draft.item), admitted)
        return _ItemDraft(self._translate_again(draft, manifest), admitted)

    def _translate_again(self, draft: _ItemDraft, changed_manifest: bytes) -> Item:
        """Keep the draft's UID, because the manifest still has the UID that `build` may have dropped."""
        return replace(self._translate(changed_manifest), uid=draft.item.uid)

    def admit(self, kind: Kind) -> Admitted:
        """Predict the admission of the manifest, as far as it concerns `kind`."""
        try:
            return kind.simulation.admit(self._ref.kind, self._ref.manifest, self._state.related, self._state.indexes)
        except TooCostlyError as error:
            raise invalid_field(self._field, str(error)) from None

    def translate(self) -> Item:
        """Return the item of the manifest as it is, without admission."""
        return self._translate(self._ref.manifest)

    def decode(self) -> Resource:
        """Decode the manifest, which must be of a watched kind."""
        return self._decode(self._ref.manifest)

    def _translate(self, manifest: bytes) -> Item:
        decoding = self._kinds[self._ref.kind].decoding
        item = decoding.translate(self._decode(manifest), monotonic=self._clock.monotonic(), before=None)
        assert isinstance(item, Item)
        return with_priority(self._state, item)

    def _decode(self, manifest: bytes) -> Resource:
        try:
            return self._kinds.decoder.decode(self._ref.kind, manifest)
        except DecodeError as error:
            raise invalid_field(self._field, str(error)) from None
