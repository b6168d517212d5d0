"""A world in which every Pod has a claim, and its safety checks. `testkit.machine` lists the invariants."""

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from berth_server.objects.resources import Identity
from berth_server.objects.writes import ObjectWrite
from berth_server.state.reservation_records import End, Reservation
from testkit.builders import Json
from testkit.machine.claims.supply import Supply
from testkit.machine.cluster import key_of, uid_of
from testkit.machine.kinds import KINDS
from testkit.machine.replica import Replica
from testkit.machine.world import World

ROOM: Final = 2
"""The Pods that fit on a Node."""
MINIMUM: Final = 2
"""The minimum of the gang."""


class ClaimsWorld(World):
    """The controllers act after every step, unless the gate `controllers` is closed."""

    def __init__(self, supply: Supply, coverage: Counter[str], *, latency: int) -> None:
        self.supply = supply
        super().__init__(KINDS["pods"], coverage, latency=latency, heartbeats=False)
        self._apply = self.cluster.apply
        self.cluster.apply = self._apply_checked  # type: ignore[method-assign]
        supply.begin(self.cluster)

    def pods(self) -> list[Json]:
        return list(self.cluster.now("Pod").values())

    def end_step(self) -> None:
        """See World."""
        if "controllers" not in self.gates.closed:
            self.supply.act(self.cluster)
        super().end_step()

    def count(self, event: str) -> None:
        self._coverage[event] += 1

    async def _apply_checked(self, write: ObjectWrite) -> Identity:
        key, version = (write.namespace, write.name), self.cluster.version
        before, result = self.cluster.now(write.kind).get(key), await self._apply(write)
        after = self.cluster.now(write.kind).get(key)
        if before is not None and after is not None and self.cluster.version != version:
            self.count(f"writes of a {write.kind}")
            self.checked(lambda: self.supply.check_write(before, after, self.cluster))
        return result

    def checked(self, check: Callable[[], None]) -> None:
        """Run a check inside the server, which would catch its exception."""
        try:
            check()
        except AssertionError as violation:
            self.loop.fail(violation)

    def _start_replica(self) -> None:
        self.replica = Replica(self.kind, self.network, self.gates, self.loop, self.clock, heartbeats=False)
        self.safety: Any = ClaimsSafety(self)
        self.replace_client()


class ClaimsSafety:
    """Watches one replica."""

    def __init__(self, world: ClaimsWorld) -> None:
        self._world, self._service = world, world.replica.service
        reservations = self._service.reservations
        send, commit, ended = reservations.send, reservations.commit, reservations.ended

        def checked_send(reservation: Reservation, version: int) -> None:
            world.checked(lambda: self._check_ready(reservation))
            world.count("Pods bound after PreBind" if reservation.pre_bound else "Pods bound without PreBind")
            send(reservation, version)

        def checked_commit(root: str, held_until: float) -> list[Reservation]:
            world.checked(lambda: self._check_gang(reservations.of_group(root)))
            return commit(root, held_until)

        def counted_end(reservation: Reservation, end: End) -> None:
            world.count(f"{reservation.state.name} ended: {end.value}")
            ended(reservation, end)

        reservations.send, reservations.commit = checked_send, checked_commit  # type: ignore[method-assign]
        reservations.ended = counted_end

    def check(self) -> None:
        """Check CAP and CLAIM. The server must be idle."""
        world = self._world
        bound = Counter(node for each in world.pods() if (node := each["spec"].get("nodeName")))
        assert max(bound.values(), default=0) <= ROOM, f"CAP: {bound}"
        claims: dict[str, set[object]] = {}
        for assumed in self._service.state.assumed.by_claimant.values():
            for each in assumed:
                for unit in world.supply.assumed(each):
                    claims.setdefault(unit, set()).add(each.claim)
        twice = {unit: each for unit, each in claims.items() if len(each) > 1}
        assert not twice, f"CLAIM: assumed for two claims: {twice}"
        self._check_writes_hold()

    def _check_writes_hold(self) -> None:
        """CLAIM: a write that may still be applied keeps its assumptions, whatever became of the reservation."""
        world = self._world
        if not world.replica.leads:
            return
        held = {each.claim for assumed in self._service.state.assumed.by_claimant.values() for each in assumed}
        for write in filter(None, (each.related for each in world.network.unlanded())):
            now = world.cluster.now(write.kind).get((write.namespace, write.name))
            if now is not None and int(now["metadata"]["resourceVersion"]) == write.version:
                claim = world.supply.claim_of(write)
                assert claim is None or claim in held, f"CLAIM: the write of {write.title} holds no assumption"

    def _check_ready(self, reservation: Reservation) -> None:
        """READY: a Pod is bound only after its claims are ready for the Node."""
        world, item, node = self._world, reservation.item, reservation.candidate.name
        pod = world.replica.view("Pod")[item.namespace, item.name]
        is_ready = world.supply.is_ready(world.cluster, pod, node, at=world.cluster.version)
        assert is_ready, f"READY: {uid_of(pod)} is bound to {node} before its claim is ready"

    def _check_gang(self, held: list[Reservation]) -> None:
        """GANG: before the first binding, the ready and the bound members reach the minimum."""
        for each in held:
            self._check_ready(each)
        pods = self._world.replica.view("Pod").values()
        placed = [
            key_of(each)
            for each in pods
            if "schedulingGroup" in each["spec"]
            and ("nodeName" in each["spec"] or self._service.reservations.of_item(uid_of(each)))
        ]
        assert len(placed) >= MINIMUM, f"GANG: only {placed} are bound"
        self._world.count("gangs bound")
