"""Objects that affect placement but are neither items nor candidates, such as workspaces, volumes and Namespaces.

The state stores them by name and emits an event when one changes. Only the plugins of the kinds that watch an object
interpret it.
"""

from dataclasses import dataclass
from typing import Any, Final

from berth_server.objects.candidate import PoolKey

RelatedKey = tuple[str, str, str, str]
"""(kind of the affected items, the object's own kind, namespace, name)."""
FORBIDDEN: Final = "ForbiddenResource"
"""The kind of the marker for a resource that Berth may not list. Its name is that resource's kind.

As a related object, the marker wakes waiting items and is part of dumps, replays and simulations.
"""


@dataclass(frozen=True, slots=True)
class Related:
    """A related object as last observed."""

    near: PoolKey
    """The pool that the object affects. Without a name, all pools of that kind in that namespace."""
    kind: str
    namespace: str
    name: str
    uid: str
    version: int
    value: Any
    """The object as the kind `near.kind` translated it."""

    @property
    def key(self) -> RelatedKey:
        """The object's key in the state."""
        return self.near.kind, self.kind, self.namespace, self.name
