"""Clients that answer from files, with a server inside this process. They need the `server` extra.

    with berth.SyncOfflineClient("dump.json") as client:
        print(client.explain("pod/team-a/web-1").message)

Files often have only a part of a cluster. If an answer calls a claim missing and the files have no claims at all,
`OfflineClient` adds the advice to dump that kind too.
"""

import logging
import os
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any, Final, Self

from berth.client import Client
from berth.client.transport import DEFAULT_DEADLINE
from berth.embedded import running
from berth.errors import NotFoundError
from berth.lacking_kinds import LackingKinds
from berth.sync import SyncClient
from berth.v1.inspection_service_pb2 import ExplainPendingResponse, ExplainResponse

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
        self._config_files = {"config": config, "scheduler_config": scheduler_config}
        self._progress = progress
        self._note = note or _logger.warning
        self._server = AsyncExitStack()
        self._lacking = LackingKinds({})
        self._noted_kinds: set[str] = set()
        """The lacking kinds that `note` was already called for."""

    async def __aenter__(self) -> Self:
        opened = running(*self._sources, driver=False, progress=self._progress, note=self._note, **self._config_files)
        served = await self._server.enter_async_context(opened)
        self.target = served.target
        self._lacking = LackingKinds(served.lacking)
        return await super().__aenter__()

    async def close(self) -> None:
        """Close the connection, and stop the server."""
        await super().close()
        await self._server.aclose()

    async def _call(self, method: Any, request: Any, wait: float = 0.0) -> Any:
        try:
            answer = await super()._call(method, request, wait)
        except NotFoundError as error:
            self._add_advice_to_error(error)
            raise
        for kind in self._lacking.correct_response(answer):
            self._report_lacking_kind(kind, answer)
        return answer

    def _add_advice_to_error(self, error: NotFoundError) -> None:
        """Extend the message of an error about an object whose kind the files lack.

        The advice does not go to `note`. A caller tries a bare name as several kinds, and drops the errors of the wrong
        ones, but `note` would print the advice for each of those kinds.
        """
        kind = error.metadata.get("kind", "")
        if kind in self._lacking:
            error.message = f"{error.message.removesuffix('.')}; {self._lacking.advice(kind)}"
            error.args = (error.message,)

    def _report_lacking_kind(self, kind: str, answer: Any) -> None:
        """Add the advice to the notes of the answer. If it has no such field, call `note`, once for each kind."""
        advice = self._lacking.advice(kind)
        if isinstance(answer, ExplainResponse | ExplainPendingResponse):
            sentence = f"{advice[0].upper()}{advice[1:]}."
            answer.notes.append(sentence)
        elif kind not in self._noted_kinds:
            self._noted_kinds.add(kind)
            self._note(advice)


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
