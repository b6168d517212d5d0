"""Writes related objects to the state, with the two things that no watch event reports.

A value can lapse at a set time, and a kind can remember something that an object no longer says. Both become ordinary
changes of the state, so they wake waiting items, and dumps, replays and simulations see them.
"""

from berth_server.framework.kind import Kind
from berth_server.objects.clock import SECOND, Clock, ScheduleWakeup
from berth_server.objects.related import Related, RelatedKey
from berth_server.placement.context.timers import Deadlines
from berth_server.state.cluster import ClusterState


class RelatedObjects:
    """The part of Ingest that stores related objects. The caller publishes the events, and runs `deadlines`."""

    def __init__(self, state: ClusterState, clock: Clock, schedule_wakeup: ScheduleWakeup) -> None:
        self._state, self._clock = state, clock
        self._lapsed: dict[RelatedKey, Related] = {}
        """What replaces an object at its deadline. One that has no replacement is removed."""
        self.deadlines: Deadlines[RelatedKey] = Deadlines(self._lapse, schedule_wakeup)

    def put(self, kind: Kind, related: Related) -> None:
        """Add or update an object."""
        before = self._forget(related.key)
        if (lapse := kind.decoding.lapse(related)) is not None:
            wall, lapsed = lapse
            seconds = (wall - self._clock.wall()) / SECOND
            if seconds > 0:
                self._lapsed[related.key] = lapsed
                self.deadlines.set(related.key, self._clock.monotonic() + seconds)
            else:
                related = lapsed
        self._state.put_related(related)
        kind.decoding.remember(self._state, before, related)

    def remove(self, kind: Kind, key: RelatedKey) -> None:
        """Remove an object, if it is stored."""
        if (before := self._forget(key)) is not None:
            self._state.remove_related(key)
            kind.decoding.remember(self._state, before, None)

    def _forget(self, key: RelatedKey) -> Related | None:
        """Cancel an object's deadline, and return the object as it is stored."""
        if self._lapsed.pop(key, None) is not None:
            self.deadlines.cancel(key)
        return self._state.related.get(key)

    def _lapse(self, key: RelatedKey) -> None:
        if key in self._lapsed:
            self._state.put_related(self._lapsed.pop(key))
        else:
            self._state.remove_related(key)
