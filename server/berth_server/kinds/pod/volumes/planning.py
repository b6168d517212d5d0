"""Plans the volumes of a Pod's claims that wait for their first consumer, on every Node at once.

This is the work of the VolumeBinding plugin. As in kube-scheduler, there are two passes and no backtracking:

1. From the smallest claim up, each claim takes the smallest free volume that suits it and that the Node can reach.
2. A claim that finds no volume on a Node must be provisioned there. The Node is rejected if the claim's class has no
   provisioner, does not allow the Node's topology, or has too little reported capacity.

For example, claims of 5 and 20 GiB on a Node with free volumes of 10 and 15 GiB get the volume of 10 GiB and a newly
provisioned one. A row is the index of a Node. A position is the index of a volume in `FreeVolumes`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count
from typing import Any, Final, NamedTuple

import numpy as np

from berth.amounts import amount, rounded
from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.holds import Assumed, with_held_claims
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import VOLUME_BINDING, ClaimUse
from berth_server.kinds.pod.volumes.capacity import ClassCapacity, Unreported
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.kinds.pod.volumes.claims import waiting_class
from berth_server.kinds.pod.volumes.facts import (
    CLAIM,
    NO_PROVISIONER,
    VOLUME,
    ClaimFacts,
    ClassFacts,
    VolumeFacts,
    claim_of,
    driver_named,
)
from berth_server.kinds.pod.volumes.index import FreeVolumes, StorageIndex, serves
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity
from berth_server.kinds.pod.volumes.sites import cached, pairs, reaching
from berth_server.kinds.pod.volumes.templates import existing_claims, planned_claims
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

# The rejection codes, in the order of `VolumeBinding.REASONS`.
NO_MATCH: Final = 1
NO_CAPACITY: Final = 2
NO_VOLUME: Final = np.iinfo(np.intp).max
"""The position that means "no volume". It is larger than any other, so that a minimum prefers every real volume."""
_MANY_NODES: Final = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class WaitingClaim(Mutable):
    """A claim that waits for its first consumer. `VolumePlan` fills in the fields from `selected_node` on."""

    name: str
    key: ClaimKey
    """The claim's namespace and name, under which its choice is assumed.

    A claim that does not exist gets a made-up name.
    """
    uid: str
    version: int
    facts: ClaimFacts
    storage_class: ClassFacts
    is_shared: bool = False
    """Whether the members of a group may use the claim from different Nodes."""
    selected_node: str | None = None
    """The Node for which the claim is being provisioned, or is about to be."""
    assumed: Any = None
    """The VolumeChoice of another Pod that shares the claim."""
    names: Sequence[str] = ()
    """The existing volumes that the claim may get."""
    positions: Rows | None = None
    """For each row, the index in `names` of the chosen volume, or NO_VOLUME. None if there is no volume on any row."""
    sizes: Int64s | None = None
    """The size of each volume in `names`."""

    @property
    def title(self) -> str:
        """The claim's name and request, for messages."""
        return f"claim {self.name} ({amount(self.facts.request.size)} of class {self.facts.storage_class})"


class _Rejection(NamedTuple):
    """The rows that one check has rejected, for explanations."""

    rows: Mask
    text: str
    available: Int64s | None
    """If the check was about capacity, the size of the largest claim that fits on each row."""


def plan_volumes(item: Item, view: View) -> "VolumePlan | None":
    """Plan a Pod's waiting claims, or return None if it has no such claim.

    The Pod cannot get the volumes that reservations have chosen, nor those that the owners of holds would get.
    """
    waiting = list(waiting_claims(item, view))
    if not waiting:
        return None
    own = {claim.key for claim in waiting}

    def choose(owner: Item, row: int, assumed: Assumed) -> Assumptions:
        claims = [claim for claim in waiting_claims(owner, view) if claim.key not in own]
        # The plan may reject this row. A claim without a volume then counts as one to provision, so the volumes of the
        # owner's other claims are still kept.
        return VolumePlan(view, claims, assumed).choices(row) if claims else ()

    return VolumePlan(view, waiting, with_held_claims(item, view, VOLUME_BINDING, choose))


def waiting_claims(item: Item, view: View) -> Iterator[WaitingClaim]:
    """Yield a Pod's claims that wait for their first consumer, including those that would be created for it."""
    for use in existing_claims(item):
        if (claim := claim_of(view, use)) and (storage_class := waiting_class(view, claim)):
            stored = view.related_object(CLAIM, use.namespace, use.name)
            assert stored is not None
            key = use.namespace, use.name
            is_shared = bool(item.group) and not _MANY_NODES.isdisjoint(claim.request.access_modes)
            yield WaitingClaim(use.name, key, stored.uid, stored.version, claim, storage_class, is_shared)
    for name, claim in planned_claims(item, view).items():
        if storage_class := waiting_class(view, claim):
            # Each copy of the Pod gets its own claim. No real claim has such a name.
            assumed = view.assumed(VOLUME_BINDING)
            keys = ((item.namespace, f"{name}#{number}") for number in count(len(assumed)))
            unused_key = next(key for key in keys if key not in assumed)
            yield WaitingClaim(name, unused_key, uid="", version=0, facts=claim, storage_class=storage_class)


class VolumePlan:
    """What each of a Pod's waiting claims gets on each row. The constructor makes the plan.

    `assumed` has the choices of other Pods, by claim. `codes` has each row's first rejection, or 0 if the row is
    feasible.
    """

    def __init__(self, view: View, claims: Sequence[WaitingClaim], assumed: Assumed) -> None:
        self._view = view
        self._index = view.index(StorageIndex)
        self._assumed: Mapping[ClaimKey, Any] = assumed
        self._claims = sorted(claims, key=lambda claim: claim.facts.request.size)
        self._capacities: dict[str, ClassCapacity] = {}
        self._provisioned: dict[str, Int64s] = {}
        """The bytes that are charged to capacity reports on each row, by class."""
        self._rejections: list[_Rejection] = []
        self.codes = np.zeros(len(view.columns), np.uint8)
        # For each class, the positions that the Pod's claims have taken so far, so that two never get one volume.
        earlier: dict[FreeVolumes, list[Rows]] = {}
        for claim in self._claims:
            self._match(claim, earlier)
        for claim in self._claims:
            self._provision(claim)

    def explain(self, row: int) -> str:
        """Name the claim for which a row was rejected, and the cause."""
        _, text, available = next(rejection for rejection in self._rejections if rejection.rows[row])
        if available is None:
            return text
        return f"{text} exceeds the free storage of {rounded(POD, 'storage', available.item(row))}"

    def nearest(self, rows: Rows) -> int:
        """Return the rejected row that fits the most claims, and among those the one with the most capacity left."""
        # The claims were checked in order, so the rows of a later rejection have fitted more of them.
        for rejected, _, available in reversed(self._rejections):
            if available is not None and len(short_rows := rows[rejected[rows]]):
                return int(short_rows[available[short_rows].argmax()])
        return int(rows[0])

    def choices(self, row: int) -> Assumptions:
        """Return what each claim gets on a feasible row."""
        return tuple(Assumption(VOLUME_BINDING, claim.key, self._choice(claim, row)) for claim in self._claims)

    def scores(self, rows: Rows, by_utilization: Int64s) -> Int64s:
        """Score each row by how much of the storage the claims would use, as the mean over their classes.

        `by_utilization` has the score for each percentage. On a row on which some claim gets an existing volume, the
        requests are compared with the sizes of those volumes. On other rows they are compared with the capacity
        reports.
        """
        # For each class, the three arrays that `_summed` takes.
        chosen: dict[str, Any] = {}
        for claim in self._claims:
            if claim.positions is not None and claim.sizes is not None:
                positions = claim.positions[rows]
                has_volume = positions != NO_VOLUME
                requested = has_volume * claim.facts.request.size
                # NO_VOLUME is not a valid index, so those rows read position 0, and then count as 0.
                offered = has_volume * claim.sizes[positions * has_volume]
                sums = np.array([requested, offered, has_volume], np.float64)
                chosen[claim.facts.storage_class] = chosen.get(claim.facts.storage_class, 0) + sums
        total, class_count = _summed(list(chosen.values()), len(rows), by_utilization)
        if self._provisioned:
            reported = [
                np.array([sizes[rows], self._capacities[name].scored[rows], sizes[rows]], np.float64)
                for name, sizes in self._provisioned.items()
            ]
            by_reports = _summed(reported, len(rows), by_utilization)
            # Use the reports only on the rows on which no claim gets an existing volume.
            total, class_count = np.where(class_count > 0, (total, class_count), by_reports)
        # Divide, and round to the nearest integer.
        mean: Int64s = (2 * total + class_count) // np.maximum(2 * class_count, 1)
        return mean

    def _reject(self, rows: Mask, code: int, text: str, available: Int64s | None = None) -> None:
        """Reject those of `rows` that are still feasible, so that each row keeps its first rejection."""
        rows = rows & (self.codes == 0)
        self.codes[rows] = code
        self._rejections.append(_Rejection(rows, text, available))

    def _match(self, claim: WaitingClaim, earlier: dict[FreeVolumes, list[Rows]]) -> None:
        """Find the claim's existing volume on each row. The first of these cases applies.

        1. An earlier claim of the same name still has an assumption: no row is feasible.
        2. The claim is being provisioned for a Node: only that Node is feasible, unless a group shares the claim.
        3. Another Pod has chosen a volume for the claim: only the Nodes that reach that volume are feasible.
        4. A volume's `claimRef` names the claim: the claim gets no other existing volume.
        5. Otherwise the claim gets the smallest suitable free volume.
        """
        view = self._view
        facts = claim.facts
        assumed = self._assumed[claim.key].value if claim.key in self._assumed else None
        # Another Pod's choice overrides the claim's annotation. The choice of an existing volume has no Node.
        node = facts.selected_node if assumed is None else assumed.node or None
        claim.assumed = assumed
        claim.selected_node = node
        if assumed is not None and assumed.claim_uid != claim.uid:
            self._reject(self._all_rows(), NO_MATCH, f"{claim.title} replaces a claim that is still being written")
        elif node is not None:
            elsewhere = ~self._row_named(node)
            gone = ", which does not exist" if elsewhere.all() else ""
            # A single Pod can wait until the volume exists, and then see which Nodes reach it. A gang cannot: nobody
            # asks for the volume until all members have a Node. So the members may go to any Node, and the check before
            # the gang is bound finds out whether they reach the volume.
            if gone or not claim.is_shared:
                self._reject(elsewhere, NO_MATCH, f"{claim.title} is being provisioned for Node {node}{gone}")
        elif assumed is not None:
            reached = self._give_volume(claim, assumed.volume, view.related(VOLUME, "", assumed.volume))
            self._reject(~reached, NO_MATCH, f"{claim.title} is being bound to the volume {assumed.volume}")
        elif volume := pre_bound(self._index, ClaimUse(*claim.key), claim.uid, facts):
            self._give_volume(claim, *volume)
        elif (free := self._index.free(facts.storage_class)) is not None:
            taken = [assumption.value.volume for assumption in self._assumed.values()]
            claim.names = free.names
            claim.sizes = free.sizes
            claim.positions = smallest(view, free, facts, taken, earlier.setdefault(free, []))
            earlier[free].append(claim.positions)

    def _all_rows(self) -> Mask:
        return np.ones(len(self._view.columns), np.bool_)

    def _row_named(self, node: str) -> Mask:
        """Return the mask of the Node with this name. No row is set if the Node does not exist."""
        columns = self._view.columns
        is_named: Mask = np.arange(len(columns)) == columns.row_of_name.get(node, -1)
        return is_named

    def _give_volume(self, claim: WaitingClaim, name: str, volume: VolumeFacts | None) -> Mask:
        """Give the claim one particular volume, and return the rows that reach it."""
        # No Node reaches a volume that is gone: () has no term that could match.
        reached = reaching(self._view, () if volume is None else volume.nodes)
        claim.names = [name]
        claim.positions = np.where(reached, 0, NO_VOLUME)  # 0 is the only index in `names`
        claim.sizes = np.array([0 if volume is None else volume.offer.size], np.int64)
        return reached

    def _provision(self, claim: WaitingClaim) -> None:
        """Reject the rows on which the claim has no volume and its class cannot provision one."""
        view = self._view
        storage_class = claim.storage_class
        name = claim.facts.storage_class
        size = claim.facts.request.size
        # The rows on which the claim has no existing volume.
        rows = self._all_rows() if claim.positions is None else claim.positions == NO_VOLUME
        if storage_class.provisioner in NO_PROVISIONER:
            self._reject(rows, NO_MATCH, f"no free volume for {claim.title}, and no provisioner")
            return
        if storage_class.nodes is not None:
            outside = f"the Node is outside the allowedTopologies for {claim.title}"
            self._reject(rows & ~reaching(view, storage_class.nodes), NO_MATCH, outside)
        if claim.selected_node is not None:
            rows = rows & self._row_named(claim.selected_node)  # a shared claim needs storage only once
        is_reported = driver_named(view, storage_class.provisioner).reports_capacity
        if size and is_reported and not view.is_forbidden(CSIStorageCapacity.kind):
            if name not in self._capacities:
                self._capacities[name] = ClassCapacity(view, name, self._unreported(name))
            available = self._capacities[name].available()
            lacking = self._capacities[name].take(size, rows)
            self._reject(lacking, NO_CAPACITY, claim.title, available)
            self._provisioned[name] = self._provisioned.get(name, 0) + (rows & ~lacking) * size

    def _unreported(self, storage_class: str) -> Iterator[Unreported]:
        """Return the storage of a class that other Pods' claims have taken, and that reports may still show as free.

        It belongs to claims that are being provisioned, claims that a reservation will have provisioned, and new
        volumes.
        """
        taken = {
            key: Unreported(claim.selected_node or "", claim.request.size)
            for key, claim in self._index.provisioning.get(storage_class, {}).items()
        }
        for key, assumption in self._assumed.items():
            if assumption.value.storage_class == storage_class:
                claim = self._view.related(CLAIM, *key)
                # Once the claim is bound, its storage counts below, as a new volume.
                if claim is None or not claim.volume:
                    taken.setdefault(key, Unreported(assumption.value.node, assumption.value.size))
        for name, volume in self._index.new_volumes.get(storage_class, {}).items():
            assert volume.claim is not None
            key = volume.claim.namespace, volume.claim.name
            claim = self._view.related(CLAIM, *key)
            if claim is not None and claim.volume == name and claim.selected_node:
                taken[key] = Unreported(claim.selected_node, volume.offer.size, volume.new_since)
        own = {claim.key for claim in self._claims}
        return (taken[key] for key in sorted(taken.keys() - own))

    def _choice(self, claim: WaitingClaim, row: int) -> VolumeChoice:
        assumed: VolumeChoice | None = claim.assumed
        if assumed is not None:
            return assumed
        if claim.positions is None or claim.positions[row] == NO_VOLUME:
            node = claim.selected_node or self._view.columns.names[row]
            facts = claim.facts
            return VolumeChoice(
                claim.uid, claim.version, node=node, storage_class=facts.storage_class, size=facts.request.size
            )
        volume = self._view.related_object(VOLUME, "", claim.names[claim.positions[row]])
        assert volume is not None
        return VolumeChoice(claim.uid, volume.version, volume=volume.name)


def _summed(classes: Sequence[Any], size: int, by_utilization: Int64s) -> tuple[Int64s, Int64s]:
    """Return each row's sum of the scores of the classes, and the number of classes in that sum.

    `size` is the number of rows. Each entry of `classes` has three arrays by row: the requested bytes, the capacity,
    and a value that is above 0 on the rows on which the class counts.
    """
    total = np.zeros(size, np.int64)
    class_count = np.zeros(size, np.int64)
    for requested, capacity, counts in classes:
        used = np.minimum(MAX_NODE_SCORE * requested // np.maximum(capacity, 1), MAX_NODE_SCORE).astype(np.int64)
        # Storage without a known capacity counts as full.
        utilization = np.where(capacity > 0, np.maximum(used, 0), MAX_NODE_SCORE)
        total += np.where(counts > 0, by_utilization[utilization], 0)
        class_count += counts > 0
    return total, class_count


def pre_bound(index: StorageIndex, use: ClaimUse, uid: str, claim: ClaimFacts) -> tuple[str, VolumeFacts] | None:
    """Return the name and facts of a usable volume whose `claimRef` names the claim, or None.

    A claim with such a volume gets no other existing volume.
    """
    for name, volume in sorted(index.named_by.get(use, {}).items()):
        is_usable = volume.storage_class == claim.storage_class and serves(volume.offer, claim.request)
        # A `claimRef` without a UID matches any claim of that name.
        if is_usable and volume.claim_uid in ("", uid) and not volume.is_deleting:
            return name, volume
    return None


def _next_of_site(free: FreeVolumes, positions: Rows) -> Rows:
    """Return an array that maps each of the ascending `positions` to the next of them with the same node affinity.

    The last position of a site, and every position that is not listed, maps to NO_VOLUME.
    """
    by_site = positions[np.argsort(free.site_of[positions], kind="stable")]
    has_next = np.diff(free.site_of[by_site]) == 0  # the next entry has the same site
    following = np.full(len(free.site_of), NO_VOLUME, np.intp)
    following[by_site[:-1][has_next]] = by_site[1:][has_next]
    return following


def smallest(view: View, free: FreeVolumes, claim: ClaimFacts, assumed: Iterable[str], earlier: Sequence[Rows]) -> Rows:
    """Return for each row the position of the smallest free volume that satisfies the claim, or NO_VOLUME.

    `assumed` are the names of the volumes that other claims hold. `earlier` are the results for the Pod's earlier
    claims of this class, whose volumes are taken on the same row only.
    """
    suitable = free.suitable(claim)
    suitable[[position for position in map(free.position.get, assumed) if position is not None]] = False
    positions = np.flatnonzero(suitable)
    # A site is a distinct node affinity. Entry i of these two arrays says that row rows[i] reaches site sites[i].
    sites, rows = cached(view, ("volumes", claim.storage_class), free, lambda: pairs(view, free.sites))
    best = np.full(len(view.columns), NO_VOLUME, np.intp)
    # Each site offers its smallest volume. If an earlier claim has taken that on a row, it offers the next one there.
    first = np.full(len(free.sites), NO_VOLUME, np.intp)
    np.minimum.at(first, free.site_of[positions], positions)
    offers = first[sites]
    if earlier:
        following = _next_of_site(free, positions)
        for taken in np.sort(earlier, axis=0):  # in rising order, so that one pass skips all of them
            is_taken = (offers == taken[rows]) & (offers != NO_VOLUME)
            offers[is_taken] = following[offers[is_taken]]
    # Each row takes the smallest offer of the sites that it reaches.
    np.minimum.at(best, rows, offers)
    return best
