"""What all rehearsals of one simulation share: facts about the cluster, and the tools that change the fork.

A forecast plays up to 100 rehearsals from the same start. So the workloads, the unhealthy Nodes and the volumes in use
are collected once, and `checkpoint` restores the fork (the simulation's copy of the state) between rehearsals.

A `Survey` is filled in this order, and its fields are grouped that way:

1. `runner` creates it with the tools, and the caller sets what depends on the request.
2. `collect_facts` reads the fork once.
3. The rehearsals fill two caches, which a rollback leaves as they are.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from berth_server.inspection.controllers.census import Census, OwnerKey, take_census
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.controllers.kubelet import VolumeUse, is_dead
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.inspection.simulate.placer import Placer
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related, RelatedKey
from berth_server.placement.context.reader import Reader
from berth_server.state.fork import Fork


@dataclass
class Survey:
    """Call `collect_facts` before the first rehearsal. `reader` must read the fork."""

    reader: Reader
    fork: Fork
    creator: Creator
    placer: Placer
    preemptor: Preemptor
    limits: SimulationLimits
    always_preempts: bool
    """Whether the request asks for preemption. Otherwise a Pod preempts only if its own scheduler would."""

    # Set by the caller, before `collect_facts`.
    placed_by_steps: Collection[str] = ()
    """The UIDs of the items that steps of the request place. A rehearsal does not schedule them as well."""
    replaced_by_steps: set[OwnerKey] = field(default_factory=set)
    """The workloads whose Pods a step replaces all at once. Their controllers must not create the old Pods again."""
    never_preempts: bool = False
    """Set for the proof of a remedy, which must work without victims."""
    stops_at_first_failure: bool = False
    """Set for the proof of a remedy, which one failed rehearsal refutes, and which needs no advice on strategies."""
    upgrade_preempts: bool = True
    """False if only the drain may evict without being asked to, and not the rollouts that follow."""
    objects_before_request: dict[RelatedKey, Related | None] = field(default_factory=dict)
    """Each claim, class or quota of the request as it was before the request. None if the cluster lacks the object."""

    # The facts that `collect_facts` collects.
    workloads: dict[OwnerKey, Census] = field(default_factory=dict)
    """The census of each workload: its Pods and stored templates before any rehearsal."""
    workloads_by_namespace: dict[str, list[Census]] = field(default_factory=dict)
    changing_workloads: dict[OwnerKey, None] = field(default_factory=dict)
    """The workloads that may take or free capacity unasked, such as those with Pending Pods. They join a forecast."""
    maybe_dead_nodes: dict[str, Candidate] = field(default_factory=dict)
    """The Nodes that may be dead, by name."""
    stuck_terminating: set[str] = field(default_factory=set)
    """The UIDs of the terminating Pods that should have gone long ago."""
    volume_users: dict[VolumeUse, set[str]] = field(default_factory=dict)
    """The UIDs of the started Pods that use each volume."""

    # Caches, which the rehearsals fill.
    admitted_pods: dict[tuple[bytes, str, int], Item] = field(default_factory=dict)
    """A cache of new Pods, by (manifest, its path in the request, number of the replica or -1 for any)."""
    helpful_zones: dict[tuple[OwnerKey, str], set[str]] = field(default_factory=dict)
    """A cache of the zones in which a new Node would take a Pod, by (its workload, the reason why it waits)."""

    async def collect_facts(self, namespace: str = "") -> None:
        """Collect the facts from the fork. With a `namespace`, collect only the workloads of that namespace."""
        await self._run_in_steps(take_census(self.fork, self.workloads, namespace))  # fills `workloads`
        self.maybe_dead_nodes = await self._find_maybe_dead_nodes()
        async for census in self.limits.pause.each(self.workloads.values()):
            await self._note_workload(census)

    async def _find_maybe_dead_nodes(self) -> dict[str, Candidate]:
        worst_case = Chance(distrust=1.0)  # every fact that Berth cannot know turns out badly
        nodes = self.limits.pause.each(self.fork.candidates.values())
        return {node.name: node async for node in nodes if is_dead(node, worst_case)}

    async def _note_workload(self, census: Census) -> None:
        self.workloads_by_namespace.setdefault(census.key.namespace, []).append(census)
        if any(controller.missing_replicas for controller in census.controllers):
            self.changing_workloads[census.key] = None
        async for item in self.limits.pause.each(census.items):
            if item.kind == POD and item.stage is not Stage.TERMINAL:
                self._note_pod(item, census.key)

    def _note_pod(self, pod: Item, key: OwnerKey) -> None:
        """Record what one Pod of the workload `key` shows about the cluster."""
        may_have_to_move = pod.assigned_name in self.maybe_dead_nodes and not pod.is_daemon
        if not pod.assigned or pod.terminating or may_have_to_move:
            self.changing_workloads[key] = None
        if self.preemptor.is_overdue(pod):
            self.stuck_terminating.add(pod.uid)
        if pod.assigned and pod.phase != "Pending":
            uses: tuple[VolumeUse, ...] = (*needs_of(pod).claims, *needs_of(pod).disks)
            for use in uses:
                self.volume_users.setdefault(use, set()).add(pod.uid)

    def checkpoint(self) -> Callable[[], Awaitable[None]]:
        """Return a function that undoes all that rehearsals do from now on."""
        roll_back_fork = self.fork.checkpoint()
        reset_creator = self.creator.checkpoint()
        reset_preemptor = self.preemptor.checkpoint()

        async def reset() -> None:
            await self._run_in_steps(roll_back_fork())
            reset_creator()
            reset_preemptor()

        return reset

    async def _run_in_steps(self, work: Iterable[object]) -> None:
        """Run a generator to its end. It yields only so that other tasks can run in between."""
        async for _ in self.limits.pause.each(work):
            pass

    @asynccontextmanager
    async def before_release(self) -> AsyncIterator[None]:
        """Undo the release's claims, classes and quotas during the block. Helm runs pre-upgrade hooks before those."""
        applied = {key: self.fork.related.get(key) for key in self.objects_before_request}
        # The cached Pods were admitted with the release's objects, so the block gets a cache of its own.
        cache_of_release = self.admitted_pods
        self.admitted_pods = {}
        await self._put_related(self.objects_before_request)
        try:
            yield
        finally:
            self.admitted_pods = cache_of_release
            await self._put_related(applied)

    async def _put_related(self, objects: Mapping[RelatedKey, Related | None]) -> None:
        async for key, related in self.limits.pause.each(objects.items()):
            if related is None:
                self.fork.remove_related(key)
            else:
                self.fork.put_related(related)
        self.fork.take_events()  # drops the events, because a fork has no queue to wake
