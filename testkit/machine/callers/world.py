"""A world whose callers outlive its leaders, with the invariant TURN and the part of RELY that concerns records.

All its Pods have the same needs, so a place that one of them gets would have suited any other.
"""

import asyncio
from collections import Counter
from typing import Final

from berth_server.state.reservation_records import Reservation
from testkit.builders import Json
from testkit.machine.cluster import uid_of
from testkit.machine.holds.callers import Caller
from testkit.machine.holds.promises import Promises
from testkit.machine.holds.world import HoldsWorld
from testkit.machine.preemption.pods import capacity_of, cpu_of, group_of, name_of, node_of

_RETURN_SECONDS: Final = 2


class _NoPromises(Promises):
    """ONCE does not hold where Nodes and leaders go away."""

    def check(self) -> None:
        self._open.clear()


class CallersWorld(HoldsWorld):
    """`disturbed` has the names of the Pods of which the history has broken a write of the status."""

    promises = _NoPromises

    def __init__(self, coverage: Counter[str], *, latency: int) -> None:
        self._callers: list[Caller] = []
        self.disturbed: set[str] = set()
        super().__init__(coverage, latency=latency)

    @property
    def callers(self) -> list[Caller]:
        """Those that are still at work."""
        return [caller for caller in self._callers if not caller.is_done]

    def start(self, caller: Caller) -> None:
        self._callers.append(caller)
        self.run(self._find_leader(caller, 0))

    def end_step(self) -> None:
        """See World."""
        super().end_step()
        for node in self.cluster.now("Node").values():
            used = cpu_of(pod for pod in self.pods() if node_of(pod) == name_of(node))
            assert used <= capacity_of(node), f"CAP: the Pods of {name_of(node)} use {used} cpu"

    # --- failovers ------------------------------------------------------------------------------------------------

    def fail_over(self, behind: int) -> None:
        """See World. Only a reservation without its records may be lost."""
        held = {one.item.uid: one.id for one in self.replica.reservations}
        recorded = [pod for pod in self.pods() if _scheduled(pod).get("reason") == "Reserved" and not node_of(pod)]
        stored = [pod for pod in recorded if held.get(uid_of(pod), "no ID") in _scheduled(pod)["message"]]
        for caller in self.callers:
            if caller.id:
                self._check_records(caller, stored, is_held=all(uid_of(pod) in held for pod in caller.unbound()))
            if len(stored) < len(recorded):
                caller.occurred.add("Taken")  # the record of a reservation that has ended competes for its place
        super().fail_over(behind)
        for caller in self.callers:
            self.run(self._find_leader(caller, _RETURN_SECONDS))

    def _check_records(self, caller: Caller, stored: list[Json], *, is_held: bool) -> None:
        unbound = caller.unbound()
        is_split = 0 < len(unbound) < len(caller.names) and is_held
        self._coverage["failovers between the binds of a gang"] += is_split
        if any(pod not in stored for pod in unbound):
            is_excused = not is_split or self.disturbed.intersection(caller.names)
            assert is_excused, f"RELY: {caller.workload.name} is bound in part, and has no record of the rest"
            caller.occurred.add("NewLeader")

    async def _find_leader(self, caller: Caller, seconds: float) -> None:
        await asyncio.sleep(seconds)
        while not self.replica.leads:  # noqa: ASYNC110 -- as a client does
            await asyncio.sleep(0.5)
        await caller.place()

    # --- TURN -----------------------------------------------------------------------------------------------------

    def _start_replica(self) -> None:
        super()._start_replica()
        reservations = self.replica.service.reservations
        began = reservations.began

        def checked(reservation: Reservation) -> None:
            self._check_turn(reservation)
            began(reservation)

        reservations.began = checked

    def _check_turn(self, new: Reservation) -> None:
        """Check a reservation that the queue has made. Plan takes what is free, and a partly bound gang goes first."""
        waiting = [caller for caller in self.callers if caller.is_waiting]
        is_of_queue = new.attempt_id or any(new.item.name in caller.names for caller in waiting)
        members = [pod for pod in self.replica.view("Pod").values() if new.group and group_of(pod) == new.item.group]
        if new.is_inherited or not is_of_queue or any(map(node_of, members)):
            return
        for caller in filter(self._is_in_line, waiting):
            if len(caller.names) <= max(len(members), 1) and caller.workload.priority > new.item.priority:
                self.loop.fail(AssertionError(f"TURN: {new.item.name} overtakes {caller.workload.name}"))

    def _is_in_line(self, caller: Caller) -> bool:
        """Whether its Pods show that they found no place, and none is reserved, kept or being freed for them since."""
        state, pods = self.replica.service.state, caller.unbound()
        if len(pods) < len(caller.names) or any(_scheduled(pod).get("reason") != "Unschedulable" for pod in pods):
            return False
        return not any(uid in state.reserved or state.kept_places.is_nominee(uid) for uid in map(uid_of, pods))


def _scheduled(pod: Json) -> Json:
    return next((shown for shown in pod["status"].get("conditions") or () if shown["type"] == "PodScheduled"), {})
