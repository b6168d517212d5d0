"""The cluster, network, clock, server and client of one history. They run by themselves; rules inject changes."""

import signal
from collections import Counter
from collections.abc import Coroutine
from contextlib import ExitStack
from itertools import count
from typing import Any, Final
from unittest.mock import patch

from berth_server.objects.clock import SECOND
from berth_server.objects.steps import ShortSteps
from testkit.builders import MONOTONIC, NOW, Json, ago, runtime_pod
from testkit.fakes.clock import FakeClock
from testkit.machine.client import Client
from testkit.machine.cluster import Cluster
from testkit.machine.kinds import Kind
from testkit.machine.loop import Gates, SteppedLoop
from testkit.machine.network import Network
from testkit.machine.replica import Replica
from testkit.machine.safety import Safety

HEARTBEAT_SECONDS: Final = 14.0
MAX_CPU_SECONDS: Final = 10.0
"""CPU limit for one history, which normally needs about 0.1 s. It interrupts a loop that never yields."""


class _EndlessStep:
    """Stands in for `ShortSteps`, and never lets another task run."""

    def __init__(self, _clock: FakeClock) -> None:
        pass

    def is_used_up(self) -> bool:
        return False

    async def __call__(self) -> bool:
        return False


class World:
    """Must be closed. With `heartbeats`, Runtime Pods send heartbeats, stamped by a clock that never jumps."""

    def __init__(self, kind: Kind, coverage: Counter[str], *, latency: int, heartbeats: bool) -> None:
        self.kind = kind
        self.clock = FakeClock()
        self.loop = SteppedLoop(self.clock)
        self.gates = Gates()
        self.cluster = Cluster(kind.kinds, self.clock)
        self.network = Network(self.cluster, self.gates, latency)
        self._coverage = coverage
        self._heartbeats = heartbeats and kind.items == "Run"
        self._serial = count()
        self._patches = ExitStack()
        # Virtual time does not advance during an evaluation, so it would never pause without this patch.
        self._patches.enter_context(patch.object(ShortSteps, "__call__", lambda _: self.gates.enter("evaluation")))
        # The oracle knows a view only by its version, so a list has one page and is applied in one step.
        self._patches.enter_context(patch("berth_server.placement.context.ingest.ShortSteps", _EndlessStep))
        # Holds with the same deadline expire in id order, so ids must be deterministic for a history to repeat.
        self._patches.enter_context(patch("secrets.token_hex", lambda _: f"{next(self._serial):08x}"))
        self._patches.callback(signal.signal, signal.SIGVTALRM, signal.signal(signal.SIGVTALRM, self._interrupt))
        self._patches.callback(signal.setitimer, signal.ITIMER_VIRTUAL, 0)
        signal.setitimer(signal.ITIMER_VIRTUAL, MAX_CPU_SECONDS, 1.0)
        self._start_replica()
        if self._heartbeats:
            self._keep_beating()

    def close(self) -> None:
        """Cancel every task, whatever state the history is in."""
        with self._patches:
            self._kill_replica()
            self.loop.close()

    def run(self, work: Coroutine[Any, Any, object]) -> None:
        """Start a coroutine and run the loop until it is idle."""
        _ = self.loop.spawn(work, "rule")
        self.loop.run_until_idle()

    def end_step(self) -> None:
        """Let the server react, deliver what is due, and check the invariants."""
        self.gates.tick()
        self.loop.run_until_idle()
        for write in self.network.tick():
            self.run(self.network.answer(write))
        self.safety.check()

    def wait(self, seconds: float) -> None:
        """Advance both clocks, running the periodic jobs before and after."""
        self.run(self.replica.upkeep())
        self.loop.run_for(seconds)
        self.run(self.replica.upkeep())

    def heal(self) -> None:
        """End every fault. Lost writes stay on the network."""
        self.gates.open(*self.gates.closed)
        self.network.held = False
        self.network.read_failures.clear()
        self.clock.step_wall(self._elapsed() - (self.clock.wall() - NOW) / SECOND)
        for write in list(self.network.writes):
            self.run(self.network.answer(write))
        self.loop.run_until_idle()

    def stamp(self) -> str:
        """Return the current timestamp on the cluster's other machines, whose clocks do not jump."""
        return ago(-self._elapsed())

    def heartbeat(self) -> Json:
        """Return the patch for a candidate's heartbeat at the current time."""
        return (
            {"status": {"conditions": runtime_pod(stamp=self.stamp())["status"]["conditions"]}}
            if self._heartbeats
            else {}
        )

    # --- processes ------------------------------------------------------------------------------------------------

    def fail_over(self, behind: int) -> None:
        """Kill the server and start a standby whose view is `behind` versions old. Old writes may still be applied."""
        self._kill_replica()
        self.network.late = list(self.network.unlanded())
        self.network.writes.clear()
        self.network.list_at = dict.fromkeys(self.kind.kinds.followed, max(self.cluster.version - behind, 0))
        self._start_replica()

    def replace_client(self) -> None:
        """Start a new client that does not own the previous client's reservations."""
        self.client = Client(self.replica, f"local/{next(self._serial)}")

    def _start_replica(self) -> None:
        self.replica = Replica(self.kind, self.network, self.gates, self.loop, self.clock, heartbeats=self._heartbeats)
        self.safety = Safety(self.replica, self._coverage)
        self.replace_client()

    def _kill_replica(self) -> None:
        self.replica.service.reader.replica.leader = False
        self.loop.cancel_all()

    def _keep_beating(self) -> None:
        if "heartbeats" not in self.gates.closed:
            beat = self.heartbeat()
            for candidate in self.cluster.now("Pod").values():
                self.cluster.edit(candidate, beat)
        self.clock.call_at(self.clock.monotonic() + HEARTBEAT_SECONDS, self._keep_beating)

    def _interrupt(self, *_: object) -> None:
        raise AssertionError("IDLE: the server is in an endless loop")

    def _elapsed(self) -> float:
        return self.clock.monotonic() - MONOTONIC
