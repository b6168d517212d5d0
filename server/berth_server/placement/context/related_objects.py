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
        self._replacements: dict[RelatedKey, Related] = {}
        """The replacement of each object at its deadline. An object with a deadline but no entry here is removed."""
        self.deadlines: Deadlines[RelatedKey] = Deadlines(self._lapse, schedule_wakeup)

    def put(self, related: Related) -> None:
        """Add or update an object."""
        before = self._state.related.get(related.key)
        self._cancel_replacement(related.key)
        after = self._schedule_replacement(related)
        self._state.put_related(after)
        remember_counters(self._state, before, after)

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is stored."""
        self._cancel_replacement(key)
        before = self._state.related.get(key)
        if before is not None:
            self._state.remove_related(key)
            remember_counters(self._state, before, None)

    def _schedule_replacement(self, related: Related) -> Related:
        """If the object is a new volume, schedule its replacement. Return the form of the object that applies now."""
        lapse = no_longer_new(related)
        if lapse is None:
            return related

        wall_time_of_lapse, replacement = lapse
        seconds_left = (wall_time_of_lapse - self._clock.wall()) / SECOND
        if seconds_left <= 0:
            return replacement
        self._replacements[related.key] = replacement
        self.deadlines.set(related.key, self._clock.monotonic() + seconds_left)
        return related

    def _cancel_replacement(self, key: RelatedKey) -> None:
        if key in self._replacements:
            del self._replacements[key]
            self.deadlines.cancel(key)

    def _lapse(self, key: RelatedKey) -> None:
        if key in self._replacements:
            self._state.put_related(self._replacements.pop(key))
        else:
            self._state.remove_related(key)
