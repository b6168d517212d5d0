"""Filters Nodes by a Pod's PersistentVolumeClaims and inline disks.

This plugin combines four of kube-scheduler's. A Node is rejected for the first that fails:

1. VolumeRestrictions: another Pod uses a disk or a ReadWriteOncePod claim that cannot be shared.
2. NodeVolumeLimits: the Node lacks a CSI driver, or cannot attach that many volumes.
3. VolumeBinding: the Node does not match the node affinity of a bound volume.
4. VolumeZone: the Node does not match the zone and region labels of a bound volume.

Before these, a claim that is missing or unusable rejects all Nodes. Berth's VolumeBinding plugin handles the claims
that wait for their first consumer.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import ClassVar, Final, Literal

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import Codes, Configurable, Filter, Nearest, Refusal, WarmsUp
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.disks import BETA_REGION, BETA_ZONE, REGION, ZONE, InlineDisk
from berth_server.kinds.pod.model.node_selectors import names_its_nodes
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.arguments import argument
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import VOLUMES
from berth_server.kinds.pod.plugins.nodes import Mask, conflicting
from berth_server.kinds.pod.volumes.claims import UNBOUND_IMMEDIATE, VolumeRefusal, refusal
from berth_server.kinds.pod.volumes.facts import NodeDrivers, VolumeFacts, claim_of, volume_of
from berth_server.kinds.pod.volumes.limits import by_csi_node, crowded, missing_drivers
from berth_server.kinds.pod.volumes.sites import reaching
from berth_server.kinds.pod.volumes.slots import planned_slots, slots_of
from berth_server.kinds.pod.volumes.taken_slots import index_volumes
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.view import Rows, View

_MESSAGES: Final = {
    "TooManyVolumes": "node(s) exceed max volume count",
    "ClaimNotFound": "persistentvolumeclaim not found",
    "VolumeNodeAffinity": "node(s) didn't match PersistentVolume's node affinity",
    "VolumeZone": "node(s) had no available volume zone",
    "ClaimLost": "persistentvolumeclaim bound to non-existent persistentvolume",
    "ClaimDeleting": "persistentvolumeclaim is being deleted",
    "ClaimInUse": (
        "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode"
        " already in-use by another pod"
    ),
    "ClaimNotOwned": "PVC was not created for pod (pod is not owner)",
    "ClaimUnbound": UNBOUND_IMMEDIATE,
    "VolumeNotFound": "persistentvolume not found",
    "DiskConflict": "node(s) had no available disk",
    "DriverNotInstalled": "CSI driver is not installed on the node",
}
_CODES: Final = {reason: code for code, reason in enumerate(_MESSAGES, 1)}
_Check = Literal["VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone"]
_CHECK_OF: Final = {
    "DiskConflict": "VolumeRestrictions",
    "ClaimInUse": "VolumeRestrictions",
    "TooManyVolumes": "NodeVolumeLimits",
    "DriverNotInstalled": "NodeVolumeLimits",
    "VolumeNodeAffinity": "VolumeBinding",
    "VolumeZone": "VolumeZone",
}
"""The check of kube-scheduler behind each reason that a profile can turn off. The other reasons always apply."""
_GA_LABELS: Final = {BETA_ZONE: ZONE, BETA_REGION: REGION}


class _Filtered(Frozen):
    """The filter result for all Nodes, and the names for its messages."""

    codes: Codes
    causes: Sequence[tuple[int, Mask, str]] = ()
    """For each failed check: its code, the rows that it rejects, and the claim or driver that causes it."""
    refusal: VolumeRefusal | None = None
    """The rejection of all Nodes, if a claim is refused."""

    def cause(self, row: int, code: int) -> str:
        """Return the claim or driver that causes a rejection, or an empty string."""
        names = (name for cause_code, rows, name in self.causes if cause_code == code and rows[row])
        return next(names, "") if self.refusal is None else self.refusal.note


class NodeVolumes(Flat, Configurable, WarmsUp, Filter):
    """Filter: Nodes on which all volumes of the Pod can be attached."""

    NAME: ClassVar[str] = "NodeVolumes"
    ROW_LOCAL: ClassVar[bool] = False
    REASONS: ClassVar[tuple[str, ...]] = tuple(_MESSAGES)
    MESSAGES: ClassVar[tuple[str, ...]] = tuple(_MESSAGES.values())
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("TooManyVolumes", "ClaimInUse", "DiskConflict")
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, VOLUMES)
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"disabledChecks": ()}

    def __init__(self, disabledChecks: object = None) -> None:  # noqa: N803 -- an argument's name in a profile
        """`disabledChecks` turns off some of the four plugins of kube-scheduler that this one combines."""
        self.disabled_checks = argument("disabledChecks", disabledChecks or [], tuple[_Check, ...])

    @override
    def build_indexes(self, item: Item, current_view: Callable[[], View]) -> Iterable[None]:
        needs = needs_of(item)
        return index_volumes(current_view) if needs.claims or needs.disks or needs.claim_templates else ()

    @override
    def build_all_indexes(self, current_view: Callable[[], View]) -> Iterable[None]:
        return index_volumes(current_view)

    @override
    def prepare(self, item: Item, view: View) -> _Filtered | None:
        """Compute the filter result for all Nodes.

        The checks run in reverse order, and each overwrites the codes of the earlier ones. So a Node ends up with the
        reason that kube-scheduler would find first.
        """
        needs = needs_of(item)
        if not (needs.claims or needs.disks or needs.claim_templates):
            return None
        codes = np.zeros(len(view.columns), np.uint8)
        if refused := refusal(item, view):
            codes[:] = _CODES[refused.reason]
            return _Filtered(codes, refusal=refused)
        uses = existing_claims(item)
        causes: list[tuple[int, Mask, str]] = []

        def reject(reason: str, rows: Mask, cause: str) -> None:
            if _CHECK_OF[reason] not in self.disabled_checks:
                codes[rows] = _CODES[reason]
                causes.append((_CODES[reason], rows, cause))

        for reason, rows, cause in _out_of_reach(item, view):
            reject(reason, rows, cause)
        # The Pod's volumes that count against an attach limit, including those of claims that would be created for it.
        wanted = slots_of(view, (*uses, *needs.disks)) | planned_slots(item, view)
        if "NodeVolumeLimits" not in self.disabled_checks:
            codes[crowded(view, wanted)] = _CODES["TooManyVolumes"]
        for driver, rows in missing_drivers(view, wanted).items():
            reject("DriverNotInstalled", rows, driver)
        for reason, rows, cause in _used_by_others(item, view):
            reject(reason, rows, cause)
        return _Filtered(codes, causes)

    def refusal(self, item: Item, view: View) -> Refusal | None:
        """Return why no Node could mount one of the Pod's claims. Implements `RefusingFilter`."""
        if not needs_of(item).claims:
            return None
        if refused := refusal(item, view):
            return Refusal(refused.reason, refused.message)
        for reason, rows, _ in _used_by_others(item, view):
            is_everywhere = rows.any() and rows.all()  # `all` alone would be True without any Node
            if reason == "ClaimInUse" and is_everywhere and _CHECK_OF[reason] not in self.disabled_checks:
                return Refusal(reason, _MESSAGES[reason])
        if _CHECK_OF["VolumeNodeAffinity"] not in self.disabled_checks and (stranded := _stranded_claim(item, view)):
            return Refusal("VolumeNodeAffinity", f"the Node that has the volume of claim {stranded.name} is gone")
        return None

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the claims and disks, and the Pod's UID if it must own a claim."""
        needs = needs_of(item)
        return needs.claims, needs.disks, needs.claim_templates, item.uid if needs.ephemeral else ""

    @override
    def filter(self, prepared: _Filtered, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def words(self, prepared: _Filtered, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return kube-scheduler's message, with the name of the claim, volume or driver."""
        if code == _CODES["DriverNotInstalled"]:
            return (f"{prepared.cause(row, code)} {self.MESSAGES[code - 1]}",)
        return (self.MESSAGES[code - 1] if prepared.refusal is None else prepared.refusal.message,)

    @override
    def detail(self, prepared: _Filtered, view: View, row: int, code: int) -> str:
        """Return kube-scheduler's message, followed by the claim if the message does not name it."""
        (message,) = self.words(prepared, view, row, code)
        cause = prepared.cause(row, code)
        # `words` has put the name of a missing driver in front of the message already.
        return f"{message}: {cause}" if cause and code != _CODES["DriverNotInstalled"] else message

    @override
    def nearest(self, prepared: _Filtered, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the first Node as an example."""
        row = int(rows[0])
        missing_kind = "" if prepared.refusal is None else prepared.refusal.missing_kind
        return Nearest(row, self.detail(prepared, view, row, code), missing_kind=missing_kind)


def _in_use(view: View, use: ClaimUse) -> Mask:
    """Return the rows that a ReadWriteOncePod claim rules out.

    That is every row if another Pod uses the claim, or if a Pod of Berth's that needs it has a hold. The nomination of
    another scheduler's Pod rules out only its own Node.
    """
    holds = [(row, owner) for row, owner in view.holds if use in owner.terms]
    is_taken = view.having(use, use.namespace).any() or any(routing_of(owner).is_ours for _, owner in holds)
    rows = np.full(len(view.columns), bool(is_taken))
    rows[[row for row, _ in holds]] = True
    return rows


def _conflicting(view: View, disks: tuple[InlineDisk, ...]) -> Mask:
    """Return the Nodes on which another Pod uses one of the disks in a way that cannot be shared."""
    return conflicting(view, InlineDisk, lambda disk: any(map(disk.conflicts, disks)))


def _reachable(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes that match a volume's node affinity.

    An in-tree volume has a second, translated affinity, which applies on the Nodes that have migrated its plugin to
    CSI.
    """
    fits = reaching(view, volume.nodes)
    if volume.plugin and volume.migrated_nodes != volume.nodes:
        migrated = by_csi_node(view, _has_migrated, volume.plugin, default=0)  # 0 for a Node without a CSINode
        return np.where(migrated, reaching(view, volume.migrated_nodes), fits)
    return fits


def _stranded_claim(item: Item, view: View) -> ClaimUse | None:
    """Return a claim whose volume is local to a Node that does not exist."""
    for use in existing_claims(item):
        volume = volume_of(view, claim_of(view, use))
        # Only an affinity that selects Nodes by name counts: a new Node could satisfy any other.
        if volume and names_its_nodes(volume.nodes, HOSTNAME) and not _reachable(view, volume).any():
            return use
    return None


def _has_migrated(drivers: NodeDrivers, plugin: str) -> bool:
    return plugin in drivers.migrated


def _zoned(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes in the volume's zones and regions. A Node without any zone or region label passes."""
    size = len(view.columns)
    fits = np.ones(size, np.bool_)
    labelled = np.zeros(size, np.bool_)
    for beta, stable in _GA_LABELS.items():
        labelled |= view.domains(beta).present | view.domains(stable).present
    for key, values in volume.zones:
        # `values` maps each value of a label to a number, and `codes` has that number for each Node.
        exact = view.domains(key)
        # If the volume has a beta label that a Node lacks, the Node's stable label counts in its place.
        fallback = view.domains(_GA_LABELS.get(key, key))
        fits &= np.where(
            exact.present,
            np.isin(exact.codes, [exact.values[value] for value in values if value in exact.values]),
            np.isin(fallback.codes, [fallback.values[value] for value in values if value in fallback.values]),
        )
    return fits | ~labelled


def _out_of_reach(item: Item, view: View) -> Iterator[tuple[str, Mask, str]]:
    """Yield the reason, the Nodes and the cause for each bound volume that some Nodes cannot reach."""
    volumes = {use: volume for use in existing_claims(item) if (volume := volume_of(view, claim_of(view, use)))}
    for use, volume in volumes.items():
        if volume.zones and use not in needs_of(item).ephemeral:  # kube-scheduler's VolumeZone skips ephemeral volumes
            yield "VolumeZone", ~_zoned(view, volume), f"claim {use.name}"
    for use, volume in volumes.items():
        yield "VolumeNodeAffinity", ~_reachable(view, volume), f"claim {use.name}"


def _used_by_others(item: Item, view: View) -> Iterator[tuple[str, Mask, str]]:
    """Yield the reason, the Nodes and the cause for each claim or disk that the Pod cannot share with other Pods."""
    for use in existing_claims(item):
        if (claim := claim_of(view, use)) and claim.is_once_pod:
            yield "ClaimInUse", _in_use(view, use), f"claim {use.name}"
    if disks := needs_of(item).disks:
        yield "DiskConflict", _conflicting(view, disks), ""
