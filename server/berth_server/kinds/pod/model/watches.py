"""Lists the resources that Berth watches in order to place Pods.

Berth also runs without the rights for some of them. `limitation` says what Berth cannot do if it may not list the
resource. `writes` has the further rights that Berth needs, and `write_limitation` says what it cannot do without them.
"""

from typing import Final

from berth_server.kinds.pod.model.objects import CSINode, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod
from berth_server.kinds.pod.model.pod_selectors import WORKLOADS
from berth_server.objects.followed import Api, Followed, Role

_NO_VOLUMES: Final = "Pods with persistent volume claims are not bound"
_PATCH: Final = ("patch", "")
"""A right is a verb and a subresource. This one has no subresource."""

FOLLOWS: Final = (
    Followed(
        Api("Namespace", plural="namespaces", namespaced=False),
        Namespace,
        Role.RELATED,
        metadata_only=True,
        limitation="Pods that a required affinity term with a namespaceSelector affects are not bound",
    ),
    # Unlike a Runtime Pod, a Node does not change with each heartbeat. Its kubelet renews a separate Lease, and writes
    # an unchanged status only every five minutes. So this watch declares no `heartbeat`.
    Followed(Api("Node", plural="nodes", namespaced=False), Node, Role.CANDIDATE),
    Followed(
        Api("CSINode", "storage.k8s.io", "v1", "csinodes", namespaced=False, has_status=False),
        CSINode,
        Role.RELATED,
        limitation="Pods with CSI volumes are not bound",
    ),
    Followed(
        Api("PersistentVolume", plural="persistentvolumes", namespaced=False),
        PersistentVolume,
        Role.RELATED,
        limitation=_NO_VOLUMES,
        writes=(_PATCH,),
        write_limitation="Pods whose claims need an existing volume are not bound",
    ),
    Followed(
        Api("PersistentVolumeClaim", plural="persistentvolumeclaims"),
        PersistentVolumeClaim,
        Role.RELATED,
        limitation=_NO_VOLUMES,
        writes=(_PATCH,),
        write_limitation="Pods whose claims need a new volume are not bound",
    ),
    *WORKLOADS,  # Services and controllers
    # The API server merges a patch of a Pod's conditions by type, and does not replace the list.
    Followed(Api("Pod", plural="pods", merges_conditions=True), Pod, Role.ITEM),
)
