"""Tells the Pending Runs that wait for a Runtime Pod from the *blocked* ones, which no further Pod would help.

An autoscaler must not add Pods for a Run whose workspace is lost, or whose request exceeds every Pod. This module looks
at every Pending Run each few seconds, so it starts no cycle.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from berth_server.inspection.remedies.backlog import Backlogs
from berth_server.kinds.run.advice import could_hold, default_model, models_of
from berth_server.kinds.run.plugins.workspace_placement import WorkspacePlacement
from berth_server.kinds.run.spec import parsed
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.item import PLACED_BY, Item
from berth_server.objects.selectors import Operator, Selector
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, why_left_to_caller


class Demand:
    """The Pending Runs of one pool. `sort` fills `waiting` and `blocked`."""

    def __init__(self, reader: Reader, pool: PoolKey, pending: Sequence[Item]) -> None:
        self.pool = pool
        self.pods = list(reader.state.pools[pool].candidates()) if pool in reader.state.pools else []
        self.has_available_pod = any(not reader.state.availability(pod) for pod in self.pods)
        self.waiting: list[Item] = []
        self.blocked: list[tuple[Item, str]] = []
        """Each Run with its reason."""
        self._reader = reader
        self._pending = pending
        self._models = models_of(self.pods, limit=None)
        self._largest_requests: dict[str, int] = {}
        self._is_group_ready: dict[str, bool] = {}
        self._has_placed_target: dict[Selector, bool] = {}

    async def sort(self, backlogs: Backlogs, pause: ShortSteps) -> None:
        """Decide for each Run whether it waits or is blocked."""
        async for run in pause.each(self._pending):
            if run.group and run.group not in self._is_group_ready:
                self._is_group_ready[run.group] = await backlogs.work_of(run) is not None
            if reason := self._why_not_tried(run) or self._why_no_new_pod_fits(run):
                self.blocked.append((run, reason))
                continue
            self.waiting.append(run)
            for resource, units in run.requests:
                if units > self._largest_requests.get(resource, 0):
                    self._largest_requests[resource] = units

    def block(self, uids: set[str]) -> None:
        """Count as blocked the Runs that a simulation could not start on any number of new Pods."""
        started = [run for run in self.waiting if run.uid not in uids]
        left_over = [run for run in self.waiting if run.uid in uids]
        self.waiting = started.copy()
        for run in left_over:
            # A simulation tries each Run once, and may have tried this one before its target.
            terms = parsed(run).required_affinity
            if terms and all(any(term.matches(other.labels) for other in started) for term in terms):
                self.waiting.append(run)
            else:
                self.blocked.append((run, "RejectedByNewPods"))

    def new_pod(self) -> Candidate:
        """Return the most common Pod that could hold each waiting Run. If there is none, enlarge one, as `why` does."""
        for model in self._models:
            if not self._excess_over(model):
                return model
        model = self._models[0] if self._models else default_model(self.pool)
        return replace(model, capacity={**(model.capacity or {}), **self._excess_over(model)})

    def _excess_over(self, model: Candidate) -> Mapping[str, int]:
        capacity = model.capacity or {}
        return {name: units for name, units in self._largest_requests.items() if capacity.get(name, 0) < units}

    def _why_not_tried(self, run: Item) -> str:
        if run.fault is not None:
            return run.fault.reason
        if PLACED_BY in run.labels and not run.group and why_left_to_caller(self._reader, [run]):
            return WAITING_FOR_CALLER
        return "GroupIncomplete" if run.group and not self._is_group_ready[run.group] else ""

    def _why_no_new_pod_fits(self, run: Item) -> str:
        spec = parsed(run)
        if spec.workspace_name and (reason := self._reason_of_workspace(run)):
            return reason
        for selector in spec.required_affinity:
            if not self._may_meet_on_new_pod(run, selector):
                return "UnsatisfiedRunAffinity"
        for model in self._models:
            if could_hold(model, run):
                return ""
        return "LargerThanAnyPod" if self._models else ""

    def _reason_of_workspace(self, run: Item) -> str:
        """Ask the filter, because its arguments decide whether a Run waits for an unbound workspace."""
        for plugin in self._reader.profile_of(run).filters:
            if plugin.NAME == WorkspacePlacement.NAME and (found := plugin.prepare(run, self._reader.state.view(run))):
                reason: str = plugin.REASONS[found.code - 1]
                # kruntimes binds a workspace as soon as the pool has a Pod for it.
                return "" if reason == "WorkspacePending" and not self.has_available_pod else reason
        return ""

    def _may_meet_on_new_pod(self, run: Item, selector: Selector) -> bool:
        """Whether the Run seeds the affinity term, or a target may be among the Runs that go to the new Pods."""
        if selector.matches(run.labels):
            if selector not in self._has_placed_target:
                self._has_placed_target[selector] = bool(self._reader.state.view(run).targets(selector).anywhere)
            return not self._has_placed_target[selector]
        required = (each for each in selector.requirements or () if each.operator is Operator.IN)
        return all(any((each.key, value) in self._pending_labels for value in each.values) for each in required)

    @cached_property
    def _pending_labels(self) -> set[tuple[str, str]]:
        return {label for run in self._pending for label in run.labels.items()}
