"""Adds causes and remedies to a simulation that does not fit, for a Simulate request with `remedies`.

1. Run the simulation. Say that only 7 of 10 replicas fit.
2. On the fork (the simulation's copy of the state) as it is then, find each failed step's cause, and ask the kind for
   proposals, such as more Nodes or lower requests.
3. Prove a proposal by running the whole request again, on a new fork with that change. Every step must fit.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from berth_server.api.errors import PlacementError
from berth_server.api.requests import InlineGroup
from berth_server.api.simulation import Add, CandidateKey, SimulateRequest, SimulateResult, StepResult
from berth_server.api.verdict import VerdictCode
from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.groups.model.assembly import members_below
from berth_server.inspection.remedies import search
from berth_server.inspection.simulate.runner import Subject
from berth_server.inspection.simulate.simulator import Simulation, Simulator
from berth_server.objects.advice import Remedy
from berth_server.objects.candidate import PoolKey
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.state.fork import Fork
from berth_server.state.trial import Trial


class _Findings(NamedTuple):
    """The results of all steps with their causes, and the proposals to prove."""

    results: list[StepResult]
    pool: PoolKey | None
    """The pool that the proposals are for. None if no step has failed in a way that a remedy could help."""
    ladders: list[Ladder]


async def simulate_with_remedies(simulator: Simulator, request: SimulateRequest) -> SimulateResult:
    """Run a simulation, and add causes and remedies. The request must neither preempt nor repeat its steps."""
    async with simulator.prepared(request) as simulation:
        result = await simulation.run(simulation.steps)
        reader = simulation.reader
        results, pool, ladders = await _examined(simulation, request, result.results)
        # Each proof copies the cluster, so its size decides how many proofs one request can afford.
        size = len(simulation.fork.items) + len(simulation.fork.candidates) + sum(step.items for step in results)
        size += len(simulation.fork.related) // search.RELATED_PER_OBJECT
    # A `fill` step asks how many copies fit, so it has no number that a remedy could reach.
    if pool is None or any(step.fill for step in request.steps):
        return replace(result, results=results)
    effort = search.Effort(search.FOR_ONE_REQUEST, reader.clock, request.read)
    failed = tuple(step.step.field for step in results if not step.fits)
    remedies = await search.search(ladders, partial(_prove, simulator, request, pool, failed, effort, size))
    phrases = [remedy.phrase for remedy in remedies.proven]
    results = [replace(step, would_fit_if=phrases) if step.cause else step for step in results]
    return replace(result, results=results, remedies=remedies.proven, remedies_incomplete=remedies.incomplete)


async def _examined(simulation: Simulation, request: SimulateRequest, steps: Sequence[StepResult]) -> _Findings:
    """Find the cause of each unschedulable step, and the proposals for the first. The simulation must have run."""
    reader = simulation.reader
    pause = ShortSteps(reader.clock)
    results = list(steps)
    ladders: list[Ladder] = []
    pool = None
    missing = sum(step.items - step.items_placed for step in steps if not step.fits)
    for index, (step, (_, subject)) in enumerate(zip(steps, simulation.steps, strict=True)):
        is_daemon_set = step.step.per_candidate  # it gets no remedies here
        if step.verdict.code is not VerdictCode.UNSCHEDULABLE or is_daemon_set:
            continue
        shortage = await _shortage(reader, request, step, subject, missing, pause)
        if shortage is not None:
            results[index] = _with_cause(reader, step, shortage)
            # A remedy must help every step, so the proposals for the first are as good as any.
            if pool is None:
                pool = shortage.cycle.item.pool
                ladders = _ladders(reader, request, shortage)
    return _Findings(results, pool, ladders)


def additions(pool: PoolKey, remedy: Remedy) -> list[Add]:
    """Return the change that adds the candidates of a remedy, if it has any."""
    like = CandidateKey(pool.kind, pool.namespace, remedy.like)
    return [Add(field="remedy", what=like, count=remedy.added, capacity={})] if remedy.added else []


def apply(proposal: Proposal, fork: Fork) -> None:
    """Replace the candidates and related objects that a proposal changes."""
    for candidate in proposal.candidates:
        fork.set_candidate(candidate)
    for related in proposal.related:
        fork.put_related(related)


async def _shortage(
    reader: Reader, request: SimulateRequest, step: StepResult, subject: Subject, missing: int, pause: ShortSteps
) -> Shortage | None:
    """Evaluate a failed step's item once more, after all steps. Return None if no remedy can be proposed for it.

    Of a tree, take a member that does not fit even alone, if there is one. `missing` counts the unplaced items of all
    steps.
    """
    shortage = None
    by_spec = {item.spec: item async for item in pause.each(_items(reader, subject))}
    async for item in pause.each(by_spec.values()):
        if not reader.kind(item).advice.proposes:
            return None  # its kind has no remedies
        if reader.kind(item).eligibility.settled(item):
            return None  # it cannot be scheduled as it is, for example because it is invalid
        cycle = reader.new_cycle(item, request.read.profile)
        domain = search.nearest_domain(step.group)
        shortage = Shortage(cycle, cycle.verdicts(), reader.state, missing, step.placements, domain)
        if _fits_nowhere(shortage):
            break
    return shortage


def _items(reader: Reader, subject: Subject) -> Iterable[Item]:
    """Return the item of a step, or the unassigned members of its tree."""
    if isinstance(subject, InlineGroup):
        members = [given for given in subject.objects if given.what.kind in reader.kinds]
        return (reader.hypothetical(given.what, given.field, is_copy=True) for given in members)
    if isinstance(subject, Group):
        every = (reader.state.items[uid] for uid in members_below(reader.state, subject))
        return [item for item in every if not item.assigned]
    return [subject] if isinstance(subject, Item) else []


def _fits_nowhere(shortage: Shortage) -> bool:
    """Whether the pool has candidates, and some filter rejects each of them."""
    return bool(len(shortage.cycle.view.columns)) and bool(shortage.verdicts.any(axis=0).all())


def _with_cause(reader: Reader, step: StepResult, shortage: Shortage) -> StepResult:
    advice = reader.kind(shortage.cycle.item).advice
    step = replace(step, would_fit_if=())  # those hints would help only the next copy, not the whole step
    if not _fits_nowhere(shortage):
        return step
    cause, row = advice.obstacle(shortage.cycle, shortage.verdicts)
    return replace(step, cause=advice.with_evidence(cause, shortage, row))


def _ladders(reader: Reader, request: SimulateRequest, shortage: Shortage) -> list[Ladder]:
    """Return the proposals: first to wait for terminating items, and then those of the item's kind."""
    item = shortage.cycle.item
    terminating = search.terminating_items(reader.state.items.values())
    advice = reader.kind(item).advice
    afterwards = reader.new_cycle(item, request.read.profile, Trial(reader.state, [old.uid for old in terminating]))
    by_waiting = search.waiting(terminating, afterwards) if terminating else ()
    return [*by_waiting, *advice.ladders(shortage)]


async def _prove(
    simulator: Simulator,
    request: SimulateRequest,
    pool: PoolKey,
    failed: tuple[str, ...],
    effort: search.Effort,
    size: int,
    proposal: Proposal,
) -> Remedy | None:
    """Run the request again with a proposal. Return its remedy if all steps fit, or else None.

    An edit applies only to the steps whose paths in the request are in `failed`. `size` is the number of objects that
    one run copies or places.
    """
    effort.spend(search.PER_COPIED_OBJECT * (size + proposal.remedy.added))
    changed = replace(request, changes=[*request.changes, *additions(pool, proposal.remedy)])
    try:
        async with simulator.prepared(changed) as simulation:
            apply(proposal, simulation.fork)
            for item in proposal.remedy.awaited:
                simulation.fork.delete(item.uid)
            if edit := proposal.edit:
                # The reader passes each item that it builds from a manifest through `amend`.
                simulation.reader.amend = lambda item, field: edit(item) if field.startswith(failed) else item
            result = await simulation.run(simulation.steps)
    except PlacementError:  # something that the request names was deleted meanwhile
        return None
    if not result.fits or result.verdict.code is VerdictCode.NOT_JUDGED:
        return None
    placements = Counter[str]()
    for step in result.results:
        placements.update(step.placements)
    return proposal.remedy.placing(list(placements.elements()))
