"""Where an item may go, free of its kind: as much of a Runtime Pod, a Node or any other candidate as the engine needs.

Plain values; a kind makes them of objects.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from msgspec import Struct


class PoolKey(NamedTuple):
    """The candidates that one item may be compared on. `kind` is that of the items.

    ("Run", "data", "gpu"): the Runtime Pods of runtime gpu in namespace data. ("Pod", "", ""): all Nodes.
    """

    kind: str
    namespace: str
    name: str


@lru_cache(maxsize=4096)
def shared_pool(kind: str, namespace: str, name: str) -> PoolKey:
    """Return one object for equal pools: items come in their thousands and meet on a few."""
    return PoolKey(kind, namespace, name)


class CandidateRef(Struct, frozen=True):
    """Names a candidate. An empty uid: whichever has that name."""

    name: str
    uid: str = ""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A candidate as last observed. Identity is `uid`.

    `kind`: of the object. `capacity`: whole units by resource name, None if it can't be told. `unavailable`: why its
    own state keeps it from taking anything, as a small code of its kind; 0: it takes items. `stamp`: its last heartbeat
    in wall microseconds. `silent`: the codes that take the place of `unavailable` while its heartbeat is stale and
    while its clock is off; None: it gives no heartbeats. `node`: the Node that it is on, or is; whoever needs topology
    domains joins that Node's labels. `tallied`: the names of `Item.tally` that are summed up for it. `status`: what
    else its kind keeps of it. `by_name`: an assignment names it by its name alone, and is of whoever bears that.
    """

    uid: str
    kind: str
    pool: PoolKey
    name: str
    version: int
    capacity: Mapping[str, int] | None
    unavailable: int = 0
    stamp: int | None = None
    silent: tuple[int, int] | None = None
    labels: Mapping[str, str] | None = None
    node: str = ""
    tallied: tuple[str, ...] = ()
    status: Any = None
    by_name: bool = False

    @property
    def namespace(self) -> str:
        """Its namespace; empty for what belongs to the whole cluster."""
        return self.pool.namespace

    @property
    def traits(self) -> object:
        """What decisions look at besides capacity and availability. The Node gives it its topology domains."""
        return self.labels, self.status, self.node

    @property
    def ref(self) -> CandidateRef:
        """Its name and UID."""
        return CandidateRef(self.name, self.uid)
