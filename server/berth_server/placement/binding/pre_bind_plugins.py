"""Asks the PreBind plugins what must happen to an item's claims before the item can be bound, or after it was not.

The plugins do no I/O. Each answers with its next step: `Send` these writes, `Await` a change of these objects, or
`Fail`. A plugin is asked only about the volumes or devices that it chose itself when the item was reserved. `pre_bind`
carries the steps out.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from berth_server.framework.binding import Await, Fail, PreBindStep, Reserve, Send
from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle_state import guarded
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.writes import ObjectWrite
from berth_server.observability.logging import Log
from berth_server.placement.binding.claim_writer import ClaimWriter, ItemStatusWrite
from berth_server.placement.context.reader import Reader
from berth_server.state.reservation_records import Reservation


class PendingSteps(Frozen):
    """What all plugins together still need for one item."""

    writes: Sequence[ObjectWrite]
    waits: Sequence[Await]

    def awaited_uids(self) -> list[str]:
        """Return the UIDs of the objects whose change may end a wait."""
        return [uid for wait in self.waits for uid in wait.uids]


@dataclass(eq=False)
class PreBindPlugins:
    """Calls the plugins of a reservation's profile. `guarded` turns any exception of a plugin into a PluginError."""

    _reader: Reader
    _writer: ClaimWriter
    _log: Log

    def has_steps(self, reservation: Reservation) -> bool:
        """Whether a plugin still has a step to take before the item may be bound."""
        assumed = self._reader.state.assumed.of_claimant(reservation.item.uid)
        if not assumed:
            return False
        return any(step is not None for step in self._ask_plugins(reservation, assumed))

    def next_steps(self, reservation: Reservation) -> PendingSteps | Fail | None:
        """Return what a PRE_BINDING reservation still needs, or the first failure. Return None if it is ready."""
        steps = [step for step in self._ask_plugins(reservation, reservation.pre_bound) if step is not None]
        if not steps:
            return None

        writes: list[ObjectWrite] = []
        waits: list[Await] = []
        for step in steps:
            if isinstance(step, Fail):
                return step
            if isinstance(step, Await):
                waits.append(step)
            elif isinstance(step, Send):
                writes.extend(self._writes_of(step, reservation))
        return PendingSteps(writes, waits)

    def roll_back(self, reservation: Reservation) -> None:
        """Start to undo what PreBind has written for a reservation that has ended without a bind."""
        item = self.current_item(reservation)
        if item.assigned:
            return  # another scheduler has bound it, and it may be using the claims
        try:
            for plugin, own_assumptions in self._plugins_with_assumptions(reservation, reservation.pre_bound):
                view = self._reader.state.view(item)
                writes = guarded(plugin.NAME, plugin.roll_back, item, own_assumptions, view)
                for _title, writes_of_one_object in groupby(writes, key=lambda write: write.title):
                    self._writer.undo(list(writes_of_one_object))
        except PluginError:
            self._log.exception("internal error during a rollback", item=item.title, run_uid=item.uid)

    def current_item(self, reservation: Reservation) -> Item:
        """Return the newest version of the reserved item, or the reserved version if the item was deleted."""
        return self._reader.state.items.get(reservation.item.uid, reservation.item)

    def _ask_plugins(self, reservation: Reservation, assumed: Assumptions) -> Iterator[PreBindStep]:
        """Yield the next step of each plugin, or None for a plugin that is done."""
        item = self.current_item(reservation)
        view = self._reader.state.view(item)
        wall = self._reader.clock.wall()

        # A claim whose allocation is being removed may only look ready.
        if write := self._writer.open_undo_write(assumed):
            yield Await(f"{write.title} to be freed", [write.uid])

        for plugin, own_assumptions in self._plugins_with_assumptions(reservation, assumed):
            try:
                yield guarded(plugin.NAME, plugin.pre_bind, item, reservation.candidate, own_assumptions, view, wall)
            except PluginError as error:
                self._log.exception("internal error during PreBind", item=item.title, run_uid=item.uid)
                yield Fail(f"plugin {error.plugin} failed with an internal error")

    def _plugins_with_assumptions(
        self, reservation: Reservation, assumed: Assumptions
    ) -> Iterator[tuple[Reserve, Assumptions]]:
        """Yield each plugin that has made one of the assumptions, with its own assumptions."""
        profile = self._reader.profile_of(reservation.item, reservation.profile)
        for plugin in profile.reservers:
            own_assumptions = tuple(assumption for assumption in assumed if assumption.plugin == plugin.NAME)
            if own_assumptions:
                yield plugin, own_assumptions

    def _writes_of(self, step: Send, reservation: Reservation) -> Iterator[ObjectWrite]:
        for write in step.writes:
            if isinstance(write, ObjectWrite):
                yield write
            else:  # a write that names no object is a patch of the item's own status
                yield ItemStatusWrite.of(self.current_item(reservation), write)
