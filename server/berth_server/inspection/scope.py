"""Says what the server has looked at: which cluster, which kinds of items, and whether a namespace exists.

`inspector` adds this to its answers. "Nothing is Pending" would mislead a user who has misspelt the namespace, or who
asks a server that watches only Runs.
"""

from collections.abc import Iterator
from typing import Final

from berth_server.placement.service import PlacementService

_NAMESPACE: Final = "Namespace"
_POD: Final = "Pod"


def cluster_uid(service: PlacementService) -> str:
    """Return the UID of kube-system, which lives as long as its cluster. Empty if Namespaces are not watched."""
    view = service.ingest.views.get(_NAMESPACE)
    if not view:
        return ""
    # `known` has the watched objects by (namespace, name). A Namespace is itself in no namespace.
    kube_system = view.known.get(("", "kube-system"))
    if kube_system is None:
        return ""
    uid, _version = kube_system
    return uid


def listed_kinds(service: PlacementService) -> list[str]:
    """Return the kinds of items that the server watches, and that the cluster has."""
    return sorted(kind.name for kind in service.kinds if service.ingest.views[kind.name].absent is None)


def blind_spots(service: PlacementService, namespace: str, *, has_items: bool) -> Iterator[str]:
    """Yield a sentence for each reason why "nothing is Pending" may be untrue of what the caller meant."""
    if _POD not in listed_kinds(service):
        yield (
            "Pods were not looked at, because this server does not watch them."
            " Set kinds.pod.mode to read, or ask with --cluster kubernetes."
        )
    may_be_misspelt = bool(namespace) and not has_items
    if may_be_misspelt and _is_known_not_to_exist(service, namespace):
        yield f"There is no namespace {namespace}."


def _is_known_not_to_exist(service: PlacementService, namespace: str) -> bool:
    # Files often leave out Namespace objects, and a server may lack the right to list them. So a missing namespace
    # means something only if kube-system is there.
    sees_kube_system = bool(cluster_uid(service))
    if not sees_kube_system:
        return False
    return ("", namespace) not in service.ingest.views[_NAMESPACE].known
