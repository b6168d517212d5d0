"""Stores related objects in the state for `Ingest`, and makes the changes that no watch event reports.

- A new volume counts against the reported storage capacity only for a while. At its deadline, it is replaced by a copy
  that does not count.
- Berth stores some of its own decisions as related objects, such as a place that is kept for the retry of a bind.
  `Ingest.put_own` stores those without `put`, and may set a deadline in `deadlines`. Then the object is removed.
- If a DRA driver stops publishing an allocated device, the counters that the device consumes must be remembered.

All three become ordinary changes of the state. So they wake waiting items, and dumps, replays and simulations see them.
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
        """For each new volume, the copy that replaces it at its deadline."""
        self.deadlines: Deadlines[RelatedKey] = Deadlines(self._replace_or_remove, schedule_wakeup)
        """The deadlines of both the new volumes and Berth's own objects."""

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
        later_form = no_longer_new(related)
        if later_form is None:
            return related

        wall_deadline, replacement = later_form
        seconds_left = (wall_deadline - self._clock.wall()) / SECOND
        if seconds_left <= 0:
            return replacement
        self._replacements[related.key] = replacement
        self.deadlines.set(related.key, self._clock.monotonic() + seconds_left)
        return related

    def _cancel_replacement(self, key: RelatedKey) -> None:
        """Cancel the deadline of a new volume. That of one of Berth's own objects stays."""
        if key in self._replacements:
            del self._replacements[key]
            self.deadlines.cancel(key)

    def _replace_or_remove(self, key: RelatedKey) -> None:
        """Handle a deadline: replace a new volume, or remove one of Berth's own objects."""
        is_new_volume = key in self._replacements
        if is_new_volume:
            self._state.put_related(self._replacements.pop(key))
        else:
            self._state.remove_related(key)
