"""Keeps a NoSchedule taint on the candidates of ongoing preemptions, and on no others. See `preemption.taintNodes`.

The taint keeps other schedulers off the capacity that is being freed, and Berth's own items ignore it. This module
compares what is wanted with what the watch shows, so it also removes the taints of a leader that has crashed, and
those of a late write. It does so even if the setting is off.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable
from math import inf
from typing import Final
from weakref import WeakValueDictionary

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, RefusedError
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import sleep
from berth_server.objects.writes import PatchObject
from berth_server.observability.logging import Log
from berth_server.placement.context.api_client import ApiClient
from berth_server.placement.context.ingest import Ingest, Update
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.preemption.writes import WriteTasks, for_each

LINGER_SECONDS: Final = 1.0
"""How long a taint outlasts its preemption. Another scheduler must see the bind first, on a separate watch."""
ADOPTION_SECONDS: Final = 5.0
"""How long a new leader leaves its predecessor's taints, so that it can take over their preemptions."""
RETRY_SECONDS: Final = 1.0
REFUSED_SECONDS: Final = 60.0
"""For this long after the API server has refused a taint, preemptions are planned without one."""
_LAST_PAUSES: Final = (0.0, 0.2, 0.5)
"""The pauses before each try at shutdown. The first may conflict, because the watch lags."""
_MAY_TAINT: Final = (ChangeKind.CANDIDATE_ADDED, ChangeKind.CANDIDATE_CHANGED)
_UNAUTHORIZED: Final = 401


class Tainter:
    """Candidates are named by UID. Not thread-safe."""

    def __init__(self, reader: Reader, ingest: Ingest, api: ApiClient, log: Log, timers: Timers) -> None:
        self._reader = reader
        self._ingest = ingest
        self._api = api
        self._log = log
        self.tasks = WriteTasks(log, api.clock)
        self._wanted = Counter[str]()
        """The number of preemptions that want each candidate tainted."""
        self._written: dict[str, tuple[int, bool]] = {}
        """The version after the last write to a candidate, and whether that added the taint."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._checks = timers.deadlines(self._start_check)
        self._refused_until = -inf
        self._has_resumed = self._is_stopping = False
        ingest.subscribe(self._updated)
        ingest.subscribe_rewound(self._written.clear)

    @property
    def is_allowed(self) -> bool:
        """Whether the API server has not refused a taint lately."""
        return self._reader.clock.monotonic() >= self._refused_until

    def want(self, candidates: Iterable[str]) -> None:
        """Keep the candidates tainted until they are released."""
        for uid in candidates:
            self._wanted[uid] += 1
            self._check_in(uid, 0.0)

    def release(self, candidates: Iterable[str]) -> None:
        """Undo `want`."""
        for uid in candidates:
            self._wanted[uid] -= 1
            if not self._wanted[uid]:
                del self._wanted[uid]
                self._check_in(uid, LINGER_SECONDS)

    async def confirm(self, candidates: Iterable[str]) -> bool:
        """Taint the candidates that are wanted, and return whether all have the taint now."""
        return await for_each(sorted(uid for uid in candidates if uid in self._wanted), self._reconcile)

    def resume(self) -> None:
        """Look for the taints of the previous leader, once this replica leads."""
        if not self._has_resumed and self._reader.replica.leader and self._ingest.synced:
            self._has_resumed = True
            for uid in self._tainted():
                if uid not in self._wanted:
                    self._check_in(uid, ADOPTION_SECONDS)

    async def remove_all(self) -> None:
        """Remove every taint before the process ends, because there may be no next leader."""
        self._is_stopping = True
        for seconds in _LAST_PAUSES if self._reader.replica.leader else ():
            if seconds:
                await sleep(self._reader.clock, seconds)
            await self.tasks.drain()
            if await for_each({*self._tainted(), *self._written}, self._reconcile):
                return

    def _tainted(self) -> list[str]:
        return [uid for uid in self._reader.state.candidates if self._patch(uid, present=False)]

    def _updated(self, change: Update) -> None:
        for event in change.events:
            uid = event.subject
            if event.change is ChangeKind.CANDIDATE_REMOVED:
                self._written.pop(uid, None)
            may_differ = self._has_resumed and event.change in _MAY_TAINT and uid not in self._checks
            if may_differ and self._patch(uid, present=uid in self._wanted):
                self._check_in(uid, 0.0)

    def _check_in(self, uid: str, seconds: float) -> None:
        self._checks.set(uid, self._reader.clock.monotonic() + seconds)

    def _start_check(self, uid: str) -> None:
        async def check() -> None:
            if not await self._reconcile(uid) and uid not in self._checks:
                self._check_in(uid, RETRY_SECONDS if self.is_allowed else REFUSED_SECONDS)

        if self._reader.replica.leader:
            self.tasks.start(check(), f"check the taint of {uid}")

    def _patch(self, uid: str, *, present: bool) -> PatchObject | None:
        candidate = self._reader.state.candidates.get(uid)
        if candidate is None:
            return None
        return self._reader.kinds[candidate.pool.kind].preemption.tainting(candidate, present=present)

    async def _reconcile(self, uid: str) -> bool:
        """Add or remove a candidate's taint if that is needed. Return whether it is as wanted now."""
        async with self._locks.setdefault(uid, asyncio.Lock()), self.tasks.slots.take(""):
            candidate, is_wanted = self._reader.state.candidates.get(uid), uid in self._wanted and not self._is_stopping
            version, was_added = self._written.get(uid, (0, False))
            if candidate is not None and candidate.version < version:
                return was_added == is_wanted  # the watch lags, so a patch would conflict
            patch = self._patch(uid, present=is_wanted)
            if patch is None:
                return True
            try:
                self._written[uid] = (await self._api.store.apply(patch)).version, is_wanted
            except (ConflictError, NotFoundError):
                return False
            except KubeError as error:
                if isinstance(error, RefusedError) and error.code not in (0, _UNAUTHORIZED):
                    self._refused_until = self._reader.clock.monotonic() + REFUSED_SECONDS
                action = "add" if is_wanted else "remove"
                self._log.warning(f"failed to {action} the taint of a preemption", node=patch.name, reason=str(error))
                return False
            return True
