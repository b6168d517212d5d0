"""Stores related objects in the state for `Ingest`, and makes the changes that no watch event reports.

- Some objects change at a set time, their *lapse*. A hold expires, and is removed. A new volume counts against the
  reported storage capacity only for a while, and is then replaced by a copy that does not count.
- If a driver stops publishing an allocated device, the counters that the device consumes must be remembered.

Both become ordinary changes of the state. So they wake waiting items, and dumps, replays and simulations see them.
"""

from berth_server.kinds.pod.devices.kept_counters import remember_counters
from berth_server.kinds.pod.volumes.capacity import no_longer_new
from berth_server.objects.clock import SECOND, Clock, ScheduleWakeup
from berth_server.objects.related import Related, RelatedKey
from berth_server.placement.context.timers import Deadlines
from berth_server.state.cluster import ClusterState


class RelatedObjects:
    """The part of Ingest that stores related objects. The caller publishes the events, and runs `deadlines`."""

    def __init__(self, state: ClusterState, clock: Clock, schedule_wakeup: ScheduleWakeup) -> None:
        self._state = state
        self._clock = clock
        self._lapsed: dict[RelatedKey, Related] = {}
        """The replacement of each object at its deadline. An object with a deadline but no entry here is removed."""
        self.deadlines: Deadlines[RelatedKey] = Deadlines(self._lapse, schedule_wakeup)

    def put(self, related: Related) -> None:
        """Add or update an object."""
        before = self._forget(related.key)
        if (lapse := no_longer_new(related)) is not None:
            # This is a new volume. At the wall time `lapses_at`, the copy `lapsed` replaces it.
            lapses_at, lapsed = lapse
            seconds = (lapses_at - self._clock.wall()) / SECOND
            if seconds > 0:
                self._lapsed[related.key] = lapsed
                self.deadlines.set(related.key, self._clock.monotonic() + seconds)
            else:
                related = lapsed
        self._state.put_related(related)
        remember_counters(self._state, before, related)

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is stored."""
        if (before := self._forget(key)) is not None:
            self._state.remove_related(key)
            remember_counters(self._state, before, None)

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
