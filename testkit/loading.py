"""Makes the objects of a cluster from files readable for tests."""

from dataclasses import replace

from berth_server.kube.memory.manifests import LoadedCluster
from berth_server.kube.memory.verbatim import Verbatim


def whole(cluster: LoadedCluster) -> LoadedCluster:
    """Return the cluster with each object as JSON."""
    return replace(cluster, objects=[raw.whole() if isinstance(raw, Verbatim) else raw for raw in cluster.objects])
