"""Histories in which callers compete with the driver's Pods for four places, while writes, calls and leaders fail.

Each step takes half a second. `world` and `holds.callers` have the invariants.
"""

import sys
from math import inf
from typing import Final

from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from hypothesis.strategies import booleans, integers, sampled_from

from testkit.fakes.gated_store import HeldWrite
from testkit.machine.callers.world import CallersWorld
from testkit.machine.cluster_rules import PICK, picked
from testkit.machine.holds.callers import Caller, Habits
from testkit.machine.holds.needs import NEEDS, NODE_CPU, node_with_supplies
from testkit.machine.holds.world import Workload
from testkit.machine.machine import PlacementMachine
from testkit.machine.network import REFUSALS
from testkit.machine.preemption.pods import is_terminating, name_of, node_of

FAULT: Final = sampled_from(("403", "409", "429", "fenced", "lost write", "lost answer", "crash", "crash"))
_MOST_CALLERS: Final = 4
_CPU: Final = NODE_CPU // 2


class CallersMachine(RuleBasedStateMachine):
    """Starts with a gang that waits in line, and with Pods of the lowest priority that want every place."""

    world: CallersWorld
    coverage = PlacementMachine.coverage

    @initialize(need=sampled_from(("cpu", "cpu", "devices", "attach slots")), fault=FAULT)
    def begin(self, need: str, fault: str) -> None:
        self.world = world = CallersWorld(self.coverage, latency=1)
        self._steps, self._shape, self._between_binds = 0, NEEDS[need][0], fault
        for thing in (*node_with_supplies("n0", "a"), *node_with_supplies("n1", "a")):
            world.cluster.put(thing)
        world.add(Workload("rival", self._shape, _CPU, 0, 5))
        world.settle(2)
        self.call("gang", 10, wait=20, seconds=0, longest_call=inf, preempts=True)

    # --- callers and the cluster ----------------------------------------------------------------------------------

    @rule(
        what=sampled_from(("Pod", "stand-in", "gang", "gang", "late")),
        priority=sampled_from((10, 20, 30)),
        wait=sampled_from((0, 3, 20, 20)),
        seconds=sampled_from((0, 2, 6)),
        preempts=booleans(),
        longest_call=sampled_from((1, inf, inf)),
    )
    def call(self, what: str, priority: int, wait: int, seconds: int, longest_call: float, *, preempts: bool) -> None:
        world = self.world
        if len(world.callers) < _MOST_CALLERS:
            workload = Workload(world.new_name("called"), self._shape, _CPU, priority, 1, None if preempts else "Never")
            if what == "gang":
                workload.size, workload.gang = 2, "single"
            habits = Habits(
                seconds, wait, is_late=what == "late", has_stand_in=what == "stand-in", longest_call=longest_call
            )
            world.start(Caller(world, workload, self.coverage, habits))

    @rule(pick=PICK)
    def end_pod(self, pick: int) -> None:
        busy = {name for caller in self.world.callers for name in caller.names}
        for pod in picked((pod for pod in self.world.pods() if node_of(pod) and name_of(pod) not in busy), pick):
            self.world.cluster.remove(pod)

    @rule(seconds=sampled_from((1, 3)))
    def wait(self, seconds: int) -> None:
        """Writes that are in flight take this much longer."""
        self.world.wait(seconds)

    # --- faults ---------------------------------------------------------------------------------------------------

    @rule(gate=sampled_from(("Pod", "ResourceClaim", "plan", "done")), steps=integers(1, 3))
    def lag(self, gate: str, steps: int) -> None:
        self.world.gates.closed[gate] = steps

    @rule(pick=PICK)
    def break_connection(self, pick: int) -> None:
        for caller in picked((caller for caller in self.world.callers if caller.is_waiting), pick):
            self.world.run(caller.break_connection())

    @rule(fault=FAULT)
    def strike_between_next_binds(self, fault: str) -> None:
        self._between_binds = fault

    @rule(fault=FAULT, pick=PICK)
    def strike_write(self, fault: str, pick: int) -> None:
        for write in picked(self._writes(), pick):
            self._strike(write, fault)

    @rule(pick=PICK)
    def land_late(self, pick: int) -> None:
        for write in picked(self.world.network.late, pick):
            self.world.run(self.world.network.land(write))

    def _writes(self) -> list[HeldWrite]:
        return [write for write in self.world.network.writes if write.ref.name.startswith("called")]

    def _strike(self, write: HeldWrite, fault: str) -> None:
        world, pod = self.world, write.ref.name.partition(".")[0]
        if fault == "crash":
            world.fail_over(behind=2)
            return
        if write.status:
            world.disturbed.add(pod)
        elif fault == "403":
            world.forbidden.add(pod)
        if fault == "lost answer":
            world.run(world.network.land(write))
        if fault in REFUSALS:
            world.network.refuse(write, REFUSALS[fault]())
        else:
            world.network.lose(write)

    def _split_gang(self) -> None:
        for caller in self.world.callers:
            binds = [write for write in self._writes() if write.target and write.ref.name in caller.names]
            if len(binds) > 1 and self._between_binds:
                self.world.run(self.world.network.answer(binds.pop(self._steps % 2)))
                self._strike(binds[0], self._between_binds)
                self._between_binds = ""
                self.coverage["faults between the binds of a gang"] += 1

    # --- checks ---------------------------------------------------------------------------------------------------

    @invariant()
    def is_safe(self) -> None:
        self.coverage["steps" if self._steps else "histories"] += 1
        self._steps += 1
        self.world.loop.run_for(0.5)
        self._split_gang()
        self._remove_victims()
        self.world.end_step()

    def _remove_victims(self) -> None:
        for pod in filter(is_terminating, self.world.pods()):
            for caller in self.world.callers:
                if name_of(pod) in caller.names:
                    caller.occurred |= {"ItemChanged", "NewLeader"}  # no leader can tell that it was bound
            self.world.cluster.remove(pod)

    def teardown(self) -> None:
        """Unless the history has failed, check that every caller gets an answer, and that nothing is left of it."""
        if not hasattr(self, "world"):
            return
        try:
            if sys.exception() is None:
                self._check_end()
        finally:
            self.world.close()

    def _check_end(self) -> None:
        world = self.world
        for _ in range(20):
            self._remove_victims()
            world.settle(3)
        assert not world.callers, f"RELY: {world.callers[0].workload.name} is neither bound nor told a cause"
        waiters = world.replica.service.reader.waiters
        left = [*world.replica.reservations, *waiters.with_open_call, *waiters.between_calls, *waiters.named_by]
        assert not left, f"LEAK: {left[0]} outlasts its caller"
