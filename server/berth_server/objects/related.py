"""An object that is neither placed nor a place, and yet bears on where items go: a workspace, a volume, a namespace.

The state keeps it by name for the plugins of the kinds that follow it, and tells that it changed. What it means only
those plugins know.
"""

from dataclasses import dataclass
from typing import Any, Final

from berth_server.objects.candidate import PoolKey

RelatedKey = tuple[str, str, str, str]
"""(kind of the items that it bears on, its own kind, namespace, name)."""
FORBIDDEN: Final = "ForbiddenResource"
"""The kind of the marker for a resource that Berth may not list. Its name is that resource's kind.

As a related object, the marker wakes waiting items and is part of dumps, replays and simulations.
"""


@dataclass(frozen=True, slots=True)
class Related:
    """As last observed. `near`: the pools that it bears on; without a name all of that kind in that namespace.

    `value`: what the kind of `near` made of it.
    """

    near: PoolKey
    kind: str
    namespace: str
    name: str
    uid: str
    version: int
    value: Any

    @property
    def key(self) -> RelatedKey:
        """Under what it is kept."""
        return self.near.kind, self.kind, self.namespace, self.name
