"""Histories in which large Pods and gangs compete with small Pods that their controllers keep replacing.

`promises`, `callers`, `troubles`, `yielding` and `turns` have the invariants. In the end, the older Pods are replaced
one by one while a standing reservation waits, and then no Pod ends any more.
The faults are those under which the promises hold: watches lag, controllers stall, and a write fails a few times.
"""

import sys
from collections import Counter
from typing import Final

from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from hypothesis.strategies import booleans, integers, sampled_from

from berth_server.api.ports import KubeError, RefusedError
from testkit.builders import Json
from testkit.machine.cluster import uid_of
from testkit.machine.cluster_rules import PICK, picked
from testkit.machine.holds.callers import LONGEST_SECONDS, Caller, Habits
from testkit.machine.holds.needs import NEEDS, NODE_CPU, node_with_supplies
from testkit.machine.holds.promises import STANDING
from testkit.machine.holds.troubles import check_trouble
from testkit.machine.holds.turns import check_steering, check_turn
from testkit.machine.holds.world import HoldsWorld, Workload
from testkit.machine.holds.yielding import check_yield
from testkit.machine.machine import PlacementMachine
from testkit.machine.network import REFUSALS
from testkit.machine.preemption.pods import is_running, is_terminating, name_of, node_of
from testkit.objects.volumes import CLAIM, VOLUME

NEED: Final = sampled_from(tuple(NEEDS))
GANG: Final = sampled_from(("", "", "", "single", "all"))
POLICY: Final = sampled_from((None, None, "Never"))
MOST_PODS: Final = 12
MOST_FAILURES: Final = 3
"""For each Pod. This is below the number of retries that a hold covers."""


class HoldsMachine(RuleBasedStateMachine):
    """Starts with two Nodes of one zone. Their cpu is used up, and small Pods without cpu use the contested need."""

    world: HoldsWorld
    coverage = PlacementMachine.coverage

    @initialize(need=NEED, latency=sampled_from((0, 1, 1)), size=integers(1, 4), gang=GANG, policy=POLICY)
    def begin(self, need: str, latency: int, size: int, gang: str, policy: str | None) -> None:
        self.world = world = HoldsWorld(self.coverage, latency=latency)
        self._steps, self._need, self._failures = 0, need, Counter[str]()
        self._refusals: list[KubeError] = []
        world.network.admit = self._admit
        for thing in (*node_with_supplies("n0", "a"), *node_with_supplies("n1", "a")):
            world.cluster.put(thing)
        small, _ = NEEDS[need]
        world.add(Workload("small", small, 0, 0, 1 if need == "volume" else size))
        world.add(Workload("filler", NEEDS["cpu"][0], NODE_CPU // 2, 0, 4))
        world.settle(2)
        self.create_large(20, gang, policy)

    def _add(self, workload: Workload) -> None:
        if sum(other.size for other in self.world.workloads) < MOST_PODS:
            self.world.add(workload)

    def _terminating(self) -> list[Json]:
        return list(filter(is_terminating, self.world.pods()))

    # --- the cluster ----------------------------------------------------------------------------------------------

    @rule(priority=sampled_from((10, 20, 30)), gang=GANG, policy=POLICY)
    def create_large(self, priority: int, gang: str, policy: str | None) -> None:
        """Each of its Pods needs a whole Node."""
        name, large = self.world.new_name("large"), NEEDS[self._need][1]
        self._add(Workload(name, large, NODE_CPU, priority, 2 if gang else 1, policy, gang))

    @rule(
        need=sampled_from((None,) * len(NEEDS) + tuple(NEEDS)),
        cpu=integers(0, 1),
        priority=sampled_from((0, 10, 20)),
        gang=GANG,
    )
    def create_small(self, need: str | None, cpu: int, priority: int, gang: str) -> None:
        """Half of these want the contested need, and the others any."""
        name, small = self.world.new_name("small"), NEEDS[need or self._need][0]
        self._add(Workload(name, small, cpu, priority, 2 if gang else 1, None, gang))

    @rule(need=sampled_from((None, *NEEDS)), priority=sampled_from((0, 20, 25)), gang=GANG, seconds=integers(0, 12))
    def call(self, need: str | None, priority: int, gang: str, seconds: int) -> None:
        """A controller reserves, prepares for some seconds and binds. With 0, it renews too late."""
        world, (small, large) = self.world, NEEDS[need or self._need]
        workload = Workload(world.new_name("called"), small, seconds % 2, priority, 2 if gang else 1, None, gang)
        habits = Habits(seconds, is_late=not seconds, has_stand_in=not gang and seconds % 3 == 1)
        world.run(Caller(world, workload, self.coverage, habits).place())
        world.settle(1)
        is_first = not any(other.name.startswith("rival") for other in world.workloads)
        if seconds > 6 and is_first and world.replica.service.reservations.of_callers():
            world.add(Workload(world.new_name("rival"), large, NODE_CPU, 30, 2))

    @rule(pick=PICK)
    def finish_termination(self, pick: int) -> None:
        for pod in picked(self._terminating(), pick):
            self.world.cluster.remove(pod)

    @rule(pick=PICK)
    def restart_pod(self, pick: int) -> None:
        for pod in picked(filter(is_running, self.world.pods()), pick):
            self.world.safety.lose(pod)
            self.world.terminate(pod)

    @rule(zone=sampled_from("ab"))
    def add_node(self, zone: str) -> None:
        """It comes late, because it ends most contests."""
        if self._steps > 30 and len(self.world.cluster.now("Node")) < 3:
            for thing in node_with_supplies("n2", zone):
                self.world.cluster.put(thing)

    @rule(seconds=sampled_from((1, 3, 11)), reserves=booleans())
    def wait(self, seconds: int, *, reserves: bool) -> None:
        """Time passes without faults, because holds do not outlast a long one."""
        self.world.settle(seconds)
        if reserves:
            self.world.check_standings()

    # --- faults ---------------------------------------------------------------------------------------------------

    @rule(gate=sampled_from(("Pod", "ResourceClaim", CLAIM, VOLUME, "controllers")), steps=integers(1, 4))
    def lag(self, gate: str, steps: int) -> None:
        self.world.gates.closed[gate] = steps

    @rule(refusal=sampled_from(("403", "429")), binds=integers(1, 3))
    def refuse_next_binds(self, refusal: str, binds: int) -> None:
        """Admission refuses some bindings. Dry runs are among them."""
        self._refusals = [REFUSALS[refusal]() for _ in range(binds)]

    @rule()
    def lose_writes(self) -> None:
        """The bindings and the writes of claims that are in flight time out."""
        network = self.world.network
        for write in list(network.writes):
            if (write.target or write.ref.kind.endswith("Claim")) and self._may_fail(write.ref.name.partition(".")[0]):
                network.lose(write)

    def _admit(self, name: str, _node: str) -> KubeError | None:
        if not (self._refusals and self._may_fail(name)):
            return None
        reserved = (pod for pod in self.world.pods() if uid_of(pod) in self.world.replica.service.state.reserved)
        self.world.safety.make("a failed write", (pod for pod in reserved if name_of(pod) == name))
        if isinstance(self._refusals[-1], RefusedError):
            self.world.forbidden.add(name)
        return self._refusals.pop()

    def _may_fail(self, name: str) -> bool:
        self._failures[name] += 1
        return self._failures[name] <= MOST_FAILURES

    # --- checks ---------------------------------------------------------------------------------------------------

    @invariant()
    def is_safe(self) -> None:
        """Let the server and the controllers react to the step. `Promises` checks each decision."""
        self.coverage["steps" if self._steps else "histories"] += 1
        self._steps += 1
        self.world.end_step()

    def teardown(self) -> None:
        """Unless the history has failed, check that every promise is kept, and that no hold lasts for ever."""
        if not hasattr(self, "world"):
            return
        try:
            if sys.exception() is None:
                self.world.settle(LONGEST_SECONDS)
                self._check_promises()
                self._check_standing()
                self._refusals.clear()
                check_trouble(self.world, self.coverage, pick=self.world.network.written)
                check_yield(self.world, self.coverage)
                check_steering(self.world, self.coverage)
                check_turn(self.world, self.coverage, pick=self.world.network.written)
        finally:
            self.world.close()

    def _check_promises(self) -> None:
        """Victims go one by one, so that their replacements get every chance."""
        world = self.world
        for _ in range(4 * MOST_PODS):
            world.settle(3)
            if terminating := self._terminating():
                world.cluster.remove(terminating[0])
            elif not any(world.safety.broken()):
                break
        broken = next(world.safety.broken(), "")
        assert not broken, broken

    def _check_standing(self) -> None:
        world, state = self.world, self.world.replica.service.state
        world.settle(12)
        world.check_standings()
        standing = next(iter(state.kept_places.standings), None)
        if standing is None:
            return
        waiting = [pod for pod in world.pods() if uid_of(pod) in dict(standing.assignments)]
        world.safety.make(STANDING, waiting)
        for pod in [pod for pod in world.pods() if node_of(pod)]:
            if not any(world.safety.broken()):
                return
            if uid_of(pod) in map(uid_of, world.pods()):
                world.safety.lose(pod)
                world.cluster.remove(pod)
            world.settle(12)
        self._check_promises()
