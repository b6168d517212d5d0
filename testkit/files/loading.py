"""For tests that load a cluster from files: the kinds that a default server reads, and the objects in readable form."""

from dataclasses import replace

from berth_server.app.components import build_kinds, groups_of
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.memory.manifest_object import Verbatim
from berth_server.kube.memory.manifests import LoadedCluster
from berth_server.kube.scheme import Scheme

SERVER_KINDS = Kinds(build_kinds(Settings(cluster="-"), Config()), groups_of(Settings(cluster="-"), Config()))
SERVER_SCHEME = Scheme(SERVER_KINDS.followed, SERVER_KINDS.decoder)


def whole(cluster: LoadedCluster) -> LoadedCluster:
    """Return the cluster with each object as JSON."""
    return replace(cluster, objects=[raw.whole() if isinstance(raw, Verbatim) else raw for raw in cluster.objects])
