"""Clients that answer from files, with a server inside this process. They need the `server` extra.

    with berth.SyncOfflineClient("dump.json") as client:
        print(client.explain("pod/team-a/web-1").message)

Files often have only a part of a cluster. If a dump was taken without claims, the server answers that a Pod's claim
does not exist, although the real cluster may have it. `OfflineClient` finds such statements in a response, and
replaces them with the advice to dump that kind too.
"""

import logging
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import AsyncExitStack
from typing import Any, Final, Self

from google.protobuf.message import Message

from berth.client import Client
from berth.client.transport import DEFAULT_DEADLINE
from berth.embedded import running
from berth.errors import NotFoundError
from berth.sync import SyncClient
from berth.v1.inspection_service_pb2 import ExplainPendingResponse, ExplainResponse, PendingCause, PendingItem
from berth.v1.preemption_pb2 import PreviewPreemptionResponse
from berth.v1.resources_pb2 import Cause, ReasonCount, Verdict
from berth.v1.simulation_pb2 import SimulationResult

_KIND_OF_REASON: Final = {
    "ClaimNotFound": "PersistentVolumeClaim",
    "VolumeNotFound": "PersistentVolume",
    "InsufficientStorage": "CSIStorageCapacity",
    "WorkspaceNotFound": "PersistentWorkspace",
    "ResourceClaimNotFound": "ResourceClaim",
    "DeviceClassNotFound": "DeviceClass",
    "InsufficientDevices": "ResourceSlice",
    "NoNodes": "Node",
}
"""For each rejection reason that reports a missing object: the kind of that object."""
_WORDS: Final = {
    "PersistentVolumeClaim": ("claims", "pvc,pv"),
    "CSIStorageCapacity": ("capacity reports", "csistoragecapacities"),
    "PersistentVolume": ("PersistentVolumes", "pv"),
}
"""Kind -> (its plural in messages, the resources to add to `kubectl get`), where `_words` cannot derive them."""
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
        scheduler_config: str = "",
        progress: Callable[[str], None] | None = None,
        note: Callable[[str], None] | None = None,
    ) -> None:
        """Store the arguments. `async with` reads the files, and raises `berth.embedded.EmbeddedError` if it cannot.

        Args:
            source: A file, a folder, an archive, or `-` for standard input.
            more: Further sources to merge with it.
            deadline: The time limit of one call in seconds.
            config: A server configuration file, whose profiles and preemption settings are used.
            scheduler_config: A KubeSchedulerConfiguration file, whose profiles apply to the Pods that name them.
            progress: Called with a line that describes the current step of reading.
            note: Called with each remark about the files. The default logs it as a warning.
        """
        super().__init__("", deadline=deadline)  # the address is known only once the server runs
        self._sources = [os.fspath(path) for path in (source, *more)]
        self._files = {"config": config, "scheduler_config": scheduler_config}
        self._progress = progress
        self._note = note or _logger.warning
        self._server = AsyncExitStack()
        self._lacking: Mapping[str, str] = {}
        """The kinds of which the files have no object, each with its resource name for kubectl."""
        self._noted: set[str] = set()
        """The lacking kinds that `note` was already called for."""

    async def __aenter__(self) -> Self:
        opened = running(*self._sources, driver=False, progress=self._progress, note=self._note, **self._files)
        served = await self._server.enter_async_context(opened)
        self.target = served.target
        self._lacking = served.lacking
        return await super().__aenter__()

    async def close(self) -> None:
        """Close the connection, and stop the server."""
        await super().close()
        await self._server.aclose()

    async def _call(self, method: Any, request: Any, wait: float = 0.0) -> Any:
        try:
            answer = await super()._call(method, request, wait)
        except NotFoundError as error:
            # A caller tries a bare name as several kinds, and drops the errors of the wrong ones. So the advice goes
            # into the error's message and not to `note`, which would print it for each of those kinds.
            if (kind := error.metadata.get("kind", "")) in self._lacking:
                error.message = f"{error.message.removesuffix('.')}; {self._advice(kind)}"
                error.args = (error.message,)
            raise
        for kind in dict.fromkeys(self._blame_files(answer)):
            advice = self._advice(kind)
            if isinstance(answer, ExplainResponse | ExplainPendingResponse):
                answer.notes.append(f"{advice[0].upper()}{advice[1:]}.")
            elif kind not in self._noted:
                self._noted.add(kind)
                self._note(advice)
        return answer

    def _blame_files(self, part: Any) -> list[str]:
        """Return the kinds that a response calls missing and that the files lack altogether.

        `part` is the response or any message inside it, and is changed in place. A cause or nearest miss about such a
        kind then says that the dump lacks the kind. Remedies are removed, because the object may exist in the real
        cluster.
        """
        kinds = [kind for kind in self._called_missing(part) if kind in self._lacking]
        if kinds:
            plural, _ = self._words(kinds[0])
            message = f"the dump contains no {plural}"
            if isinstance(part, ReasonCount) and part.nearest_miss:
                part.nearest_miss = message
            elif isinstance(part, Cause):
                part.CopyFrom(Cause(reason=part.reason, message=message))
        # Descend into the fields that have a message or a list of messages. Maps are skipped.
        for field, value in part.ListFields():
            if field.message_type is not None and not field.message_type.GetOptions().map_entry:
                for inner in [value] if isinstance(value, Message) else value:
                    kinds += self._blame_files(inner)
        for advice in ("would_fit_if", "remedies"):
            if kinds and hasattr(part, advice):
                part.ClearField(advice)
        return kinds

    def _called_missing(self, part: Any) -> Iterator[str]:
        """Yield the kinds of the objects that one message of a response calls missing, by its own fields."""
        if isinstance(part, ReasonCount | Cause):
            yield part.missing_kind or _KIND_OF_REASON.get(part.reason, "")
        elif isinstance(part, PendingItem) or (isinstance(part, PendingCause) and "GroupNotFound" in part.reasons):
            for reason in part.reasons:
                yield self._kind_of(reason)
        elif isinstance(part, ExplainPendingResponse) and not part.selected:
            # No item matches the request, in any phase.
            yield from ("Pod", "Node")
        elif isinstance(part, Verdict) and part.reason in ("NoNodes", "GroupNotFound"):
            yield self._kind_of(part.reason)
        elif isinstance(part, SimulationResult | PreviewPreemptionResponse):
            yield from part.missing_kinds

    def _kind_of(self, reason: str) -> str:
        """Return the kind of object that a rejection reason calls missing, or ""."""
        if reason == "GroupNotFound":
            return "PodGroup" if "PodGroup" in self._lacking else "CompositePodGroup"
        return _KIND_OF_REASON.get(reason, "")

    def _words(self, kind: str) -> tuple[str, str]:
        """Return a lacking kind's plural for messages, and the resources to add to `kubectl get`."""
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
        scheduler_config: str = "",
        progress: Callable[[str], None] | None = None,
        note: Callable[[str], None] | None = None,
    ) -> None:
        """The arguments are those of `OfflineClient`."""
        super().__init__("")  # the client that this creates is replaced below
        self._client = OfflineClient(
            source,
            *more,
            deadline=deadline,
            config=config,
            scheduler_config=scheduler_config,
            progress=progress,
            note=note,
        )

    def __enter__(self) -> Self:
        super().__enter__()
        self.target = self._client.target
        return self
