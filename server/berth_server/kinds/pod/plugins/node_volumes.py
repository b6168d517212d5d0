"""Filters Nodes by a Pod's PersistentVolumeClaims and inline disks.

This plugin combines four of kube-scheduler's. A Node is rejected for the first that fails:

1. VolumeRestrictions: another Pod uses a disk or a ReadWriteOncePod claim that cannot be shared.
2. NodeVolumeLimits: the Node lacks a CSI driver, or cannot attach that many volumes.
3. VolumeBinding: the Node does not match the node affinity of a bound volume.
4. VolumeZone: the Node does not match the zone and region labels of a bound volume.

Before these, a claim that is missing or unusable rejects all Nodes. Berth's VolumeBinding plugin handles the claims
that wait for their first consumer.

A `use` names one of the Pod's claims. A *kept place* is capacity on a Node that is set aside for a waiting Pod, its
*recipient*.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import ClassVar, Final, Literal, NamedTuple

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import (
    Codes,
    Configurable,
    FilterPlugin,
    NearestRejectedRow,
    PreFilterRejection,
    WarmsUp,
)
from berth_server.kinds.pod.model.disks import BETA_REGION, BETA_ZONE, REGION, ZONE, InlineDisk
from berth_server.kinds.pod.model.node_selectors import (
    NodeOperator,
    NodeRequirement,
    NodeTerm,
    names_its_nodes,
    term_rows,
)
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.arguments import parse_argument
from berth_server.kinds.pod.plugins.base import VOLUMES_FREED, KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import Mask, nodes_with_conflict
from berth_server.kinds.pod.volumes.affinities import rows_matching_affinity
from berth_server.kinds.pod.volumes.claims import UNBOUND_IMMEDIATE, VolumeRefusal, refusal
from berth_server.kinds.pod.volumes.csi_volumes import csi_volumes_of, planned_csi_volumes
from berth_server.kinds.pod.volumes.facts import NodeDrivers, VolumeFacts, claim_of, volume_of
from berth_server.kinds.pod.volumes.limits import by_csi_node, missing_drivers, rows_over_attach_limit
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.kinds.pod.volumes.volume_counts import index_volumes
from berth_server.objects.candidate import HOSTNAME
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


class _FailedCheck(NamedTuple):
    """The Nodes that one check rejects."""

    reason: str
    rows: Mask
    cause: str = ""
    """The claim or driver at fault, for the message. Empty if the message names none."""


class _Filtered(Frozen):
    """The filter result for all Nodes, and the names for its messages."""

    codes: Codes
    failed_checks: Sequence[_FailedCheck] = ()
    refusal: VolumeRefusal | None = None
    """The rejection of all Nodes, if a claim is refused."""

    def cause(self, row: int, code: int) -> str:
        """Return the claim or driver that causes a rejection, or an empty string."""
        if self.refusal is not None:
            return self.refusal.note
        for check in self.failed_checks:
            if _CODES[check.reason] == code and check.rows[row]:
                return check.cause
        return ""


class NodeVolumes(KubeSchedulerMessages, Configurable, WarmsUp, FilterPlugin):
    """Filter: Nodes on which all volumes of the Pod can be attached."""

    NAME: ClassVar[str] = "NodeVolumes"
    REASONS: ClassVar[tuple[str, ...]] = tuple(_MESSAGES)
    MESSAGES: ClassVar[tuple[str, ...]] = tuple(_MESSAGES.values())
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("TooManyVolumes", "ClaimInUse", "DiskConflict")
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, VOLUMES_FREED)
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"disabledChecks": ()}

    def __init__(self, disabledChecks: object = None) -> None:  # noqa: N803 -- an argument's name in a profile
        """`disabledChecks` turns off some of the four plugins of kube-scheduler that this one combines."""
        self.disabled_checks = parse_argument("disabledChecks", disabledChecks or [], tuple[_Check, ...])

    @override
    def build_indexes(self, item: Item, current_view: Callable[[], View]) -> Iterable[None]:
        needs = needs_of(item)
        if not (needs.claims or needs.disks or needs.claim_templates):
            return ()
        return index_volumes(current_view)

    @override
    def build_all_indexes(self, current_view: Callable[[], View]) -> Iterable[None]:
        return index_volumes(current_view)

    @override
    def prepare(self, item: Item, view: View) -> _Filtered | None:
        """Compute the filter result for all Nodes. Return None if the Pod has no volumes to check."""
        needs = needs_of(item)
        if not (needs.claims or needs.disks or needs.claim_templates):
            return None

        codes = np.zeros(len(view.columns), np.uint8)
        if refused := refusal(item, view):
            codes[:] = _CODES[refused.reason]
            return _Filtered(codes, refusal=refused)

        # Each check overwrites the codes so far. They run in the reverse of kube-scheduler's order, so that a Node
        # ends up with the reason that kube-scheduler would find first.
        checks = list(_check_bound_volumes(item, view))
        checks += self._check_attach_limits(item, view)
        checks += _check_sharing(item, view)
        enabled_checks = [check for check in checks if self._is_enabled(check.reason)]
        for check in enabled_checks:
            codes[check.rows] = _CODES[check.reason]
        return _Filtered(codes, enabled_checks)

    def _check_attach_limits(self, item: Item, view: View) -> Iterator[_FailedCheck]:
        """Yield the Nodes that cannot attach that many volumes, and those that lack a driver."""
        existing_csi_volumes = csi_volumes_of(view, (*existing_claims(item), *needs_of(item).disks))
        # The claims that would be created for the Pod count against the limits too.
        csi_volumes = existing_csi_volumes | planned_csi_volumes(item, view)
        if self._is_enabled("TooManyVolumes"):
            yield _FailedCheck("TooManyVolumes", rows_over_attach_limit(view, csi_volumes))
        for driver, rows in missing_drivers(view, csi_volumes).items():
            yield _FailedCheck("DriverNotInstalled", rows, cause=driver)

    def _is_enabled(self, reason: str) -> bool:
        return _CHECK_OF[reason] not in self.disabled_checks

    def pre_filter_rejection(self, item: Item, view: View) -> PreFilterRejection | None:
        """Return why no Node could mount one of the Pod's claims. Implements `PreFilterCheck`."""
        if not needs_of(item).claims:
            return None
        if refused := refusal(item, view):
            return PreFilterRejection(refused.reason, refused.message)

        if self._is_enabled("ClaimInUse") and _is_claim_in_use_everywhere(item, view):
            return PreFilterRejection("ClaimInUse", _MESSAGES["ClaimInUse"])
        if self._is_enabled("VolumeNodeAffinity"):
            stranded = find_stranded_claim(item, view)
            if stranded:
                return PreFilterRejection(
                    "VolumeNodeAffinity", f"the Node that has the volume of claim {stranded.name} is gone"
                )
        return None

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the claims and disks, and the Pod's UID if it must own a claim."""
        needs = needs_of(item)
        owner_uid = item.uid if needs.ephemeral else ""
        return needs.claims, needs.disks, needs.claim_templates, owner_uid

    @override
    def filter(self, prepared: _Filtered, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def words(self, prepared: _Filtered, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return kube-scheduler's message, with the name of the claim, volume or driver."""
        if code == _CODES["DriverNotInstalled"]:
            return (f"{prepared.cause(row, code)} {self.MESSAGES[code - 1]}",)
        if prepared.refusal is not None:
            return (prepared.refusal.message,)
        return (self.MESSAGES[code - 1],)

    @override
    def detail(self, prepared: _Filtered, view: View, row: int, code: int) -> str:
        """Return kube-scheduler's message, followed by the claim if the message does not name it."""
        (message,) = self.words(prepared, view, row, code)
        if code == _CODES["DriverNotInstalled"]:
            return message  # it begins with the name of the driver
        cause = prepared.cause(row, code)
        return f"{message}: {cause}" if cause else message

    @override
    def nearest(self, prepared: _Filtered, view: View, rows: Rows, code: int) -> NearestRejectedRow | None:
        """Return the first Node as an example."""
        row = int(rows[0])
        missing_kind = "" if prepared.refusal is None else prepared.refusal.missing_kind
        return NearestRejectedRow(row, self.detail(prepared, view, row, code), missing_kind=missing_kind)


def _check_bound_volumes(item: Item, view: View) -> Iterator[_FailedCheck]:
    """Yield, for each bound volume, the Nodes outside its zones, and then those outside its node affinity."""
    volumes = volumes_by_claim(item, view)
    ephemeral_claims = needs_of(item).ephemeral
    for use, volume in volumes.items():
        if volume.zones and use not in ephemeral_claims:  # kube-scheduler's VolumeZone skips ephemeral volumes
            yield _FailedCheck("VolumeZone", ~nodes_matching_zones(view, volume), f"claim {use.name}")
    for use, volume in volumes.items():
        yield _FailedCheck("VolumeNodeAffinity", ~nodes_matching_affinity(view, volume), f"claim {use.name}")


def _check_sharing(item: Item, view: View) -> Iterator[_FailedCheck]:
    """Yield the Nodes that are ruled out by a claim or disk which the Pod cannot share with other Pods."""
    yield from _check_exclusive_claims(item, view)

    disks = needs_of(item).disks
    if disks:
        has_conflict = nodes_with_conflict(view, InlineDisk, lambda disk: any(map(disk.conflicts, disks)))
        yield _FailedCheck("DiskConflict", has_conflict)


def _check_exclusive_claims(item: Item, view: View) -> Iterator[_FailedCheck]:
    """Yield the Nodes that each ReadWriteOncePod claim of the Pod rules out."""
    for use in existing_claims(item):
        claim = claim_of(view, use)
        if claim and claim.is_once_pod:
            yield _FailedCheck("ClaimInUse", _nodes_ruled_out_by(use, view), f"claim {use.name}")


def _is_claim_in_use_everywhere(item: Item, view: View) -> bool:
    # `all` alone would be True in a cluster without any Node.
    return any(check.rows.any() and check.rows.all() for check in _check_exclusive_claims(item, view))


def _nodes_ruled_out_by(use: ClaimUse, view: View) -> Mask:
    """Return the Nodes that a ReadWriteOncePod claim rules out.

    That is every Node if another Pod uses the claim, or if a Pod of Berth's that needs it has a kept place. The
    nomination of another scheduler's Pod rules out only its own Node.
    """
    # A Pod's `effects` include the claims that it uses.
    kept_places = [(row, recipient) for row, recipient in view.kept_places if use in recipient.effects]
    users_per_node = view.having(use, use.namespace)
    is_used = users_per_node.any()
    if is_used or any(routing_of(recipient).is_ours for _, recipient in kept_places):
        return np.ones(len(view.columns), np.bool_)

    is_nominated = np.zeros(len(view.columns), np.bool_)
    for row, _ in kept_places:
        is_nominated[row] = True
    return is_nominated


# --- the Nodes that can use a bound volume ------------------------------------------------------------------------

_STABLE_LABEL_OF: Final = {BETA_ZONE: ZONE, BETA_REGION: REGION}


def volumes_by_claim(item: Item, view: View) -> dict[ClaimUse, VolumeFacts]:
    """Return the volume of each bound claim of the Pod."""
    volumes = {}
    for use in existing_claims(item):
        volume = volume_of(view, claim_of(view, use))
        if volume:
            volumes[use] = volume
    return volumes


def find_stranded_claim(item: Item, view: View) -> ClaimUse | None:
    """Return a claim whose volume is local to a Node that does not exist."""
    for use in existing_claims(item):
        volume = volume_of(view, claim_of(view, use))
        # Only an affinity that selects Nodes by name counts: a new Node could satisfy any other.
        if not volume or not names_its_nodes(volume.nodes, HOSTNAME):
            continue
        if not nodes_matching_affinity(view, volume).any():
            return use
    return None


def nodes_matching_affinity(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes that match a volume's node affinity.

    An in-tree volume has a second, translated affinity, which applies on the Nodes that have migrated its plugin to
    CSI.
    """
    matches = rows_matching_affinity(view, volume.nodes)
    if not volume.plugin or volume.migrated_nodes == volume.nodes:
        return matches

    is_migrated = by_csi_node(view, _has_migrated, volume.plugin, default=0)  # a Node without a CSINode has not
    matches_translated = rows_matching_affinity(view, volume.migrated_nodes)
    return np.where(is_migrated, matches_translated, matches)


def _has_migrated(drivers: NodeDrivers, plugin: str) -> bool:
    return plugin in drivers.migrated


def nodes_matching_zones(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes in the volume's zones and regions. A Node without any zone or region label passes."""
    has_any_label = np.zeros(len(view.columns), np.bool_)
    for beta_key, stable_key in _STABLE_LABEL_OF.items():
        has_any_label |= view.domains(beta_key).present | view.domains(stable_key).present

    matches = np.ones(len(view.columns), np.bool_)
    for key, values in volume.zones:
        # If the volume has a beta label that a Node lacks, the Node's stable label counts in its place.
        stable_key = _STABLE_LABEL_OF.get(key, key)
        has_key = view.domains(key).present
        matches &= np.where(has_key, _nodes_with_value(view, key, values), _nodes_with_value(view, stable_key, values))
    return matches | ~has_any_label


def _nodes_with_value(view: View, key: str, values: Iterable[str]) -> Mask:
    return term_rows(view, NodeTerm((NodeRequirement(key, NodeOperator.IN, tuple(values)),)))
