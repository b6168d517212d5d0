"""Finds devices that are allocated to two claims, which can happen when two schedulers allocate from one pool."""

from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.state.cluster import ClusterState


def conflicts(state: ClusterState) -> list[str]:
    """Describe each exclusive device that is allocated to more than one claim."""
    return [
        f"device {'/'.join(device)} is in {' and '.join(claim.title for claim in claims)}"
        for device, claims in sorted(state.indexes.get(DeviceIndex).conflicts().items())
    ]
