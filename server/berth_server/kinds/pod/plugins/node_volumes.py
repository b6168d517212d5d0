"""Filters Nodes by a Pod's bound claims: the volumes' node affinity and zones, and the Nodes' attach limits.

The checks are kube-scheduler's NodeVolumeLimits, VolumeBinding (for bound claims) and VolumeZone, in that order. An
unbound claim is not evaluated here; it is reported as a caveat.
"""

from collections.abc import Hashable
from typing import ClassVar, Final

import numpy as np

from berth_server.framework.contracts import Codes
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import VOLUMES
from berth_server.kinds.pod.plugins.nodes import Mask, any_term
from berth_server.kinds.pod.related import VolumeFacts, attach_limits, is_missing, restrictions_of, volume_of
from berth_server.kinds.pod.spec import ClaimUse, needs_of
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.view import Rows, View

_LIMIT, _MISSING, _AFFINITY, _ZONE, _LOST, _DELETING, _IN_USE = range(1, 8)
_GA_LABELS: Final = {
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
}


class NodeVolumes(Flat):
    """Filter: Nodes on which all bound volumes of the Pod can be attached."""

    NAME: ClassVar[str] = "NodeVolumes"
    ROW_LOCAL: ClassVar[bool] = False
    REASONS: ClassVar[tuple[str, ...]] = (
        "TooManyVolumes",
        "ClaimNotFound",
        "VolumeNodeAffinity",
        "VolumeZone",
        "ClaimLost",
        "ClaimDeleting",
        "ClaimInUse",
    )
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) exceed max volume count",
        "persistentvolumeclaim not found",
        "node(s) didn't match PersistentVolume's node affinity",
        "node(s) had no available volume zone",
        "persistentvolumeclaim bound to non-existent persistentvolume",
        "persistentvolumeclaim is being deleted",
        (
            "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode"
            " already in-use by another pod"
        ),
    )
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, VOLUMES)

    def prepare(self, item: Item, view: View) -> Codes | None:
        """Compute the filter result for all Nodes."""
        claims = needs_of(item).claims
        if not claims:
            return None
        codes = np.zeros(len(view.columns), np.uint8)
        if refusals := [code for claim in claims if (code := _refusal(view, claim))]:
            codes[:] = min(refusals)
            return codes
        volumes = [volume for volume in (volume_of(view, claim) for claim in claims) if volume is not None]
        for volume in volumes:
            codes[~_zoned(view, volume)] = _ZONE
        for volume in volumes:
            if volume.nodes is not None:
                codes[~any_term(view, volume.nodes)] = _AFFINITY
        codes[_crowded(view, volumes)] = _LIMIT
        return codes

    def class_key(self, item: Item) -> Hashable:
        """Return the claims."""
        return needs_of(item).claims

    def filter(self, prepared: Codes, view: View, rows: Rows | slice) -> Codes:
        """See Filter."""
        del view
        return prepared[rows]


def _refusal(view: View, claim: ClaimUse) -> int:
    """Return the code with which a claim rejects every Node, or 0. A reserved Pod also counts as a user."""
    found = restrictions_of(view, claim)
    if found is None:
        return _MISSING if is_missing(view, claim) else 0
    if found.is_lost:
        return _LOST
    if found.is_deleting:
        return _DELETING
    return _IN_USE if found.is_once_pod and view.terms(lambda term: term == claim, claim) else 0


def _zoned(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes in the volume's zones and regions. A Node without any zone or region label passes."""
    size = len(view.columns)
    fits = np.ones(size, np.bool_)
    if not volume.zones:
        return fits
    labelled = np.zeros(size, np.bool_)
    for beta, stable in _GA_LABELS.items():
        labelled |= view.domains(beta).present | view.domains(stable).present
    for key, values in volume.zones:
        own, stable_ = view.domains(key), view.domains(_GA_LABELS.get(key, key))
        fits &= np.where(
            own.present,
            np.isin(own.codes, [own.values[each] for each in values if each in own.values]),
            np.isin(stable_.codes, [stable_.values[each] for each in values if each in stable_.values]),
        )
    return fits | ~labelled


def _crowded(view: View, volumes: list[VolumeFacts]) -> Mask:
    """Return the Nodes on which the Pod's volumes would exceed a driver's attach limit."""
    full = np.zeros(len(view.columns), np.bool_)
    wanted = {(volume.driver, volume.handle) for volume in volumes if volume.driver}
    if not wanted:
        return full
    there: dict[int, set[tuple[str, str]]] = {}
    for claim, counts in view.terms(lambda term: isinstance(term, ClaimUse), ClaimUse):
        volume = volume_of(view, claim)
        if volume is not None and volume.driver:
            for row in np.flatnonzero(counts > 0).tolist():
                there.setdefault(row, set()).add((volume.driver, volume.handle))
    for row, name in enumerate(view.columns.names):
        limits = attach_limits(view, name)
        if limits:
            attached = there.get(row, set())
            full[row] = any(
                len({each for each in attached | wanted if each[0] == driver}) > limits[driver]
                for driver in {driver for driver, _ in wanted - attached}
                if driver in limits
            )
    return full
