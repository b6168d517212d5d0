"""A store whose writes a test controls: it can hold, apply, answer, refuse or lose each one, or apply it late.

As on a network, a write has two steps: it *lands* (the API applies it), and its *answer* reaches the caller. The watch
may show the write between the two, and either step may never happen.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from berth_server.api.ports import KubeError, Listing, ObjectRef, OutcomeUnknownError, WatchEvent
from berth_server.kinds.run.objects import Run
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.resources import Identity, ObjectMeta, Resource
from berth_server.objects.writes import ObjectWrite

_UNANSWERED: set[asyncio.Future[Resource]] = set()
"""Keeps the waiting tasks of a dropped store from the garbage collector, until their loop cancels them."""


@dataclass(eq=False)
class HeldWrite:
    """A status patch, or a binding to `target`, in flight. `landed` is the API's result, or None until it lands."""

    ref: ObjectRef
    status: Mapping[str, Any]
    version: int
    answer: asyncio.Future[Resource] = field(repr=False)
    target: str = ""
    landed: Resource | KubeError | None = None
    related: ObjectWrite | None = None
    """Set if this is a write of PreBind."""


class GatedStore:
    """Implements `api.ports.Store` over an embedded store, with injected failures.

    The next writes raise `failures` and do not land; the next reads raise `read_failures`. `assigned` counts the
    assignments that landed by (item UID, attempt), and `written` all writes that landed. While `held` is true, each
    write waits in `writes` for the test.
    """

    def __init__(self, api: EmbeddedStore, *, held: bool = False) -> None:
        self.api = api
        self.held = held
        self.seconds_old = 0.0
        self.writes: list[HeldWrite] = []
        self.late: list[HeldWrite] = []
        self.failures: list[Exception] = []
        self.read_failures: list[KubeError] = []
        self.assigned: Counter[tuple[str, int]] = Counter()
        self.written = 0
        self.admit: Callable[[str, str], KubeError | None] = lambda _name, _target: None
        """Returns the error with which admission refuses to bind an item to a candidate, or None."""

    # --- placement.ports.Store ---------------------------------------------------------------------------------

    def list(self, kind: str) -> AsyncIterator[Listing]:
        return self.api.list(kind)

    def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        return self.api.watch(kind, since)

    def age(self, kind: str) -> float:
        """Return `seconds_old`, which the test sets."""
        return self.seconds_old

    async def version_to_reach(self, kind: str, since: int, namespace: str = "") -> int:
        """Only a view with `seconds_old` asks, which stands for an outage."""
        raise KubeError("the API server is away")

    async def read(self, ref: ObjectRef) -> Resource:
        if self.read_failures:
            raise self.read_failures.pop(0)
        return await self.api.read(ref)

    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        if self.failures:
            raise self.failures.pop(0)
        if not self.held:
            return await self._patch(ref, status, version)
        write = HeldWrite(ref, dict(status), version, asyncio.get_running_loop().create_future())
        return await self._hold(write)

    async def minor_version(self) -> int:
        return await self.api.minor_version()

    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        if error := self.admit(ref.name, target):
            raise error

    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        await self.dry_run_bind(ref, target)
        if self.failures:
            raise self.failures.pop(0)
        if not self.held:
            await self._bind(ref, target, version)
            return
        write = HeldWrite(ref, {}, version, asyncio.get_running_loop().create_future(), target)
        await self._hold(write)

    async def apply(self, write: ObjectWrite) -> Identity:
        if self.failures:
            raise self.failures.pop(0)
        if not self.held:
            return await self.api.apply(write)
        ref = ObjectRef(write.kind, write.namespace, write.name, write.uid)
        held = HeldWrite(ref, {}, write.version, asyncio.get_running_loop().create_future(), related=write)
        return (await self._hold(held)).metadata

    async def _hold(self, write: HeldWrite) -> Resource:
        self.writes.append(write)
        _UNANSWERED.add(write.answer)
        write.answer.add_done_callback(_UNANSWERED.discard)
        return await write.answer

    # --- what the test decides ---------------------------------------------------------------------------------

    async def land(self, write: HeldWrite) -> None:
        """Apply a write without answering the caller."""
        try:
            write.landed = await (
                self._apply(write.related)
                if write.related
                else self._bind(write.ref, write.target, write.version)
                if write.target
                else self._patch(write.ref, write.status, write.version)
            )
        except KubeError as error:
            write.landed = error
        if write in self.late:
            self.late.remove(write)

    async def answer(self, write: HeldWrite) -> None:
        """Answer the caller, applying the write first if it has not landed."""
        if write.landed is None:
            await self.land(write)
        self.writes.remove(write)
        if isinstance(write.landed, KubeError):
            write.answer.set_exception(write.landed)
        elif write.landed is not None:
            write.answer.set_result(write.landed)

    def refuse(self, write: HeldWrite, error: Exception) -> None:
        """Fail a write that has not landed."""
        assert write.landed is None
        self.writes.remove(write)
        write.answer.set_exception(error)

    def lose(self, write: HeldWrite) -> None:
        """Time out the caller. A write that has not landed moves to `late`, and may still land."""
        self.writes.remove(write)
        if write.landed is None:
            self.late.append(write)
        write.answer.set_exception(OutcomeUnknownError("the request timed out"))

    async def _apply(self, write: ObjectWrite) -> Resource:
        result = await self.api.apply(write)
        return Resource(ObjectMeta(result.name, result.namespace, result.uid, result.resource_version))

    async def _bind(self, ref: ObjectRef, target: str, version: int) -> Resource:
        await self.api.bind(ref, target, version=version)
        self.written += 1
        self.assigned[ref.uid, 1] += 1
        return await self.api.read(ref)

    async def _patch(self, ref: ObjectRef, status: Mapping[str, Any], version: int) -> Resource:
        resource = await self.api.patch_status(ref, status, version=version)
        self.written += 1
        if isinstance(resource, Run) and status.get("phase") == "Scheduled":
            attempt = resource.status.attempt if resource.status is not None else None
            self.assigned[resource.metadata.uid, attempt or 1] += 1
        return resource
