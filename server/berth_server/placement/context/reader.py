"""Gives calls their read access to the view of the cluster.

The view is this server's copy of the cluster, which watches keep up to date. A cycle is one evaluation of an item
against its pool. The driver and all other callers start cycles with `Reader.new_cycle`, so they get the same results.
"""

from collections.abc import Callable, Hashable, Mapping
from copy import copy
from typing import TYPE_CHECKING, Final

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason, invalid_field, not_watched
from berth_server.api.requests import Consistency, ExistingItem, GroupRef, HypotheticalItem, ItemRef, ReadOptions
from berth_server.framework.cycle import Cycle
from berth_server.framework.engine import Engine, Engines, routed
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import Profile
from berth_server.objects.admission import Admitted
from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.eligibility import Ineligibility, Member
from berth_server.objects.followed import Role
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import instant
from berth_server.placement.context.arrivals import Arrivals
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.manifests import ManifestItemBuilder
from berth_server.placement.context.replica import Replica
from berth_server.placement.context.waiters import Waiters
from berth_server.placement.context.watch_cache import CONFIRM_SECONDS
from berth_server.queue.entry import QueueEntry
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

if TYPE_CHECKING:
    from berth_server.state.reservation_records import End


DEFAULT_WAIT_SECONDS: Final = 30.0
"""The time that a call without a deadline is taken to have."""
ANSWER_SECONDS: Final = 0.1
"""A wait ends this long before the call's deadline, so that the answer still reaches the caller."""


class Reader:
    """Reads the cluster state, and never changes it. It runs no timers."""

    def __init__(self, ingest: Ingest, kinds: Kinds, engines: Engines, clock: Clock, replica: Replica) -> None:
        self.state = ingest.state
        self.kinds = kinds
        self.engines = engines
        """The name of a profile -> a kind of item -> the engine that runs the plugins. All have the same kinds."""
        self.default_engines: Mapping[str, Engine] = _default_engines(engines, kinds)
        """Kind of item -> the engine for calls that name no profile. It gives each item its own profile."""
        self.clock = clock
        self.replica = replica
        self.waiters = Waiters()
        self.arrivals = Arrivals(ingest.state)
        ingest.subscribe(self.arrivals.updated)
        self._ingest = ingest
        self.copied_at: int | None = None
        self._loaded_at = 0

        # Other modules set the rest. It is kept here because the code that needs it has only the reader.
        self.conflicting_items: dict[str, dict[str, End]] = {}
        """The ID of a caller's reservation -> each item that may have got in its way since its last check, by UID.

        The value is the cause to report if that item has taken the caller's place, such as End.RESIZED for a Pod
        that has grown. `callers.recheck_marks` writes this, and `cycle.validity` reads it.
        """
        self.amend: Callable[[Item, str], Item] = lambda item, _: item
        """Changes the item that was built from a manifest. A simulation sets this hook to try a remedy.

        The second argument is the field of the request that has the manifest.
        """
        self.manifest_caveats: tuple[str, ...] = ()
        """Caveats for every manifest. A redacted dump sets them: only its own items can be evaluated exactly."""

    # --- the cluster's time, in wall microseconds -----------------------------------------------------------------

    def stop_clock(self, copied_at: int) -> None:
        """Note that the cluster is a copy from that time, which has just been loaded."""
        self.copied_at = copied_at
        self._loaded_at = self.clock.wall()

    def now(self) -> int:
        """Return the time from which ages and remaining run times count."""
        return self.copied_at or self.clock.wall()

    def time_before(self, seconds: float) -> int:
        """Return when something began that has lasted this long. The time that a copy lay in a file does not count."""
        moment = self.clock.wall() - round(seconds * SECOND)
        if self.copied_at is None or moment >= self._loaded_at:
            return moment
        return moment - max(self._loaded_at - self.copied_at, 0)

    # --- lookups --------------------------------------------------------------------------------------------------

    async def locate(self, ref: ItemRef, read: ReadOptions) -> Item:
        """Return the item, after waiting until the view has reached the caller's `min_version`.

        Raises PlacementError: NOT_SYNCED, VIEW_TOO_OLD, VIEW_BEHIND, UNKNOWN_ITEM, STALE_ITEM, INVALID_FIELD.
        """
        self.engines_of(read.profile)  # raises for an unknown profile
        self.check_kind(ref.kind, "item")
        await self.require_view(read)
        if isinstance(ref, HypotheticalItem):
            return self.hypothetical(ref, "item.manifest")
        await self.wait_for(ref.kind, ref.min_version, read)
        return self.find(ref)

    async def locate_for_cycle(self, ref: ItemRef, read: ReadOptions, *, indexes_only: bool = False) -> Item:
        """Like `locate`, and also `warm_up`, for a call that evaluates the item on its whole pool next."""
        pause = ShortSteps(self.clock)
        item = await self.locate(ref, read)
        exists_only_as_manifest = isinstance(ref, HypotheticalItem) and not item.uid
        if exists_only_as_manifest:
            # No watch event can outdate such an item, so it need not be located again after other tasks have run.
            await pause()  # building the item from a large manifest may have used up the step
            await self.warm_up(item, indexes_only=indexes_only)
            return item

        have_other_tasks_run = await self.warm_up(item, indexes_only=indexes_only)
        if have_other_tasks_run:
            return await self.locate(ref, read)  # the item may have changed meanwhile
        return item

    async def warm_up(self, item: Item, *, indexes_only: bool = False) -> bool:
        """Do the slow preparations of the item's plugins in short steps. Return whether other tasks ran meanwhile.

        The cycle cannot pause, so it must find the results in a cache, such as those of device selectors. With
        `indexes_only`, build only the indexes that all items share.
        """
        pause = ShortSteps(self.clock)
        has_yielded = False
        for _ in self.profile_of(item).warm_up(item, self.state, indexes_only=indexes_only):
            if await pause():
                has_yielded = True
        return has_yielded

    async def wait_for(self, kind: str, version: int, read: ReadOptions) -> None:
        """Wait until the view of `kind` reaches `version`, unless that is 0. Raises PlacementError VIEW_BEHIND."""
        if not version:
            return
        now = self.clock.monotonic()
        seconds_left = DEFAULT_WAIT_SECONDS if read.deadline is None else read.deadline - now
        # Stop shortly before the deadline, so that the caller receives this error instead of a timeout.
        until = now + seconds_left - min(ANSWER_SECONDS, seconds_left / 4)
        if not await self._ingest.wait_for(kind, version, until):
            raise PlacementError(
                Reason.VIEW_BEHIND,
                f"the view of {kind}s has not reached version {version} within the deadline: try again.",
                metadata={"version": str(version), "have": str(self._ingest.watch_caches[kind].version)},
            )

    def find(self, ref: ExistingItem) -> Item:
        """Return the item from the current view. Raises PlacementError: UNKNOWN_ITEM, STALE_ITEM."""
        uid = self.state.item_uids.get((ref.kind, ref.namespace, ref.name))
        # Without a UID, `ref` means whichever item has the name now.
        if uid is not None and (not ref.uid or ref.uid == uid):
            return self.state.items[uid]
        raise not_found(ref, uid)

    def gang_execution(self, namespace: str, name: str, uid: str) -> Group | None:
        """Return the execution of a declared gang that a caller knows by this name and UID."""
        return self.state.groups.get(self._ingest.declared.current_uid(namespace, name, uid))

    # --- manifests ------------------------------------------------------------------------------------------------

    def hypothetical(self, ref: HypotheticalItem, field: str, *, is_copy: bool = False) -> Item:
        """Build the item that the API server would store for a manifest. Raises PlacementError INVALID_FIELD.

        A manifest with the UID of an item of the cluster stands for that item, unless it `is_copy`.
        """
        item = self._builder(ref, field).build(self.manifest_caveats, is_copy=is_copy)
        return self.amend(item, field)

    def admit(self, kind: Kind, ref: HypotheticalItem, field: str) -> Admitted:
        """Predict the admission of a manifest, as far as it concerns `kind`. Raises PlacementError INVALID_FIELD."""
        return self._builder(ref, field).admit(kind)

    def translate(self, ref: HypotheticalItem, field: str) -> Item:
        """Build the item of a manifest as it is, without admission. Raises PlacementError INVALID_FIELD."""
        return self._builder(ref, field).translate()

    def decode(self, ref: HypotheticalItem, field: str) -> Resource:
        """Decode the manifest of a watched kind. Raises PlacementError INVALID_FIELD for `field`."""
        return self._builder(ref, field).decode()

    def _builder(self, ref: HypotheticalItem, field: str) -> "ManifestItemBuilder":
        return ManifestItemBuilder(self.state, self.kinds, self.clock, ref, field)

    # --- preconditions of a call ----------------------------------------------------------------------------------

    def check_kind(self, kind: str, field: str) -> None:
        """Raise PlacementError INVALID_FIELD if this server does not watch items of this kind."""
        if kind not in self.kinds:
            known = ", ".join(kind.name for kind in self.kinds)
            description = f"this server does not watch {kind}s, only {known}: see `kinds` in its configuration"
            raise not_watched(field, kind, description)

    def require_leader(self) -> None:
        """Unless this replica is the leader, raise PlacementError NOT_LEADER, or NO_LEADER if none is known."""
        if not self.replica.leader or self.replica.is_taking_over:
            raise self.replica.not_leader()

    # --- profiles and cycles --------------------------------------------------------------------------------------
    # A parameter `profile` is the name of a profile. A profile has one engine for each kind of item.

    def engine(self, profile: str, kind: str) -> Engine:
        """Return a profile's engine for one kind of item. With an empty name, each item gets its own profile.

        Raises PlacementError INVALID_FIELD.
        """
        return self.engines_of(profile)[kind]

    def profile_of(self, item: Item, profile: str = "") -> Profile:
        """Return the named profile, or else that of the item's scheduler name, or else the first."""
        return self.engine(profile, item.kind).profile_of(item)

    def engines_of(self, profile: str) -> Mapping[str, Engine]:
        """Return a profile's engines by kind; see `engine`. Raises PlacementError INVALID_FIELD."""
        engines = self.engines.get(profile) if profile else self.default_engines
        if engines is None:
            raise invalid_field("read.profile", f"no profile {profile!r}; this server has {', '.join(self.engines)}")
        return engines

    @property
    def sorts_queue(self) -> bool:
        """Whether a QueueSort plugin orders the queue."""
        return any(engine.profile.queue_order is not None for engine in self.default_engines.values())

    def queue_entry(self, item: Item) -> QueueEntry:
        """Return the entry under which an item without a group waits."""
        ordinal = self.arrivals.ordinal(item.uid)  # orders the items that were created in the same second
        return QueueEntry(
            item.uid,
            item.pool,
            item.priority,
            item.queued_as_of or item.arrival,
            sort_key=self.sort_key(item),
            ordinal=ordinal,
            share=item.share,
            requests=() if item.share is None else item.requests,
            is_exclusive=item.share is not None and item.is_exclusive,
        )

    def sort_key(self, item: Item) -> int:
        """Return the item's place in the queue among those of its priority. Smaller goes first."""
        return self.default_engines[item.kind].profile.sort_key(item)

    def signature(self, item: Item, profile: str = "") -> tuple[Hashable, ...]:
        """Return the values of the item that the profile's filters read now. Raises PluginError."""
        return self.engine(profile, item.kind).signature(item, self.state.view(item))

    def new_cycle(self, item: Item, profile: str = "", trial: Trial | None = None) -> Cycle:
        """Start a cycle for `item`. The cycle is valid until the next await, and runs PreFilter on first use.

        With a `trial`, the cycle also sees the tentative placements in that trial.
        """
        view = self.state.view(item) if trial is None else trial.view(item)
        return self.engine(profile, item.kind).cycle(item, view)

    def on(self, state: ClusterState) -> "Reader":
        """Return a reader of another state, such as the fork of a simulation. It shares all else with this reader."""
        reader = copy(self)
        reader.state = state
        return reader

    # --- eligibility ----------------------------------------------------------------------------------------------

    def kind(self, item: Item) -> Kind:
        """Return the adapter (for Pods or for Runs) that handles this item."""
        return self.kinds.of(item)

    def ineligibility(self, item: Item) -> Ineligibility | None:
        """Return why the item cannot be scheduled now, or None if it can. Ignores reservations."""
        return self.kinds.of(item).eligibility.ineligibility(
            item, wall=self.clock.wall(), monotonic=self.clock.monotonic()
        )

    def member_ineligibility(self, item: Item) -> Ineligibility | None:
        """Like `ineligibility`, for an item that is placed with its group. Being a member is then no obstacle."""
        why = self.ineligibility(item)
        if not isinstance(why, Member):
            return why
        # `Member` means that the item has no other obstacle, except perhaps its retry delay, which is checked last.
        return self.kinds.of(item).eligibility.delayed(item, wall=self.clock.wall(), monotonic=self.clock.monotonic())

    # --- the view -------------------------------------------------------------------------------------------------

    def snapshot(self, cycle: Cycle) -> results.SnapshotInfo:
        """Describe the snapshot that a cycle used."""
        return self._snapshot(str(cycle.view.columns.epoch))

    def snapshot_of_all(self) -> results.SnapshotInfo:
        """Describe the current snapshot, without reference to a pool."""
        return self._snapshot(pool_epoch="")

    def _snapshot(self, pool_epoch: str) -> results.SnapshotInfo:
        return results.SnapshotInfo(
            instance=self.replica.instance,
            generation=self.state.generation,
            pool_epoch=pool_epoch,
            evaluated_at=instant(self.clock.wall()),
            view_age=self.view_age(),
            leader=self.replica.leader,
            reservations_included=self.replica.leader,
        )

    def view_age(self) -> float:
        """Return the seconds since the stalest view was last known to be up to date."""
        return max(map(self._ingest.age, self._ingest.watch_caches))

    async def require_view(self, read: ReadOptions) -> None:
        """Like `check_view`, but first find out whether a view that seems too old is only quiet."""
        try:
            self.check_view(read)
        except PlacementError as error:
            if error.reason is not Reason.VIEW_TOO_OLD or not read.max_view_age:
                raise
            await self._ingest.freshness.refresh(read.max_view_age, self.wait_limit(read))
            self.check_view(read)

    async def wait_for_members(self, namespace: str, read: ReadOptions) -> None:
        """Wait until the view has the groups and items that a namespace has now. Raises PlacementError VIEW_BEHIND."""
        # The kinds of items, Kubernetes' own groups, and the PodGroups of other projects.
        kinds = [
            kind
            for kind, followed in self.kinds.followed.items()
            if kind in self.kinds or followed.role is Role.GROUP or kind in FOREIGN_KINDS
        ]
        if not await self._ingest.freshness.shows_namespace(kinds, namespace, self.wait_limit(read)):
            message = f"the view may lack the newest groups or members in namespace {namespace}: try again."
            raise PlacementError(Reason.VIEW_BEHIND, message)

    def wait_limit(self, read: ReadOptions, most: float = CONFIRM_SECONDS) -> float:
        """Return the seconds for one wait within a call: `most`, but no more than half of the time to the deadline."""
        left = DEFAULT_WAIT_SECONDS if read.deadline is None else read.deadline - self.clock.monotonic()
        return min(most, left / 2)

    def check_view(self, read: ReadOptions) -> None:
        """Raise PlacementError unless the view is synced and meets the consistency and age that `read` requires."""
        if read.consistency is Consistency.LEADER:
            self.require_leader()
        if not self._ingest.synced:
            raise PlacementError(Reason.NOT_SYNCED, "the server has not read the whole cluster yet: try again shortly.")
        if read.max_view_age is None:
            return
        age = self.view_age()
        if age > read.max_view_age:
            raise PlacementError(
                Reason.VIEW_TOO_OLD,
                f"the view is {age:.1f} s old and read.max_view_age is {read.max_view_age:.1f} s: try again later.",
                metadata={"age_seconds": f"{age:.3f}"},
            )


def not_found(ref: ExistingItem | GroupRef, uid: str | None) -> PlacementError:
    """Return the error for an item or a group that is gone. `uid` is that of the object with its name now, if any."""
    metadata = {"kind": ref.kind, "namespace": ref.namespace, "name": ref.name}
    if uid is None:
        message = f"there is no {ref.kind} {ref.name} in namespace {ref.namespace}."
        return PlacementError(Reason.UNKNOWN_ITEM, message, metadata=metadata)
    message = f"{ref.kind} {ref.namespace}/{ref.name} was recreated: it has uid {uid} now, not {ref.uid}."
    metadata |= {"uid": uid, "asked_uid": ref.uid}
    return PlacementError(Reason.STALE_ITEM, f"{message} Look it up again.", metadata=metadata, retry_after=0.0)


def _default_engines(engines: Engines, kinds: Kinds) -> dict[str, Engine]:
    """Return an engine for each watched kind of item that passes each item to the engine of the item's own profile."""
    engines_of_each_profile = list(engines.values())
    default_engines = {}
    for kind in engines_of_each_profile[0]:  # all profiles have the same kinds
        if kind in kinds:
            default_engines[kind] = routed([engine_by_kind[kind] for engine_by_kind in engines_of_each_profile])
    return default_engines
