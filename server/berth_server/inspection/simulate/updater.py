"""Finds the Pods that the workloads of a simulation have already, and replaces them if the request is an update."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from berth_server.api.requests import HypotheticalItem, InlineGroup, check_created
from berth_server.api.simulation import MAX_PLACED, RolloutResult, Step, StepName, StepResult, Strategy, UpdatePolicy
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.simulate.budget import LimitReachedError, SimulationLimits, limit_reached
from berth_server.inspection.simulate.creator import Creator, check_replicas
from berth_server.inspection.simulate.placer import Placer
from berth_server.inspection.simulate.rollouts import AnyOrder, BySlot, Replacement, Rollout
from berth_server.kinds.pod.simulation.changes import up_to_date
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.reader import Reader
from berth_server.state.fork import Fork

_ALL_AT_ONCE: Final = "its rollout; Berth replaces all its Pods at once"
_ON_DELETE: Final = "the new template for the Pods that run; its controller does not replace them"
_OLD_LIMITS: Final = "what a ResourceQuota counts for the limits and devices of the old Pods; Berth estimates it"
_Owner = tuple[str, str]
"""A namespace, and `Kind/name`."""


@dataclass(slots=True)
class _Workload:
    """What the steps of one object have in common."""

    manifests: list[tuple[HypotheticalItem, str]] = field(default_factory=list)
    """Each with its path in the request."""
    templates: list[Item] = field(default_factory=list)
    """An item for each manifest."""
    existing: list[Item] = field(default_factory=list)

    @property
    def running(self) -> list[Item]:
        return [item for item in self.existing if item.holds_capacity and not item.terminating]


class Updater:
    """Serves one simulation. Raises PlacementError INVALID_FIELD."""

    def __init__(self, reader: Reader, fork: Fork, creator: Creator, placer: Placer, budget: SimulationLimits) -> None:
        self._reader = reader
        self._fork = fork
        self._creator = creator
        self._placer = placer
        self._budget = budget
        self._workloads: dict[str, _Workload] = {}
        """By the field of the first step."""
        self._by_owner: dict[_Owner, _Workload] = {}

    async def name_workloads(self, steps: Sequence[Step]) -> None:
        """Take note of the objects that the steps come from. Call it first."""
        async for step in self._budget.pause.each(steps):
            for what, path in self._manifests(step):
                key = what.namespace, step.owner or what.source
                # Two manifests without a name are two workloads, but the steps of a custom object are one.
                workload = self._by_owner.get(key) if step.owner else None
                workload = workload or self._workloads.setdefault(step.field, _Workload())
                workload.manifests.append((what, path))
                self._by_owner.setdefault(key, workload)

    def owns(self, item: Item) -> bool:
        """Whether the item belongs to one of the workloads."""
        return self._workload_of(item) is not None

    async def find_existing(self, *, updates: bool) -> None:
        """Collect the items of each workload, before any step is placed."""
        pause = self._budget.pause
        async for item in pause.each(list(self._fork.items.values()) if self._by_owner else ()):
            if item.stage is not Stage.TERMINAL and (workload := self._workload_of(item)):
                workload.existing.append(item)
        for workload in self._workloads.values():
            async for what, path in pause.each(workload.manifests if updates or workload.existing else ()):
                workload.templates.append(self._creator.copy(what, path))
                check_created(self._budget.created, path)

    def with_existing(self, result: StepResult) -> StepResult:
        """Add to the result of a step that is no update how many running Pods it was placed beside."""
        workload = self._workloads.get(result.step.field)
        if workload is None or result.last.code is VerdictCode.PLACED:
            return result
        # A tree counts the members that its groups have.
        groups = {template.group for template in workload.templates} - {None}
        return replace(result, existing=sum(item.group not in groups for item in workload.running))

    async def update(self, steps: Sequence[Step], place: Callable[[Step], Awaitable[StepResult]]) -> list[StepResult]:
        """Apply all steps together, as one release. `place` places a step that has no rollout."""
        begun: dict[str, StepResult] = {}
        rollouts: list[Rollout] = []
        async for step in self._budget.pause.each(steps):
            workload = self._workloads.get(step.field) or _Workload()
            if _has_rollout(step, workload):
                begun[step.field], rollout = await self._started(step, workload)
                rollouts.append(rollout)
            else:
                await self._remove_all(workload, workload.existing)
        # New Pods are created at once, so they get the free capacity before a rollout can use it for its surge.
        rollouts.sort(key=lambda rollout: (not rollout.step.per_candidate, rollout.replaces))
        failure = await self._advance(rollouts)
        results = {step.field: self._recreated(await place(step)) for step in steps if step.field not in begun}
        if results:
            failure = failure or await self._advance(rollouts)
        progress = [rollout.progress() for rollout in rollouts]
        if failure is None and any(rollout.replaces and not rollout.is_complete for rollout in rollouts):
            for rollout in rollouts:
                await rollout.remove_old()
            failure = await self._advance(rollouts)
        async for rollout, reached in self._budget.pause.each(zip(rollouts, progress, strict=True)):
            results[rollout.step.field] = self._ended(begun[rollout.step.field], rollout, reached, failure)
        return [results[step.field] for step in steps]

    def _manifests(self, step: Step) -> list[tuple[HypotheticalItem, str]]:
        if isinstance(step.what, InlineGroup):
            return [(given.what, given.field) for given in step.what.objects if given.what.kind in self._reader.kinds]
        return [(step.what, step.manifest_field)] if isinstance(step.what, HypotheticalItem) else []

    def _workload_of(self, item: Item) -> _Workload | None:
        workloads = (
            self._by_owner.get((item.namespace, owner)) for owner in (*item.owners, f"{item.kind}/{item.name}")
        )
        return next(filter(None, workloads), None)

    async def _started(self, step: Step, workload: _Workload) -> tuple[StepResult, Rollout]:
        assert isinstance(step.what, HypotheticalItem)
        assert step.update is not None
        update, template, running = step.update, workload.templates[0], workload.running
        result = await self._placer.begun(StepResult(step, StepName.of(template), [template.pool]), template)
        # The controller replaces or deletes a Pod that does not run without regard to any limit.
        uids = {item.uid for item in running}
        await self._remove_all(workload, [item for item in workload.existing if item.uid not in uids])
        replicas = sum(not item.terminating for item in workload.existing)  # the Pending ones are wanted too
        wanted = max(step.requested, replicas) if step.autoscaled else step.requested
        if step.per_candidate or update.by_ordinal:
            return result, await self._by_slot(step, update, workload, wanted)
        current = up_to_date(running, update.template, self._fork.related)
        if update.strategy is Strategy.ON_DELETE:
            current = uids
        first = await self._creator.item(step.what, step.manifest_field, is_copy=True)
        rollout = AnyOrder(step, wanted, self._placer, partial(self._remove, workload), first)
        kept = [item for item in running if item.uid in current]
        await rollout.start(update, kept, [item for item in running if item.uid not in current])
        if update.strategy is Strategy.RECREATE:
            await rollout.remove_old()
        return result, rollout

    async def _by_slot(self, step: Step, update: UpdatePolicy, workload: _Workload, wanted: int) -> Rollout:
        assert isinstance(step.what, HypotheticalItem)
        template, running, slots = workload.templates[0], workload.running, []
        keeps_all = update.strategy is Strategy.ON_DELETE
        if step.per_candidate:
            by_node, names = {item.assigned_name: item for item in running}, self._fork.view(template).columns.names
            rows = self._placer.daemon_rows(step, template)
            wanted, unnamed = len(rows), replace(template, uid="")
            check_replicas(step.what, wanted, step.manifest_field)
            async for row in self._budget.pause.each(rows):
                if self._budget.limit():
                    break  # `_advance` reports it
                new = await self._placer.next_copy(step, unnamed)
                slots.append(Replacement(new, by_node.get(names[row]), row, is_kept=keeps_all))
        else:
            by_name = {item.name: item for item in running}
            ordinals = range(min(wanted, MAX_PLACED + 1))
            check_replicas(step.what, len(ordinals), f"{step.manifest_field}.spec.replicas")
            for index in reversed(ordinals):
                if self._budget.limit():
                    break  # `_advance` reports it
                new = await self._creator.replica(step.what, step.manifest_field, index)
                slots.append(Replacement(new, by_name.get(new.name), is_kept=keeps_all or index < update.partition))
        in_slots = {slot.old.uid for slot in slots if slot.old is not None}
        await self._remove_all(workload, [item for item in running if item.uid not in in_slots])
        rollout = BySlot(step, wanted, self._placer, partial(self._remove, workload))
        rollout.start(update, slots)
        return rollout

    async def _advance(self, rollouts: Sequence[Rollout]) -> Verdict | None:
        """Advance the rollouts until none can go on. Return a verdict only if that had to be broken off."""
        try:
            await self._budget.check()
            has_changed = True
            while has_changed:
                has_changed = False
                for rollout in rollouts:
                    has_changed |= await rollout.advance()
        except CustomPluginError as error:
            return Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, str(error))
        except LimitReachedError as error:
            return limit_reached(str(error))
        return None

    def _ended(
        self, result: StepResult, rollout: Rollout, reached: RolloutResult, failure: Verdict | None
    ) -> StepResult:
        step, result = rollout.step, rollout.counted(result)
        workload = self._workloads[step.field]
        if not rollout.is_complete:
            result = rollout.explained(result) if failure is None else replace(result, last=failure)
        elif rollout.updated > rollout.kept:
            result = replace(result, last=self._placer.certainty(workload.templates[0]))
        existing = len(workload.running)
        if not existing:
            return result
        assert step.update is not None
        caveats = [*result.caveats, *self._quota_caveats()]
        if step.update.strategy is Strategy.ON_DELETE and rollout.kept:
            caveats.append(_ON_DELETE)
        if step.update.strategy is not Strategy.ROLLING:
            reached = replace(reached, max_surge=0, max_unavailable=0)
        if failure is not None and not reached.completes:
            reached = replace(reached, verdict=failure)
        return replace(result, existing=existing, rollout=reached, caveats=caveats)

    def _recreated(self, result: StepResult) -> StepResult:
        workload = self._workloads.get(result.step.field)
        if workload is None or not workload.running:
            return result
        caveats = [*result.caveats, _ALL_AT_ONCE, *self._quota_caveats()]
        return replace(result, existing=len(workload.running), caveats=caveats)

    def _quota_caveats(self) -> list[str]:
        return [_OLD_LIMITS] if self._creator.admission.is_in_doubt else []

    async def _remove_all(self, workload: _Workload, items: Sequence[Item]) -> None:
        for item in items:
            await self._remove(workload, item)

    async def _remove(self, workload: _Workload, item: Item) -> None:
        await self._budget.pause()
        self._creator.admission.release(item, workload.templates)
        self._fork.delete(item.uid)


def _has_rollout(step: Step, workload: _Workload) -> bool:
    """The strategy is known only for the manifest of a built-in kind that is placed without a group."""
    is_built_in = isinstance(step.what, HypotheticalItem) and step.update is not None and not step.owner
    return is_built_in and not workload.templates[0].group
