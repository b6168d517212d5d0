"""Finds devices that are allocated to two claims, which can happen when two schedulers allocate from one pool."""

from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.state.cluster import ClusterState


def conflicts(state: ClusterState) -> list[str]:
    """Describe each exclusive device that is allocated to more than one claim."""
    claims_by_device = state.indexes.get(DeviceIndex).conflicts()
    descriptions = []
    for device_id, claims in sorted(claims_by_device.items()):
        claim_titles = " and ".join(claim.title for claim in claims)
        descriptions.append(f"device {'/'.join(device_id)} is in {claim_titles}")
    return descriptions
