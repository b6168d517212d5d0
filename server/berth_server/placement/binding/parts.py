"""Builds the objects of the binding cycle, and tells them when a reservation ends."""

from collections.abc import Awaitable, Callable

from berth_server.placement.binding.binder import Binder
from berth_server.placement.binding.changes import Changes
from berth_server.placement.binding.claim_writer import ClaimWriter
from berth_server.placement.binding.group_binder import GroupBinder
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.binding.pre_bind import PreBinder
from berth_server.placement.binding.retries import keep_place
from berth_server.placement.binding.settle import Settler
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.writes.dispatcher import Dispatcher
from berth_server.state.reservations import End, Reservation, State


class BindingParts:
    """The objects that take a reservation to its assignment.

    `done` ends an attempt, as the RPC Done does. It is needed when a bind has waited for claims in the background.
    """

    def __init__(
        self,
        context: ContextParts,
        dispatcher: Dispatcher,
        reporter: Reporter,
        reserver: Reserver,
        done: Callable[[str], Awaitable[None]],
    ) -> None:
        self._context = context
        reader = context.reader
        ingest = context.ingest
        telemetry = context.telemetry
        reservations = context.reservations
        attempts = context.attempts
        jitter = context.given.jitter
        self.health = BindHealth(reader, ingest, context.queue, context.timers)

        # PreBind, which writes an item's claims and waits until they are ready.
        changes = Changes(reader.clock)
        ingest.subscribe(changes.updated)
        self.claim_writer = ClaimWriter(ingest, dispatcher, changes, telemetry.log, jitter)
        ingest.subscribe_rewound(self.claim_writer.rewound)  # called after etcd was restored from a backup
        self.pre_binder = PreBinder(
            reader, reservations, attempts, self.claim_writer, changes, reporter, telemetry, self.health.places, done
        )

        # The binder writes the assignment. It gives each write of unknown outcome to the settler.
        self.settler = Settler(
            reader,
            reservations,
            dispatcher,
            telemetry,
            jitter,
            self._landed,
            status_of=lambda uid: self.health.failures(uid).status,
        )
        self.binder = Binder(
            reader,
            reservations,
            attempts,
            dispatcher,
            self.health,
            telemetry,
            reserver,
            self.pre_binder,
            self.settler.take,
        )

        trees = Trees(reader)
        holds = GroupHolds(reader, reservations, telemetry, trees)
        self.group_binder = GroupBinder(
            reader, reservations, attempts, trees, holds, self.binder, self.pre_binder, dispatcher
        )

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Clean up after a bind, however it has ended."""
        # The watch has shown that a write with an unknown outcome was applied.
        if end is End.HANDED_OVER and reservation.state is State.UNCONFIRMED:
            self._landed(reservation)
        self.health.answered(reservation.item)  # its write no longer counts as stalled
        self.pre_binder.ended(reservation, end)
        # If the write has failed, keep the candidate for the item's retry.
        keep_place(self._context.reader, self._context.ingest, self.health, reservation, end)

    def _landed(self, reservation: Reservation) -> None:
        """Count a bind that has turned out to be a success after its outcome was unknown."""
        self.binder.count_scheduled(reservation)
