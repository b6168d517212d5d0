"""The embedded store, with every past state kept as plain JSON. The invariants are checked against it.

Rules change it synchronously. Callers must not modify the objects that it returns.
"""

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from operator import attrgetter

import msgspec

from berth_server.api.ports import EventType, ObjectRef
from berth_server.framework.kinds import Kinds
from berth_server.kube.memory.edits import merge_patch
from berth_server.kube.memory.store import EmbeddedStore, _Stored
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import Clock
from berth_server.objects.timestamps import instant
from testkit.builders import Json
from testkit.harness import Named

Snapshot = Mapping[Named, Json]


def uid_of(thing: Json) -> str:
    return str(thing["metadata"]["uid"])


def key_of(thing: Json) -> Named:
    return thing["metadata"].get("namespace", ""), thing["metadata"]["name"]


def version_of(thing: Json) -> int:
    return int(thing["metadata"]["resourceVersion"])


@dataclass(frozen=True, slots=True)
class Revision:
    """All objects of one kind after the write that produced `version`."""

    version: int
    objects: Snapshot


class Cluster(EmbeddedStore):
    """The API server's state, which persists across replica failovers."""

    def __init__(self, kinds: Kinds, clock: Clock) -> None:
        super().__init__(Scheme(kinds.followed, kinds.decoder), now=lambda: instant(clock.wall()))
        self.decoder = kinds.decoder
        self.revisions = {kind: [Revision(0, {})] for kind in kinds.followed}

    def now(self, kind: str) -> Snapshot:
        """Return the objects of a kind."""
        return self.revisions[kind][-1].objects

    def at(self, kind: str, version: int) -> Snapshot:
        """Return the objects of a kind as they were at a version."""
        revisions = self.revisions[kind]
        return revisions[bisect_right(revisions, version, key=attrgetter("version")) - 1].objects

    def put(self, thing: Json) -> Json:
        """Create and return an object with a new UID. An existing object of the same name is deleted first."""
        kind = self._ref_of(thing).kind
        if key_of(thing) in self.now(kind):
            self.remove(thing)
        self.load([merge_patch(thing, {"metadata": {"uid": f"{key_of(thing)[1]}#{self.version + 1}"}})])
        return self.now(kind)[key_of(thing)]

    def edit(self, thing: Json, patch: Json) -> None:
        """Apply a JSON merge patch to any part of an object."""
        self._write(thing, EventType.MODIFIED, patch)

    def remove(self, thing: Json) -> None:
        self._write(thing, EventType.DELETED, {})

    def _write(self, thing: Json, event: EventType, patch: Json) -> None:
        ref = self._ref_of(thing)
        changed = merge_patch(self.now(ref.kind)[key_of(thing)], patch)
        self._record(ref, event, self._encode_next(changed, self._find(ref).uid))

    def _record(self, ref: ObjectRef, event: EventType, stored: _Stored) -> None:
        super()._record(ref, event, stored)
        objects = dict(self.now(ref.kind))
        if event is EventType.DELETED:
            del objects[ref.namespace, ref.name]
        else:
            objects[ref.namespace, ref.name] = msgspec.json.decode(stored.json)
        self.revisions[ref.kind].append(Revision(stored.version, objects))
