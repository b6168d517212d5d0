"""Places single items (Pods or Runs) on the fork of a simulation, with the same engine as real scheduling.

A fork is a private copy of the cluster state. A row is the index of a candidate in the item's pool.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Step, StepResult
from berth_server.framework.admission import Admitted
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import Ineligible, Invalid
from berth_server.framework.engine import Engine
from berth_server.groups.model.assembly import seat_of
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.explain.reason import WaitReason
from berth_server.inspection.explain.remedies import remedies
from berth_server.inspection.simulate.budget import LIMIT_REACHED, Budget, LimitReachedError
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, diagnose, diagnose_rows
from berth_server.placement.cycle.rows import chosen
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of

_STORED = Admitted(b"")
"""The admission of an item that the cluster has stored already."""


class Placer:
    """Places the items of one simulation. Each sees the placements of the earlier ones."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        engines: Mapping[str, Engine],
        creator: Creator,
        budget: Budget,
        preemptor: Preemptor | None,
    ) -> None:
        """`reader` must read the fork."""
        self._reader = reader
        self._fork = fork
        self._engines = engines
        self._creator = creator
        self._budget = budget
        self._preemptor = preemptor

    async def run(self, step: Step, subject: Item, title: str = "") -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit. `title` replaces the subject's."""
        fork, kind, admitted = self._fork, self._reader.kind(subject), _STORED
        if isinstance(step.what, HypotheticalItem):
            item, admitted = self._creator.item(step.what, step.manifest_field)
        else:
            item = (None if step.copies else fork.items.get(subject.uid)) or kind.recreated(subject)
        result = StepResult(step, title or subject.title, [item.pool], items=step.requested, caveats=admitted.caveats)
        match kind.settled(item):
            case Ineligible() as why:
                return replace(result, reason=why.why.value, message=not_eligible(subject, why).message)
            case Invalid() as why:
                return replace(result, reason=why.violations[0].reason, message=not_eligible(subject, why).message)
            case None if seat_of(fork, item) is None:
                await self._reader.warm_up(item)
                caveats = tuple(kind.caveats(item, fork.view(item)))
                result = replace(result, diagnosis=replace(EMPTY_DIAGNOSIS, caveats=caveats))
                return await self._placed(result, item, admitted, None if step.copies or item.uid else subject)
        seat = fork.candidates.get(seat_of(fork, item) or "")
        message = f"{item.title} is already placed on {item.assigned_name if seat is None else seat.name}."
        return replace(result, placed=1, items_placed=1, reason=WaitReason.ASSIGNED.value, message=message)

    async def place_daemon(self, daemon: Item, candidates: Sequence[str]) -> None:
        """Put a copy of a DaemonSet's item on each added candidate, with the volumes and devices that it can get."""
        fork, engine, item = self._fork, self._engines[daemon.kind], self._reader.kind(daemon).recreated(daemon)
        await self._reader.warm_up(item)
        presence, reserves = presence_of(item), bool(engine.cycle(item, fork.view(item)).reservers())
        async for uid in self._budget.pause.each(each for each in candidates if each in fork.candidates):
            if reserves:
                cycle = engine.cycle(item, fork.view(item))
                fork.place_copy(presence, uid, cycle.reserve_if_possible(cycle.view.columns.row_of_uid[uid]))
            else:
                fork.place_copy(presence, uid)

    async def _placed(self, result: StepResult, item: Item, admitted: Admitted, removed: Item | None) -> StepResult:
        """Place the copies. A custom plugin that fails ends only this step, and the earlier copies stay."""
        placements = Counter[str]()
        try:
            if result.step.per_candidate:
                result = await self._on_each(result, item, admitted, placements)
            else:
                result = await self._copies(result, item, admitted, removed, placements)
        except CustomPluginError as error:
            result = replace(result, reason=SCHEDULER_ERROR, message=str(error))
        return replace(result, placed=placements.total(), items_placed=placements.total(), placements=placements)

    async def _copies(
        self, result: StepResult, item: Item, admitted: Admitted, removed: Item | None, placements: Counter[str]
    ) -> StepResult:
        """If `item` replaces one that was `removed`, it gets that identity, so that later steps find it."""
        fork, step, kind, engine = self._fork, result.step, self._reader.kind(item), self._engines[item.kind]
        placed = 0
        while step.fill or placed < step.requested:
            if placed:
                item, admitted = self._next(step, item, admitted)
            if stop := await self._obstacle(item, admitted):
                result = replace(result, reason=stop[0], message=stop[1])
                break
            cycle = engine.cycle(item, fork.view(item))
            row = chosen(kind, cycle, engine.decide(cycle).row)
            try:
                found = _on(cycle, row) if row >= 0 else await self._preempted(result, item)
            except LimitReachedError as error:
                result = replace(result, reason=LIMIT_REACHED, message=str(error))
                break
            if found is None:
                result = self._rejected(result, item)
                break
            placements[fork.candidates[found.candidate].name] += 1
            placed += 1
            self._place(found, admitted, removed)
        return result

    async def _preempted(self, result: StepResult, item: Item) -> Placed | None:
        return None if self._preemptor is None else await self._preemptor.for_item(result, item)

    def _rejected(self, result: StepResult, item: Item) -> StepResult:
        """Say why an item fits nowhere."""
        kind, cycle = self._reader.kind(item), self._engines[item.kind].cycle(item, self._fork.view(item))
        diagnosis = diagnose(cycle, cycle.filter(), kind)
        if self._preemptor is not None:
            diagnosis = replace(diagnosis, caveats=tuple(kind.caveats(item, cycle.view)))  # preemption was evaluated
        reason = diagnosis.reasons[0].reason if diagnosis.reasons else kind.MESSAGES.none
        result = replace(result, reason=reason, message=diagnosis.message, diagnosis=diagnosis)
        return replace(result, would_fit_if=remedies(self._fork, kind, cycle))

    async def _on_each(
        self, result: StepResult, item: Item, admitted: Admitted, placements: Counter[str]
    ) -> StepResult:
        """Place one copy on each candidate that a DaemonSet selects."""
        fork, kind, engine = self._fork, self._reader.kind(item), self._engines[item.kind]
        # The controller selects the candidates before admission adds the selector and tolerations of a RuntimeClass.
        what, field = result.step.what, result.step.manifest_field
        template = self._creator.template(what, field) if isinstance(what, HypotheticalItem) else item
        rows = kind.daemon_candidates(template, fork.view(template))
        result = replace(result, step=replace(result.step, count=len(rows)), items=len(rows))
        failed = []
        for row in rows:
            if stop := await self._obstacle(item, admitted):
                result = replace(result, reason=stop[0], message=stop[1])
                break
            cycle = engine.cycle(item, fork.view(item))
            if cycle.filter()[row]:
                failed.append(row)
                continue
            placements[cycle.view.columns.names[row]] = 1
            self._place(_on(cycle, row), admitted)
            item, admitted = self._next(result.step, item, admitted)
        if failed and not result.reason:
            cycle, at = engine.cycle(item, fork.view(item)), np.array(failed)
            diagnosis = diagnose_rows(cycle, at, cycle.filter()[at], kind)
            diagnosis = replace(diagnosis, caveats=tuple(kind.caveats(item, cycle.view)))
            reason = diagnosis.reasons[0].reason if diagnosis.reasons else kind.MESSAGES.none
            result = replace(result, reason=reason, message=diagnosis.message, diagnosis=diagnosis)
        return result

    def _next(self, step: Step, item: Item, admitted: Admitted) -> tuple[Item, Admitted]:
        if isinstance(step.what, HypotheticalItem) and step.what.numbered is not None:
            return self._creator.item(step.what, step.manifest_field)
        return item, admitted

    async def _obstacle(self, item: Item, admitted: Admitted) -> tuple[str, str] | None:
        """Return the reason and the message if another copy must not be tried."""
        await self._budget.pause()
        limit = self._budget.limit()
        return (LIMIT_REACHED, limit) if limit else self._creator.refusal(item.kind, admitted)

    def _place(self, placed: Placed, admitted: Admitted, removed: Item | None = None) -> None:
        if removed is not None and removed.holds_capacity:
            self._fork.move(replace(removed, terms=placed.item.terms), placed.candidate, placed.assumed)
        elif uid := (removed or placed.item).uid:
            self._fork.place(replace(placed.item, uid=uid), placed.candidate, placed.assumed)
        else:
            self._fork.place_copy(presence_of(placed.item), placed.candidate, placed.assumed)
        self._creator.quotas.charge(admitted.charges)
        self._budget.placed += 1


def _on(cycle: Cycle, row: int) -> Placed:
    return Placed(cycle.item, cycle.view.columns.uids[row], cycle.reserve(row))
