"""The fake network between the server and the cluster: watches lag, break and repeat; writes take time and fail.

It does only what a real API server with lagging caches can do. It never invents an object or a version.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

from berth_server.api.ports import (
    ConflictError,
    EventType,
    FencedError,
    GoneError,
    KubeError,
    Listing,
    ObjectRef,
    RefusedError,
    ThrottledError,
    WatchEvent,
)
from berth_server.objects.resources import Resource
from testkit.builders import Json
from testkit.fakes.gated_store import GatedStore, HeldWrite
from testkit.machine.cluster import Cluster, version_of
from testkit.machine.loop import Gates

REFUSALS: Final[Mapping[str, Callable[[], KubeError]]] = {
    "403": lambda: RefusedError("forbidden", code=403, reason="Forbidden"),
    "409": lambda: ConflictError("the object has been modified"),
    "422": lambda: RefusedError("denied by a webhook", code=422, reason="Invalid"),
    "429": lambda: ThrottledError("too many requests", retry_after=3.0),
    "fenced": lambda: FencedError("the lease was not renewed in time"),
}


def target_of(write: HeldWrite) -> str:
    """Return the seat that a write assigns its item to, or "" if the write is not an assignment."""
    return write.target or write.status.get("assignedPodUID") or ""


class Network(GatedStore):
    """The watch of a kind lags while the gate of that name is closed. A write takes `latency` steps."""

    def __init__(self, cluster: Cluster, gates: Gates, latency: int) -> None:
        super().__init__(cluster, held=latency > 0)
        self.latency = latency
        self.list_at: dict[str, int] = {}
        """Kind -> the old version at which a lagging API server answers its next list."""
        self.changes: dict[int, tuple[Json, Json]] = {}
        """Version -> the object before and after the server's write that produced that version."""
        self._cluster = cluster
        self._gates = gates
        self._broken: set[str] = set()
        self._repeated: dict[str, Json] = {}
        self._ages: Counter[HeldWrite] = Counter()

    # --- faults ---------------------------------------------------------------------------------------------------

    def break_watch(self, kind: str) -> None:
        """End a watch with 410 Gone. The events that it has not delivered are lost."""
        self._broken.add(kind)
        self._gates.admit(kind)
        self._cluster._histories[kind].wake()

    def repeat(self, old: Json) -> None:
        """Deliver an old version of an object again, before any other event."""
        kind = self._cluster._ref_of(old).kind
        self._repeated[kind] = old
        self._gates.admit(kind)
        self._cluster._histories[kind].wake()

    def tick(self) -> Sequence[HeldWrite]:
        """Count one step, and return the writes whose response is due."""
        self._ages.update(self.writes)
        return [write for write in self.writes if self._ages[write] > self.latency]

    def unlanded(self) -> Sequence[HeldWrite]:
        """Return the writes that may still reach the cluster, whether or not their sender still waits."""
        return [write for write in (*self.writes, *self.late) if write.landed is None]

    # --- placement.ports.Store ------------------------------------------------------------------------------------

    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """See Store."""
        version = self.list_at.pop(kind, self._cluster.version)
        yield Listing(kind, version, [self._decoded(each) for each in self._cluster.at(kind, version).values()])

    async def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """See Store."""
        history = self._cluster._histories[kind]
        place = history.position_after(since)
        self._broken.discard(kind)
        self._repeated.pop(kind, None)
        while True:
            change = history.at(place)
            await (history.changed() if change is None else self._gates.enter(kind))
            if kind in self._broken:
                raise GoneError("too old resource version")
            if old := self._repeated.pop(kind, None):
                yield WatchEvent(EventType.MODIFIED, kind, version_of(old), self._decoded(old))
            elif change is not None:
                place += 1
                yield WatchEvent(change.type, kind, change.version, self._cluster.decoder.decode(kind, change.json))

    async def read(self, ref: ObjectRef) -> Resource:
        """See Store. The response may be stale by the time it arrives."""
        found = await super().read(ref)
        await self._gates.enter("read")
        return found

    async def _bind(self, ref: ObjectRef, target: str, version: int) -> Resource:
        made = self._cluster.version + 1
        bound = await super()._bind(ref, target, version)
        self._note(ref, made)
        return bound

    async def _patch(self, ref: ObjectRef, status: Mapping[str, Any], version: int) -> Resource:
        made = self._cluster.version + 1
        patched = await super()._patch(ref, status, version)
        if patched.metadata.version == made:
            self._note(ref, made)
        return patched

    def _note(self, ref: ObjectRef, made: int) -> None:
        before, after = (self._cluster.at(ref.kind, at)[ref.namespace, ref.name] for at in (made - 1, made))
        self.changes[made] = before, after

    def _decoded(self, thing: Json) -> Resource:
        return self._cluster.decoder.decode(self._cluster._ref_of(thing).kind, msgspec.json.encode(thing))
