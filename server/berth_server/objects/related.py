"""Related objects, such as workspaces, volumes and Namespaces, which affect placement indirectly.

They are neither items nor the candidates that items are placed on. The state stores them by name and emits an event
when one changes. Only the plugins that depend on an object interpret it.
"""

from dataclasses import field
from typing import Any, Final

from berth_server.objects.advice import MissingReplicas
from berth_server.objects.candidate import PoolKey
from berth_server.objects.declarations import Declaration
from berth_server.objects.frozen import OMITTED, Frozen, read_only

RelatedKey = tuple[str, str, str, str]
"""(kind of the affected items, the object's own kind, namespace, name)."""
FORBIDDEN: Final = "ForbiddenResource"
"""The `kind` of a marker object, which records that Berth cannot list a resource.

The marker's `name` is the kind of that resource. The marker is stored as a related object, so it wakes waiting items
and is part of dumps, replays and simulations. Its value is True if the list fails or hangs, and None if, for example,
Berth lacks the right to list the resource.
"""
UNDECODABLE: Final = "Undecodable"
"""The value of a FORBIDDEN marker if the resource is unavailable because one of its objects cannot be decoded."""
CANDIDATES: Final = "Candidates"
"""The name of a FORBIDDEN marker which says that the candidates, or some of the items on them, are not known."""
NOT_SERVED: Final = "UnservedResource"
"""Like FORBIDDEN, for another project's PodGroups if the cluster lacks their CRD."""
OLDER_API: Final = "OlderApi"
"""Like FORBIDDEN, for a resource that an older cluster serves differently. Its value is an `OlderApi`."""
FROM_FILES: Final = "FromFiles"
"""The `kind` of a marker without a name: the cluster was loaded from files, which may leave out whole kinds."""
HAD_SESSION: Final = "HadSession"
"""The `kind` of a marker that is named after a runtime. It outlasts the sessions, whose Runs kruntimes' SDK deletes."""
DEVICE_CLASS: Final = "DeviceClass"
"""The kind of a related object that can add capacity: its devices can provide a resource that no Node advertises."""


class Referring(Frozen):
    """The base of a related object's value that is looked up by `referred_name`, with `View.referring`.

    For example, a VolumeAttachment refers to its Node, so a plugin finds all attachments of one Node.
    """

    referred_name: str


class ParentRef(Frozen):
    """The controlling owner of a controller. It may have been deleted."""

    kind: str
    name: str
    uid: str


@read_only
class Related:
    """A related object as last observed."""

    near: PoolKey
    """The pool whose waiting items a change wakes. An empty pool name means all pools of that kind and namespace."""
    kind: str
    namespace: str
    name: str
    uid: str
    version: int
    value: Any
    """The object's content, as translated by the adapter for items of the kind `near.kind`."""
    missing_replicas: MissingReplicas | None = None
    """Set for a controller that has not created all its items. No decision reads it."""
    revision: str = field(default="", kw_only=True, compare=False, metadata=OMITTED)
    """A digest of the template of a controller. Only simulations read it."""
    controller: bytes = field(default=b"", kw_only=True, compare=False, repr=False, metadata=OMITTED)
    """For a controller: the JSON from which a forecast builds its model of that controller. No decision reads it."""
    gang: Declaration | None = field(default=None, kw_only=True)
    """The gang that the template of a controller other than a Job describes."""
    parent: ParentRef | None = field(default=None, kw_only=True)
    """The owner of a ReplicaSet, a StatefulSet or a DaemonSet."""
    replicas: int = field(default=0, kw_only=True)
    """How many Pods a controller other than a Job wants."""
    creates_in_order: bool = field(default=False, kw_only=True)
    """True for a StatefulSet that creates each Pod only once the earlier ones are ready."""

    @property
    def key(self) -> RelatedKey:
        """The object's key in the state."""
        return self.near.kind, self.kind, self.namespace, self.name
