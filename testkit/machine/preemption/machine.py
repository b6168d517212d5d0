"""Histories in which Pods and gangs preempt on three small Nodes, under all the faults of `FaultRules`."""

import sys
from typing import Final

from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from hypothesis.strategies import booleans, integers, sampled_from

from berth_server.config.file import PreemptionConfig
from testkit.builders import Json
from testkit.groups.group_objects import pod_group
from testkit.machine.cluster import uid_of
from testkit.machine.cluster_rules import PICK, picked
from testkit.machine.fault_rules import FaultRules
from testkit.machine.machine import PlacementMachine
from testkit.machine.preemption.liveness import check_quiet
from testkit.machine.preemption.pods import is_running, is_terminating, name_of, node_of
from testkit.machine.preemption.world import PreemptingWorld
from testkit.pods import node_json

PRIORITY: Final = sampled_from((0, 10, 10, 20, 30))
CPU: Final = integers(1, 2)
NODES: Final = ("n0", "n1", "n2")
MOST_PODS: Final = 16


class PreemptionMachine(FaultRules, RuleBasedStateMachine):
    """Starts with full Nodes: a unit of mode `all` has one Pod on each, beside a single Pod."""

    world: PreemptingWorld
    coverage = PlacementMachine.coverage

    @initialize(
        latency=sampled_from((0, 1, 1, 2)),
        ending=sampled_from(("slow", "slow", "slow", "instant", "recreated", "refilled")),
        rate=sampled_from((2, 1000, 1000)),
        unit=sampled_from((0, 0, 10, 40)),
        cpu=CPU,
    )
    def begin(self, latency: int, ending: str, rate: int, unit: int, cpu: int) -> None:
        """`unit` is the priority of the unit."""
        config = PreemptionConfig(enabled=True, max_repeats=2, repeat_pause=60, evictions_per_minute=rate)
        self.world = world = PreemptingWorld(self.coverage, config, latency=latency, ending=ending)
        self._steps = 0
        world.cluster.put(pod_group("all", 2, priority=unit, disruptionMode={"all": {}}))
        for name in NODES:
            world.cluster.put(node_json(name))
            world.create(unit, 1, group="all", on=name)
            world.create(0, 1, on=name)
        world.create(20, cpu)

    def has_room(self) -> bool:
        return len(self.world.pods()) < MOST_PODS

    def has_terminating(self) -> bool:
        return bool(self._ending())

    def _ending(self) -> list[Json]:
        return [each for each in self.world.pods() if is_terminating(each) and uid_of(each) not in self.world.endless]

    def has_deletion(self) -> bool:
        return any(each.related for each in self.world.network.writes)

    # --- the cluster ----------------------------------------------------------------------------------------------

    @precondition(has_room)
    @rule(priority=PRIORITY, cpu=CPU, policy=sampled_from((None, None, None, "Never")))
    def create_pod(self, priority: int, cpu: int, policy: str | None) -> None:
        self.world.create(priority, cpu, preemptionPolicy=policy)

    @precondition(has_room)
    @rule(priority=PRIORITY, cpu=CPU, size=integers(2, 3), together=booleans())
    def create_gang(self, priority: int, cpu: int, size: int, *, together: bool) -> None:
        """A gang with a minimum of 2. Once it runs, it can be a victim."""
        name = self.world.new_name("all" if together else "gang")
        mode = {"all" if together else "single": {}}
        self.world.cluster.put(pod_group(name, 2, priority=priority, disruptionMode=mode))
        for _ in range(size):
            self.world.create(priority, cpu, group=name)

    @precondition(has_room)
    @rule(node=sampled_from(NODES), priority=sampled_from((0, 40)))
    def other_scheduler_binds(self, node: str, priority: int) -> None:
        """It ignores nominations, and even the Node's capacity."""
        self.world.create(priority, 1, on=node, scheduler="other")

    @precondition(has_terminating)
    @rule(pick=PICK, endless=sampled_from((False, False, False, True)))
    def finish_termination(self, pick: int, *, endless: bool) -> None:
        """A terminating Pod disappears, or turns out never to."""
        world = self.world
        for pod in picked(self._ending(), pick):
            self.coverage["endless terminations"] += endless
            if endless:
                world.endless.add(uid_of(pod))
            else:
                world.cluster.remove(pod)

    @precondition(has_terminating)
    @rule(pick=PICK, priority=sampled_from((0, 0, 20)))
    def replace_terminated_pod(self, pick: int, priority: int) -> None:
        """A terminating Pod disappears, and a small Pod arrives that would fit in its place."""
        for pod in picked(self._ending(), pick):
            self.world.cluster.remove(pod)
            self.world.create(priority, 1, preemptionPolicy="Never")

    @rule(pick=PICK)
    def delete_running_pod(self, pick: int) -> None:
        for pod in picked(filter(is_running, self.world.pods()), pick):
            self.world.terminate(pod)

    @rule(pick=PICK)
    def delete_pending_pod(self, pick: int) -> None:
        for pod in picked((each for each in self.world.pods() if not node_of(each)), pick):
            self.coverage["nominated Pods deleted"] += bool(pod["status"].get("nominatedNodeName"))
            self.world.audit.excuse()
            self.world.cluster.remove(pod)

    @rule(name=sampled_from(NODES), change=sampled_from(("delete", "cordon", "replace", "replace")))
    def change_node(self, name: str, change: str) -> None:
        """The Pods of a deleted Node stay, as they do until the garbage collector runs."""
        cluster = self.world.cluster
        node = next((each for each in cluster.now("Node").values() if name_of(each) == name), None)
        self.world.audit.excuse()
        if node is None or change == "replace":
            cluster.put(node_json(name))
        elif change == "cordon":
            cluster.edit(node, {"spec": {"unschedulable": not node["spec"].get("unschedulable")}})
        else:
            cluster.remove(node)

    # --- faults ---------------------------------------------------------------------------------------------------

    @rule(seconds=sampled_from((-20, 20)))
    def step_wall_clock(self, seconds: int) -> None:
        """Larger jumps would make marks expire."""
        self.world.clock.step_wall(seconds)

    @rule(behind=sampled_from((0, 3, 10)), steps=integers(0, 2))
    def lose_leadership(self, behind: int, steps: int) -> None:
        """See FaultRules."""
        self.world.audit.has_failed_over = True
        super().lose_leadership(behind, steps)

    @precondition(has_deletion)
    @rule(behind=sampled_from((0, 3)))
    def lose_leadership_between_evictions(self, behind: int) -> None:
        """One deletion is applied, and the leader dies before it sends or completes the others."""
        network = self.world.network
        for write in [each for each in network.unlanded() if each.related][:1]:
            self.world.run(network.land(write))
        self.lose_leadership(behind, 0)

    # --- checks ---------------------------------------------------------------------------------------------------

    @invariant()
    def is_safe(self) -> None:
        """Let the server react to the step. `PreemptionSafety` checks each decision and deletion."""
        self.coverage["steps" if self._steps else "histories"] += 1
        self._steps += 1
        self.world.end_step()

    def teardown(self) -> None:
        """Unless the history has failed, check the cluster without faults."""
        if not hasattr(self, "world"):
            return
        try:
            if sys.exception() is None:
                check_quiet(self.world)
        finally:
            self.world.close()
