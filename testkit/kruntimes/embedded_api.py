"""The API server on the virtual clock: Berth's in-memory store, with finalizers and the rules of kruntimes' CRDs."""

from collections.abc import Awaitable, Callable

import msgspec

from berth_server.api.ports import EventType, ObjectRef, RefusedError
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.clock import SECOND, Clock
from testkit.kruntimes.controller import GROUP_VERSION, JSON, KINDS, Change, is_deleted, name_of, status_of, timestamp

Webhook = Callable[[JSON, JSON], Awaitable[None]]
"""Gets the old and the new object of a write, and may raise a KubeError."""


class EmbeddedApi:
    """Implements `controller.Api`."""

    def __init__(self, store: EmbeddedStore, clock: Clock, namespace: str = "ns") -> None:
        self.namespace = namespace
        self.status_webhooks: list[Webhook] = []
        self._store = store
        self._clock = clock
        self._store_names = {kind: store._scheme.store_name(_type_of(kind)) for kind in KINDS}
        self._seen = dict.fromkeys(KINDS, 0)

    def now(self) -> float:
        return self._clock.wall() / SECOND

    def take_changes(self) -> list[Change]:
        changes = []
        for kind in KINDS:
            history = self._store._histories[self._store_names[kind]]
            position = history.position_after(self._seen[kind])
            while (stored := history.at(position)) is not None:
                position += 1
                self._seen[kind] = stored.version
                thing = msgspec.json.decode(stored.json)
                if self._is_watched(kind, thing["metadata"]):
                    changes.append(Change(kind, thing, is_gone=stored.type is EventType.DELETED))
        return changes

    def _is_watched(self, kind: str, metadata: JSON) -> bool:
        is_other_pod = kind == "Pod" and "runtime" not in metadata.get("labels", {})
        return metadata.get("namespace") == self.namespace and not is_other_pod

    async def create(self, thing: JSON) -> JSON:
        _check_mode(thing)
        return await self._store.create(thing)

    async def update(self, thing: JSON) -> JSON:
        ref = self._ref(thing["kind"], name_of(thing))
        if thing["kind"] == "Run" and _immutable_part(thing) != _immutable_part(self._store.get(ref)):
            raise RefusedError("the spec of a Run is immutable", code=422, reason="Invalid")
        _check_mode(thing)
        updated = await self._store.update(thing)
        if is_deleted(updated) and not updated["metadata"].get("finalizers"):
            await self._store.delete(ref)
        return updated

    async def update_status(self, thing: JSON) -> JSON:
        ref = self._ref(thing["kind"], name_of(thing))
        if not self._store._scheme.api(ref.kind).has_status:
            return await self._store.update(thing)
        stored = self._store.get(ref)
        for webhook in self.status_webhooks:
            await webhook(stored, thing)
        patch = dict.fromkeys(status_of(stored)) | thing["status"]
        await self._store.patch_status(ref, patch, version=int(thing["metadata"]["resourceVersion"]))
        return self._store.get(ref)

    async def delete(self, kind: str, name: str) -> None:
        ref = self._ref(kind, name)
        thing = self._store.get(ref)
        if not thing["metadata"].get("finalizers"):
            await self._store.delete(ref)
        elif not is_deleted(thing):
            thing["metadata"]["deletionTimestamp"] = timestamp(self.now())
            await self._store.update(thing)

    def _ref(self, kind: str, name: str) -> ObjectRef:
        return ObjectRef(self._store_names[kind], self.namespace, name)


def _type_of(kind: str) -> JSON:
    return {"kind": kind, "apiVersion": {"Pod": "v1", "Deployment": "apps/v1"}.get(kind, GROUP_VERSION)}


def _check_mode(thing: JSON) -> None:
    if thing["kind"] != "Run":
        return
    spec = thing["spec"]
    is_session = "session" in spec.get("mode", {})
    if is_session and "workspace" in spec:
        raise RefusedError("a session has no workspace", code=422, reason="Invalid")
    if not is_session and spec.get("termination") == {"mode": "Drain"}:
        raise RefusedError("only a session can drain", code=422, reason="Invalid")


def _immutable_part(run: JSON) -> JSON:
    return {key: value for key, value in run["spec"].items() if key not in ("termination", "ttlSecondsAfterFinished")}
