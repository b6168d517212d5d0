"""An observer, independent of Berth, that watches items from the start and checks every version of each."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager

import msgspec

from berth_server.api.ports import EventType, GoneError, WatchEvent
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.item import item_of
from berth_server.kinds.run.kind import run_kind
from berth_server.kinds.run.objects import Run
from berth_server.kube.cluster import KubernetesStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SystemClock
from berth_server.objects.resources import BasePod, Resource
from testkit.cluster.api import JSON, connected
from testkit.cluster.berth import until
from testkit.cluster.processes import Cluster
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics
from testkit.kinds import pod_kind

Amounts = Mapping[str, int]
KINDS = Kinds([run_kind(), pod_kind(Ownership())])
SCHEME = Scheme(KINDS.followed, KINDS.decoder)
JSON_STORAGE = ("--storage-media-type=application/json",)


class Ledger:
    """Checks watch events in order. `capacity` is keyed by Runtime Pod UID, or by Node name (only `pods` counts).

    `overcommits` gets one line each time a candidate goes over its capacity.
    """

    def __init__(self, capacity: Mapping[str, Amounts]) -> None:
        self.overcommits: list[str] = []
        self._capacity = capacity
        self._use: dict[str, Counter[str]] = {}
        self._holds: dict[str, tuple[str, Amounts]] = {}
        self._placed: dict[str, dict[int, str]] = {}

    def translate(self, event: WatchEvent) -> tuple[str, int] | None:
        """Assert that an attempt is assigned to only one candidate (ONE). Return (UID, attempt) of a new assignment."""
        assert event.resource is not None
        uid, (attempt, candidate, amounts) = event.resource.metadata.uid, _assignment(event.resource)
        was_over = self._is_over(candidate)
        if held := self._holds.pop(uid, None):
            self._use[held[0]].subtract(held[1])
        if event.type is EventType.DELETED:
            self._placed.pop(uid, None)
        if event.type is EventType.DELETED or not candidate:
            return None
        placed = self._placed.setdefault(uid, {})
        is_new = attempt not in placed
        assert placed.setdefault(attempt, candidate) == candidate, f"ONE: {uid} was on {placed} and is on {candidate}"
        self._holds[uid] = (candidate, amounts)
        self._use.setdefault(candidate, Counter()).update(amounts)
        if self._is_over(candidate) and not was_over:
            self.overcommits.append(f"{candidate} has {dict(self._use[candidate])} at {event.version}")
        return (uid, attempt) if is_new else None

    def _is_over(self, candidate: str) -> bool:
        use = self._use.get(candidate, Counter())
        return any(amount > self._capacity[candidate].get(resource, 0) for resource, amount in use.items())


def _assignment(resource: Resource) -> tuple[int, str, Amounts]:
    """Return the attempt, the candidate whose capacity the item uses (empty if none), and the amounts."""
    if isinstance(resource, Run):
        item = item_of(resource, monotonic=0.0)
        return item.attempt, item.assigned_uid if item.uses_capacity else "", dict(item.requests)
    assert isinstance(resource, BasePod)
    assert resource.spec is not None
    return 1, resource.spec.node_name or "", {"pods": 1}


class Observer:
    """Records events in order, for `judge` to check. `capacity`: Pod UID -> resource -> units."""

    def __init__(self) -> None:
        self.events: list[WatchEvent] = []
        self.capacity: dict[str, Amounts] = {}

    def knows(self, *pods: JSON) -> None:
        """Record the capacity of these Runtime Pods."""
        prefix = "kruntimes.io/capacity."
        for pod in pods:
            annotations = pod["metadata"]["annotations"]
            self.capacity[pod["metadata"]["uid"]] = {
                key.removeprefix(prefix): int(units) for key, units in annotations.items() if key.startswith(prefix)
            }

    def forget(self, namespace: str) -> None:
        """Drop the events of a namespace that Berth does not handle."""
        self.events = [
            each for each in self.events if each.resource is None or each.resource.metadata.namespace != namespace
        ]

    def runs(self) -> dict[str, Run]:
        """Return the Runs as last seen, by UID."""
        last: dict[str, Run] = {}
        for event in self.events:
            if isinstance(event.resource, Run):
                last[event.resource.metadata.uid] = event.resource
        return last

    def count(self, phase: str, namespace: str = "") -> int:
        """Return how many Runs are in a phase now."""
        return sum(
            run.status is not None and run.status.phase == phase and namespace in {"", run.metadata.namespace}
            for run in self.runs().values()
        )

    def judge(self) -> Counter[tuple[str, int]]:
        """Assert that use never exceeded capacity and no (UID, attempt) was assigned twice. Return the assignments."""
        ledger, assigned = Ledger(self.capacity), Counter[tuple[str, int]]()
        for event in self.events:
            if key := ledger.translate(event):
                assigned[key] += 1
        assert not ledger.overcommits, f"CAP: {ledger.overcommits}"
        return assigned


async def changes(cluster: Cluster, kind: str, since: int) -> AsyncGenerator[WatchEvent]:
    """Yield every change of Runs or of Pods after a version, on a connection of its own.

    Pods are followed across a restart of the API server only if it runs with JSON_STORAGE.
    """
    async with connected(cluster.kubeconfig()) as api:
        store = KubernetesStore(api.connection, SCHEME, new_metrics(KINDS), NullLog(), SystemClock())
        while True:
            try:
                async for event in store.watch(kind, since):
                    since = max(since, event.version)
                    if event.type is not EventType.BOOKMARK:
                        yield event
            except GoneError:
                # A restarted API server has lost its watch history, but etcd still has it.
                newest = cluster.revision()
                for event in _history(cluster, since, kind):
                    yield event
                    newest = max(newest, event.version)
                since = newest
                await asyncio.sleep(0.2)


@asynccontextmanager
async def observing(cluster: Cluster) -> AsyncIterator[Observer]:
    """Watch Runs on a separate, direct connection to the API server."""
    observer, since = Observer(), cluster.revision()

    async def follow() -> None:
        async for event in changes(cluster, "Run", since):
            observer.events.append(event)

    task = asyncio.create_task(follow())
    try:
        yield observer
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def replayed(cluster: Cluster, since: int, *pods: JSON) -> Observer:
    """Return an observer filled with every Run version after `since`, read from etcd's history."""
    observer = Observer()
    observer.knows(*pods)
    observer.events.extend(_history(cluster, since))
    return observer


def _history(cluster: Cluster, since: int, kind: str = "Run") -> Iterator[WatchEvent]:
    for change, version, raw in cluster.history({"Run": "kruntimes.io/runs", "Pod": "pods"}[kind], since):
        raw["metadata"]["resourceVersion"] = str(version)
        yield WatchEvent(EventType(change), kind, version, SCHEME.decoder.decode(kind, msgspec.json.encode(raw)))


async def until_phase(observer: Observer, phase: str, count: int, *, patience: float = 90.0) -> None:
    """Wait until at least `count` Runs are in a phase."""
    await until(lambda: observer.count(phase) >= count, f"{count} Runs are {phase}", patience=patience)
