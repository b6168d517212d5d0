"""Runs the steps of a simulation on a fork: DaemonSets first, then evicted items, then the other steps in order."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from berth_server.api.requests import ExistingItem, HypotheticalItem, InlineGroup, ReadOptions
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import SimulateRequest, SimulateResult, Step, StepName, StepResult
from berth_server.groups.model.assembly import IncompleteTree
from berth_server.inspection.simulate.budget import SimulationLimits
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.overlay import apply_objects
from berth_server.inspection.simulate.placer import Placer
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.inspection.simulate.tree_placer import TreePlacer
from berth_server.inspection.simulate.updater import Updater
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.workload import controller_name
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.state.fork import Fork

Subject = Item | Group | IncompleteTree | InlineGroup
"""The object that a step places. An item that is not in the cluster has no UID."""


class Runner:
    """Runs one simulation. Raises PlacementError INVALID_FIELD."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        snapshot: SnapshotInfo,
        read: ReadOptions,
        budget: SimulationLimits,
        planner: PreemptionPlanner | None,
    ) -> None:
        """`reader` must read the fork. With a `planner`, a copy that does not fit preempts."""
        # Use new engines. The server's engines would trace these cycles, and simulated items would evict the results
        # that they have cached for real items.
        engines = {kind: engine.fresh() for kind, engine in reader.engines_of(read.profile).items()}
        creator = Creator(reader, budget, fork.is_running)
        self._preemptor = preemptor = None if planner is None else Preemptor(planner, reader, fork, engines, budget)
        self._items = Placer(reader, fork, engines, creator, budget, preemptor)
        self._trees = TreePlacer(reader, fork, engines, creator, budget, snapshot, read, preemptor)
        self._updater = Updater(reader, fork, creator, self._items, budget)
        self._reader = reader
        self._admission = creator.admission
        self._refused: list[StepResult] = []
        self._snapshot = snapshot
        self._budget = budget

    async def apply(self, objects: Sequence[HypotheticalItem]) -> None:
        """Apply the related objects of the request. Call it before the changes and `run`."""
        self._refused = await apply_objects(self._reader, objects, self._admission, self._budget.pause)

    async def run(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]], editor: Editor
    ) -> SimulateResult:
        """Place everything. With `request.copies` or `fill`, repeat the steps that are not DaemonSets."""
        updater, each = self._updater, self._budget.pause.each
        await updater.name_workloads([] if request.repeats else [step for step, _ in steps])
        for daemon, candidates in editor.daemons:
            if not (request.update and updater.owns(daemon)):
                await self._items.place_daemon(daemon, candidates)
        daemon_sets = [] if request.update else [pair for pair in steps if pair[0].per_candidate]
        results = {step.field: await self._step(step, subject) for step, subject in daemon_sets}
        moved = await self._evicted(editor.evicted)
        await updater.find_existing(updates=request.update)
        if request.update:
            subjects = {step.field: subject for step, subject in steps}
            ordered = await updater.update(
                [step for step, _ in steps], lambda step: self._step(step, subjects[step.field])
            )
            fits, copies = all(result.fits and not result.verdict.is_negative for result in ordered), 0
        else:
            last, copies = await self._rounds(request, [pair for pair in steps if not pair[0].per_candidate])
            fits = all(result.fits for result in results.values()) and (
                copies > 0 if request.fill else all(result.fits for result in last)
            )
            results |= {result.step.field: result for result in last}
            ordered = [updater.with_existing(results[step.field]) async for step, _ in each(steps)]
        fits = fits and all(result.fits for result in moved) and not self._refused
        if (preemptor := self._preemptor) is not None:
            ordered = [preemptor.described(result, self._snapshot) async for result in each(ordered)]
            moved = [preemptor.described(result, self._snapshot) async for result in each(moved)]
        return SimulateResult(
            self._snapshot, ordered, fits, moved, copies=copies if request.repeats else 0, refused=self._refused
        )

    async def _rounds(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]]
    ) -> tuple[list[StepResult], int]:
        """Place the steps as often as the request asks. Return the last results, and how many rounds fitted."""
        copies = 0
        while True:
            self._trees.forget_results()
            last = [await self._step(step, subject) for step, subject in steps]
            fits = all(result.fits for result in last)
            copies += fits
            if not fits or copies == request.rounds or not any(result.items_placed for result in last):
                return last, copies

    async def _step(self, step: Step, subject: Subject) -> StepResult:
        await self._budget.pause()
        return await (self._items.run(step, subject) if isinstance(subject, Item) else self._trees.run(step, subject))

    async def _evicted(self, items: Sequence[Item]) -> list[StepResult]:
        """Place the evicted items, highest priority and oldest first. Return one result for each owner."""
        merged: dict[StepName, StepResult] = {}
        for item in sorted(
            items, key=lambda evicted: (-evicted.priority, evicted.arrival, evicted.namespace, evicted.name)
        ):
            step = Step("", ExistingItem(item.kind, item.namespace, item.name))
            kind, _, name = controller_name(item).partition("/")
            owner = StepName(kind, item.namespace, name)
            await self._budget.pause()
            result = replace(await self._items.run(step, item, owner), caveats=_caveats_of_eviction(item))
            merged[owner] = _merged(merged[owner], result) if owner in merged else result
        return list(merged.values())


def _caveats_of_eviction(item: Item) -> tuple[str, ...]:
    notes = () if item.owners or item.pool.namespace else ("it has no controller, so nothing would recreate it",)
    return (*notes, f"its PodGroup {item.group}: the members are placed one by one") if item.group else notes


def _merged(one: StepResult, other: StepResult) -> StepResult:
    """Add up two results. The explanation is that of the first failure."""
    items, placed = one.items + other.items, one.placed + other.placed
    return replace(
        other if one.fits else one,
        step=replace(one.step, count=items),
        items=items,
        placed=placed,
        items_placed=placed,
        placements=Counter(one.placements) + Counter(other.placements),
    )
