"""Applies lists and watch events to the state. This is the only path from the cluster into the state.

A kind's watch cache is the set of its objects that has been applied so far, with the resourceVersion reached. One task
for each kind lists it, watches it, and lists it again if the watch cannot go on. This module runs those tasks, and
passes on what they receive:

- `ListApplier` applies the pages of a list.
- `ObjectApplier` applies one object, from a page or from a watch event.
- `UpdatePublisher` tells the subscribers what has changed.

Four things can disturb that course:

- A list finds the API missing or forbidden. The kind is then absent.
- The list of an *optional* kind hangs. After OPTIONAL_SECONDS without progress it is *overdue*: the server goes on, and
  the kind is absent too until the list succeeds.
- A cache has to reach a version, but its watch is silent. `catch_up` then aborts the watch, which causes a new list.
- A list is older than the cache. Usually the API server lags, so the list is ignored and repeated. If that happens
  RESTORED_LISTS times in a row, etcd must have been restored from a backup, and all caches start over.

The state also changes without an event: heartbeats and related objects expire (`run_expired_timers`), and this process
stores decisions of its own, such as holds (`put_own`).
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final

from typing_extensions import override

from berth_server.api.ports import EventType, GoneError, KubeError, Listing, Store, WatchEvent
from berth_server.framework.kinds import Kinds
from berth_server.objects.clock import Clock, ScheduleWakeup, sleep
from berth_server.objects.followed import Role
from berth_server.objects.related import Related
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.placement.context.appliers import ListApplier, ObjectApplier, RelatedObjects, assigned_first
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.timers import Timed
from berth_server.placement.context.updates import Subscriber, UpdatePublisher
from berth_server.placement.context.watch_cache import Freshness, WatchCache
from berth_server.state.cluster import ClusterState

RELIST_PAUSE_SECONDS: Final = 1.0
OPTIONAL_SECONDS: Final = 10.0
"""The server goes on without the optional kinds that have made no progress for this long."""
RESTORED_LISTS: Final = 10
"""After this many consecutive lists older than the cache, assume that etcd was restored from a backup."""


class Ingest(Timed):
    """Keeps a `ClusterState` in sync with a `Store`. A subscriber sees each change after the state has it."""

    def __init__(
        self,
        store: Store,
        state: ClusterState,
        kinds: Kinds,
        clock: Clock,
        log: Log,
        schedule_wakeup: ScheduleWakeup = lambda _: None,
    ) -> None:
        self.state = state
        self.watch_caches: dict[str, WatchCache] = {resource: WatchCache() for resource in kinds.followed}
        self.freshness = Freshness(store, clock, self.watch_caches, self.age, self.wait_for)
        self._kinds = kinds
        self._store = store
        self._clock = clock
        self._log = log

        self._tasks: list[asyncio.Task[object]] = []
        self._has_synced = False
        self._watch_timeouts: dict[str, asyncio.Timeout] = {}
        """The timeout around the open watch of each kind. It has no deadline, and only serves `_abort_watch`."""
        self._version_advanced = asyncio.Event()
        """Set whenever the version of a cache may have advanced."""
        self._etcd_restore_callbacks: list[Callable[[], None]] = []
        self._open_lists: set[str] = set()
        """The required kinds whose list has begun and not ended. `ListApplier` writes this."""

        self._publisher = UpdatePublisher(state)
        self.declared = DeclaredGroups(state, kinds, self._publisher)
        self._related = RelatedObjects(state, clock, schedule_wakeup)
        self._objects = ObjectApplier(
            state,
            kinds,
            self.watch_caches,
            self._open_lists,
            self._related,
            self.declared,
            self._publisher,
            clock,
            log,
            schedule_wakeup,
        )
        self._lists = ListApplier(
            kinds, self.watch_caches, self._open_lists, self._objects, self.declared, self._publisher, self._advance_to
        )

    # --- starting and stopping ------------------------------------------------------------------------------------

    async def start(self, *, needs_all: bool = True) -> None:
        """List every kind and start watching it. Unless `needs_all`, an optional kind that fails is not waited for."""
        optional_kinds = []
        for kind in self.watch_caches:
            if self._kinds.followed[kind].optional and not needs_all:
                optional_kinds.append(kind)
            else:
                await self.relist(kind)
                self._start_following(kind)

        # The optional kinds are listed all at once, so that one that hangs does not hold up the others.
        first_lists = {kind: asyncio.create_task(self.relist(kind), name=f"list {kind}") for kind in optional_kinds}
        for kind, first_list in first_lists.items():
            self._start_following(kind, first_list)
        await self.wait_for_optional(first_lists)

    def _start_following(self, kind: str, first_list: Awaitable[object] | None = None) -> None:
        self._tasks.append(asyncio.create_task(self._follow(kind, first_list), name=f"ingest {kind}"))

    async def wait_for_optional(self, updates: Mapping[str, asyncio.Task[object]]) -> None:
        """Wait for tasks that each bring an optional kind up to date, for as long as they make progress.

        If a task is still running then, its kind is absent until the task succeeds, which holds back what depends on
        that kind.
        """
        self._tasks += updates.values()
        await self._wait_while_progressing(updates)
        for kind, task in updates.items():
            if task.done():
                task.result()  # raises if the task has crashed
            else:
                self._go_on_without(kind, task)
        await self._objects.priorities.finish()

    async def _wait_while_progressing(self, updates: Mapping[str, asyncio.Task[object]]) -> None:
        # The server has already given up waiting for an overdue kind, and does not wait for it again.
        awaited = [task for kind, task in updates.items() if self.watch_caches[kind].overdue == 0]
        all_finished = asyncio.gather(*awaited, return_exceptions=True)
        while not all_finished.done():
            progress_before = self._first_list_progress(updates)
            timer = asyncio.create_task(sleep(self._clock, OPTIONAL_SECONDS))
            try:
                await asyncio.wait((all_finished, timer), return_when=asyncio.FIRST_COMPLETED)
            finally:
                timer.cancel()
            if self._first_list_progress(updates) == progress_before:
                return

    def _first_list_progress(self, kinds: Iterable[str]) -> int:
        """Count the pages of the unfinished first lists.

        The count rises when a list gets to a page that no earlier try has reached, and falls when a list ends.
        """
        unfinished = [self.watch_caches[kind] for kind in kinds if not self.watch_caches[kind].listed]
        return sum(cache.most_pages for cache in unfinished)

    def _go_on_without(self, kind: str, overdue_task: asyncio.Task[object]) -> None:
        resource = self._kinds.followed[kind].api.resource
        self._log.warning(f"cannot list {resource}: going on without them, and trying again", kind=kind)
        self._count_overdue_tasks(kind, change=1)
        overdue_task.add_done_callback(partial(self._on_overdue_task_done, kind))

    def _on_overdue_task_done(self, kind: str, task: asyncio.Task[object]) -> None:
        if task.cancelled() or task.exception() is not None:
            return  # the server is stopping
        self._count_overdue_tasks(kind, change=-1)
        if not self.watch_caches[kind].absent:
            self._log.info(f"{self._kinds.followed[kind].api.resource} is available now", kind=kind)

    def _count_overdue_tasks(self, kind: str, *, change: int) -> None:
        """Update the count, and tell the plugins whether the kind is absent now.

        A kind can have several overdue tasks, such as its first list and a `catch_up`.
        """
        self.watch_caches[kind].overdue += change
        self._objects.publish_absence(kind)

    async def follow(self) -> None:
        """Wait for the watch tasks. If one crashes, raise its exception: the state is then no longer reliable."""
        await asyncio.gather(*self._tasks)

    async def stop(self) -> None:
        """Cancel the watch tasks."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # --- how current the caches are --------------------------------------------------------------------------------

    async def wait_for(self, kind: str, version: int, deadline: float) -> bool:
        """Wait until the cache of `kind` reaches `version`. Return False if monotonic `deadline` comes first."""
        while self.watch_caches[kind].version < version:
            left = deadline - self._clock.monotonic()
            if left <= 0:
                return False
            self._version_advanced.clear()
            # Before Python 3.12, asyncio.wait_for swallows a cancellation that coincides with the event.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await self._version_advanced.wait()
        return True

    async def catch_up(self, kind: str, version: int, wait_limit: float) -> None:
        """Wait until the cache of `kind` reaches `version`. Relist if that takes more than `wait_limit` seconds.

        Waiting alone might never end, because a healthy watch with no events looks the same as a watch that lags.
        """
        cache = self.watch_caches[kind]
        absent_lists_before = cache.absent_lists
        while not await self.wait_for(kind, version, self._clock.monotonic() + wait_limit):
            was_found_absent = cache.absent_lists > absent_lists_before
            if was_found_absent:
                return  # the API is missing or forbidden, so the cache will never reach that version
            self._abort_watch(kind)

    @property
    def synced(self) -> bool:
        """Whether every kind has been listed, or is overdue. Once true, it stays true."""
        if not self._has_synced:
            self._has_synced = all(cache.listed or cache.overdue > 0 for cache in self.watch_caches.values())
        return self._has_synced

    def age(self, kind: str) -> float:
        """Return the seconds since the cache of `kind` was last known to be up to date."""
        # No decision relies on an overdue kind, so it must not make the whole cache look stale.
        cache = self.watch_caches[kind]
        if cache.overdue > 0:
            return 0.0
        watch_age = self._store.age(kind)
        if cache.confirmed_at is None:
            return watch_age
        return min(watch_age, self._clock.monotonic() - cache.confirmed_at)

    # --- subscribers ----------------------------------------------------------------------------------------------

    def subscribe(self, subscriber: Subscriber) -> None:
        """Call `subscriber` synchronously after every change.

        A first list omits the running items that have no group, and are neither terminating nor being resized.
        """
        self._publisher.subscribe(subscriber)

    def subscribe_etcd_restore(self, callback: Callable[[], None]) -> None:
        """Call `callback` after a restore of etcd, before any relist. All earlier versions are then invalid."""
        self._etcd_restore_callbacks.append(callback)

    def flush_events(self) -> None:
        """Publish state events that no watch caused. Timers and `Reservations` call this after their changes."""
        self._publisher.flush_events()

    # --- listing and watching -------------------------------------------------------------------------------------

    async def _follow(self, kind: str, first_list: Awaitable[object] | None = None) -> None:
        """Watch a kind for ever, and list it again whenever the watch cannot be resumed."""
        if first_list is not None:
            await first_list
        must_relist = False
        outdated_lists_in_a_row = 0
        while True:
            try:
                if must_relist and not await self.relist(kind):
                    # The list is older than the cache. The API server lags, and would refuse a watch as well.
                    outdated_lists_in_a_row += 1
                    if outdated_lists_in_a_row == RESTORED_LISTS:
                        self._start_over_after_restore(kind)
                    await asyncio.sleep(RELIST_PAUSE_SECONDS)
                    continue
                must_relist = False
                outdated_lists_in_a_row = 0
                await self._watch(kind)
            except (GoneError, TimeoutError):
                # The API server no longer has the cache's version, or `_abort_watch` has asked for a list.
                must_relist = True
            except KubeError as error:
                self._log.warning("watch ended", kind=kind, reason=str(error))
                await asyncio.sleep(RELIST_PAUSE_SECONDS)

    async def _watch(self, kind: str) -> None:
        """Apply events until the watch ends. Raises TimeoutError after `_abort_watch`."""
        async with asyncio.timeout(None) as timeout:
            self._watch_timeouts[kind] = timeout
            try:
                async for event in self._store.watch(kind, self.watch_caches[kind].version):
                    self.apply(event)
            finally:
                self._watch_timeouts.pop(kind, None)

    def _abort_watch(self, kind: str) -> None:
        """End the watch of a kind, so that `_follow` relists. Do nothing while the kind is being listed."""
        timeout = self._watch_timeouts.pop(kind, None)
        if timeout is not None:
            timeout.reschedule(0.0)  # a deadline in the past

    async def relist(self, kind: str) -> bool:
        """List a kind. Return False if the list is older than the cache. Do not run two lists of a kind at once."""
        pages = self._store.list(kind)
        if self.watch_caches[kind].absent and self._kinds.followed[kind].role is Role.ITEM:
            # The driver may be running already. It must not place an item before it knows all capacity in use.
            pages = assigned_first(pages, self._kinds[kind])
        pause = ShortSteps(self._clock)
        async for page in pages:
            await pause()
            if not self._lists.open_page(page):
                return False
            for _ in self._lists.apply_page(page):
                if pause.is_used_up():  # cheaper than an `await` for each of 150,000 Pods
                    await pause()
        return True

    def _start_over_after_restore(self, kind: str) -> None:
        """Reset the versions of all caches and relist every kind, because a restore of etcd affects all kinds.

        Objects stay in the cache until the new list arrives. A write that is based on a stale object gets a conflict.
        """
        self._log.warning(
            "the API server's resource versions went backwards, as after a restore of etcd: relisting everything",
            kind=kind,
            seen=self.watch_caches[kind].version,
        )
        for cache in self.watch_caches.values():
            cache.reset_versions()
        for callback in self._etcd_restore_callbacks:
            callback()
        for watched_kind in list(self._watch_timeouts):
            self._abort_watch(watched_kind)

    # --- time -----------------------------------------------------------------------------------------------------

    @override
    def next_deadline(self) -> float:
        """Return when the next heartbeat or related object expires, which no watch event would report."""
        return min(
            self.state.heartbeats.next_change(),
            self._related.deadlines.next_deadline(),
            self._objects.priorities.next_step.next_deadline(),
            self._objects.job_steps.expiries.next_deadline(),
        )

    @override
    def run_expired_timers(self, now: float) -> None:
        """Expire heartbeats and related objects. This also detects a jump of the wall clock."""
        self.state.advance(monotonic=now, wall=self._clock.wall())
        self._related.deadlines.run_expired_timers(now)
        self._objects.priorities.next_step.run_expired_timers(now)
        self._objects.job_steps.expiries.run_expired_timers(now)
        self.flush_events()

    # --- changing the state ---------------------------------------------------------------------------------------

    def replace(self, page: Listing) -> bool:
        """Apply one page of a list, or return False if it is outdated. The last page removes unlisted objects."""
        if not self._lists.open_page(page):
            return False
        for _ in self._lists.apply_page(page):
            pass
        return True

    def apply(self, event: WatchEvent) -> None:
        """Apply one watch event."""
        observed = event.resource or event.undecodable
        if observed is not None:  # an event without an object only advances the version
            if event.type is EventType.DELETED and observed.metadata is not None:
                self._objects.delete(event.kind, observed.metadata)
            else:
                self._objects.put(event.kind, observed)
        self._advance_to(event.kind, event.version)

    def put_own(self, related: Related, seconds: float | None = None) -> None:
        """Store a decision of this process, such as a kept place. With `seconds`, it is removed after that time.

        Call `flush_events` after the last change, if one may have freed capacity.
        """
        self.state.put_related(related)
        if seconds is not None:
            self._related.deadlines.set(related.key, self._clock.monotonic() + seconds)

    def _advance_to(self, kind: str, version: int) -> None:
        cache = self.watch_caches[kind]
        cache.version = max(cache.version, version)
        # Halfway through a list, the state mixes old and new objects, and may show an overcommit that is not real.
        if not self._open_lists:
            self.state.overcommits.confirm()
        self._version_advanced.set()
