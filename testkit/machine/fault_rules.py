"""The rules by which watches, writes, clocks and processes fail."""

from typing import Final

from hypothesis.stateful import precondition, rule
from hypothesis.strategies import booleans, integers, sampled_from

from berth_server.api.ports import KubeError
from testkit.fakes.gated_store import HeldWrite
from testkit.machine.cluster_rules import PICK, picked
from testkit.machine.network import REFUSALS, target_of
from testkit.machine.world import World

STEPS: Final = integers(1, 12)
WATCH: Final = sampled_from(("items", "items", "items", "candidates", "candidates", "PodGroup", "CompositePodGroup"))
STAGES: Final = ("pop", "plan", "evaluation", "bind", "done", "read", "heartbeats", "lost binds")


class FaultRules:
    """Mixin of `PlacementMachine`."""

    world: World

    def is_stalled(self) -> bool:
        """Whether a watch lags or a stage is stalled."""
        return bool(self.world.gates.closed)

    def has_writes(self) -> bool:
        """Whether a write is waiting for its response."""
        return bool(self.world.network.writes)

    def has_unlanded_writes(self) -> bool:
        """Whether a write may still reach the cluster."""
        return bool(self.world.network.unlanded())

    def has_attempts(self) -> bool:
        """Whether the driver has taken keys from the queue."""
        return bool(self.world.replica.service.attempts)

    def resource(self, watch: str) -> str:
        """Map `items` and `candidates` to their resource kinds. Return any other name unchanged."""
        return {"items": self.world.kind.items, "candidates": self.world.kind.candidates}.get(watch, watch)

    def _write(self, pick: int) -> HeldWrite:
        writes = self.world.network.writes
        return picked(writes + 2 * [each for each in writes if target_of(each)], pick)[0]

    # --- watches and stages ---------------------------------------------------------------------------------------

    @rule(watch=WATCH, steps=STEPS)
    def lag(self, watch: str, steps: int) -> None:
        """A watch delivers nothing for some steps."""
        self.world.gates.closed[self.resource(watch)] = steps

    @rule(stage=sampled_from(STAGES), steps=STEPS)
    def stall(self, stage: str, steps: int) -> None:
        """For some steps, one driver call, evaluations, GETs or heartbeats hang, or the driver's Binds are lost."""
        self.world.gates.closed[stage] = steps

    @precondition(is_stalled)
    @rule(pick=PICK, fully=booleans())
    def resume(self, pick: int, *, fully: bool) -> None:
        """A lag or a stall ends, or lets one event or call through."""
        gates = self.world.gates
        for name in picked(gates.closed, pick):
            if fully:
                gates.open(name)
            else:
                gates.admit(name)

    @rule(watch=WATCH, behind=sampled_from((0, 0, 2, 8)))
    def relist(self, watch: str, behind: int) -> None:
        """A watch breaks and loses events. The list comes from an API server that is some versions behind."""
        self.world.network.list_at[self.resource(watch)] = max(self.world.cluster.version - behind, 0)
        self.world.network.break_watch(self.resource(watch))

    @rule(watch=WATCH, pick=PICK)
    def repeat_event(self, watch: str, pick: int) -> None:
        """A watch redelivers an older version of an object in the view, or an earlier object of the same name."""
        resource = self.resource(watch)
        for key, thing in picked(self.world.replica.view(resource).items(), pick):
            before = self.world.cluster.at(resource, max(int(thing["metadata"]["resourceVersion"]) - 2, 0))
            self.world.network.repeat(before.get(key, thing))

    # --- writes ---------------------------------------------------------------------------------------------------

    @precondition(has_writes)
    @rule(pick=PICK)
    def answer_write(self, pick: int) -> None:
        """A write overtakes the others and gets the store's real response: 200, 404 or 409."""
        self.world.run(self.world.network.answer(self._write(pick)))

    @precondition(has_unlanded_writes)
    @rule(pick=PICK)
    def land_write(self, pick: int) -> None:
        """A write is applied before its response is sent, or late, after its sender has given up."""
        network = self.world.network
        self.world.run(network.land(picked(network.late or network.unlanded(), pick)[0]))

    @precondition(has_writes)
    @rule(pick=PICK, refusal=sampled_from(tuple(REFUSALS)))
    def refuse_write(self, pick: int, refusal: str) -> None:
        """A write is refused. An injected 409 simulates a version conflict, so the object is modified first."""
        write = self._write(pick)
        if write.landed is not None:
            return
        thing = self.world.cluster.now(write.ref.kind).get((write.ref.namespace, write.ref.name))
        if refusal == "409" and thing is not None:
            self.world.cluster.edit(thing, {})
        self.world.network.refuse(write, REFUSALS[refusal]())

    @precondition(has_writes)
    @rule(pick=PICK)
    def time_out_write(self, pick: int) -> None:
        """A write gets a 500, a 504 or a reset before the API server applies it. It may be applied later, or never."""
        self.world.network.lose(self._write(pick))

    @precondition(has_writes)
    @rule()
    def time_out_all_writes(self) -> None:
        """The connection to the API server breaks."""
        for write in list(self.world.network.writes):
            self.world.network.lose(write)

    @precondition(has_writes)
    @rule(pick=PICK, lag=sampled_from((0, 12)), next_read_fails=sampled_from((False, False, True)))
    def lose_answer(self, pick: int, lag: int, *, next_read_fails: bool) -> None:
        """An applied write gets a 500, a 504 or a reset. If the watch lags too, only settling finds the outcome."""
        network, write = self.world.network, self._write(pick)
        if lag:
            self.world.gates.closed[write.ref.kind] = lag
        if write.landed is None:
            self.world.run(network.land(write))
        network.lose(write)
        if next_read_fails:
            network.read_failures.append(KubeError("connection reset"))

    # --- clocks and processes -------------------------------------------------------------------------------------

    @rule(seconds=sampled_from((1, 1, 3, 11, 31, 61)))
    def wait(self, seconds: int) -> None:
        """Time passes: backoffs end, holds and leases expire."""
        self.world.wait(seconds)

    @rule(seconds=sampled_from((2, 31, 301)))
    def step_monotonic_clock(self, seconds: int) -> None:
        """Only the monotonic clock jumps forward, so every timer in the skipped interval fires late."""
        self.world.clock.advance(seconds)
        self.world.clock.step_wall(-seconds)
        self.world.wait(0)

    @rule(seconds=sampled_from((-3600, -20, 20, 3600)))
    def step_wall_clock(self, seconds: int) -> None:
        """Only the wall clock jumps."""
        self.world.clock.step_wall(seconds)

    @precondition(has_attempts)
    @rule()
    def disconnect_driver(self) -> None:
        """The driver's stream breaks, which ends its attempts. Calls that it had sent still arrive."""
        replica = self.world.replica
        replica.service.abandon([attempt.id for attempt in replica.service.attempts])

    @rule(behind=sampled_from((0, 3, 10)), steps=integers(0, 2))
    def lose_leadership(self, behind: int, steps: int) -> None:
        """The leader dies with writes in flight. Some steps later a standby with an older view acquires the lease."""
        self.world.gates.closed["lease"] = steps
        self.world.fail_over(behind)
