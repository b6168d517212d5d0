"""Simulate: looks up what a request names, forks (copies) the state, applies the changes, and runs the steps.

A step is one item or group to place, and its subject is the object that it names. `inspector` calls `simulate`. The
search for remedies calls `prepared`, so that it can change the fork further before anything is placed.

Only this module and `lost_work` read the live state. A simulation must not update a metric, record a decision, or touch
the queue.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from berth_server.api.errors import invalid_field
from berth_server.api.requests import (
    MAX_MEMBERS,
    ExistingItem,
    GroupRef,
    HypotheticalItem,
    InlineGroup,
    InlineObject,
    ReadOptions,
)
from berth_server.api.simulation import CandidateKey, Change, SimulateRequest, SimulateResult, Step
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import IncompleteTree, members_below
from berth_server.groups.model.objects import follows
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.inspection.simulate.lost_work import LostWork
from berth_server.inspection.simulate.runner import Runner, Subject
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.followed import Role
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.state.fork import Fork

if TYPE_CHECKING:
    from berth_server.placement.preemption.planner import PreemptionPlanner
AT_ONCE: Final = 2
"""The limit on concurrent simulations. Each keeps a copy of the state and takes time from the event loop."""
MAX_SECONDS: Final = 30.0
SHARE_OF_DEADLINE: Final = 0.8
"""A simulation stops after this share of the caller's remaining time, so that a partial result arrives in time."""


class Simulation(Frozen):
    """A fork with the objects and changes of a request, on which nothing is placed yet. `reader` reads the fork."""

    fork: Fork
    reader: Reader
    steps: Sequence[tuple[Step, Subject]]
    _request: SimulateRequest
    _runner: Runner
    _editor: Editor
    _lost_work: LostWork

    @property
    def survey(self) -> Survey:
        """What a rehearsal on the fork needs."""
        return self._runner.survey

    @property
    def added_candidates(self) -> list[Candidate]:
        """The candidates that the request has added to the fork, in the order of their numbers."""
        return [self.fork.candidates[uid] for uid in self._editor.added_uids]

    async def run(self, steps: Sequence[tuple[Step, Subject]]) -> SimulateResult:
        """Place the DaemonSets of added candidates, the evicted items, and `steps`. Call it once."""
        result = await self._runner.run(self._request, steps, self._editor)
        evicted = self._lost_work.added_to(result.evicted)
        fits = result.fits and all(each.passes for each in evicted)
        return replace(result, fits=fits, evicted=evicted, added=self._editor.added)


class Simulator:
    """Runs simulations on the event loop, yielding to other tasks at intervals."""

    def __init__(self, reader: Reader, planner: Callable[[], "PreemptionPlanner"]) -> None:
        """`planner` returns the server's planner, for requests that preempt, update or drain."""
        self._planner = planner
        self._reader = reader
        self._trees = Trees(reader)
        # Manifests of groups can be simulated even if the cluster does not serve the group API.
        watched = [followed for followed in reader.kinds.followed.values() if followed.role is Role.GROUP]
        self._kinds = Kinds(list(reader.kinds), [*watched, *follows(pod_group="v1", composite_pod_group="v1")])
        self._slots = asyncio.Semaphore(AT_ONCE)

    async def simulate(self, request: SimulateRequest) -> SimulateResult:
        """Run all steps on a copy of the state."""
        async with self.prepared(request) as simulation:
            return await simulation.run(simulation.steps)

    @asynccontextmanager
    async def prepared(self, request: SimulateRequest, only: Sequence[str] | None = None) -> AsyncIterator[Simulation]:
        """Fork the state, and apply the request's objects and changes. The fork is valid during the block.

        With `only`, the fork has just the candidates with these UIDs, and the items on them.
        """
        read = request.read
        await self._reader.require_view(read)  # raises unless the copy of the cluster is fit to answer from
        pause = ShortSteps(self._reader.clock)
        given_steps = map(_as_copy, request.steps) if request.repeats else request.steps
        steps = [await self._find_subject(step, read) async for step in pause.each(given_steps)]
        removals = [await self._find_what_to_remove(change, read) for change in request.changes]

        async with self._slots:
            with closing(Fork()) as fork:
                # Check again, because the wait for a slot may have been long.
                await self._reader.require_view(read)
                snapshot = self._reader.snapshot_of_all()
                reader = self._reader.on(fork)
                reader.kinds = self._kinds
                limits = SimulationLimits(reader.clock, pause, self._stop_time(read))
                watches_groups = POD_GROUP in self._reader.kinds.followed
                runner = Runner(reader, fork, snapshot, request, limits, self._planner(), watches_groups=watches_groups)

                subjects = [subject for _, subject in steps]
                await self._copy_state(fork, [*subjects, *removals], only, pause)
                await runner.apply_related_objects(request.objects)

                pools = {pool async for pool in pause.each(self._pools_of(subjects))}
                editor = Editor(reader.kinds, fork, pause, pools, request.changes)
                for change, to_remove in zip(request.changes, removals, strict=True):
                    await editor.apply(change, to_remove)
                lost_work = LostWork(reader.kinds, self._reader.state, fork)
                await lost_work.find([*editor.drained_uids, *(item.uid for item in editor.items_to_evict)], pause)
                yield Simulation(fork, reader, steps, request, runner, editor, lost_work)

    async def _copy_state(
        self, fork: Fork, named: Sequence[Subject | CandidateKey], only: Sequence[str] | None, pause: ShortSteps
    ) -> None:
        """Fill the fork with the part of the live state that can affect the `named` objects."""
        copying = fork.copy_from(self._reader.state, set(_namespaces_of(named)), only)
        # The generator does the work, and yields only so that other tasks can run.
        async for _ in pause.each(copying):
            pass

    async def _find_subject(self, step: Step, read: ReadOptions) -> tuple[Step, Subject]:
        """Look up the subject of a step. For a group member, the subject is its whole tree."""
        reader = self._reader
        what = step.what
        if isinstance(what, InlineGroup):
            return step, what
        if isinstance(what, HypotheticalItem):
            return self._subject_of_manifest(step, what)
        if isinstance(what, ExistingItem):
            reader.check_kind(what.kind, f"{step.field}.item")
            item = await reader.locate(what, read)
            if not item.group:
                return step, item
        if step.copies:
            raise invalid_field(f"{step.field}.count", "copies of a group or of its members need their manifests")
        return step, await self._trees.find(what, read)

    def _subject_of_manifest(self, step: Step, what: HypotheticalItem) -> tuple[Step, Subject]:
        """Return the step and the subject for an item's manifest. Copies of a group's member become one group step."""
        reader = self._reader
        field = step.manifest_field
        reader.check_kind(what.kind, field)
        item = reader.hypothetical(what, field)
        if not item.group:
            return step, replace(item, uid="")  # an item without a UID is not in the cluster
        if step.fill or step.requested > MAX_MEMBERS:
            raise invalid_field(f"{step.field}.count", f"must be a number up to {MAX_MEMBERS} for members of a group")
        inline = InlineGroup(what.namespace, (InlineObject(field, what, step.count),))
        # The count has moved into the group, which is placed once.
        return replace(step, count=None, per_candidate=False), inline

    async def _find_what_to_remove(self, change: Change, read: ReadOptions) -> CandidateKey | Item | Group:
        """Look up the item or group that a change names. A candidate is looked up later, on the fork."""
        reader = self._reader
        what = change.what
        if isinstance(what, GroupRef):
            group = await self._trees.find(what, read)
            assert isinstance(group, Group)
            return group
        reader.check_kind(what.kind, change.field)
        return what if isinstance(what, CandidateKey) else await reader.locate(what, read)

    def _pools_of(self, subjects: Sequence[Subject]) -> Iterator[PoolKey]:
        """Yield the pools that the steps use."""
        for subject in subjects:
            if isinstance(subject, Item):
                yield subject.pool
            elif isinstance(subject, InlineGroup):
                yield from self._pools_of_manifests(subject)
            else:
                yield from self._pools_of_existing_tree(subject)

    def _pools_of_manifests(self, inline: InlineGroup) -> Iterator[PoolKey]:
        for given in inline.objects:
            is_item = given.what.kind in self._reader.kinds  # a Pod or a Run, and not a group
            if is_item:
                yield self._reader.hypothetical(given.what, given.field).pool

    def _pools_of_existing_tree(self, subject: Group | IncompleteTree) -> set[PoolKey]:
        state = self._reader.state
        root = self._trees.root(subject)
        if root is None:
            return set()
        return {state.items[uid].pool for uid in members_below(state, root)}

    def _stop_time(self, read: ReadOptions) -> float:
        """Return the monotonic time at which the simulation must stop."""
        now = self._reader.clock.monotonic()
        left = MAX_SECONDS if read.deadline is None else (read.deadline - now) * SHARE_OF_DEADLINE
        return now + min(left, MAX_SECONDS)


def _as_copy(step: Step) -> Step:
    """Make a step place a new copy instead of the object itself, so that it can be repeated."""
    return step if step.copies else replace(step, count=1)


def _namespaces_of(things: Sequence[Subject | CandidateKey]) -> Iterator[str]:
    """Yield the namespaces of the pools that can affect these objects. The Node pool's namespace is empty."""
    for thing in things:
        if isinstance(thing, Item):
            yield thing.pool.namespace
        elif isinstance(thing, CandidateKey):
            yield thing.namespace
        elif not isinstance(thing, IncompleteTree):
            # The members of a group may be Runs of its namespace, or Pods.
            yield from (thing.namespace, "")
