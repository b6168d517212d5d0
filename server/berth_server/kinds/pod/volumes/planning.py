"""Plans the volumes of a Pod's claims that wait for their first consumer, on every Node at once.

This is the work of the VolumeBinding plugin. As in kube-scheduler, there are two passes and no backtracking:

1. From the smallest claim up, each claim takes the smallest free volume that suits it and that the Node can reach.
2. A claim that finds no volume on a Node must be provisioned there. The Node is rejected if the claim's class has no
   provisioner, does not allow the Node's topology, or has too little reported capacity.

For example, claims of 5 and 20 GiB on a Node with free volumes of 10 and 15 GiB get the volume of 10 GiB and a newly
provisioned one.

The first pass leaves a claim no free choice in three cases. The first that applies counts:

- Berth has chosen a volume or a Node for the claim already, when it placed another Pod that uses the same claim.
- The claim has a selected Node: a scheduler has asked the provisioner for a volume there.
- A volume's `claimRef` names the claim.

Both passes record in `VolumeRejections` the rows that they rule out. The rows that remain are feasible.

The finished plan also scores those rows, and gives Reserve its choices for one of them.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth.amounts import rounded
from berth_server.framework.extension_points import FEASIBLE
from berth_server.kinds.pod.kept_places import Assumed, with_kept_claims
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.spec import VOLUME_BINDING
from berth_server.kinds.pod.volumes.affinities import rows_matching_affinity
from berth_server.kinds.pod.volumes.capacity import ClassProvisioning
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.kinds.pod.volumes.claims import WaitingClaim, waiting_claims
from berth_server.kinds.pod.volumes.existing_volumes import (
    VolumeByRow,
    only_volume,
    pre_bound_volume,
    smallest_free_volumes,
)
from berth_server.kinds.pod.volumes.facts import NO_PROVISIONER, VOLUME, ClaimFacts, driver_named
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.candidate import POD
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


def plan_volumes(item: Item, view: View) -> "VolumePlan | None":
    """Plan a Pod's waiting claims, or return None if it has no such claim.

    The Pod cannot get a volume that was chosen for a reserved Pod. Nor can it get a volume that a Pod with a kept
    place, such as a nominated preemptor, will need on the Node of that place.
    """
    claims = waiting_claims(item, view)
    if not claims:
        return None
    own_keys = {claim.key for claim in claims}

    def choose_for_recipient(recipient: Item, kept_row: int, assumed: Assumed) -> Assumptions:
        kept_claims = [claim for claim in waiting_claims(recipient, view) if claim.key not in own_keys]
        if not kept_claims:
            return ()
        # The plan may reject the kept row. A claim without a volume then counts as one to provision, so the volumes of
        # the recipient's other claims are still kept.
        return VolumePlan(view, kept_claims, assumed).choices(kept_row)

    choices_of_other_pods = with_kept_claims(item, view, VOLUME_BINDING, choose_for_recipient)
    return VolumePlan(view, claims, choices_of_other_pods)


class _ClaimMatch(Frozen):
    """The result of the first pass for one claim."""

    claim: WaitingClaim
    volumes: VolumeByRow | None = None
    """The existing volume that the claim gets on each row, or None if it gets none on any row."""
    selected_node: str | None = None
    """The Node for which the claim is already being provisioned, or is about to be."""
    earlier_choice: VolumeChoice | None = None
    """What was chosen for the claim when another Pod that uses it was placed."""


class VolumePlan:
    """What each of a Pod's waiting claims gets on each row. The constructor makes the plan."""

    def __init__(self, view: View, claims: Sequence[WaitingClaim], assumed: Assumed) -> None:
        """`assumed` has the choices that were made for other Pods, by claim."""
        self._view = view
        self._index = view.index(StorageIndex)
        self._assumed: Mapping[ClaimKey, Any] = assumed  # the `value` of each assumption is a VolumeChoice
        self._rejections = VolumeRejections(len(view.columns))
        self.codes = self._rejections.codes
        """The filter's result for each row. This is the array of `_rejections`, so both passes fill it in."""
        self._free_volumes_taken: dict[str, list[VolumeByRow]] = {}
        """By class, the free volumes that the Pod's claims have taken so far, so that two never get the same one."""
        self._provisioning_by_class: dict[str, ClassProvisioning] = {}
        """By class, the reported capacity that the Pod's claims have used so far."""

        smallest_first = sorted(claims, key=lambda claim: claim.facts.request.size)
        self._matches = [self._match_existing_volume(claim) for claim in smallest_first]  # the first pass
        for match in self._matches:  # the second pass
            self._plan_new_volume(match)

    # --- The first pass: existing volumes -------------------------------------------------------------------------

    def _match_existing_volume(self, claim: WaitingClaim) -> _ClaimMatch:
        """Find the claim's existing volume on each row, unless a volume or a Node has been chosen for it already."""
        if claim.key in self._assumed:
            return self._follow_earlier_choice(claim, self._assumed[claim.key].value)

        selected_node = claim.facts.selected_node
        if selected_node is not None:
            self._reject_all_but_selected_node(claim, selected_node)
            return _ClaimMatch(claim, selected_node=selected_node)

        # If a volume's `claimRef` names the claim, the claim gets no other existing volume.
        volumes = pre_bound_volume(self._view, self._index, claim)
        if volumes is None:
            volumes = self._take_smallest_free_volumes(claim)
        return _ClaimMatch(claim, volumes)

    def _follow_earlier_choice(self, claim: WaitingClaim, choice: VolumeChoice) -> _ClaimMatch:
        """Keep the Pod to the rows that agree with what was chosen for the claim when another Pod was placed."""
        volumes = None
        if choice.claim_uid != claim.uid:
            # The choice was made for a deleted claim of the same name. No row is feasible until that choice is gone.
            text = f"{claim.title} replaces a claim that is still being written"
            self._rejections.reject_for_no_volume(self._all_rows(), text)
        elif choice.node:
            self._reject_all_but_selected_node(claim, choice.node)
        else:
            volumes = only_volume(self._view, choice.volume, self._view.related(VOLUME, "", choice.volume))
            text = f"{claim.title} is being bound to the volume {choice.volume}"
            self._rejections.reject_for_no_volume(volumes.rows_without_volume(), text)
        return _ClaimMatch(claim, volumes, selected_node=choice.node or None, earlier_choice=choice)

    def _reject_all_but_selected_node(self, claim: WaitingClaim, node: str) -> None:
        """Reject all Nodes but the one for which the claim is being provisioned, unless a group shares the claim.

        A single Pod can wait until the volume exists, and then see which Nodes reach it. A gang cannot: nobody asks for
        the volume until all members have a Node. So the members may go to any Node, and the check before the gang is
        bound finds out whether they reach the volume.
        """
        text = f"{claim.title} is being provisioned for Node {node}"
        if node not in self._view.columns.row_of_name:
            self._rejections.reject_for_no_volume(self._all_rows(), f"{text}, which does not exist")
        elif not claim.is_shared:
            self._rejections.reject_for_no_volume(~self._mask_of_node(node), text)

    def _take_smallest_free_volumes(self, claim: WaitingClaim) -> VolumeByRow | None:
        """Give the claim the smallest suitable volume on each row. Return None if its class has no free volume."""
        class_name = claim.facts.storage_class
        free = self._index.free_volumes(class_name)
        if free is None:
            return None

        reserved_names = [assumption.value.volume for assumption in self._assumed.values()]
        taken_by_earlier_claims = self._free_volumes_taken.setdefault(class_name, [])
        volumes = smallest_free_volumes(self._view, free, claim.facts, reserved_names, taken_by_earlier_claims)
        taken_by_earlier_claims.append(volumes)
        return volumes

    # --- The second pass: new volumes -----------------------------------------------------------------------------

    def _plan_new_volume(self, match: _ClaimMatch) -> None:
        """Where the claim has no existing volume, charge a new one to its class, or reject the row if that fails."""
        claim = match.claim
        needs_new_volume = self._all_rows() if match.volumes is None else match.volumes.rows_without_volume()
        if claim.storage_class.provisioner in NO_PROVISIONER:
            text = f"no free volume for {claim.title}, and no provisioner"
            self._rejections.reject_for_no_volume(needs_new_volume, text)
            return

        self._reject_outside_allowed_topologies(claim, needs_new_volume)

        if match.selected_node is not None:
            # Members of a group may use the claim from other Nodes, but its storage is needed only once.
            needs_new_volume &= self._mask_of_node(match.selected_node)
        if self._needs_reported_capacity(claim):
            self._charge_reported_capacity(claim, needs_new_volume)

    def _reject_outside_allowed_topologies(self, claim: WaitingClaim, rows: Mask) -> None:
        allowed_topologies = claim.storage_class.nodes
        if allowed_topologies is None:
            return
        is_allowed = rows_matching_affinity(self._view, allowed_topologies)
        text = f"the Node is outside the allowedTopologies for {claim.title}"
        self._rejections.reject_for_no_volume(rows & ~is_allowed, text)

    def _needs_reported_capacity(self, claim: WaitingClaim) -> bool:
        """Whether the claim requests storage from a driver that reports its capacity, and Berth can list reports."""
        driver = driver_named(self._view, claim.storage_class.provisioner)
        if not claim.facts.request.size or not driver.reports_capacity:
            return False
        return not self._view.is_forbidden(CSIStorageCapacity.kind)

    def _charge_reported_capacity(self, claim: WaitingClaim, rows: Mask) -> None:
        """Subtract the claim from the capacity of its class on `rows`, and reject those on which it does not fit."""
        class_name = claim.facts.storage_class
        if class_name not in self._provisioning_by_class:
            own_keys = {match.claim.key for match in self._matches}
            self._provisioning_by_class[class_name] = ClassProvisioning(self._view, class_name, self._assumed, own_keys)
        provisioning = self._provisioning_by_class[class_name]

        available_bytes = provisioning.capacity.available()  # before the charge, for the message of a rejection
        lacks_capacity = provisioning.charge(claim.facts.request.size, rows)
        self._rejections.reject_for_capacity(lacks_capacity, claim.title, available_bytes)

    def _all_rows(self) -> Mask:
        return np.ones(len(self._view.columns), np.bool_)

    def _mask_of_node(self, node: str) -> Mask:
        """Return a mask in which only this Node is set. No row is set if the Node does not exist."""
        columns = self._view.columns
        is_node = np.zeros(len(columns), np.bool_)
        if node in columns.row_of_name:
            is_node[columns.row_of_name[node]] = True
        return is_node

    # --- Reading the plan -----------------------------------------------------------------------------------------

    def explain(self, row: int) -> str:
        """Name the claim for which a row was rejected, and the cause."""
        return self._rejections.explain(row)

    def nearest(self, rows: Rows) -> int:
        """Return the one of these rejected rows that comes closest to fitting."""
        return self._rejections.nearest_row(rows)

    def scores(self, rows: Rows, score_by_utilization: Int64s) -> Int64s:
        """Score each row by the percentage of the storage that the claims would use there."""
        existing = [(match.claim.facts, match.volumes) for match in self._matches if match.volumes is not None]
        return storage_scores(rows, existing, list(self._provisioning_by_class.values()), score_by_utilization)

    def choices(self, row: int) -> Assumptions:
        """Return what each claim gets on a feasible row."""
        return tuple(Assumption(VOLUME_BINDING, match.claim.key, self._choice(match, row)) for match in self._matches)

    def _choice(self, match: _ClaimMatch, row: int) -> VolumeChoice:
        if match.earlier_choice is not None:
            return match.earlier_choice

        claim = match.claim
        volume_name = None if match.volumes is None else match.volumes.name_on(row)
        if volume_name is not None:
            volume = self._view.related_object(VOLUME, "", volume_name)
            assert volume is not None
            return VolumeChoice(claim.uid, volume.version, volume=volume.name)

        return VolumeChoice(
            claim.uid,
            claim.version,
            node=match.selected_node or self._view.columns.names[row],
            storage_class=claim.facts.storage_class,
            size=claim.facts.request.size,
        )


# --- the rejections of a plan -------------------------------------------------------------------------------------

# The codes of the VolumeBinding plugin's reasons, in the order of its `REASONS`.
_NO_VOLUME_TO_BIND: Final = 1
_INSUFFICIENT_STORAGE: Final = 2


class _Rejection(NamedTuple):
    """The rows that one check of one claim has rejected."""

    is_rejected: Mask
    text: str
    """The whole explanation. If the check was about capacity, only the claim's title, which `explain` completes."""
    available_bytes: Int64s | None
    """If the check was about capacity, the size of the largest claim that fits on each row."""


class VolumeRejections:
    """The rejected rows of one Pod. A row keeps its first rejection, so it belongs to at most one `_Rejection`."""

    def __init__(self, row_count: int) -> None:
        self.codes = np.full(row_count, FEASIBLE, np.uint8)
        self._rejections: list[_Rejection] = []

    def reject_for_no_volume(self, rows: Mask, text: str) -> None:
        """Reject rows on which a claim can get neither an existing volume nor a new one."""
        self._reject(rows, _NO_VOLUME_TO_BIND, text, available_bytes=None)

    def reject_for_capacity(self, rows: Mask, claim_title: str, available_bytes: Int64s) -> None:
        """Reject rows on which the driver has too little storage left to provision a claim."""
        self._reject(rows, _INSUFFICIENT_STORAGE, claim_title, available_bytes)

    def _reject(self, rows: Mask, code: int, text: str, available_bytes: Int64s | None) -> None:
        is_newly_rejected = rows & (self.codes == FEASIBLE)
        self.codes[is_newly_rejected] = code
        self._rejections.append(_Rejection(is_newly_rejected, text, available_bytes))

    def explain(self, row: int) -> str:
        """Name the claim for which a row was rejected, and the cause."""
        rejection = next(rejection for rejection in self._rejections if rejection.is_rejected[row])
        if rejection.available_bytes is None:
            return rejection.text
        free_storage = rounded(POD, "storage", rejection.available_bytes.item(row))
        return f"{rejection.text} exceeds the free storage of {free_storage}"

    def nearest_row(self, rows: Rows) -> int:
        """Return the one of these rejected rows that fits the most claims, and among those has the most storage left.

        If none of the rows lacks capacity, return the first.
        """
        # The claims were checked in order, so the rows of a later rejection have fitted more of them.
        for rejection in reversed(self._rejections):
            if rejection.available_bytes is None:
                continue
            short_rows = rows[rejection.is_rejected[rows]]
            if len(short_rows):
                available_bytes = rejection.available_bytes[short_rows]
                return int(short_rows[available_bytes.argmax()])
        return int(rows[0])


# --- the scores of a plan -----------------------------------------------------------------------------------------

_FULL_PERCENT: Final = 100


def storage_scores(
    rows: Rows,
    existing_volumes: Iterable[tuple[ClaimFacts, VolumeByRow]],
    provisioned_classes: Sequence[ClassProvisioning],
    score_by_utilization: Int64s,
) -> Int64s:
    """Score each of `rows` by how much of its storage the claims would use, as kube-scheduler does.

    On a row on which some claim gets an existing volume, the requests are compared with the sizes of those volumes.
    On the other rows they are compared with the capacity that the drivers have reported.

    Each StorageClass has a utilization on each row: the bytes that the claims request, as a percentage of the bytes
    that are on offer. The plugin's configuration maps that percentage to a score. A row gets the mean score of its
    classes.
    """
    volume_uses = _use_of_existing_volumes(existing_volumes, rows)
    score_sums, class_counts = _sum_scores(volume_uses, len(rows), score_by_utilization)

    if provisioned_classes:
        capacity_uses = [_use_of_reported_capacity(provisioning, rows) for provisioning in provisioned_classes]
        capacity_sums, capacity_counts = _sum_scores(capacity_uses, len(rows), score_by_utilization)
        has_existing_volume = class_counts > 0
        score_sums = np.where(has_existing_volume, score_sums, capacity_sums)
        class_counts = np.where(has_existing_volume, class_counts, capacity_counts)

    return _divide_and_round(score_sums, class_counts)


class _StorageUse(NamedTuple):
    """The use of one class on each of the scored rows. The bytes are floats, so that their sums cannot overflow."""

    requested_bytes: NDArray[np.float64]
    offered_bytes: NDArray[np.float64]
    is_used: Mask
    """Whether a claim gets storage of this class on the row. If not, the class is left out of the row's mean."""

    def plus(self, other: "_StorageUse") -> "_StorageUse":
        return _StorageUse(
            self.requested_bytes + other.requested_bytes,
            self.offered_bytes + other.offered_bytes,
            self.is_used | other.is_used,
        )

    def utilization(self) -> Int64s:
        """Return the percentage from 0 to 100. Storage without a known capacity counts as full."""
        percent = _FULL_PERCENT * self.requested_bytes // np.maximum(self.offered_bytes, 1)
        bounded_percent = np.clip(percent, 0, _FULL_PERCENT).astype(np.int64)
        return np.where(self.offered_bytes > 0, bounded_percent, _FULL_PERCENT)


def _use_of_existing_volumes(claims: Iterable[tuple[ClaimFacts, VolumeByRow]], rows: Rows) -> list[_StorageUse]:
    """Add up the claims and their volumes for each class."""
    use_by_class: dict[str, _StorageUse] = {}
    for claim, volumes in claims:
        has_volume, volume_sizes = volumes.sizes_on(rows)
        requested_bytes = np.where(has_volume, float(claim.request.size), 0.0)
        use = _StorageUse(requested_bytes, volume_sizes.astype(np.float64), has_volume)

        earlier_use = use_by_class.get(claim.storage_class)
        use_by_class[claim.storage_class] = use if earlier_use is None else earlier_use.plus(use)
    return list(use_by_class.values())


def _use_of_reported_capacity(provisioning: ClassProvisioning, rows: Rows) -> _StorageUse:
    requested_bytes = provisioning.charged_bytes[rows].astype(np.float64)
    reported_bytes = provisioning.capacity.last_charged_capacity[rows].astype(np.float64)
    return _StorageUse(requested_bytes, reported_bytes, is_used=requested_bytes > 0)


def _sum_scores(uses: Iterable[_StorageUse], row_count: int, score_by_utilization: Int64s) -> tuple[Int64s, Int64s]:
    """Return each row's sum of the scores of its classes, and the number of classes in that sum."""
    score_sums = np.zeros(row_count, np.int64)
    class_counts = np.zeros(row_count, np.int64)
    for use in uses:
        scores = score_by_utilization[use.utilization()]
        score_sums += np.where(use.is_used, scores, 0)
        class_counts += use.is_used
    return score_sums, class_counts


def _divide_and_round(sums: Int64s, counts: Int64s) -> Int64s:
    """Return `sums / counts`, rounded to the nearest integer. The mean of no scores is 0."""
    means: Int64s = (2 * sums + counts) // np.maximum(2 * counts, 1)
    return means
