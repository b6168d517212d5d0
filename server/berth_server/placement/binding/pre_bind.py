"""PreBind: has the claims of a reserved item written, and waits until they are ready.

For example, a Pod needs a new volume. Berth writes the chosen Node to its PersistentVolumeClaim, and binds the Pod only
after a provisioner has made the volume. The plugins do no I/O. Each is asked for its next step, until none has one
left: `Send` these writes, `Await` a change of these objects, or `Fail`. An item's *assumptions* are the volumes and
devices that the plugins chose when it was reserved.

Each reservation waits in its own task, so it delays neither the driver nor other binds. Nothing is persisted: after a
failover, the new leader finds what was written in the claims and volumes, and that constrains its decision.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any, Final, TypeVar

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import RefusedError
from berth_server.framework.binding import Await, Fail, PreBindStep, Reserve, Send
from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle_state import guarded
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.objects.writes import ObjectWrite, PatchObject
from berth_server.placement.binding.changes import Changes
from berth_server.placement.binding.claim_writer import POLL_SECONDS, ClaimWriter, ItemStatusWrite, WriteRefusal
from berth_server.placement.binding.failures import is_transient
from berth_server.placement.binding.refused_candidates import RefusedCandidates
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.cycle_result import CycleResult
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.status.reporter import WAITING_FOR_CLAIMS, Reporter
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservations import End, Reservation, Reservations, State

T = TypeVar("T")
TIMEOUT_SECONDS: Final = 600.0
"""How long an item waits for its claims, unless a plugin asks for longer. This is also kube-scheduler's default."""
NOMINATE_SECONDS: Final = 1.0
"""An item that waits longer is nominated to its candidate, which autoscalers and the next leader respect."""
_FORBIDDEN: Final = 403


@dataclass(eq=False)
class PreBinder:
    """Runs the PreBind plugins of reservations."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _writer: ClaimWriter
    _changes: Changes
    _reporter: Reporter
    _telemetry: Telemetry
    _refused_on: RefusedCandidates
    """Remembers where claims have failed, so that the next attempt tries other candidates first."""
    _done: Callable[[str], Awaitable[None]]
    """Ends an attempt, as Done does."""
    _tasks: Tasks = field(default_factory=Tasks)

    def is_needed(self, reservation: Reservation) -> bool:
        """Whether a plugin still has a step to take before the item may be bound."""
        assumed = self._reader.state.assumed.of_holder(reservation.item.uid)
        return bool(assumed) and any(step is not None for step in self._steps(reservation, assumed))

    def start(
        self, held: Sequence[Reservation], work: Coroutine[Any, Any, T], attempt_id: str, name: str
    ) -> asyncio.Task[T]:
        """Move reservations to PRE_BINDING, and run `work`, which binds them, in its own task called `name`.

        The attempt lasts until the task ends, even if its driver calls Done earlier.
        """
        clock = self._reader.clock
        loop = asyncio.get_running_loop()
        for reservation in held:
            self._reservations.pre_bind(reservation, clock.monotonic() + TIMEOUT_SECONDS)

        def nominate() -> None:
            self._tasks.add(loop.create_task(self._nominate(held), name=f"nominate for {name}"))

        async def run() -> T:
            timer = clock.call_at(clock.monotonic() + NOMINATE_SECONDS, nominate)
            try:
                result = await work
            finally:
                timer.cancel()
            driver_has_finished = self._attempts.release(attempt_id)
            if driver_has_finished:
                await self._done(attempt_id)
            return result

        self._attempts.retain(attempt_id)  # suspends the attempt's lease until `release` in `run`
        task = loop.create_task(run(), name=name)
        self._tasks.add(task)
        task.add_done_callback(lambda _: work.close())  # in case the task was cancelled before it started
        return task

    async def stop(self) -> None:
        """Cancel the binds that wait for claims."""
        self._tasks.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._writer.stop()

    async def run(self, reservation: Reservation) -> PlacementError | None:
        """Wait until the claims of a PRE_BINDING reservation are ready, or return why the item cannot be bound.

        A failure is recorded on the attempt. The caller must then drop the reservation, unless it has already ended.
        """
        began = self._reader.clock.monotonic()
        failed = await self._until_ready(reservation)
        self._telemetry.metrics.cycle_duration["pre_bind"].observe(self._reader.clock.monotonic() - began)
        item = reservation.item
        if not self._is_open(reservation):
            message = f"the reservation of {item.title} ended while it waited for its claims: plan again."
            return PlacementError(Reason.UNKNOWN_RESERVATION, message, metadata={"reservation_id": reservation.id})
        if failed is None:
            return None
        if failed.is_refusal:  # the candidate or its devices are at fault
            self._refused_on.unusable(self._item(reservation), reservation.candidate.uid, failed.devices)
        failure = failed.message
        self._telemetry.log.warning(
            "PreBind failed", item=item.title, run_uid=item.uid, namespace=item.namespace, reason=failure
        )
        message = f"{item.title} was not assigned: {failure}."
        error = PlacementError(Reason.BIND_REFUSED, message, metadata={"reason": "PreBindFailed"})
        self._attempts.record(reservation.attempt_id, CycleResult(Wait(WaitReason.PRE_BIND_FAILED, failure), error))
        return error

    def ended(self, reservation: Reservation, end: End) -> None:
        """Wake the task of a reservation that has ended. If PreBind ran in vain, let the plugins clean up."""
        # `pre_bound` has the assumptions for which PreBind was started.
        if not reservation.pre_bound:
            return
        self._changes.notify(reservation.id)
        if end is End.HANDED_OVER:
            return  # the item is bound, and needs its claims
        item = self._reader.state.items.get(reservation.item.uid, reservation.item)
        if item.assigned:
            return  # another scheduler has bound it, and it may be using the claims
        try:
            for plugin, own in self._plugins(reservation, reservation.pre_bound):
                # `guarded` calls the plugin's method, and turns an exception into a PluginError.
                writes = guarded(plugin.NAME, plugin.roll_back, item, own, self._reader.state.view(item))
                for _, of_one_object in groupby(writes, key=lambda write: write.title):
                    self._writer.undo(list(of_one_object))
        except PluginError:
            self._telemetry.log.exception("internal error during a rollback", item=item.title, run_uid=item.uid)

    async def _nominate(self, held: Sequence[Reservation]) -> None:
        """Show on each item where it will go and what it waits for."""
        async for reservation in ShortSteps(self._reader.clock).each(held):
            self._show_wait(reservation)

    def _show_wait(self, reservation: Reservation) -> None:
        # The status of a caller's item stores its reservation, and must stay. See `placement.callers.records`.
        if self._is_open(reservation) and not reservation.is_callers:
            message = f"waiting for {reservation.waiting_for or 'the claims of its group'}"
            self._reporter.reserved(reservation.item.uid, reservation.candidate.name, message, WAITING_FOR_CLAIMS)

    async def _until_ready(self, reservation: Reservation) -> Fail | None:
        """Return None when all plugins are done or the reservation has ended, otherwise the failure."""
        clock = self._reader.clock
        began = reservation.held_until - TIMEOUT_SECONDS  # `start` has set `held_until` to the time-out
        last_writes = None
        while self._is_open(reservation):
            steps = [step for step in self._steps(reservation, reservation.pre_bound) if step is not None]
            if not steps:
                reservation.waiting_for = ""
                return None
            for step in steps:
                if isinstance(step, Fail):
                    return step
            waits = [step for step in steps if isinstance(step, Await)]
            writes = self._writes(reservation, [step for step in steps if isinstance(step, Send)])
            reservation.waiting_for = self._writer.describe(writes) if writes else waits[0].message
            # A profile may give devices longer than TIMEOUT_SECONDS, for example to attach them through a fabric.
            reservation.held_until = max([reservation.held_until, *(began + step.timeout for step in waits)])
            if clock.monotonic() >= reservation.held_until:
                # If a write is still open, the fault is not the candidate's.
                return _timed_out(reservation, reservation.held_until - began, waits, is_refusal=not writes)
            # If the same writes come twice in a row, they had no effect on the view, so pause before the next try.
            if writes and writes != last_writes:
                last_writes = writes
                refusal = await self._send(reservation, writes)
                # A caller's reservation survives a temporary failure, so the loop then tries again.
                if refusal and not (reservation.outlasts_bind and is_transient(refusal.error)):
                    return Fail(self._refused(refusal))
            else:
                last_writes = None
                await self._changes.wait([reservation.id, *_awaited_uids(waits)], POLL_SECONDS)
        return None

    async def _send(self, reservation: Reservation, writes: list[ObjectWrite]) -> WriteRefusal | None:
        """Send writes, and wait at most until the reservation ends or times out. The writes continue in any case."""
        batch = self._writer.send(writes, reservation.pre_bound)
        batch.add_done_callback(lambda _: self._changes.notify(reservation.id))
        while not batch.done():
            left = reservation.held_until - self._reader.clock.monotonic()
            if left <= 0 or not self._is_open(reservation):
                return None
            # A webhook that is down fails each try with a 500, perhaps long after the item was nominated.
            waiting_for = self._writer.describe(writes)
            if waiting_for != reservation.waiting_for:
                reservation.waiting_for = waiting_for
                self._show_wait(reservation)
            await self._changes.wait([reservation.id], min(left, POLL_SECONDS))
        return batch.result()

    def _steps(self, reservation: Reservation, assumed: Assumptions) -> Iterator[PreBindStep]:
        """Yield the next step of each plugin, or None for a plugin that is done."""
        item = self._item(reservation)
        view = self._reader.state.view(item)
        wall = self._reader.clock.wall()
        if write := self._writer.undoing(assumed):
            # A claim whose allocation is being removed may only look ready.
            yield Await(f"{write.title} to be freed", [write.uid])
        for plugin, own in self._plugins(reservation, assumed):
            try:
                yield guarded(plugin.NAME, plugin.pre_bind, item, reservation.candidate, own, view, wall)
            except PluginError as error:
                self._telemetry.log.exception("internal error during PreBind", item=item.title, run_uid=item.uid)
                yield Fail(f"plugin {error.plugin} failed with an internal error")

    def _plugins(self, reservation: Reservation, assumed: Assumptions) -> Iterator[tuple[Reserve, Assumptions]]:
        """Yield each plugin that has made one of the assumptions, with its own assumptions."""
        for plugin in self._reader.profile_of(reservation.item, reservation.profile).reservers:
            if own := tuple(assumption for assumption in assumed if assumption.plugin == plugin.NAME):
                yield plugin, own

    def _writes(self, reservation: Reservation, sends: list[Send]) -> list[ObjectWrite]:
        """Return the plugins' writes. A write that names no object is a patch of the item's own status."""
        return [
            write if isinstance(write, ObjectWrite) else ItemStatusWrite.of(self._item(reservation), write)
            for send in sends
            for write in send.writes
        ]

    def _refused(self, refusal: WriteRefusal) -> str:
        """Describe a refused write. After a 403, name the right that Berth needs."""
        write = refusal.write
        error = refusal.error
        if isinstance(error, RefusedError) and error.code == _FORBIDDEN and not isinstance(write, ItemStatusWrite):
            resource = self._reader.kinds.followed[write.kind].api.resource
            part = f"/{write.subresource}" if isinstance(write, PatchObject) and write.subresource else ""
            return f"Berth may not write {write.title}: it needs the right to {write.verb} {resource}{part} ({error})"
        return f"cannot write {write.title}: {error}"

    def _item(self, reservation: Reservation) -> Item:
        return self._reader.state.items.get(reservation.item.uid, reservation.item)

    def _is_open(self, reservation: Reservation) -> bool:
        """Whether the reservation still exists and waits for its claims."""
        return self._reservations.get(reservation.id) is not None and reservation.state is State.PRE_BINDING


def waiting_for_claims(title: str) -> PlacementError:
    """Return the answer to a driver whose bind continues in the background."""
    message = f"{title} waits for its claims, and is bound when they are ready: call Done."
    return PlacementError(Reason.BIND_IN_PROGRESS, message, metadata={"state": State.PRE_BINDING.value})


def _timed_out(reservation: Reservation, seconds: float, waits: list[Await], *, is_refusal: bool) -> Fail:
    message = f"timed out after {seconds:.0f} s waiting for {reservation.waiting_for}"
    devices = [device for step in waits for device in step.devices]
    return Fail(message, is_refusal=is_refusal, devices=devices)


def _awaited_uids(waits: list[Await]) -> list[str]:
    return [uid for step in waits for uid in step.uids]
