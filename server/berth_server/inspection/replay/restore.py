"""Loads a dump into an empty service, and rewinds its state. The service must not be watching a cluster.

A server that answers from a dump only loads it. `replay` also rewinds it, to the state of each recorded decision.
"""

from typing import Any

from berth_server.inspection.replay.dump import Dump
from berth_server.placement.service import PlacementService
from berth_server.state.freshness import Pulse
from berth_server.state.journal import Table


class Restored:
    """A dump's state, loaded into `service`. Plugins read it just as they read a live state."""

    def __init__(self, service: PlacementService, dump: Dump) -> None:
        self._service = service
        self._undo = list(dump.journal)
        self._orphaned: dict[str, tuple[str, str]] = {}
        """Reservations whose item has not been restored yet, by item UID.

        A deletion removes the item before its reservation, so undoing it yields the reservation first.
        """
        for related in dump.related:
            service.state.put_related(related)
        for candidate, availability in dump.candidates:
            self._put(Table.CANDIDATES, candidate.uid, (candidate, availability))
        for group in dump.groups:
            service.state.put_group(group)
        for item in dump.items:
            service.state.put_item(item)
            service.cycle.rivals.follow(None, item)  # notes it as new, if it is a pending Pod of another scheduler
        for reservation in dump.reservations:
            service.reservations.restore(reservation)
        for holder, assumed in dump.assumed:
            service.state.assume(holder, assumed)
        for row in dump.queue:
            # The queue was listed after the state was captured, so it may contain newer items.
            if row.key.uid in service.state.items or service.state.groups.get(row.key.uid) is not None:
                service.queue.restore(row)
        service.decisions.restore(dump.decisions)
        service.state.take_events()  # drops the events, so that loading wakes nothing in the queue
        service.state.generation = dump.header.generation

    def rewind(self, generation: int) -> None:
        """Undo every change since `generation`, which the undo log must still cover. The queue is not rewound."""
        while self._undo:
            generation_before, table, key, replaced_value = self._undo[-1]
            if generation_before < generation:
                break
            self._undo.pop()
            if replaced_value is None:  # the change has added the key
                self._remove(table, key)
            else:
                self._put(table, key, replaced_value)
        self._service.state.take_events()

    def _put(self, table: Table, key: Any, value: Any) -> None:
        """Store a value in one table of the state. `Table` says what the key and the value are."""
        state = self._service.state
        match table:
            case Table.RELATED:
                state.put_related(value)
            case Table.CANDIDATES:
                # Use the availability from the dump instead of evaluating the heartbeat again. A `Pulse` is the status
                # of a heartbeat: fresh, stale or skewed. A candidate has one code of availability for each, in that
                # order,
                # so the position of the dump's code gives the pulse.
                candidate, availability = value
                codes_by_pulse = (candidate.unavailable, *(candidate.silent or ()))
                pulse = Pulse(codes_by_pulse.index(availability))
                state.put_candidate(candidate, monotonic=0.0, wall=0, pulse=pulse)
            case Table.GROUPS:
                state.put_group(value)
            case Table.ITEMS:
                state.put_item(value)
                if key in self._orphaned:
                    state.reserve(value, *self._orphaned.pop(key))
            # A reservation. Its key is the item's UID, and its value is the candidate's UID and name.
            case Table.HOLDS if key in state.items:
                state.reserve(state.items[key], *value)
            case Table.HOLDS:
                self._orphaned[key] = value
            case Table.ASSUMED:
                state.assume(key, value)

    def _remove(self, table: Table, key: Any) -> None:
        state = self._service.state
        match table:
            case Table.RELATED:
                state.remove_related(key)
            case Table.CANDIDATES:
                state.remove_candidate(key)
            case Table.GROUPS:
                state.remove_group(key)
            case Table.ITEMS:
                state.remove_item(key)
            case Table.HOLDS:
                state.unreserve(key)
            case Table.ASSUMED:
                state.assume(key, ())
