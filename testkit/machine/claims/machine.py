"""The rules and the liveness checks of the machine of claims. The faults are those of the placement machine."""

import sys
from collections import Counter
from collections.abc import Iterator
from typing import ClassVar, Final

from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from hypothesis.strategies import booleans, integers, sampled_from

from berth_server.placement.binding.pre_bind import TIMEOUT_SECONDS
from testkit.groups.group_objects import member_pod, pod_group
from testkit.invariants import check_nothing_left
from testkit.machine.claims.supply import SUPPLIES
from testkit.machine.claims.world import MINIMUM, ROOM, ClaimsWorld
from testkit.machine.cluster import uid_of
from testkit.machine.cluster_rules import PICK, picked
from testkit.machine.fault_rules import STEPS, FaultRules
from testkit.machine.machine import PlacementMachine
from testkit.pods import node_json, pod_json

NODES: Final = ("n0", "n1", "n2")
NAME: Final = sampled_from("abcdef")
PAUSES: Final = (1, 1, 3, 10, 20, 30, 60, 300, 300, 10, 10)
"""Seconds. Together they outlast a hold, the longest backoff, and a few steps of the controllers."""


class ClaimsMachine(FaultRules, RuleBasedStateMachine):
    """A server whose Pods compete for a few volumes or devices."""

    coverage: ClassVar[Counter[str]] = PlacementMachine.coverage
    world: ClaimsWorld

    @initialize(
        supply=sampled_from(sorted(SUPPLIES)),
        latency=sampled_from((0, 2, 4)),
        slow=sampled_from((None, None, 0, 1, "controllers", "controllers")),
        gang=booleans(),
    )
    def begin(self, *, supply: str, latency: int, slow: int | str | None, gang: bool) -> None:
        """`slow` is a gate, or the index of a watch, that stalls repeatedly."""
        world = self.world = ClaimsWorld(SUPPLIES[supply], self.coverage, latency=latency)
        self._slow = world.supply.watches[slow] if isinstance(slow, int) else slow
        self._steps, self._has_gang = 0, gang
        world.cluster.put(pod_group("g", MINIMUM))
        for node in NODES:
            world.cluster.put(node_json(node, cpu=str(ROOM)))
            world.supply.add_unit(world.cluster, node)
        for name in "abc":
            self.create_pod(name, name, variant=False, member=name != "c")

    @rule(name=NAME, claim=NAME, variant=booleans(), member=booleans())
    def create_pod(self, name: str, claim: str, *, variant: bool, member: bool) -> None:
        """A Pod is created or replaced. It shares its claim if that exists."""
        world = self.world
        if ("ns", claim) not in world.cluster.now(world.supply.watches[0]):
            world.cluster.put(world.supply.claim(claim, variant=variant))
        world.cluster.put((member_pod if member and self._has_gang else pod_json)(name, **world.supply.uses(claim)))

    @rule(name=NAME, variant=booleans(), member=booleans())
    def create_pod_and_claim(self, name: str, *, variant: bool, member: bool) -> None:
        """A Pod and its claim are created or replaced."""
        self.world.cluster.put(self.world.supply.claim(name, variant=variant))
        self.create_pod(name, name, variant=variant, member=member)

    @rule(pick=PICK)
    def delete_pod(self, pick: int) -> None:
        """A Pod is deleted, most likely one that is reserved."""
        pods, holds = self.world.pods(), self.world.replica.service.state.reserved
        for pod in picked(pods + 3 * [each for each in pods if uid_of(each) in holds], pick):
            self.world.cluster.remove(pod)

    @rule(node=sampled_from(NODES))
    def add_unit(self, node: str) -> None:
        """A Node gets another volume or device."""
        self.world.supply.add_unit(self.world.cluster, node)

    @rule(pick=PICK)
    def interfere(self, pick: int) -> None:
        """Another component changes a claim or a unit."""
        self.world.supply.interfere(self.world.cluster, pick)

    @rule(watch=integers(0, 1), steps=STEPS)
    def lag_claims(self, watch: int, steps: int) -> None:
        """The watch of the claims or of the units delivers nothing for some steps."""
        self.world.gates.closed[self.world.supply.watches[watch]] = steps

    @rule(watch=integers(0, 1))
    def relist_claims(self, watch: int) -> None:
        """The watch of the claims or of the units breaks and loses events."""
        self.world.network.break_watch(self.world.supply.watches[watch])

    @rule(steps=STEPS, times_out=booleans())
    def stall_controllers(self, steps: int, *, times_out: bool) -> None:
        """The controllers do nothing for some steps, perhaps until PreBind times out."""
        self.world.gates.closed["controllers"] = steps
        if times_out:
            self.step_monotonic_clock(int(TIMEOUT_SECONDS))

    @rule(pick=PICK)
    def client_reserves(self, pick: int) -> None:
        """The client reserves a Pod or its gang."""
        pods = self.world.replica.view("Pod").values()
        for pod in picked((each for each in pods if "nodeName" not in each["spec"]), pick):
            self.world.client.reserve(pod, None, 30.0)

    @precondition(lambda self: self.world.client.reservations())
    @rule(pick=PICK, call=sampled_from(("bind", "bind", "release", "die")))
    def client_goes_on(self, pick: int, call: str) -> None:
        """The client binds or releases a reservation, or dies while it waits for a bind."""
        world = self.world
        for reservation in picked(world.client.reservations(), pick):
            (world.client.release if call == "release" else world.client.bind)(reservation)
        if call == "die":
            world.loop.run_until_idle()
            world.client.die()
            world.replace_client()

    @invariant()
    def is_safe(self) -> None:
        """Let the server and the controllers react to the step, then check CAP and CLAIM."""
        if self._slow and self._steps % 6 == 0:
            self.world.gates.closed[self._slow] = 4
        self.coverage["steps" if self._steps else "histories"] += 1
        self._steps += 1
        self.world.end_step()

    def teardown(self) -> None:
        """Unless the history has failed, check WAKE and LEAK without faults, then again without Pods."""
        if not hasattr(self, "world"):
            return
        world = self.world
        try:
            if sys.exception() is None:
                self._check_quiet()
                for thing in (*world.pods(), *world.cluster.now("PodGroup").values()):
                    world.cluster.remove(thing)
                self._check_quiet()
                check_nothing_left(world.replica)
        finally:
            world.close()

    def _check_quiet(self) -> None:
        world, pauses = self.world, iter(PAUSES)
        world.heal()
        world.end_step()
        while unfinished := next(self._unfinished(), ""):
            pause = next(pauses, 0)
            assert pause, unfinished
            world.loop.run_for(pause)
            world.end_step()

    def _unfinished(self) -> Iterator[str]:
        world, service = self.world, self.world.replica.service
        for kind in world.kind.kinds.followed:
            if world.replica.view(kind) is not world.cluster.now(kind):
                yield f"SAME: the view of {kind} does not catch up"
        yield from (f"LEAK: {each.item.uid} stays {each.state.name}" for each in service.reservations)
        yield from (f"LEAK: {holder} keeps its assumptions" for holder in service.state.assumed.by_claimant)
        yield from (f"LEAK: the attempt of {each.uid} never ends" for each in service.attempts)
        yield from (f"LEAK: the task {task!r} never ends" for task in world.replica.tasks())
        gone = service.state.items.keys() - set(map(uid_of, world.pods()))
        yield from (f"SAME: the view still has {uid}" for uid in gone)
        used = Counter(each["spec"].get("nodeName") for each in world.pods())
        for pod in world.pods():
            if "nodeName" not in pod["spec"] and "schedulingGroup" not in pod["spec"]:
                for node in (each for each in NODES if used[each] < ROOM):
                    if world.supply.could_be_ready(world.cluster, pod, node):
                        yield f"WAKE: {uid_of(pod)} fits on {node} and stays {service.queue.state_of(uid_of(pod))}"
