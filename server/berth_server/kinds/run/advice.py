"""Proposes the changes with which a waiting Run may start. `inspection.remedies` simulates each of them."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from difflib import get_close_matches
from functools import cached_property, partial
from typing import Final

import numpy as np
from typing_extensions import override

from berth.amounts import amount
from berth_server.framework.advice import MAX_ADDED, Ladder, PlainAdvice, PoolGrowth, Proposal, Shortage, joined
from berth_server.framework.profile import Profile
from berth_server.kinds.run.candidate import DEFAULT_RUNS
from berth_server.kinds.run.messages import Availability
from berth_server.kinds.run.objects import CAPACITY_PREFIX, RUN, RUNS, TOPOLOGY_KEY, PersistentWorkspace
from berth_server.kinds.run.plugins.workspace_placement import WorkspacePlacement
from berth_server.kinds.run.spec import parsed
from berth_server.kinds.run.workspace import Workspace
from berth_server.objects.advice import Awaited, Remedy, RemedyKind
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.objects.related import Related
from berth_server.objects.selectors import Operator, Selector
from berth_server.state.cluster import ClusterState

_MAX_TRIED_PODS: Final = 3
"""How many Runtime Pods are tried as the model of new ones, or as the one to free."""
_REPAIRS: Final[Mapping[int, str]] = {
    Availability.NOT_READY: "{pods} ready again",
    Availability.STALE_HEARTBEAT: "a fresh heartbeat from {pods} (check the runtimed)",
    Availability.SKEWED_CLOCK: "a corrected clock on {pods}",
}


class RunAdvice(PlainAdvice):
    """Names the rejections of a Run as the default advice does, and proposes remedies."""

    @override
    def ladders(self, shortage: Shortage) -> Iterator[Ladder]:
        return _propose_changes(shortage)

    @override
    def growth(self, state: ClusterState, pool: PoolKey, pending: Sequence[Item]) -> PoolGrowth:
        return _RunPoolGrowth(state, pool, pending)


def _propose_changes(shortage: Shortage) -> Iterator[Ladder]:
    """Yield the changes that may help. The shortage is that of a fork, and `missing` counts the pool's waiting Runs."""
    pods = shortage.cycle.view.pool.candidates()
    run = shortage.cycle.item
    rejection_counts = np.count_nonzero(shortage.verdicts, axis=0)
    nearest_first = [pods[row] for row in np.argsort(rejection_counts, kind="stable").tolist()]
    large_enough = [pod for pod in nearest_first if _could_hold(pod, run)]
    available = [pod for pod in large_enough if not pod.unavailable]

    yield from _propose_workspace(shortage, available)
    yield from _propose_repairs(large_enough)
    yield from _propose_end_of_drain(shortage, nearest_first)
    if not large_enough and not run.group:
        yield from _propose_other_requests(run, nearest_first)
    yield from _propose_more_pods(shortage)
    yield from _propose_waiting(shortage, available)


def _could_hold(pod: Candidate, run: Item) -> bool:
    """Whether the Run would fit the Pod if that were empty."""
    capacity = pod.capacity or {}
    for resource, units in run.requests:  # noqa: SIM110 - the gauges call this for every waiting Run
        if capacity.get(resource, -1) < units:
            return False
    return True


def _only(proposal: Proposal) -> Ladder:
    return Ladder([proposal], lambda _parts: proposal)


def _listed(amounts: Mapping[str, int]) -> str:
    return joined([f"{resource}={amount(units)}" for resource, units in sorted(amounts.items())])


# --- a workspace, a repair, or other requests -------------------------------------------------------------------------


def _propose_workspace(shortage: Shortage, pods: Sequence[Candidate]) -> Iterator[Ladder]:
    run = shortage.cycle.item
    name = parsed(run).workspace_name
    codes = np.unique(shortage.verdicts).tolist()
    reasons = {shortage.cycle.profile.reasons[code - 1][1] for code in codes if code}
    if name is None or not reasons & {"WorkspacePending", "WorkspaceNotFound", "WorkspaceLost", "WorkspaceMismatch"}:
        return
    subject = f"workspace {name}" if "WorkspacePending" in reasons else f"a new workspace {name}"
    affected = PoolKey(RUN, run.namespace, "")
    for pod in pods[:_MAX_TRIED_PODS]:
        workspace = Workspace(name, run.pool.name, "Bound", pod.name, pod.uid)
        related = Related(affected, PersistentWorkspace.kind, run.namespace, name, f"fixed:{name}", 0, workspace)
        remedy = Remedy(RemedyKind.CLAIM, f"{subject} bound to {pod.name}", nodes=[pod.name])
        yield _only(Proposal(remedy, related=[related]))


def _propose_repairs(pods: Sequence[Candidate]) -> Iterator[Ladder]:
    for availability, wording in _REPAIRS.items():
        broken = [pod for pod in pods if pod.unavailable == availability and not pod.final_phase]
        if broken:
            yield Ladder(broken, partial(_repair, wording), is_set=True)


def _repair(wording: str, pods: Sequence[Candidate]) -> Proposal:
    names = [pod.name for pod in pods]
    remedy = Remedy(RemedyKind.REPAIR, wording.format(pods=joined(names)), nodes=names)
    return Proposal(remedy, candidates=[replace(pod, unavailable=Availability.AVAILABLE) for pod in pods])


def _propose_end_of_drain(shortage: Shortage, pods: Sequence[Candidate]) -> Iterator[Ladder]:
    """Propose slots for a draining Pod, but only if the Run is tied to a Pod. Any other Run can use a new one."""
    run = shortage.cycle.item
    if not (parsed(run).workspace_name or parsed(run).required_affinity):
        return
    draining = [pod for pod in pods if pod.is_draining]
    for pod in draining[:_MAX_TRIED_PODS]:
        used = shortage.state.occupancy.ledger.use(pod.uid).get(RUNS, 0)
        slots = used + dict(run.requests)[RUNS]
        yield Ladder(range(slots, slots + shortage.missing), partial(_reopen, pod))


def _reopen(pod: Candidate, slot_counts: Sequence[int]) -> Proposal:
    slots = slot_counts[-1]
    message = f"the annotation {CAPACITY_PREFIX}{RUNS}={slots} on {pod.name}, which ends its drain"
    reopened = replace(pod, capacity={**(pod.capacity or {}), RUNS: slots})
    return Proposal(Remedy(RemedyKind.REPAIR, message, nodes=[pod.name]), candidates=[reopened])


def _propose_other_requests(run: Item, pods: Sequence[Candidate]) -> Iterator[Ladder]:
    """For a Run that no Pod could hold: correct a misspelled resource, and ask for no more than a Pod has."""
    old = dict(run.requests)
    for pod in _models([pod for pod in pods if not pod.unavailable]):
        capacity = pod.capacity or {}
        new: dict[str, int] = {}
        for resource, units in old.items():
            meant = [resource] if resource in capacity else get_close_matches(resource, capacity.keys() - old.keys(), 1)
            new |= {name: min(units, capacity[name]) for name in meant if capacity[name]}

        removed = _listed(dict(old.items() - new.items()))
        added = _listed(dict(new.items() - old.items()))
        message = f"a request for {added} in place of {removed}" if added else f"no request for {removed}"
        edit = partial(replace, requests=tuple(sorted(new.items())))
        yield _only(Proposal(Remedy(RemedyKind.REQUESTS, f"{message}, in a new Run", requests=new), edit))


# --- more Runtime Pods ------------------------------------------------------------------------------------------------


def _propose_more_pods(shortage: Shortage) -> Iterator[Ladder]:
    """Propose copies of the pool's Pods or, if the Run is too large for all, Pods with a larger capacity."""
    run = shortage.cycle.item
    runtime = f"Runtime {run.pool.name}"
    counts = range(1, min(shortage.missing, MAX_ADDED) + 1)
    pods = shortage.cycle.view.pool.candidates()
    where = ""
    if shortage.domain is not None:
        key, value = shortage.domain
        view = shortage.cycle.view
        on_its_nodes = [pod for pod in pods if (view.related("Node", "", pod.node) or {}).get(key) == value]
        if on_its_nodes:
            pods = on_its_nodes
            where = f", on Nodes with {key}={value}"

    # Berth does not read the Runtime. The most common capacity is taken to be the one in its spec.
    usual = next(iter(_models(pods)), None)
    suitable = _models([pod for pod in pods if _could_hold(pod, run)])
    for model in suitable:
        fields = "spec.replicas" if model is usual else "spec.replicas and spec.capacity.resources"
        yield Ladder(counts, partial(_add, model, f"like {model.name}{where} ({fields} of {runtime})"))
    if suitable:
        return

    model = usual or _default_model(run.pool)
    capacity = dict(model.capacity or {})
    raised = _excess_over(model, dict(run.requests))
    capacity |= raised
    fields = "spec.replicas and spec.capacity.resources" if raised else "spec.replicas"
    description = f"of capacity {_listed(capacity)}{where} ({fields} of {runtime})"
    yield Ladder(counts, partial(_add, replace(model, capacity=capacity), description))


def _default_model(pool: PoolKey) -> Candidate:
    """Return what a new Pod is taken to be if the pool has none to copy."""
    return Candidate("", "Pod", pool, "", 0, {RUNS: DEFAULT_RUNS})


def _models(pods: Sequence[Candidate], limit: int | None = _MAX_TRIED_PODS) -> list[Candidate]:
    """Return a Pod of each of the most common capacities. A Pod that is drained says nothing about new ones."""
    first_by_capacity: dict[frozenset[tuple[str, int]], Candidate] = {}
    counts = Counter[frozenset[tuple[str, int]]]()
    for pod in sorted(pods, key=lambda pod: bool(pod.unavailable)):
        if pod.capacity and pod.capacity[RUNS]:
            capacity = frozenset(pod.capacity.items())
            first_by_capacity.setdefault(capacity, pod)
            counts[capacity] += 1
    return [first_by_capacity[capacity] for capacity, _count in counts.most_common(limit)]


def _add(model: Candidate, description: str, counts: Sequence[int]) -> Proposal:
    count = counts[-1]
    healthy = replace(model, unavailable=Availability.AVAILABLE, final_phase="")
    copies = []
    for number in range(count):
        name = f"{model.name}+{number}"  # no real Pod has such a name
        copies.append(replace(healthy, uid=name, name=name, labels={**(model.labels or {}), TOPOLOGY_KEY: name}))
    message = f"{counted(count, 'more Runtime Pod')} {description}"
    remedy = Remedy(RemedyKind.ADD, message, like=model.name, count=count, requests=model.capacity or {})
    return Proposal(remedy, candidates=copies)


# --- waiting for other Runs -------------------------------------------------------------------------------------------


def _propose_waiting(shortage: Shortage, pods: Sequence[Candidate]) -> Iterator[Ladder]:
    """Propose the end of Runs on one Pod. The Pod of the Run's workspace goes first, as no other Pod will do."""
    state = shortage.state
    run = shortage.cycle.item
    workspace = shortage.cycle.view.related(PersistentWorkspace.kind, run.namespace, parsed(run).workspace_name or "")
    pinned = [pod for pod in pods if workspace is not None and pod.name == workspace.bound_pod]
    for pod in pinned or pods[:_MAX_TRIED_PODS]:
        occupants = state.items_placed_on(pod.uid)
        running = [other for other in occupants if other.uses_capacity and not (run.group and other.group == run.group)]
        if running:
            yield Ladder(sorted(running, key=lambda other: (other.arrival, other.name)), _await, is_set=True)


def _await(runs: Sequence[Item]) -> Proposal:
    message = f"the end of {counted(len(runs), RUN)} on {runs[0].assigned_name}"
    awaited = [Awaited(run.namespace, run.name, run.uid) for run in runs]
    return Proposal(Remedy(RemedyKind.WAIT, message, count=len(runs), awaited=awaited))


# --- the growth of a whole pool ---------------------------------------------------------------------------------------


class _RunPoolGrowth(PoolGrowth):
    """New Pods are copies of the pool's own, as when the Runtime gets more replicas."""

    def __init__(self, state: ClusterState, pool: PoolKey, pending: Sequence[Item]) -> None:
        pods = state.pools[pool].candidates() if pool in state.pools else ()
        self._state = state
        self._pool = pool
        self._pending = pending
        self._models = _models(pods, limit=None)
        self._has_available_pod = any(not state.availability(pod) for pod in pods)
        self._has_placed_target: dict[Selector, bool] = {}

    @override
    def why_no_help(self, item: Item, profile: Profile) -> str:
        spec = parsed(item)
        if spec.workspace_name and (reason := self._reason_of_workspace(item, profile)):
            return reason
        for selector in spec.required_affinity:
            if not self._may_meet_on_new_pod(item, selector):
                return "UnsatisfiedRunAffinity"
        for model in self._models:
            if _could_hold(model, item):
                return ""
        return "LargerThanAnyPod" if self._models else ""

    def _reason_of_workspace(self, run: Item, profile: Profile) -> str:
        """Ask the filter, because its arguments decide whether a Run waits for an unbound workspace."""
        for plugin in profile.filters:
            if plugin.NAME == WorkspacePlacement.NAME and (found := plugin.prepare(run, self._state.view(run))):
                reason: str = plugin.REASONS[found.code - 1]
                # kruntimes binds a workspace as soon as the pool has a Pod for it.
                return "" if reason == "WorkspacePending" and not self._has_available_pod else reason
        return ""

    def _may_meet_on_new_pod(self, run: Item, selector: Selector) -> bool:
        """Whether the Run seeds the affinity term, or a target may be among the Runs that go to the new Pods."""
        if selector.matches(run.labels):
            if selector not in self._has_placed_target:
                self._has_placed_target[selector] = bool(self._state.view(run).targets(selector).anywhere)
            return not self._has_placed_target[selector]
        required = (each for each in selector.requirements or () if each.operator is Operator.IN)
        return all(any((each.key, value) in self._pending_labels for value in each.values) for each in required)

    @cached_property
    def _pending_labels(self) -> set[tuple[str, str]]:
        return {label for run in self._pending for label in run.labels.items()}

    @override
    def model(self, largest_requests: Mapping[str, int]) -> Candidate:
        """Return the most common Pod that is large enough. If there is none, enlarge the most common one."""
        for model in self._models:
            if not _excess_over(model, largest_requests):
                return model
        model = self._models[0] if self._models else _default_model(self._pool)
        return replace(model, capacity={**(model.capacity or {}), **_excess_over(model, largest_requests)})

    @override
    def copies(self, model: Candidate, at_most: int) -> Ladder:
        without_heartbeats = replace(model, silent=None)
        return Ladder(range(1, min(at_most, MAX_ADDED) + 1), partial(_add, without_heartbeats, f"like {model.name}"))

    @override
    def follows(self, item: Item, others: Sequence[Item]) -> bool:
        terms = parsed(item).required_affinity
        return bool(terms) and all(any(term.matches(other.labels) for other in others) for term in terms)


def _excess_over(pod: Candidate, requests: Mapping[str, int]) -> dict[str, int]:
    capacity = pod.capacity or {}
    return {resource: units for resource, units in requests.items() if capacity.get(resource, -1) < units}
