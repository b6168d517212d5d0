"""The state machine: how a history begins, what the client does in it, and when the invariants are checked."""

import sys
from collections import Counter
from typing import ClassVar, Final

from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from hypothesis.strategies import integers, sampled_from, tuples

from testkit.machine.cluster_rules import KEY, PICK, SHAPE, ClusterRules, picked
from testkit.machine.fault_rules import FaultRules
from testkit.machine.kinds import KINDS, is_waiting
from testkit.machine.liveness import check_empty, check_quiet
from testkit.machine.world import World
from testkit.queueing.shares import priority_class

HOLD: Final = sampled_from((2.0, 30.0))
ROOM: Final = integers(1, 3)


class PlacementMachine(ClusterRules, FaultRules, RuleBasedStateMachine):
    """A server on a small cluster of Runs or of Pods. `coverage` counts what happened in all histories."""

    coverage: ClassVar[Counter[str]] = Counter()

    @initialize(
        kind=sampled_from(("runs", "shared runs", "huge runs", "pods", "pods")),
        groups=sampled_from(("none", "none", "flat", "tree")),
        key=KEY,
        latency=sampled_from((0, 2, 4, 8)),
        heartbeats=sampled_from((False, False, False, True)),
        slow=sampled_from(("", "", "items", "items", "items", "candidates", "pop", "evaluation", "bind", "done")),
        rooms=tuples(ROOM, ROOM),
        shapes=tuples(SHAPE, SHAPE),
    )
    def begin(
        self,
        *,
        kind: str,
        groups: str,
        key: str,
        latency: int,
        heartbeats: bool,
        slow: str,
        rooms: tuple[int, ...],
        shapes: tuple[str, ...],
    ) -> None:
        """Start with a few pending items. `slow` names a watch or a stage that stalls repeatedly."""
        self.world = World(KINDS[kind], self.coverage, latency=latency, heartbeats=heartbeats)
        if kind == "shared runs":
            self.world.cluster.load([priority_class("urgent", 10)])
        self.with_groups = groups != "none"
        self._slow = self.resource(slow)
        self._steps = 0
        for number, room in zip((3, 0, 1), (1, *rooms), strict=True):
            self.replace_candidate(number, room)
        for shape in shapes:
            self.create_items(shape, 1)
        if groups == "flat":
            self.replace_group("g", 2, key, "")
            self.create_members("g", 2)
        elif groups == "tree":
            self.replace_composite(2, key)
            for name, minimum in (("g", 2), ("h", 1)):
                self.replace_group(name, minimum, "", "root")
                self.create_members(name, minimum)

    # --- the client -----------------------------------------------------------------------------------------------

    def client_has_reservations(self) -> bool:
        """Whether the client has something to bind or release."""
        return bool(self.world.client.reservations())

    @rule(shape=SHAPE, hold=HOLD, then=sampled_from(("", "", "bind", "bind bind", "bind release", "bind die")))
    def client_creates_and_plans(self, shape: str, hold: float, then: str) -> None:
        """The client creates an item and plans it before the driver can. More calls may follow at once."""
        world = self.world
        world.client.reserve(world.cluster.put(world.kind.item(self.new_name(), shape)), None, hold)
        for call in then.split():
            world.loop.run_until_idle()
            match call:
                case "bind":
                    self.client_binds(-1)
                case "release":
                    self.client_releases(-1)
                case _:
                    self.client_dies()

    @rule(pick=PICK, candidate=integers(0, 3), hold=HOLD)
    def client_reserves(self, pick: int, candidate: int, hold: float) -> None:
        """The client reserves or renews an item or its group, on a candidate of its choice or on the best one."""
        world = self.world
        items = [each for each in world.replica.view(world.kind.items).values() if is_waiting(world.kind, each)]
        for item in picked(items, pick):
            world.client.reserve(item, picked((None, *self.candidates()), candidate)[0], hold)

    @precondition(client_has_reservations)
    @rule(pick=PICK)
    def client_binds(self, pick: int) -> None:
        """The client calls Bind, for the first time or again."""
        for reservation in picked(self.world.client.reservations(), pick):
            self.world.client.bind(reservation)

    @precondition(client_has_reservations)
    @rule(pick=PICK)
    def client_releases(self, pick: int) -> None:
        """The client calls Release."""
        for reservation in picked(self.world.client.reservations(), pick):
            self.world.client.release(reservation)

    @precondition(client_has_reservations)
    @rule()
    def client_dies(self) -> None:
        """The client dies in the middle of its calls."""
        self.world.client.die()
        self.world.replace_client()

    # --- checks ---------------------------------------------------------------------------------------------------

    @invariant()
    def is_safe(self) -> None:
        """Let the server react to the step, then check CAP, ONE, SAME and GANG."""
        if self._slow and self._steps % 6 == 0:
            self.world.gates.closed[self._slow] = 4
        self.coverage["steps" if self._steps else "histories"] += 1
        self._steps += 1
        self.world.end_step()

    @rule()
    def become_quiet(self) -> None:
        """End all faults for now, and check WAKE and LEAK."""
        self.coverage["quiet states checked"] += 1
        check_quiet(self.world)

    def teardown(self) -> None:
        """Unless the history has failed, check the cluster without faults, then again with no items or groups."""
        if not hasattr(self, "world"):
            return
        try:
            if sys.exception() is None:
                self.become_quiet()
                check_empty(self.world)
        finally:
            self.world.close()
