"""Updates where the members of waiting gangs fit when capacity is freed, although the queue does not try these gangs.

For example, a gang needs four Nodes, and a second one is freed. The queue sees that two are too few, and spares the
attempt. But the gang's standing reservation must get that Node before a small Pod takes it. The update costs an
evaluation. So it waits until an entry that could use the Node is about to be planned, or else for the periodic check.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterator, KeysView
from contextlib import aclosing
from functools import cache, partial
from itertools import chain, compress
from typing import Final

from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.bounds import Supply
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.needs import TreeNeed, amounts_of
from berth_server.groups.model.assembly import ReadyTree, members_below
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.usable_candidates import uses_dra
from berth_server.placement.standing.creator import TRIES_A_CHECK
from berth_server.placement.standing.eligibility import StandingEligibility
from berth_server.queue.entry import QueueEntry

_ENDS: Final = (ChangeKind.CAPACITY_RELEASED, ChangeKind.RELATED_CHANGED)


class _Role(Mutable):
    """The members of a gang that ask for the same, such as its workers."""

    gang_uid: str
    members: list[Item]
    usable: frozenset[str]
    """The UIDs of the candidates that they could use."""
    uses_dra: bool


class PartialFitUpdater:
    """Calls `update_gang` for the gangs that have a reservation or may get one, and of which a further member fits."""

    def __init__(
        self,
        context: ContextParts,
        eligibility: StandingEligibility,
        update_gang: Callable[[ReadyTree, Pause], Awaitable[None]],
    ) -> None:
        self._reader = context.reader
        self._state = context.state
        self._queue = context.queue
        self._ingest = context.ingest
        self._trees = Trees(context.reader)
        self._eligibility = eligibility
        self._update_gang = update_gang
        self._gangs: dict[str, set[str]] = {}
        """For each gang that has found no place: the freed candidates that it has yet to look at."""
        self._events: set[tuple[ChangeKind, str]] = set()
        """The events that are not yet passed on to `_gangs`, each with the UID of its candidate, or "" for none."""
        self._roles: dict[str, list[_Role]] | None = None
        """The roles of the few gangs that may have a reservation, by gang, or None if they must be read again."""
        self._recipients: set[str] = set()
        """The entries that had a reservation when `_roles` were read."""
        self._tried: set[Hashable] = set()
        """The places that were tried since the last periodic check, so that a useless one is tried only once."""
        self._lock = asyncio.Lock()
        self._being_updated: list[set[str]] = []
        """The candidates of the calls in progress. An update pauses, and no entry may take those meanwhile."""
        context.ingest.subscribe(self._updated)

    def watch(self, gang_uid: str) -> None:
        """Look out for freed capacity for this gang from now on, and not only from the next periodic check."""
        if gang_uid not in self._gangs:
            self._gangs[gang_uid] = set()
            self._roles = None

    def _updated(self, change: Update) -> None:
        for event in change.events if self._gangs and self._eligibility.are_reservations_on else ():
            if event.change in FREEING or event.change is ChangeKind.RELATED_CHANGED:
                self._events.add((event.change, event.subject if event.subject in self._state.candidates else ""))

    @property
    def is_pending(self) -> bool:
        """Whether `update_gangs` has anything to do, or to wait for."""
        return bool(self._events or self._being_updated) or any(self._gangs.values())

    async def check(self, pause: Pause) -> None:
        """Read the waiting gangs again, and update them for all freed capacity."""
        waiting = (group.uid for group in self._state.groups if group.uid in self._queue)
        self._gangs = {uid: self._gangs.get(uid, set()) for uid in waiting if self._queue.waits_only_for_fit(uid)}
        self._tried.clear()
        self._roles = None
        if self.is_pending:
            await self.update_gangs(pause)
        for uid in self._gangs.keys() - (self._roles or {}).keys():
            self._gangs[uid].clear()  # it is no longer next in the queue

    async def update_gangs(self, pause: Pause, before: QueueEntry | None = None) -> None:
        """Update the gangs for the freed capacity that the entry `before` could take, or else for all of it."""
        roles = await self._current_roles(pause)
        self._pass_events_to(roles)

        could_take = cache(partial(self._could_take, before))
        order_of = self._queue.shares.order_of
        gangs = []
        places: set[str] = set()
        for gang in filter(None, map(self._queue.entry, roles)):
            freed = self._gangs[gang.uid]
            if not freed or (before is not None and order_of(gang) >= order_of(before)):
                continue  # a failed attempt makes the update itself
            at_risk = freed & could_take()
            freed -= at_risk
            if useful := {place for role in roles[gang.uid] for place in self._new_places(role, at_risk)}:
                gangs.append(gang)
                places |= useful
        if gangs or not all(could_take().isdisjoint(each) for each in self._being_updated):
            await self._update_each(sorted(gangs, key=order_of), places, pause)

    async def _current_roles(self, pause: Pause) -> dict[str, list[_Role]]:
        recipients = {standing.uid for standing in self._state.kept_places.all_standings}
        have_candidates_changed = any(change not in _ENDS for change, _candidate in self._events)
        if self._roles is not None and recipients == self._recipients and not have_candidates_changed:
            return self._roles
        others = filter(None, map(self._queue.entry, self._gangs.keys() - recipients))
        ranked = sorted(others, key=self._queue.shares.order_of)
        next_in_queue = []
        async with aclosing(
            self._eligibility.within_limit(ranked, pause, only_steers=True, has_partial_fit=True)
        ) as entries:
            async for entry in entries:
                next_in_queue.append(entry.uid)
                if len(next_in_queue) == TRIES_A_CHECK:
                    break
        self._recipients = recipients
        self._roles = {uid: list(self._roles_of(uid)) for uid in (*recipients, *next_in_queue) if uid in self._gangs}
        return self._roles

    def _roles_of(self, uid: str) -> Iterator[_Role]:
        root = self._state.groups.get(uid)
        members = map(self._state.items.__getitem__, members_below(self._state, root) if root else ())
        by_role: dict[Hashable, list[Item]] = {}
        for item in filter(is_waiting, members):
            by_role.setdefault((item.pool, item.group, item.owner_uid, item.requests), []).append(item)
        for alike in by_role.values():
            usable = self._eligibility.limit_scope.of_items(alike[:1])
            yield _Role(uid, alike, usable, uses_dra(self._reader.new_cycle(alike[0])))

    def _pass_events_to(self, roles: dict[str, list[_Role]]) -> None:
        for change, candidate in self._events:
            for role in chain.from_iterable(roles.values()):
                # Capacity is also freed when a claim ends after its Pod, or when a reservation moves. These events name
                # no candidate, so all usable candidates count as freed.
                if change is not ChangeKind.RELATED_CHANGED or role.uses_dra:
                    self._gangs[role.gang_uid].update(role.usable & {candidate} if candidate else role.usable)
        self._events.clear()

    def _new_places(self, role: _Role, freed: set[str]) -> Iterator[str]:
        if role.usable.isdisjoint(freed):
            return
        standing = self._state.kept_places.standing(role.gang_uid)
        partial_fit = dict(standing.partial_fit) if standing else {}
        lacking = [item for item in role.members if item.uid not in partial_fit]
        if not lacking:
            return
        for place, count in self._places_of(lacking[0], counts_devices=True).items():
            attempt_key = lacking[0].uid, len(partial_fit), place, min(count, len(role.members))
            if place in freed and attempt_key not in self._tried:
                self._tried.add(attempt_key)
                yield place

    def _could_take(self, entry: QueueEntry | None) -> KeysView[str]:
        """Return the UIDs of the candidates with capacity for the entry's item. For a tree or None, return all.

        Devices do not count, because their index may not be built yet.
        """
        item = None if entry is None else self._state.items.get(entry.uid)
        return (self._state.candidates if item is None else self._places_of(item, counts_devices=False)).keys()

    def _places_of(self, item: Item, *, counts_devices: bool) -> dict[str, int]:
        """Return how often the item may fit on each candidate that has capacity for it."""
        supply = Supply(self._trees.context(""))
        cycle = supply.cycle(item)
        try:
            requests = cycle.profile.checked_requests(item)
            native = [(name, amount) for name, amount in requests if amount and "/" not in name]
            amounts = amounts_of(cycle) if counts_devices else dict[Hashable, int](native)
            counts = supply.places(TreeNeed([item], amounts, count=1))
        except PluginError:
            return {}  # its attempt fails too
        fits = counts > 0
        return dict(zip(compress(cycle.view.columns.uids, fits.tolist()), counts[fits].tolist(), strict=True))

    async def _update_each(self, gangs: list[QueueEntry], places: set[str], pause: Pause) -> None:
        self._being_updated.append(places)
        try:
            async with self._lock:
                for root in filter(None, (self._state.groups.get(gang.uid) for gang in gangs)):
                    ready = await self._trees.assembled_in_steps(root, pause)
                    if isinstance(ready, ReadyTree):
                        await self._update_gang(ready, pause)
                self._ingest.flush_events()
        finally:
            self._being_updated.remove(places)
