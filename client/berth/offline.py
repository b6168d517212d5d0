"""Clients that answer from files, with a server inside this process. They need the `server` extra.

with berth.SyncOfflineClient("dump.json") as client:
    print(client.explain("pod/team-a/web-1").message)
"""

import logging
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import AsyncExitStack
from typing import Any, Final, Self

from google.protobuf.message import Message

from berth.client import Client
from berth.client.transport import DEFAULT_DEADLINE
from berth.embedded import running
from berth.errors import NotFoundError
from berth.sync import SyncClient
from berth.v1.inspection_service_pb2 import ExplainResponse
from berth.v1.placement_service_pb2 import FilterResponse

_REASONS: Final = {
    "ClaimNotFound": "PersistentVolumeClaim",
    "VolumeNotFound": "PersistentVolume",
    "InsufficientStorage": "CSIStorageCapacity",
    "WorkspaceNotFound": "PersistentWorkspace",
    "ResourceClaimNotFound": "ResourceClaim",
    "DeviceClassNotFound": "DeviceClass",
    "InsufficientDevices": "ResourceSlice",
    "NoNodes": "Node",
}
"""The reasons that report a missing object. Other answers name its kind in their message."""
_MISSING: Final = re.compile(r"\b(\w+) \S+(?: was|, which)? (?:not found|does not exist)|there is no (\w+)")
_TEXTS: Final = ("reason", "reasons", "message", "nearest_miss", "caveats")
_WORDS: Final = {
    "PersistentVolumeClaim": ("claims", "pvc,pv"),
    "CSIStorageCapacity": ("capacity reports", "csistoragecapacities"),
    "PersistentVolume": ("PersistentVolumes", "pv"),
}
_logger: Final = logging.getLogger(__name__)


class OfflineClient(Client):
    """A `Client` for a cluster in files. It takes what `berth --cluster` takes. Writes change only memory.

    If an answer calls an object missing, and the files have no objects of that kind at all, a note says so.
    """

    def __init__(
        self,
        source: str | os.PathLike[str],
        *more: str | os.PathLike[str],
        deadline: float = DEFAULT_DEADLINE,
        config: str = "",
        progress: Callable[[str], None] | None = None,
        note: Callable[[str], None] | None = None,
    ) -> None:
        """Store the arguments. `async with` reads the files, and raises `berth.embedded.EmbeddedError` if it cannot.

        Args:
            source: A file, a folder, an archive, or `-` for standard input.
            more: Further sources to merge with it.
            deadline: The time limit of one call in seconds.
            config: A server configuration file, whose profiles and preemption settings are used.
            progress: Called with a line that describes the current step of reading.
            note: Called with each remark about the files. The default logs it as a warning.
        """
        super().__init__("", deadline=deadline)
        self._sources = [os.fspath(each) for each in (source, *more)]
        self._config = config
        self._progress = progress
        self._note = note or _logger.warning
        self._server = AsyncExitStack()
        self._lacking: Mapping[str, str] = {}
        self._noted: set[str] = set()

    async def __aenter__(self) -> Self:
        opened = running(*self._sources, driver=False, config=self._config, progress=self._progress, note=self._note)
        served = await self._server.enter_async_context(opened)
        self.target, self._lacking = served.target, served.lacking
        return await super().__aenter__()

    async def close(self) -> None:
        """Close the connection, and stop the server."""
        await super().close()
        await self._server.aclose()

    async def _call(self, method: Any, request: Any, wait: float = 0.0) -> Any:
        try:
            answer = await super()._call(method, request, wait)
        except NotFoundError as error:
            # A bare name is tried as several kinds, so the note goes into the message, which the caller may drop.
            if kind := next(self._lacks(error.message), ""):
                error.message = f"{error.message.removesuffix('.')}; {self._advice(kind)}"
                error.args = (error.message,)
            raise
        for kind in dict.fromkeys(self._reword(answer)):
            advice = self._advice(kind)
            if isinstance(answer, ExplainResponse):
                answer.notes.append(f"{advice[0].upper()}{advice[1:]}.")
            elif kind not in self._noted:
                self._noted.add(kind)
                self._note(advice)
        return answer

    def _reword(self, answer: Message) -> list[str]:
        """Blame the files where an answer calls an object missing. Return the lacking kinds that it mentions."""
        kinds: list[str] = []
        for field, value in answer.ListFields():
            if field.message_type is None and field.name in _TEXTS:
                texts = [value] if isinstance(value, str | int) else value
                kinds += (kind for text in texts if isinstance(text, str) for kind in self._lacks(text))
            elif field.message_type is not None and not field.message_type.GetOptions().map_entry:
                for each in [value] if isinstance(value, Message) else value:
                    kinds += self._reword(each)
        fields: Any = answer
        if isinstance(answer, FilterResponse) and answer.pool.kind == "Pod" and "Node" in self._lacking:
            kinds.append("Node")
        if kinds and isinstance(miss := getattr(answer, "nearest_miss", None), str) and miss:
            # A reason can cover several kinds, such as claims and their templates. The text is more exact.
            blamed = next(self._lacks(miss), "") if _MISSING.search(miss) else kinds[0]
            fields.nearest_miss = f"the dump contains no {self._words(blamed)[0]}" if blamed else miss
        if kinds and hasattr(answer, "would_fit_if"):
            del fields.would_fit_if[:]
        return kinds

    def _lacks(self, text: str) -> Iterator[str]:
        named = {(one or other).lower() for one, other in _MISSING.findall(text)} | {
            _REASONS.get(text.rpartition(" ")[2], "").lower()
        }
        return (kind for kind in self._lacking if kind.lower() in named)

    def _words(self, kind: str) -> tuple[str, str]:
        return _WORDS.get(kind, (f"{kind}es" if kind.endswith("s") else f"{kind}s", self._lacking[kind]))

    def _advice(self, kind: str) -> str:
        plural, resources = self._words(kind)
        return f"the dump contains no {plural}, but the cluster may: add `{resources}` to kubectl get"


class SyncOfflineClient(SyncClient):
    """A blocking `OfflineClient`, with the same arguments. Open it with `with`."""

    def __init__(
        self,
        source: str | os.PathLike[str],
        *more: str | os.PathLike[str],
        deadline: float = DEFAULT_DEADLINE,
        config: str = "",
        progress: Callable[[str], None] | None = None,
        note: Callable[[str], None] | None = None,
    ) -> None:
        """See OfflineClient."""
        super().__init__("")
        self._client = OfflineClient(source, *more, deadline=deadline, config=config, progress=progress, note=note)

    def __enter__(self) -> Self:
        super().__enter__()
        self.target = self._client.target
        return self
