"""Runs the steps of a simulation on its fork (a private copy of the state), and collects their results.

The order is that of a real cluster, whatever the order in the request:

1. DaemonSets, whose Pods reach a Node before other Pods do.
2. The items that a drain evicts. `forecast/` plays that.
3. The other steps, in the order of the request. With `copies` or `fill`, they are repeated in rounds.

In an update, `forecast/` also plays all steps, including the DaemonSets among them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from berth_server.api.requests import HypotheticalItem, InlineGroup
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import SimulateRequest, SimulateResult, Step, StepResult
from berth_server.groups.model.assembly import IncompleteTree
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.existing import ExistingPods
from berth_server.inspection.simulate.forecast.forecaster import Forecaster
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.inspection.simulate.overlay import apply_objects
from berth_server.inspection.simulate.placer import Placer
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.inspection.simulate.tree_placer import TreePlacer
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.state.fork import Fork

Subject = Item | Group | IncompleteTree | InlineGroup
"""The object that a step places. An item that is not in the cluster has no UID."""


class _PlacedSteps(NamedTuple):
    """The result of each step in the request's order, whether the request fits, and how many rounds did."""

    results: list[StepResult]
    fits: bool
    rounds: int


class Runner:
    """Runs one simulation. Raises PlacementError INVALID_FIELD."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        snapshot: SnapshotInfo,
        request: SimulateRequest,
        limits: SimulationLimits,
        planner: PreemptionPlanner,
    ) -> None:
        """`reader` must read the fork."""
        read = request.read
        # Use new engines. The server's engines would trace these cycles, and simulated items would evict the results
        # that they have cached for real items.
        engines = {kind: engine.fresh() for kind, engine in reader.engines_of(read.profile).items()}
        creator = Creator(reader, limits, fork.is_running)
        self._preemptor = Preemptor(planner, reader, fork, engines, limits)
        preemptor = self._preemptor if request.preempt else None
        self._items = Placer(reader, fork, engines, creator, limits, preemptor)
        self._trees = TreePlacer(reader, fork, engines, creator, limits, snapshot, read, preemptor)
        self._existing = ExistingPods(reader, fork, creator, limits)
        self.survey = Survey(
            reader, fork, creator, self._items, self._preemptor, limits, always_preempts=request.preempt
        )
        self._reader = reader
        self._admission = creator.admission
        self._refused: list[StepResult] = []
        """The related objects of the request that the API server would refuse."""
        self._snapshot = snapshot
        self._limits = limits

    async def apply(self, objects: Sequence[HypotheticalItem]) -> None:
        """Apply the related objects of the request. Call it before the changes and `run`."""
        self._refused = await apply_objects(
            self._reader, objects, self._admission, self._limits.pause, self.survey.objects_before_request
        )

    async def run(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]], editor: Editor
    ) -> SimulateResult:
        """Place everything. With `request.copies` or `fill`, repeat the steps that are not DaemonSets."""
        existing = self._existing
        each = self._limits.pause.each
        # Repeated steps place new copies, which have no Pods in the cluster.
        await existing.name_workloads([] if request.repeats else [step for step, _ in steps])
        of_daemons = await self._place_daemons(request, steps, editor)
        await existing.find_existing(updates=request.update)
        forecasts = await self._forecast(request, steps, editor) if request.update or editor.evicted else []
        # A result without a path in the request is about the evicted items of one owner.
        moved = [result for result in forecasts if not result.step.field]
        for uid in editor.removed_later:  # the candidates that the request first drains, and then removes
            self.survey.fork.delete(uid)
        if request.update:
            by_path = {result.step.field: result for result in forecasts}
            ordered = [by_path[step.field] for step, _ in steps]
            fits = all(result.passes for result in ordered)
            copies = 0
        else:
            ordered, fits, copies = await self._place_others(request, steps, of_daemons)
        fits = fits and all(result.passes for result in moved) and not self._refused
        # Add to each result the victims of its preemptions.
        ordered = [self._preemptor.described(result, self._snapshot) async for result in each(ordered)]
        moved = [self._preemptor.described(result, self._snapshot) async for result in each(moved)]
        return SimulateResult(
            self._snapshot, ordered, fits, moved, copies=copies if request.repeats else 0, refused=self._refused
        )

    async def _place_daemons(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]], editor: Editor
    ) -> dict[str, StepResult]:
        """Place the DaemonSet Pods of added Nodes, and the DaemonSet steps. Return the steps' results by `field`."""
        for daemon, candidates in editor.daemons:
            # A DaemonSet that the request updates gets its Pods on the new Nodes in the forecast.
            if not (request.update and self._existing.owns(daemon)):
                await self._items.place_daemon(daemon, candidates)
        if request.update:
            return {}
        return {step.field: await self._step(step, subject) for step, subject in steps if step.per_candidate}

    async def _place_others(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]], of_daemons: dict[str, StepResult]
    ) -> _PlacedSteps:
        """Place the steps that are not DaemonSets, and join their results with those `of_daemons`."""
        others = [(step, subject) for step, subject in steps if not step.per_candidate]
        last, copies = await self._rounds(request, others)
        daemons_fit = all(result.fits for result in of_daemons.values())
        # `fill` goes on until a round fails, so it succeeds if any round has fitted.
        others_fit = copies > 0 if request.fill else all(result.fits for result in last)
        results = of_daemons | {result.step.field: result for result in last}
        each = self._limits.pause.each
        ordered = [self._existing.with_existing(results[step.field]) async for step, _ in each(steps)]
        return _PlacedSteps(ordered, daemons_fit and others_fit, copies)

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
            has_enough = copies == request.rounds
            # With `fill`, a round that fits and places nothing would repeat for ever.
            placed_nothing = not any(result.items_placed for result in last)
            if not fits or has_enough or placed_nothing:
                return last, copies

    async def _step(self, step: Step, subject: Subject) -> StepResult:
        await self._limits.pause()
        return await (self._items.run(step, subject) if isinstance(subject, Item) else self._trees.run(step, subject))

    async def _forecast(
        self, request: SimulateRequest, steps: Sequence[tuple[Step, Subject]], editor: Editor
    ) -> list[StepResult]:
        """Play the drain, and then the steps if the request is an update. Return the results of both."""
        existing = self._existing
        release = steps if request.update else []
        # Berth has no model of the controllers of these steps, so it replaces all their Pods at once.
        others = [(step, subject) for step, subject in release if not existing.has_rollout(step)]
        for step, _ in others:
            await existing.remove(step)

        async def place_others() -> list[StepResult]:
            self._trees.forget_results()
            return [existing.as_replacement(await self._step(step, subject)) for step, subject in others]

        self.survey.placed_by_steps = {subject.uid for _, subject in steps if isinstance(subject, Item)}
        rollouts = [step for step, _ in release if existing.has_rollout(step)]
        return await Forecaster(self.survey, editor, rollouts, place_others).forecast()
