"""Applies lists and watch events to the state. This is the only path from the cluster into the state.

Here a *kind* is any watched resource, such as Pod, Node or ResourceClaim. Its *view* is the set of its objects that has
been applied so far, with the resourceVersion reached. One task for each kind lists it, watches it, and lists it again
if the watch cannot go on. A list replaces all objects of a kind. Each object takes these steps, without an await:

1. It is ignored if it is older than the stored object.
2. Each `Kind` that follows the resource, that of Pods or of Runs, translates it to an item, a candidate or a related
   object. If it cannot be decoded, a *stand-in* keeps the capacity that it uses, or else its last good version stays.
3. The result is stored in the state.
4. The subscribers get an `Update`: the item in its old and new form, and the state's events.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from typing import Final

from msgspec import Struct
from typing_extensions import override

from berth_server.api.ports import EventType, GoneError, KubeError, Listing, Store, WatchEvent
from berth_server.framework.kind import Hides, Kind, Seen
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import GroupResource, group_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import Clock, ScheduleWakeup, sleep
from berth_server.objects.decode import Remains, Undecodable
from berth_server.objects.followed import Absence, Role
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.freshness import Freshness
from berth_server.placement.context.listings import KindView, Named, assigned_first, key_of, mark_absence
from berth_server.placement.context.related_objects import RelatedObjects
from berth_server.placement.context.timers import Timed
from berth_server.state.cluster import ClusterState
from berth_server.state.events import StateEvent

RELIST_PAUSE_SECONDS: Final = 1.0
OPTIONAL_SECONDS: Final = 10.0
"""The server goes on without the optional kinds that have made no progress for this long."""
RESTORED_LISTS: Final = 10
"""After this many consecutive lists older than the view, assume that etcd was restored from a backup."""


class Update(Struct, frozen=True):
    """The changes that one list entry or watch event caused."""

    before: Item | None
    """The item before the change, or None if it is new or no item changed."""
    after: Item | None
    """The item after the change, or None if it was deleted or no item changed."""
    events: tuple[StateEvent, ...]
    group: str = ""
    """The UID of a group that was added, updated or deleted."""
    by_job: bool = False
    """Whether what has changed is not `group` itself, but one of its Jobs or other controllers."""
    related: RelatedKey | None = None
    """The related object that was added, updated or deleted."""


Subscriber = Callable[[Update], None]
Rewound = Callable[[], None]
"""Called when the store was restored from a backup, before any relist. Earlier versions are then invalid."""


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
        self.views: dict[str, KindView] = {resource: KindView() for resource in kinds.followed}
        self.declared = DeclaredGroups(state, kinds, self._publish)
        self._kinds = kinds
        self._store = store
        self._clock = clock
        self._log = log
        self._related = RelatedObjects(state, clock, schedule_wakeup)
        self._subscribers: list[Subscriber] = []
        self._rewound: list[Rewound] = []
        self._tasks: list[asyncio.Task[object]] = []
        self._moved = asyncio.Event()
        """Set whenever the version of a view may have advanced."""
        self._watches: dict[str, asyncio.Timeout] = {}
        """Kind -> the timeout around its open watch. Making it expire aborts the watch, and causes a relist."""
        self._listing: set[str] = set()
        """The required kinds whose list has begun and not ended."""
        self._publishing = False
        """Whether subscribers are being called. `_publish` then passes on the events that they cause."""
        self.freshness = Freshness(store, clock, self.views, self.age, self.wait_for)

    # --- following the store --------------------------------------------------------------------------------------

    async def start(self, *, needs_all: bool = True) -> None:
        """List every kind and start watching it. Unless `needs_all`, an optional kind that fails is not waited for."""
        optional = [] if needs_all else [kind for kind in self.views if self._kinds.followed[kind].optional]
        for kind in self.views:
            if kind not in optional:
                await self.relist(kind)
                self._tasks.append(asyncio.create_task(self._follow(kind), name=f"ingest {kind}"))
        # All at once, so that one that hangs does not keep the others from being listed.
        lists = {kind: asyncio.create_task(self.relist(kind), name=f"list {kind}") for kind in optional}
        for kind, first_list in lists.items():
            self._tasks.append(asyncio.create_task(self._follow(kind, first_list), name=f"ingest {kind}"))
        await self.wait_for_optional(lists)

    async def wait_for_optional(self, updates: Mapping[str, asyncio.Task[object]]) -> None:
        """Wait for tasks that each bring an optional kind up to date, for as long as they make progress.

        The rest keep running. Until one succeeds, its kind is unavailable, which holds back what depends on it.
        """
        self._tasks += updates.values()
        views = [self.views[kind] for kind in updates]
        # A kind is *overdue* while a task runs that the server has stopped waiting for. Do not wait for it again.
        awaited = [task for kind, task in updates.items() if not self.views[kind].overdue]
        finished = asyncio.gather(*awaited, return_exceptions=True)
        while not finished.done():
            # Progress means that a first list gets to a page that no earlier try has reached.
            pages = sum(view.most_pages for view in views if not view.listed)
            patience = asyncio.create_task(sleep(self._clock, OPTIONAL_SECONDS))
            try:
                await asyncio.wait((finished, patience), return_when=asyncio.FIRST_COMPLETED)
            finally:
                patience.cancel()
            if sum(view.most_pages for view in views if not view.listed) == pages:
                break
        for kind, task in updates.items():
            if task.done():
                task.result()
                continue
            resource = self._kinds.followed[kind].api.resource
            self._log.warning(f"cannot list {resource}: going on without them, and trying again", kind=kind)
            self.views[kind].overdue += 1
            self._mark_absence(kind)
            task.add_done_callback(partial(self._updated_late, kind))

    def _updated_late(self, kind: str, update: asyncio.Task[object]) -> None:
        if update.cancelled() or update.exception() is not None:
            return  # the server is stopping
        self.views[kind].overdue -= 1
        self._mark_absence(kind)
        if not self.views[kind].absent:
            self._log.info(f"{self._kinds.followed[kind].api.resource} is available now", kind=kind)

    async def follow(self) -> None:
        """Wait for the watch tasks. If one crashes, raise its exception: the state is then no longer reliable."""
        await asyncio.gather(*self._tasks)

    async def stop(self) -> None:
        """Cancel the watch tasks."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def wait_for(self, kind: str, version: int, deadline: float) -> bool:
        """Wait until the view of `kind` reaches `version`. Return False if monotonic `deadline` comes first."""
        while self.views[kind].version < version:
            left = deadline - self._clock.monotonic()
            if left <= 0:
                return False
            self._moved.clear()
            # Before Python 3.12, asyncio.wait_for swallows a cancellation that coincides with the event.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await self._moved.wait()
        return True

    async def catch_up(self, kind: str, version: int, patience: float) -> None:
        """Wait until the view of `kind` reaches `version`. Relist if that takes more than `patience` seconds.

        Waiting alone might never end, because a healthy watch with no events looks the same as a watch that lags.
        """
        view = self.views[kind]
        absent_lists = view.absent_lists  # how many lists have found the API missing or forbidden so far
        while not await self.wait_for(kind, version, self._clock.monotonic() + patience):
            if view.absent_lists > absent_lists:
                return  # the API has gone since, so the view will never reach that version
            watch = self._watches.pop(kind, None)  # None while the kind is being listed
            if watch is not None:
                watch.reschedule(0.0)  # aborts the watch, so that `_follow` relists

    @property
    def synced(self) -> bool:
        """Whether every kind has been listed, or is known to be unavailable."""
        return all(view.listed or view.overdue for view in self.views.values())

    def age(self, kind: str) -> float:
        """Return the seconds since the view of `kind` was last known to be up to date."""
        # No decision relies on an unavailable kind, so it must not make the whole view look stale.
        view = self.views[kind]
        if view.overdue:
            return 0.0
        age = self._store.age(kind)
        return age if view.confirmed_at is None else min(age, self._clock.monotonic() - view.confirmed_at)

    def subscribe(self, subscriber: Subscriber) -> None:
        """Call `subscriber` synchronously after every change.

        A first list omits items that only run: see `_is_quiet`.
        """
        self._subscribers.append(subscriber)

    def subscribe_rewound(self, rewound: Rewound) -> None:
        """Call `rewound` when the store turns out to have been restored from a backup."""
        self._rewound.append(rewound)

    async def _follow(self, kind: str, first_list: Awaitable[object] | None = None) -> None:
        """Watch a kind for ever, and list it again whenever the watch cannot be resumed."""
        if first_list is not None:
            await first_list
        must_relist = False
        older_lists = 0
        while True:
            try:
                if must_relist and not await self.relist(kind):
                    # The list is older than the view. The API server lags, and would refuse a watch as well.
                    older_lists += 1
                    if older_lists == RESTORED_LISTS:
                        self._rewind(kind)
                    await asyncio.sleep(RELIST_PAUSE_SECONDS)
                    continue
                must_relist = False
                older_lists = 0
                await self._watch(kind)
            except (GoneError, TimeoutError):
                must_relist = True
            except KubeError as error:
                self._log.warning("watch ended", kind=kind, reason=str(error))
                await asyncio.sleep(RELIST_PAUSE_SECONDS)

    async def _watch(self, kind: str) -> None:
        """Apply events until the watch ends. Raises TimeoutError if `catch_up` or `_rewind` aborts the watch."""
        async with asyncio.timeout(None) as self._watches[kind]:
            try:
                async for event in self._store.watch(kind, self.views[kind].version):
                    self.apply(event)
            finally:
                self._watches.pop(kind, None)

    async def relist(self, kind: str) -> bool:
        """List a kind. Return False if the list is older than the view. Do not run two lists of a kind at once."""
        pages = self._store.list(kind)
        if self.views[kind].absent and self._kinds.followed[kind].role is Role.ITEM:
            # The kind has appeared after the start, so the driver may be running.
            pages = assigned_first(pages, self._kinds[kind])
        pause = ShortSteps(self._clock)
        async for page in pages:
            await pause()
            if not self._open_page(page):
                return False
            for _ in self._apply_page(page):
                await pause()
        return True

    def _rewind(self, kind: str) -> None:
        """Reset the versions of all views and relist every kind, because a restore of etcd affects all kinds.

        Objects stay in the view until the new list arrives. A write that is based on a stale object gets a conflict.
        """
        self._log.warning(
            "the API server's resource versions went backwards, as after a restore of etcd: relisting everything",
            kind=kind,
            seen=self.views[kind].version,
        )
        for view in self.views.values():
            view.version = 0
            view.held = {key: (uid, 0) for key, (uid, _) in view.held.items()}
        for rewound in self._rewound:
            rewound()
        for watch in self._watches.values():
            watch.reschedule(0.0)
        self._watches.clear()

    # --- time -----------------------------------------------------------------------------------------------------

    @override
    def next_due(self) -> float:
        """Heartbeats need a timer, because no watch event reports that one has expired."""
        return min(self.state.heartbeats.next_change(), self._related.deadlines.next_due())

    @override
    def pass_time(self, now: float) -> None:
        """Also detects a jump of the wall clock, for which there is no event."""
        self.state.advance(monotonic=now, wall=self._clock.wall())
        self._related.deadlines.pass_time(now)
        self.flush_events()

    # --- observations ---------------------------------------------------------------------------------------------

    def replace(self, page: Listing) -> bool:
        """Apply one page of a list, or return False if it is outdated. The last page removes unlisted objects."""
        if not self._open_page(page):
            return False
        for _ in self._apply_page(page):
            pass
        return True

    def _open_page(self, page: Listing) -> bool:
        """Note the progress of a list before a page is applied. Return False if the list is older than the view."""
        view = self.views[page.kind]
        if page.absent:
            view.absent_lists += 1
            self._set_absence(page)
        elif view.listed and page.version < view.version:
            # Ignore a list from a lagging API server. It may lack recent assignments, whose capacity would look free.
            return False
        if page.first:
            # The list of an optional kind may never end, and overcommits must be counted all the same.
            if not self._kinds.followed[page.kind].optional:
                self._listing.add(page.kind)
            # `held` has the UID and version of each known object. Each page crosses its objects off this copy.
            view.unlisted = view.held.copy()
            view.nameless = 0  # counts the objects whose metadata is unreadable
            view.pages = 0
        view.pages += 1
        view.most_pages = max(view.most_pages, view.pages)
        return True

    def _apply_page(self, page: Listing) -> Iterator[None]:
        """Apply the objects of a page. Yield after each change, where the caller may let other tasks run."""
        view = self.views[page.kind]
        resources: list[Resource | Undecodable] = [*page.resources, *page.undecodable]
        for resource in resources:
            if view.unlisted and resource.metadata is not None:
                view.unlisted.pop(key_of(resource.metadata), None)
            if not view.shows(resource):  # skip a version that the state already has
                # During a first list, derive the groups of declared gangs once for each page, not for each object.
                self.declared.is_deferring = not view.listed
                try:
                    self._take(page.kind, resource)
                finally:
                    self.declared.is_deferring = False
                yield
        yield from self.declared.derive_deferred()
        self._publish(None, None)  # the events of the items that `_show` has not published
        if page.last:
            yield from self._conclude(page)

    def _conclude(self, page: Listing) -> Iterator[None]:
        """Finish a list after its last page. Yield after each removed object."""
        view = self.views[page.kind]
        if not view.nameless:
            # Remove the objects that the list did not contain. This is skipped if an object's metadata was unreadable,
            # because that object could be any of them.
            for key in view.unlisted:
                self._drop(page.kind, key)
                yield
        view.unlisted = {}
        view.listed = True
        self._listing.discard(page.kind)
        self._set_absence(page)
        self._advance_to(page.kind, page.version)

    def _set_absence(self, page: Listing) -> None:
        """Record why a resource is treated as empty, and whether the cluster is too old to serve it as declared."""
        view = self.views[page.kind]
        if (view.listed_absent, view.older) != (page.absent, page.older):
            view.listed_absent = page.absent
            view.older = page.older
            self._mark_absence(page.kind)

    def _mark_absence(self, resource: str) -> None:
        """Tell the state, and so the plugins, whether the objects of a resource are known."""
        view = self.views[resource]
        # `hiding_keys` has the undecodable objects that may use any capacity.
        absent = Absence.UNDECODABLE if view.hiding_keys else view.absent
        for kind, _ in self._kinds.followers(resource):
            mark_absence(self.state, kind.name, resource, absent, view.older)
        self.declared.absence_changed(resource)
        self.flush_events()

    def apply(self, event: WatchEvent) -> None:
        """Apply one watch event."""
        resource = event.resource or event.undecodable
        if resource is not None:
            if event.type is EventType.DELETED and resource.metadata is not None:
                self._delete(event.kind, resource.metadata)
            else:
                self._take(event.kind, resource)
        self._advance_to(event.kind, event.version)

    def put_own(self, related: Related, seconds: float | None = None) -> None:
        """Store a decision of this process, such as a hold. With `seconds`, it is removed after that time.

        Call `flush_events` after the last change, if one may have freed capacity.
        """
        self.state.put_related(related)
        if seconds is not None:
            self._related.deadlines.set(related.key, self._clock.monotonic() + seconds)

    def flush_events(self) -> None:
        """Publish state events that no watch caused. Timers and `Reservations` call this after their changes."""
        if not self._publishing:
            self._publish(None, None)

    def _take(self, kind: str, resource: Resource | Undecodable) -> None:
        """Apply one added or updated object, from a list or a watch."""
        view = self.views[kind]
        metadata = resource.metadata
        fault = resource.fault if isinstance(resource, Undecodable) else ""
        if metadata is None:
            view.nameless += 1
            self._warn(kind, fault, "its name is unreadable, so a list that contains it removes no objects")
            return
        key = key_of(metadata)
        uid, version = view.held.get(key, ("", 0))  # of the stored object with this name, if there is one
        newest = metadata.version
        if newest < version:
            # All objects of a kind share one version sequence, so this update is outdated even if its UID differs. It
            # is ignored even if the newer version could not be decoded.
            return
        if uid and uid != metadata.uid:
            # The object was deleted and recreated. A watch may report that as a single modification.
            self._drop(kind, key)
        view.held[key] = (metadata.uid, newest)
        if not isinstance(resource, Undecodable):
            self._put(resource, key, is_new=uid != metadata.uid)
            self._forget_fault(kind, key)
            return
        # `remains` is the object without the fields that cannot be decoded.
        outcome = self._put_stand_in(resource.remains, key) if resource.remains else ""
        if key not in view.undecodable_keys:
            # Warn once, not on every heartbeat.
            view.undecodable_keys.add(key)
            otherwise = "keeping its last good version" if uid == metadata.uid else "ignoring it"
            self._warn(kind, fault, outcome or otherwise)

    def _put_stand_in(self, remains: Remains, key: Named) -> str:
        """Keep the capacity of an undecodable object from being given out. Return the outcome for the log, or ""."""
        resource = remains.resource
        for kind, role in self._kinds.followers(resource.kind):
            stand_in = kind.decoding.stand_in(remains, self._translated(kind, role, resource))
            if stand_in is Hides.OBJECTS:  # nothing can stand in, because the object may use any capacity
                self._set_hiding(resource.kind, key, is_hiding=True)
                return "what depends on its kind waits until it is fixed or deleted"
            if self._show(stand_in, resource.kind):
                self._set_hiding(resource.kind, key, is_hiding=False)
                return "counting what it may hold"
        return ""

    def _forget_fault(self, kind: str, key: Named) -> None:
        """Note that an object is no longer undecodable. This may wake waiting items, so change the state first."""
        if key in self.views[kind].undecodable_keys:
            self.views[kind].undecodable_keys.remove(key)
            self._set_hiding(kind, key, is_hiding=False)

    def _set_hiding(self, kind: str, key: Named, *, is_hiding: bool) -> None:
        """Note whether an undecodable object may use any capacity. While one does, its kind counts as absent."""
        hiding_keys = self.views[kind].hiding_keys
        if is_hiding != (key in hiding_keys):
            hiding_keys ^= {key}  # adds or removes the key
            self._mark_absence(kind)

    def _put(self, resource: Resource, key: Named, *, is_new: bool) -> None:
        """Store a decoded object. If it now translates to nothing, remove what its earlier version has left."""
        if isinstance(resource, GroupResource):
            if resource.kind == POD_GROUP:
                self.declared.give_way(key)  # removes a group of this name that Berth has derived from Pod labels
            self.state.put_group(group_of(resource))
            self._publish(None, None, resource.metadata.uid)
        for kind, role in self._kinds.followers(resource.kind):
            is_shown = self._show(self._translated(kind, role, resource), resource.kind)
            if not is_shown and not is_new:
                self._hide(kind, role, resource.kind, key, resource.metadata.uid)
        self.declared.object_changed(resource.kind, key)

    def _translated(self, kind: Kind, role: Role, resource: Resource) -> Seen:
        before = self.state.items.get(resource.metadata.uid) if role is Role.ITEM else None
        return kind.decoding.translate(resource, monotonic=self._clock.monotonic(), before=before)

    def _show(self, seen: Seen, resource: str) -> bool:
        """Put the translation of an object into the state. Return False if there is none."""
        match seen:
            case None:
                return False
            case Item() as observed:
                before = self.state.items.get(observed.uid)
                # A member of a declared gang is stored with the group of its own gang run.
                self.state.put_item(self.declared.in_its_run(observed))
                item = self.state.items[observed.uid]
                is_first_list = resource in self._listing and not self.views[resource].listed
                if not (is_first_list and before is None and _is_quiet(item)):
                    self._publish(before, item)
                    self.declared.member_changed(before, item)
            case Candidate() as candidate:
                self.state.put_candidate(candidate, monotonic=self._clock.monotonic(), wall=self._clock.wall())
                self._publish(None, None)
            case Related() as related:
                self._related.put(related)
                self._publish(None, None, related=related.key)
        return True

    def _hide(self, kind: Kind, role: Role, resource: str, name: Named, uid: str) -> None:
        """Remove an object that was deleted, or that no longer matters to this kind, from the state."""
        before = related = None
        match role:
            case Role.ITEM:
                before = self.state.items.get(uid)
                self.state.remove_item(uid)
            case Role.CANDIDATE:
                self.state.remove_candidate(uid)
            case Role.RELATED:
                related = (kind.name, resource, *name)
                self._related.remove(related)
        self._publish(before, None, related=related)
        self.declared.member_changed(before, None)

    def _delete(self, kind: str, metadata: Identity) -> None:
        key = key_of(metadata)
        known = self.views[kind].held.get(key)
        if known is None:
            return
        uid, version = known
        # If the deleted object is a newer one with the same name, the stored object must have been deleted before it.
        if uid == metadata.uid or version < metadata.version:
            self._drop(kind, key)

    def _drop(self, resource: str, key: Named) -> None:
        uid, _ = self.views[resource].held.pop(key)
        if self._kinds.followed[resource].role is Role.GROUP:
            self.state.remove_group(uid)
            self._publish(None, None, uid)
        for kind, role in self._kinds.followers(resource):
            self._hide(kind, role, resource, key, uid)
        self.declared.object_changed(resource, key)
        self._forget_fault(resource, key)

    def _publish(
        self,
        before: Item | None,
        after: Item | None,
        group: str = "",
        *,
        by_job: bool = False,
        related: RelatedKey | None = None,
    ) -> None:
        """Pass an update to the subscribers, followed by any events that they cause."""
        events = self.state.take_events()
        if not (before or after or events or group):
            return  # as after nearly every heartbeat
        update = Update(before, after, tuple(events), group, by_job, related)
        self._publishing = True
        try:
            while update.before or update.after or update.events or update.group:
                for subscriber in self._subscribers:
                    subscriber(update)
                update = Update(None, None, tuple(self.state.take_events()))
        finally:
            self._publishing = False

    def _warn(self, kind: str, fault: str, outcome: str) -> None:
        self._log.warning(f"object can't be decoded; {outcome}", kind=kind, reason=fault)

    def _advance_to(self, kind: str, version: int) -> None:
        view = self.views[kind]
        view.version = max(view.version, version)
        # Halfway through a list, the state mixes old and new objects, and may show an overcommit that is not real.
        if not self._listing:
            self.state.overcommits.settle()
        self._moved.set()


def _is_quiet(item: Item) -> bool:
    """Whether an item only runs, as nearly all do at start-up. No subscriber has anything to note about it then."""
    return item.holds_capacity and not (item.group or item.terminating or item.resizing_from is not None)
