"""Creates recorded objects on an API server, with their status and their references to each other."""

import json
from collections.abc import Iterable
from contextlib import suppress

import msgspec

from berth_server.api.ports import ConflictError, NotFoundError
from berth_server.objects import wire
from testkit.cluster.api import JSON, Api
from testkit.cluster.realistic.objects import Objects

_PROTOBUF = "application/vnd.kubernetes.protobuf"
_METADATA = ("name", "namespace", "labels", "annotations", "ownerReferences", "finalizers")


class Replayer(Objects):
    """Loads one world at a time."""

    def __init__(self, api: Api) -> None:
        super().__init__(api)
        self._kinds = {"ResourceClaim"}

    @classmethod
    async def of(cls, api: Api) -> "Replayer":
        """Return a replayer for an API server that serves PodGroups."""
        replayer = cls(api)
        await replayer.discover("scheduling.k8s.io/v1beta1")
        return replayer

    async def load(self, objects: Iterable[JSON], **raw: str) -> None:
        """Create the objects in order, and then write their statuses. A string that is in `raw` becomes that JSON."""
        uids: dict[str, str] = {}
        statuses = []

        def encoded(value: JSON) -> msgspec.Raw:
            text = json.dumps(value, separators=(",", ":"))
            for old, new in (uids | raw).items():
                text = text.replace(json.dumps(old), new)
            return msgspec.Raw(text)

        for each in objects:
            body = each | {"metadata": {key: value for key, value in each["metadata"].items() if key in _METADATA}}
            if each["kind"] == "Namespace":
                with suppress(ConflictError):
                    await self.create(body)
                continue
            self._kinds.add(each["kind"])
            made = await self._api.send("POST", self._collection(each), encoded(body))
            uids[each["metadata"]["uid"]] = json.dumps(made["metadata"]["uid"])
            if each.get("status") and each["kind"] != "Node" and each["status"].keys() - {"phase", "qosClass"}:
                statuses.append(each | {"metadata": made["metadata"]})
        for each in statuses:
            await self._api.send("PUT", f"{self._path(each)}/status", encoded(each))

    async def empty(self) -> None:
        """Delete all objects of the loaded kinds, in spite of their finalizers."""
        for each in await self.listed(*self._kinds):
            with suppress(NotFoundError):
                await self.delete(each)
                if each["metadata"].get("finalizers"):
                    path = self._path(each)
                    await self._api.connection.request(
                        "PUT", path, body=await self._unprotected(path), content_type=_PROTOBUF
                    )

    async def _unprotected(self, path: str) -> bytes:
        """Return an object without finalizers. Only protobuf keeps the bytes of opaque parameters."""
        body = (await self._api.connection.request("GET", path, accept=_PROTOBUF)).body
        return body[:4] + wire.replaced(body[4:], (2, 1, 14), [])
