"""Plans a Pod's claims that wait for their first consumer, on every Node at once. A row is the index of a Node.

As in kube-scheduler, the claims take existing volumes in the order of their sizes, without backtracking. A claim that
finds none on a row is provisioned there. A position is the index of a volume in `FreeVolumes`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count
from typing import Any, Final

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

NO_MATCH: Final = 1
NO_CAPACITY: Final = 2
"""The rejection codes."""
NO_VOLUME: Final = np.iinfo(np.intp).max
_MANY_NODES: Final = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class WaitingClaim(Mutable):
    """A claim that waits for its first consumer, and what it gets on each row."""

    name: str
    key: ClaimKey
    """The key of its assumption."""
    uid: str
    version: int
    facts: ClaimFacts
    storage_class: ClassFacts
    is_shared: bool = False
    """Whether the members of a group may use it from different Nodes."""
    selected_node: str | None = None
    """The Node for which it is being provisioned, or is about to be."""
    assumed: Any = None
    """The VolumeChoice of another Pod that shares the claim."""
    names: Sequence[str] = ()
    positions: Rows | None = None
    """For each row, the index in `names` of the chosen volume, or NO_VOLUME."""
    sizes: Int64s | None = None
    """The size of each volume in `names`."""

    @property
    def title(self) -> str:
        """The claim's name and request, for messages."""
        return f"claim {self.name} ({amount(self.facts.request.size)} of class {self.facts.storage_class})"


def plan_volumes(item: Item, view: View) -> "VolumePlan | None":
    """Plan a Pod's waiting claims beside the volumes of the holds. Return None if it has no such claim."""
    waiting = list(waiting_claims(item, view))
    if not waiting:
        return None
    own = {claim.key for claim in waiting}

    def choose(owner: Item, row: int, assumed: Assumed) -> Assumptions:
        claims = [claim for claim in waiting_claims(owner, view) if claim.key not in own]
        # A claim that finds no volume yet is to be provisioned. So the owner's other claims keep theirs meanwhile.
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
            yield WaitingClaim(name, next(key for key in keys if key not in assumed), "", 0, claim, storage_class)


class VolumePlan:
    """The result for one Pod. `codes` has each row's first rejection."""

    def __init__(self, view: View, claims: Sequence[WaitingClaim], assumed: Assumed) -> None:
        self._view = view
        self._index = view.index(StorageIndex)
        self._assumed: Mapping[ClaimKey, Any] = assumed
        self._claims = sorted(claims, key=lambda claim: claim.facts.request.size)
        self._capacities: dict[str, ClassCapacity] = {}
        self._provisioned: dict[str, Int64s] = {}
        """The bytes that are charged to capacity reports on each row, by class."""
        self._rejections: list[tuple[Mask, str, Int64s | None]] = []
        self.codes = np.zeros(len(view.columns), np.uint8)
        earlier: dict[FreeVolumes, list[Rows]] = {}
        for claim in self._claims:
            self._match(claim, earlier)
        for claim in self._claims:
            self._provision(claim)

    def explain(self, row: int) -> str:
        """Name the claim for which a row was rejected, and the cause."""
        text, available = next((text, available) for rows, text, available in self._rejections if rows[row])
        return (
            text
            if available is None
            else f"{text} exceeds the free storage of {rounded(POD, 'storage', available.item(row))}"
        )

    def nearest(self, rows: Rows) -> int:
        """Return the one of these rejected rows that fits the most claims, and has the most capacity left."""
        for rejected, _, available in reversed(self._rejections):
            if available is not None and len(some := rows[rejected[rows]]):
                return int(some[available[some].argmax()])
        return int(rows[0])

    def choices(self, row: int) -> Assumptions:
        """Return what each claim gets on a feasible row."""
        return tuple(Assumption(VOLUME_BINDING, claim.key, self._choice(claim, row)) for claim in self._claims)

    def scores(self, rows: Rows, by_utilization: Int64s) -> Int64s:
        """Return the mean score over the classes. `by_utilization` has the score for each percentage of storage in use.

        The chosen volumes count if a row has any, and otherwise the capacity reports.
        """
        chosen: dict[str, Any] = {}
        for claim in self._claims:
            if claim.positions is not None and claim.sizes is not None:
                positions = claim.positions[rows]
                has = positions != NO_VOLUME
                sums = np.array([has * claim.facts.request.size, has * claim.sizes[positions * has], has], np.float64)
                chosen[claim.facts.storage_class] = chosen.get(claim.facts.storage_class, 0) + sums
        total, terms = _summed(list(chosen.values()), len(rows), by_utilization)
        if self._provisioned:
            reported = [
                np.array([sizes[rows], self._capacities[name].scored[rows], sizes[rows]], np.float64)
                for name, sizes in self._provisioned.items()
            ]
            total, terms = np.where(terms > 0, (total, terms), _summed(reported, len(rows), by_utilization))
        rounded: Int64s = (2 * total + terms) // np.maximum(2 * terms, 1)
        return rounded

    def _reject(self, rows: Mask, code: int, text: str, available: Int64s | None = None) -> None:
        rows = rows & (self.codes == 0)
        self.codes[rows] = code
        self._rejections.append((rows, text, available))

    def _match(self, claim: WaitingClaim, earlier: dict[FreeVolumes, list[Rows]]) -> None:
        """Find the claim's volume on each row, or restrict the rows to those that an earlier choice allows."""
        view = self._view
        facts = claim.facts
        assumed = claim.assumed = self._assumed[claim.key].value if claim.key in self._assumed else None
        node = claim.selected_node = facts.selected_node if assumed is None else assumed.node or None
        if assumed is not None and assumed.claim_uid != claim.uid:
            self._reject(reaching(view, None), NO_MATCH, f"{claim.title} replaces a claim that is still being written")
        elif node is not None:
            elsewhere = ~self._row_named(node)
            gone = ", which does not exist" if elsewhere.all() else ""
            # A single Pod can wait for the volume. A gang cannot: nobody asks for it until all members have a Node.
            # The check before the gang is bound finds out whether they reach it.
            if gone or not claim.is_shared:
                self._reject(elsewhere, NO_MATCH, f"{claim.title} is being provisioned for Node {node}{gone}")
        elif assumed is not None:
            reached = self._only(claim, assumed.volume, view.related(VOLUME, "", assumed.volume))
            self._reject(~reached, NO_MATCH, f"{claim.title} is being bound to the volume {assumed.volume}")
        elif volume := pre_bound(self._index, ClaimUse(*claim.key), claim.uid, facts):
            self._only(claim, *volume)
        elif (free := self._index.free(facts.storage_class)) is not None:
            taken = [assumption.value.volume for assumption in self._assumed.values()]
            claim.names = free.names
            claim.sizes = free.sizes
            claim.positions = smallest(view, free, facts, taken, earlier.setdefault(free, []))
            earlier[free].append(claim.positions)

    def _row_named(self, node: str) -> Mask:
        columns = self._view.columns
        is_named: Mask = np.arange(len(columns)) == columns.row_of_name.get(node, -1)
        return is_named

    def _only(self, claim: WaitingClaim, name: str, volume: VolumeFacts | None) -> Mask:
        """Give the claim one particular volume, and return the rows that reach it."""
        reached = reaching(self._view, () if volume is None else volume.nodes)
        claim.names = [name]
        claim.positions = np.where(reached, 0, NO_VOLUME)
        claim.sizes = np.array([0 if volume is None else volume.offer.size], np.int64)
        return reached

    def _provision(self, claim: WaitingClaim) -> None:
        """Reject the rows on which the claim has no volume and its class cannot provision one."""
        view = self._view
        storage_class = claim.storage_class
        name = claim.facts.storage_class
        size = claim.facts.request.size
        rows = reaching(view, None) if claim.positions is None else claim.positions == NO_VOLUME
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
        """Yield each claim of other Pods that is being provisioned, or whose volume is new."""
        taken = {
            key: Unreported(claim.selected_node or "", claim.request.size)
            for key, claim in self._index.provisioning.get(storage_class, {}).items()
        }
        for key, assumption in self._assumed.items():
            if assumption.value.storage_class == storage_class:
                claim = self._view.related(CLAIM, *key)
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
            return VolumeChoice(claim.uid, claim.version, "", node, facts.storage_class, facts.request.size)
        volume = self._view.related_object(VOLUME, "", claim.names[claim.positions[row]])
        assert volume is not None
        return VolumeChoice(claim.uid, volume.version, volume=volume.name)


def _summed(classes: Sequence[Any], size: int, by_utilization: Int64s) -> tuple[Int64s, Int64s]:
    """Return each row's sum of the scores, and the number of classes in that sum.

    Each class is float64[3, size]: the requested bytes, the capacity, and a value above 0 where the class counts.
    """
    total = np.zeros(size, np.int64)
    terms = np.zeros(size, np.int64)
    for requested, capacity, counts in classes:
        used = np.minimum(MAX_NODE_SCORE * requested // np.maximum(capacity, 1), MAX_NODE_SCORE).astype(np.int64)
        utilization = np.where(capacity > 0, np.maximum(used, 0), MAX_NODE_SCORE)
        total += np.where(counts > 0, by_utilization[utilization], 0)
        terms += counts > 0
    return total, terms


def pre_bound(index: StorageIndex, use: ClaimUse, uid: str, claim: ClaimFacts) -> tuple[str, VolumeFacts] | None:
    """Return a usable volume whose `claimRef` names the claim, with its name. Such a volume excludes all others."""
    for name, volume in sorted(index.named_by.get(use, {}).items()):
        is_usable = volume.storage_class == claim.storage_class and serves(volume.offer, claim.request)
        if is_usable and volume.claim_uid in ("", uid) and not volume.is_deleting:
            return name, volume
    return None


def _next_of_site(free: FreeVolumes, positions: Rows) -> Rows:
    """Map each of the rising `positions` to the next one with the same site, or to NO_VOLUME."""
    by_site = positions[np.argsort(free.site_of[positions], kind="stable")]
    has_next = np.diff(free.site_of[by_site]) == 0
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
    left = np.flatnonzero(suitable)
    sites, rows = cached(view, ("volumes", claim.storage_class), free, lambda: pairs(view, free.sites))
    best = np.full(len(view.columns), NO_VOLUME, np.intp)
    # Each site offers its smallest volume. If an earlier claim has taken that on a row, it offers the next one there.
    first = np.full(len(free.sites), NO_VOLUME, np.intp)
    np.minimum.at(first, free.site_of[left], left)
    offers = first[sites]
    if earlier:
        following = _next_of_site(free, left)
        for taken in np.sort(earlier, axis=0):  # in rising order, so that one pass skips all of them
            is_taken = (offers == taken[rows]) & (offers != NO_VOLUME)
            offers[is_taken] = following[offers[is_taken]]
    np.minimum.at(best, rows, offers)
    return best
