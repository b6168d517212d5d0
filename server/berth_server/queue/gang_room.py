"""Finds the gangs in line that have got room for a member, but too little for an attempt.

`placement.standing.freed_room` lets such a gang gather that room, before a later entry takes it.
"""

from collections.abc import Callable
from typing import Final

import numpy as np

from berth_server.queue.backlog import Backlog
from berth_server.queue.entry import QueueEntry
from berth_server.queue.events import ANYWHERE
from berth_server.queue.screen import Room
from berth_server.queue.subqueues import SubQueues

_MOST_PLACES: Final = 256
"""Bounds the memory while nobody gathers. Further places are found by comparing rooms."""


class GangRoom:
    """Follows the backlogs of trees. It is true while `take` may return something."""

    def __init__(self, queues: SubQueues, free_room_of: Callable[[str], Room | None]) -> None:
        """`free_room_of` returns the room of the entry with a UID, without any eviction."""
        self._queues = queues
        self._free_room_of = free_room_of
        self._places: dict[Backlog, set[str]] = {}
        """Where events have happened since `take` last returned a backlog's gangs."""
        self._last_rooms: dict[Backlog, Room] = {}
        """The room at that time. Some events have no place, such as the end of a claim."""

    def __bool__(self) -> bool:
        return bool(self._places)

    def note(self, backlog: Backlog, place: str) -> None:
        """Note an event that may have given the backlog more room."""
        places = self._places.setdefault(backlog, set())
        places.add(place if len(places) < _MOST_PLACES else ANYWHERE.candidate)

    def forget(self, backlog: Backlog) -> None:
        """Forget a backlog that has no classes left."""
        self._places.pop(backlog, None)
        self._last_rooms.pop(backlog, None)

    def take(self, later: QueueEntry | None, could_take: Callable[[str], bool]) -> tuple[list[QueueEntry], set[str]]:
        """Return the gangs of which a member may fit in freed room, in queue order, and the candidates of that room.

        Those that are behind the `later` entry, or of whose new room it `could_take` none, may be left for later.
        """
        uids: list[str] = []
        freed: set[str] = set()
        for backlog, places in list(self._places.items()):
            first_uid = backlog.first_woken()
            if first_uid is None:
                self.forget(backlog)
            elif self._goes_before(first_uid, later) and any(map(could_take, places)):
                room = self._free_room_of(first_uid) or self._any_room(backlog)
                gangs, candidates = self._compare_rooms(backlog, room)
                if any(map(could_take, candidates)):
                    uids += gangs
                    freed |= candidates
                elif gangs:
                    self._places[backlog] = candidates
        return sorted((self._queues.records[uid].entry for uid in uids), key=self._queues.shares.order_of), freed

    def _any_room(self, backlog: Backlog) -> Room | None:
        """A class's footprint is outdated once the gang that it was read from has gone. Other classes may have one."""
        return next(filter(None, map(self._free_room_of, backlog.all_woken())), None)

    def _goes_before(self, uid: str, later: QueueEntry | None) -> bool:
        gang = self._queues.records[uid].entry
        order_of = self._queues.shares.order_of
        return later is None or (gang.pool in later.all_pools and order_of(gang) < order_of(later))

    def _compare_rooms(self, backlog: Backlog, room: Room | None) -> tuple[list[str], set[str]]:
        """Return the UIDs of the gangs that can use what was freed, and those of the freed candidates."""
        places = self._places.pop(backlog)
        if room is None:
            return [], set()  # all footprints are outdated, and their successors are noted again
        is_freed = np.ones(len(room.uids), np.bool_)
        last = self._last_rooms.get(backlog)
        if last is not None and last.uids is room.uids:
            is_freed &= (room.free > last.free).any(axis=0)
        self._last_rooms[backlog] = room

        rows_with_room = np.flatnonzero(room.free.all(axis=0)).tolist()
        rows = [row for row in rows_with_room if is_freed[row] or room.uids[row] in places]
        return backlog.woken_that_fit_once(room.free[:, rows]), {room.uids[row] for row in rows}
