"""The faults of the churn test. Those of processes and those of the webhook run side by side, so they overlap.

A fault ends on a condition, not after a fixed time, so it takes effect on a machine of any speed.
"""

import asyncio
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.berth import until
from testkit.cluster.processes import Cluster
from testkit.soaks.churn.checker.checking import Checker
from testkit.soaks.churn.checker.state import is_deleted, node_name
from testkit.soaks.churn.replicas import USER, Replica, Replicas
from testkit.soaks.churn.workloads import CALLED, OUTAGE

PATIENCE: Final = 240.0
"""The limit of each wait, in seconds. Only a failing run reaches it."""
REVIEWED: Final = (
    *("pods", "pods/binding", "pods/status", "podgroups/status"),
    *("persistentvolumes", "persistentvolumeclaims", "resourceclaims", "resourceclaims/status"),
)
OF_BERTH: Final = f"request.userInfo.username == '{USER}'"
_DELAYS: Final = (0.2, 0.5, 1, 2, 6)
"""In seconds. All are below the webhook's timeout, so a delayed write can still be applied."""
_CALM_BINDS: Final = 10
_WEBHOOK_WRITES: Final = 10

Fault = Callable[[], Awaitable[None]]


class Faults:
    """`counts` has the completed faults by name.

    `bind_during` is entered before the API server is killed, and yields a function that is called while it is away.
    """

    def __init__(
        self,
        cluster: Cluster,
        replicas: Replicas,
        checker: Checker,
        rng: Random,
        bind_during: Callable[[], AbstractAsyncContextManager[Callable[[], None]]],
    ) -> None:
        self._bind_during = bind_during
        self._cluster = cluster
        self._replicas = replicas
        self._checker = checker
        self._rng = rng
        self._disturb: Callable[[], Awaitable[JSON]] | None = None
        self._disturbed = 0
        self._is_kill_due = False
        self._tracks: list[Mapping[str, Fault]] = [
            {"leader killed": self._kill, "leader frozen": self._freeze, "API server restarted": self._restart},
            {"webhook slow": lambda: self._webhook(self._delay), "webhook refusing": lambda: self._webhook(self._deny)},
        ]
        self.counts = Counter({name: 0 for track in self._tracks for name in track})

    def keep_only_failovers(self) -> None:
        failovers = {"leader killed": self._kill, "leader frozen": self._freeze}
        self._tracks = [failovers]
        self.counts = Counter(dict.fromkeys(failovers, 0))

    async def play(self, is_over: Callable[[], bool]) -> None:
        """Play each fault once, and then more until `is_over`. None is in effect when this returns."""
        async with asyncio.TaskGroup() as tasks:
            for track in self._tracks:
                tasks.create_task(self._play(track, Random(self._rng.random()), is_over))

    async def review(self, request: JSON) -> JSON:
        """Decide on a write of Berth, as the webhook."""
        response: JSON = {"allowed": True}
        if request["name"].startswith(OUTAGE):
            return response  # this Pod must be bound, which a 403 would prevent
        if self._disturb is not None and self._rng.random() >= 0.5:
            self._disturbed += 1
            response = await self._disturb()
        elif self._is_kill_due and await self._is_between_binds(request):
            self._is_kill_due = False
            self._checker.split_gangs.add(request["name"].removesuffix("-1"))
            for leader in self._replicas.leaders:
                leader.kill()
            response = _refusal(500)
        if response == _refusal(403) and request.get("subResource") != "status":
            self._checker.forbidden.add(request["name"])
        if response["allowed"] and request["operation"] == "DELETE":
            # During a delay, the Pod's controller may have deleted it.
            pod = self._checker.state.get("Pod", request["namespace"], request["name"])
            if not is_deleted(pod):
                self._checker.owed_events.deleted_by_berth.add(pod["metadata"]["uid"])
        return response

    async def _is_between_binds(self, request: JSON) -> bool:
        """Delay the bind of the second member of a caller's gang, and return whether the first is bound by then."""
        gang, _, number = request["name"].rpartition("-")
        if request.get("subResource") != "binding" or not gang.startswith(CALLED) or number != "1":
            return False
        await asyncio.sleep(1)
        first = self._checker.state.get("Pod", request["namespace"], f"{gang}-0")
        return bool(first and node_name(first))

    async def _play(self, track: Mapping[str, Fault], rng: Random, is_over: Callable[[], bool]) -> None:
        while True:
            for name in rng.sample(list(track), len(track)):
                if is_over() and all(self.counts[played] for played in track):
                    return
                await self._calm(rng.uniform(5, 10))
                await track[name]()
                self.counts[name] += 1

    async def _calm(self, seconds: float) -> None:
        """Let Berth recover, so that the next fault hits it at work."""
        counts = self._checker.counts
        enough = counts["Pods bound"] + _CALM_BINDS
        await asyncio.sleep(seconds)
        await until(lambda: counts["Pods bound"] >= enough, "Pods are bound between two faults", patience=PATIENCE)

    async def see_owed_events(self) -> None:
        """Wait for the Events of the victims so far. Call before a failover, which would excuse their loss."""
        owed = self._checker.owed_events.victims
        so_far = dict(owed)
        what = f"these victims have their Event Preempted: {', '.join(so_far.values())}"
        await until(lambda: owed.keys().isdisjoint(so_far), what, patience=PATIENCE)

    async def _kill(self) -> None:
        """Kill the leader between the binds of a held gang. For all its other work, that is a random moment."""
        await self.see_owed_events()
        leader = await self._leader()
        self._is_kill_due = True
        await until(lambda: not self._is_kill_due, "a caller's gang is bound in part", patience=PATIENCE)
        await self._succession(leader)

    async def _freeze(self) -> None:
        await self.see_owed_events()
        leader = await self._leader()
        leader.process.signal(signal.SIGSTOP)
        await self._succession(leader)
        # It wakes up with its old plans while its successor is at work.
        await asyncio.sleep(1)
        leader.process.signal(signal.SIGCONT)
        await until(lambda: leader.has_ended, "the thawed leader exits", patience=PATIENCE)

    async def _restart(self) -> None:
        async with self._bind_during() as start_bind:
            self._cluster.apiserver.kill()
            start_bind()
            self._cluster.apiserver.start()
            await asyncio.to_thread(self._cluster.wait_ready)

    async def _leader(self) -> Replica:
        await until(lambda: self._replicas.are_ready, "one replica leads and one stands by", patience=PATIENCE)
        return self._replicas.leaders[0]

    async def _succession(self, old: Replica) -> None:
        await until(lambda: bool(set(self._replicas.leaders) - {old}), "another replica leads", patience=PATIENCE)

    async def _webhook(self, disturb: Callable[[], Awaitable[JSON]]) -> None:
        enough = self._disturbed + _WEBHOOK_WRITES
        self._disturb = disturb
        await asyncio.sleep(4)
        await until(lambda: self._disturbed >= enough, "Berth's writes reach the webhook", patience=PATIENCE)
        self._disturb = None

    async def _delay(self) -> JSON:
        await asyncio.sleep(self._rng.choice(_DELAYS))
        return {"allowed": True}

    async def _deny(self) -> JSON:
        # 403 is a definite refusal, and 429 one that passes. After 500 Berth cannot know whether the write was applied.
        return _refusal(self._rng.choice((403, 429, 500)))


def _refusal(code: int) -> JSON:
    return {"allowed": False, "status": {"code": code, "message": "refused by the test"}}
