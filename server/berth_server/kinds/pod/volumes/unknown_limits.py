"""Reports that the attach limits of a Pod's CSI volumes cannot be checked, because Berth cannot list a resource.

- `limit_blockers` keeps the Pod from being bound. That happens if CSINodes, which have the limits, cannot be listed for
  any reason, or if the list of CSIDrivers, VolumeAttachments, claims or volumes has failed.
- `limit_caveats` only warns. That happens if Berth lacks the right to list CSIDrivers or VolumeAttachments.
"""

from collections.abc import Iterator
from typing import Final

from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.csi_volumes import csi_volumes_of
from berth_server.kinds.pod.volumes.facts import CLAIM, CSI_NODE, VOLUME
from berth_server.kinds.pod.volumes.objects import CSIDriver, VolumeAttachment
from berth_server.objects.item import Item
from berth_server.state.view import View

_PLUGIN: Final = "NodeVolumeLimits"


def limit_blockers(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat that keeps the Pod from being bound, if it has CSI volumes and the attach limits are unknown."""
    kind = _kind_that_hides_limits(view)
    if kind is not None and _has_csi_volumes(item, view):
        yield f"{_PLUGIN} (cannot list {kind.lower()}s{view.why_unlisted(kind)})"


def _kind_that_hides_limits(view: View) -> str | None:
    """Return a kind that Berth cannot list, and without which it must not bind a Pod that has CSI volumes."""
    if view.is_forbidden(CSI_NODE):  # because of a missing right, or because of a failure
        return CSI_NODE
    for kind in (CSIDriver.kind, VolumeAttachment.kind, CLAIM, VOLUME):
        if view.is_unavailable(kind):  # only because of a failure
            return kind
    return None


def limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if Berth lacks the right to list CSIDrivers or VolumeAttachments.

    This caveat does not stop a binding, so that a Berth with an older ClusterRole keeps scheduling.
    """
    resources = []
    for kind in (CSIDriver.kind, VolumeAttachment.kind):
        lacks_right = view.is_forbidden(kind) and not view.is_unavailable(kind)
        if lacks_right:
            resources.append(f"{kind.lower()}s")
    if resources and _has_csi_volumes(item, view):
        yield f"{_PLUGIN} (cannot list {' or '.join(resources)})"


def _has_csi_volumes(item: Item, view: View) -> bool:
    return bool(csi_volumes_of(view, needs_of(item).effects))
