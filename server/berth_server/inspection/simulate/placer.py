"""Places single items on the fork of a simulation, with the same engine as real scheduling.

A fork is a private copy of the cluster state. For a step such as "10 replicas of this Pod", `run` places one copy after
another. If the eighth fits nowhere, the result has 7 placed, and the diagnosis of the eighth. A DaemonSet instead gets
one copy on each Node that it selects. `forecast/` uses the other public methods for the Pods of its rehearsals.

A row is the index of a candidate in the item's pool.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count

import numpy as np

from berth_server.api.requests import HypotheticalItem
from berth_server.api.results import Diagnosis
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.engine import Engine
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.seats import seat_of
from berth_server.inspection.hints import hints
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.limits import LimitReachedError, SimulationLimits, limit_reached
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.kinds.pod.simulation.changes import daemon_candidates
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, diagnose_rows
from berth_server.placement.cycle.evaluation import ASSIGNED, Evaluation, unschedulable
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of


class Placer:
    """Places the items of one simulation. Each sees the placements of the earlier ones."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        engines: Mapping[str, Engine],
        creator: Creator,
        limits: SimulationLimits,
        preemptor: Preemptor | None,
    ) -> None:
        """`reader` must read the fork. `preemptor` is None unless the request asks for preemption."""
        self._reader = reader
        self._fork = fork
        self._engines = engines
        self._creator = creator
        self._limits = limits
        self._preemptor = preemptor

    async def run(self, step: Step, subject: Item) -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit."""
        fork = self._fork
        kind = self._reader.kind(subject)
        if isinstance(step.what, HypotheticalItem):
            item = await self._creator.item(step.what, step.manifest_field, is_copy=step.copies)
        else:
            # An item of the cluster is placed itself, unless the step wants copies or a change has removed the item.
            stored = None if step.copies else fork.items.get(subject.uid)
            item = stored or kind.simulation.recreated(subject)
        of_admission = () if item.admitted is None else item.admitted.caveats
        result = StepResult(step, StepName.of(subject), [item.pool], items=step.requested, caveats=of_admission)
        # An obstacle is a verdict that does not depend on the candidates: the item has a place already, is invalid, or
        # is refused by the API server.
        obstacle = self.evaluation(item).obstacle()
        if obstacle is not None and obstacle.code is VerdictCode.PLACED:
            return replace(result, placed=1, items_placed=1, last=self._already_placed(item))
        # A refusal is left to the loop over copies, because a DaemonSet that selects no Node creates nothing.
        if obstacle is not None and obstacle.code is not VerdictCode.REFUSED:
            return replace(result, last=obstacle)
        # An item without a UID that is no copy takes the place of the subject, as when a change has removed that.
        removed = None if step.copies or item.uid else subject
        return await self._place_all(await self.with_scheduling_caveats(result, item), item, removed)

    async def with_scheduling_caveats(self, result: StepResult, item: Item) -> StepResult:
        """Prepare for placing copies of an item, and add its caveats to the result."""
        await self._limits.pause()
        await self._reader.warm_up(item)  # the plugins' slow preparations
        caveats = self.evaluation(item).caveats()
        of_admission = () if item.admitted is None else item.admitted.caveats
        return replace(result, diagnosis=replace(EMPTY_DIAGNOSIS, caveats=caveats), caveats=of_admission)

    def verdict_if_placed(self, item: Item) -> Verdict:
        """Return the verdict on an item that has a place: FITS, or NOT_JUDGED if it has unsupported constraints."""
        return self.evaluation(item).if_unjudged() or FITS

    def explained(self, result: StepResult, item: Item, rows: Sequence[int], *, has_preempted: bool) -> StepResult:
        """Add to the result why an item fits on none of the `rows` or, if `rows` is empty, on no candidate at all."""
        evaluation = self.evaluation(item)
        if obstacle := evaluation.obstacle():
            return replace(result, last=obstacle)
        if rows:
            return self._rejected_on(result, evaluation, rows)
        return self._rejected(result, item, has_preempted=has_preempted)

    async def place_daemon(self, daemon: Item, candidates: Sequence[str]) -> None:
        """Put a copy of a DaemonSet's item on each added candidate, with the volumes and devices that it can get."""
        fork = self._fork
        engine = self._engines[daemon.kind]
        item = self._reader.kind(daemon).simulation.recreated(daemon)
        await self._limits.pause()
        await self._reader.warm_up(item)
        presence = presence_of(item)  # what the item uses, and how it affects other items
        needs_volumes_or_devices = bool(engine.cycle(item, fork.view(item)).reservers())
        async for uid in self._limits.pause.each(candidate for candidate in candidates if candidate in fork.candidates):
            if needs_volumes_or_devices:
                cycle = engine.cycle(item, fork.view(item))
                fork.place_copy(presence, uid, cycle.reserve_if_possible(cycle.view.columns.row_of_uid[uid]))
            else:
                fork.place_copy(presence, uid)

    def evaluation(self, item: Item) -> Evaluation:
        """Start the evaluation of an item on the fork."""
        engine = self._engines[item.kind]
        cycle = engine.cycle(item, self._fork.view(item))
        return Evaluation(self._reader, cycle, engine=engine, admission=self._creator.admission)

    def _already_placed(self, item: Item) -> Verdict:
        candidate = self._fork.candidates.get(seat_of(self._fork, item) or "")
        name = item.assigned_name if candidate is None else candidate.name
        return Verdict(VerdictCode.PLACED, ASSIGNED, f"{item.title} is already placed on {name}.")

    async def _place_all(self, result: StepResult, item: Item, removed: Item | None) -> StepResult:
        """Place a step's copies. A limit, or a failing custom plugin, ends only this step. The earlier copies stay."""
        placements = Counter[str]()
        try:
            if result.step.per_candidate:
                rows = self._daemon_rows(result.step, item)
                result = replace(result, step=replace(result.step, count=len(rows)), items=len(rows))
                result = await self._place_on_each(result, item, rows, placements)
            else:
                result = await self._place_copies(result, item, removed, placements)
        except CustomPluginError as error:
            result = replace(result, last=Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, str(error)))
        except LimitReachedError as error:
            result = replace(result, last=limit_reached(str(error)))
        return replace(result, placed=placements.total(), items_placed=placements.total(), placements=placements)

    async def _place_copies(
        self, result: StepResult, item: Item, removed: Item | None, placements: Counter[str]
    ) -> StepResult:
        """Place copies until the step has enough or one does not fit. Count them in `placements`, by candidate name.

        If `item` replaces an item that a change has `removed`, it gets that identity, so that later steps find it.
        """
        step = result.step
        verdict = FITS
        for number in count() if step.fill else range(step.requested):
            if number:
                item = await self._next_copy(step, item)
            await self._limits.check()
            evaluation = self.evaluation(item)
            if obstacle := evaluation.obstacle():
                return replace(result, last=obstacle)
            verdict = evaluation.by_filters()
            if verdict.is_negative:
                await self._limits.pause()
                placed = None if self._preemptor is None else await self._preemptor.for_item(result, item)
                if placed is None:
                    return self._rejected(result, item, has_preempted=self._preemptor is not None)
                verdict = self.verdict_if_placed(item)
            else:
                placed = _reserved_on(evaluation.cycle, evaluation.row)
            placements[self._fork.candidates[placed.candidate].name] += 1
            self._place(placed, removed)
        return replace(result, last=verdict)

    def _rejected(self, result: StepResult, item: Item, *, has_preempted: bool) -> StepResult:
        """Add to the result why an item fits nowhere, and hints at what would help."""
        evaluation = self.evaluation(item)
        kind = evaluation.kind
        cycle = evaluation.cycle
        diagnosis = evaluation.diagnosis()
        # A simulation that preempts has no caveat about preemption. Those of admission are in the result already.
        caveats = evaluation.caveats() if has_preempted else diagnosis.caveats
        diagnosis = replace(diagnosis, caveats=tuple(caveat for caveat in caveats if caveat not in result.caveats))
        would_fit_if = hints(self._fork, kind, cycle)
        return replace(result, last=unschedulable(kind, diagnosis), diagnosis=diagnosis, would_fit_if=would_fit_if)

    def _daemon_rows(self, step: Step, item: Item) -> Sequence[int]:
        """Return the rows that a DaemonSet selects. Its controller selects before admission applies a RuntimeClass."""
        if isinstance(step.what, HypotheticalItem):
            item = self._reader.translate(step.what, step.manifest_field)
        return daemon_candidates(item, self._fork.view(item))

    async def _place_on_each(
        self, result: StepResult, item: Item, rows: Sequence[int], placements: Counter[str]
    ) -> StepResult:
        """Place one copy on each of the rows that a DaemonSet selects."""
        failed = []
        for row in rows:
            await self._limits.check()
            evaluation = self.evaluation(item)
            if obstacle := evaluation.obstacle():
                return replace(result, last=obstacle)
            if evaluation.codes[row]:  # a filter rejects this candidate
                failed.append(row)
                continue
            placements[evaluation.cycle.view.columns.names[row]] = 1
            self._place(_reserved_on(evaluation.cycle, row))
            item = await self._next_copy(result.step, item)
        if not failed:
            return replace(result, last=self.verdict_if_placed(item))
        return self._rejected_on(result, self.evaluation(item), failed)

    def _rejected_on(self, result: StepResult, evaluation: Evaluation, rows: Sequence[int]) -> StepResult:
        diagnosis = replace(_diagnose_rows(evaluation, rows), caveats=evaluation.caveats())
        return replace(result, last=unschedulable(evaluation.kind, diagnosis), diagnosis=diagnosis)

    async def _next_copy(self, step: Step, item: Item) -> Item:
        """Return the copy that follows `item`."""
        if isinstance(step.what, HypotheticalItem) and step.what.numbered is not None:
            return await self._creator.item(step.what, step.manifest_field)
        return item

    def _place(self, placed: Placed, removed: Item | None = None) -> None:
        """Record a placement in the fork and in the quotas.

        A copy without a UID is stored in a cheaper form, to which no later step can refer.
        """
        # A removed item that had a place moves to the new one. Any other item with a UID is placed under that UID.
        if removed is not None and removed.holds_capacity:
            self._fork.move(replace(removed, terms=placed.item.terms), placed.candidate, placed.assumed)
        elif uid := (removed or placed.item).uid:
            self._fork.place(replace(placed.item, uid=uid), placed.candidate, placed.assumed)
        else:
            self._fork.place_copy(presence_of(placed.item), placed.candidate, placed.assumed)
        self._creator.admission.charge([placed.item])
        self._limits.placed += 1


def _diagnose_rows(evaluation: Evaluation, rows: Sequence[int]) -> Diagnosis:
    indexes = np.array(rows)
    return diagnose_rows(evaluation.cycle, indexes, evaluation.codes[indexes], evaluation.kind)


def _reserved_on(cycle: Cycle, row: int) -> Placed:
    return Placed(cycle.item, cycle.view.columns.uids[row], cycle.reserve(row))
