"""Reports the work that ends with the Runtime Pods which a drain takes away, by themselves or with their Node."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from berth_server.api.requests import ExistingItem
from berth_server.api.simulation import Completion, Step, StepForecast, StepName, StepResult
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.kind import DrainLoss
from berth_server.framework.kinds import Kinds
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.state.cluster import ClusterState
from berth_server.state.fork import Fork


class LostWork:
    """The losses of one simulation. It reads the live state, because the fork for a Node has no Runs."""

    def __init__(self, kinds: Kinds, state: ClusterState, fork: Fork) -> None:
        self._kinds = kinds
        self._state = state
        self._fork = fork
        self._losses: list[StepResult] = []
        self._restarts: dict[StepName, StepResult] = {}

    async def find(self, leaving_uids: Iterable[str], pause: ShortSteps) -> None:
        """Look at the candidates among these UIDs, and take the items that will not run again out of the fork."""
        async for uid in pause.each(dict.fromkeys(leaving_uids)):
            candidate = self._state.candidates.get(uid)
            if candidate is None:
                continue
            simulation = self._kinds[candidate.pool.kind].simulation
            for casualty in list(simulation.drain_losses(candidate, self._items_on(uid), self._fork.related.values())):
                self._add(casualty, candidate)

    def _items_on(self, candidate_uid: str) -> Iterator[Item]:
        """Yield the assigned items that neither a user nor another change of the request has ended."""
        for item in self._state.items_placed_on(candidate_uid):
            if not item.uses_capacity:
                continue  # the ledger also has reservations
            if not (item.cancelled or item.terminating or item.uid in self._fork.removed):
                yield item

    def _add(self, casualty: DrainLoss, candidate: Candidate) -> None:
        subject = casualty.subject
        name = StepName(subject.kind, subject.namespace, subject.name)
        step = Step("", ExistingItem(*name), count=1)
        result = StepResult(step, name, [candidate.pool], items=int(isinstance(subject, Item)))
        if casualty.is_retried:
            forecast = StepForecast(Completion.COMPLETES, replace(FITS, reason="Retried", message=casualty.message))
            self._restarts[name] = replace(result, placed=1, items_placed=1, forecast=forecast)
            return

        verdict = Verdict(VerdictCode.UNSCHEDULABLE, "WorkLost", casualty.message)
        forecast = StepForecast(Completion.STUCK, verdict, casualty.fix)
        self._losses.append(replace(result, last=verdict, forecast=forecast))
        if isinstance(subject, Item):
            self._fork.delete(subject.uid)

    def added_to(self, rehearsed: Sequence[StepResult]) -> list[StepResult]:
        """Return the results of the drain's rehearsal, with the losses and the retries."""
        restarts = dict(self._restarts)
        results = list(self._losses)
        for result in rehearsed:
            restart = restarts.pop(result.name, None)
            completes = result.forecast is not None and result.forecast.outcome is Completion.COMPLETES
            results.append(replace(result, forecast=restart.forecast) if restart and completes else result)
        # The drain of a Node rehearses only Pods. The replacement of a Runtime Pod has room for that Pod's Runs.
        return [*results, *restarts.values()]
