"""Finds remedies for a pending item. `explain/advisor.py` asks for them.

A remedy must place all that waits together: the pending replicas of the item's revision, or the item's group. If 5
replicas are Pending and a new Node takes 2 of them, the remedy is 3 more Nodes, not 1.

The item's kind proposes changes, `search` chooses which to try, and `RemedyFinder._prove` tries each in the cheapest
way that is enough:

- A change to the items, such as lower requests, or the end of terminating items: on a `Trial`, which is a light overlay
  on the live state.
- A change to the cluster, such as another Node: on a fork, which is a copy of the state and costs much more.
- A change after which a Deployment or a StatefulSet would create or delete Pods: in a rehearsal, by `rollouts`.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Hashable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final, NamedTuple

import numpy as np

from berth_server.api.errors import PlacementError
from berth_server.api.requests import ExistingItem, ItemRef, ReadOptions
from berth_server.api.simulation import SimulateRequest, Step
from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.rollouts import NO_CHANGE, CurrentRollout, may_create_more, with_steps
from berth_server.inspection.remedies.simulated import additions, apply
from berth_server.inspection.reports.reading import Reading
from berth_server.inspection.reports.workloads import policy_of
from berth_server.inspection.simulate.limits import LimitReachedError
from berth_server.inspection.simulate.simulator import Simulation, Simulator
from berth_server.kinds.pod.advice import autoscaling
from berth_server.kinds.pod.controllers.census import Census, OwnerKey, take_census
from berth_server.kinds.pod.model.neighbours import runs_autoscaler
from berth_server.kinds.pod.model.objects import NODE
from berth_server.objects.advice import Remedy
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Stage
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import controller_name, revision_name
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.placement.groups.verdict import if_unjudged
from berth_server.state.trial import Trial

_MAX_TEMPLATES: Final = 8
"""At most this many different templates of a group are filtered, to find a member that fits nowhere."""
_NOT_REHEARSED: Final = "This is checked only for the Pods that are Pending now, not for the rest of the rollout."


class Goal(NamedTuple):
    """The item that remedies are wanted for, and `ref`, by which the request names it."""

    item: Item
    ref: ItemRef
    is_surplus: bool = False
    """Whether the item's group fits without it. Then a remedy must place all members, not only the minimum."""
    domain: tuple[str, str] | None = None
    """The label, as (key, value), of the topology domain in which the item's group comes nearest to fitting."""


class _Request(Frozen):
    """All that a remedy must place: `tree`, of which `item` is a pending member. `ref` names the item.

    For an item without a group, `tree` is a made-up gang of the item and its pending replicas.
    """

    item: Item
    ref: ItemRef
    tree: Tree
    needs_all: bool = True
    """Whether every pending member must fit. False for a gang that waits for its minimum."""
    rollout: CurrentRollout | None = None

    @property
    def members(self) -> list[Item]:
        return [member for leaf in leaves(self.tree) for member in leaf.pending]

    @property
    def missing(self) -> int:
        """The most items that have to be placed, with those that a rollout has yet to create."""
        if not self.needs_all:
            return sum(max(leaf.needed, 0) for leaf in leaves(self.tree))
        return max(len(self.members), self.rollout.unplaced if self.rollout else 0)

    @property
    def is_uniform(self) -> bool:
        """Whether the members are equal replicas without a group."""
        return not self.item.group and all(member.template == self.item.template for member in self.members)


_Propose = Callable[[_Request], tuple[Cycle, list[Ladder]]]
"""Returns the proposals for a request, with the cycle of the member that they were made for."""


class RemedyFinder:
    """Finds the remedies for all items of one call. They share its limits on work, and its caches."""

    def __init__(
        self,
        reader: Reader,
        simulator: Simulator,
        read: ReadOptions,
        work: int,
        begin_reading: Callable[[float], Reading],
    ) -> None:
        """`begin_reading` starts to read from the API server. It takes the seconds that earlier reads have used."""
        self._begin_reading = begin_reading
        self._waited = 0.0
        """The seconds spent on reading Deployments. Computing does not count against the time limit for reads."""
        self._reader = reader
        self._simulator = simulator
        self._read = read
        # Waiting decides the cause, so it is looked for first, and must not use up the effort for other remedies.
        self._effort_for_waiting = search.Effort(work, reader.clock, read)
        self._effort = search.Effort(work, reader.clock, read)
        # Rehearsals need whole forks. They must not use up the effort for the remedies that need none.
        self._effort_for_rollouts = search.Effort(work, reader.clock, read)
        self._pause = ShortSteps(reader.clock)
        self._terminating: list[Item] = []
        self._without_terminating: Trial | None = None
        """The live state without its terminating items. None until `_scanned` has run."""
        self._replicas: defaultdict[Hashable, list[Item]] = defaultdict(list)
        """The pending items that have an owner and no group, by (namespace, `Kind/name` of the direct owner)."""
        self._workloads: dict[OwnerKey, Census] = {}
        self._is_autoscaled: bool | None = None
        self._waits: dict[Hashable, search.Remedies] = {}
        """The results of `waiting`, which the items that wait together share."""

    async def waiting(self, goal: Goal) -> search.Remedies:
        """Return the remedy "wait for these terminating items" if their end is enough, or else no remedy."""
        item = goal.item
        trial = await self._scanned()
        if not self._terminating:
            return search.Remedies()
        # The members of a group share a result, and so do the replicas of an owner, or else equal items.
        waits_with = item.group or self._fits_with(item) or item.template
        key = item.namespace, waits_with, goal.is_surplus
        if key not in self._waits:
            self._waits[key] = await self._searched(goal, self._effort_for_waiting, partial(self._awaiting, trial))
        return self._waits[key]

    async def changes(self, goal: Goal) -> search.Remedies:
        """Return proven changes with which an item that does not fit now would fit."""
        await self._scanned()
        census = await self._rollout_census(goal.item)
        rollout = await self._with_stated_policy(census)
        propose = partial(self._proposals, goal.domain)
        found = await self._searched(goal, self._effort, propose, rollout)
        if rollout is None:
            return _unrehearsed(found) if may_create_more(census) else found
        if found.proven or not found.incomplete:
            return found
        # Without a rehearsal only the Pending Pods can be tried, which proves nothing if they will be replaced.
        if rollout.is_outdated(goal.item):
            return found
        # The cluster or the workload is too large to rehearse. Settle for remedies that place the Pending Pods.
        found = await self._searched(goal, self._effort, propose)
        return replace(_unrehearsed(found), incomplete=True)

    async def of_rollout_alone(self, goal: Goal) -> search.Remedies:
        """Return the remedy, if any, that completes a Deployment's rollout only by waiting or a higher maxUnavailable.

        This is for a new Pod that is bound, and waits for a volume that an old Pod has on another Node.
        """
        rollout = await self._with_stated_policy(await self._rollout_census(goal.item))
        if rollout is None:
            return search.Remedies()

        def propose(request: _Request) -> tuple[Cycle, list[Ladder]]:
            return self._reader.new_cycle(request.item, self._read.profile), list(rollout.ladders())

        return await self._searched(goal, self._effort, propose, rollout)

    async def _with_stated_policy(self, census: Census | None) -> CurrentRollout | None:
        """Return the workload's rollout, with a Deployment's strategy as the API server has it, if that is readable."""
        started = asyncio.get_running_loop().time()  # the clock of a snapshot is stopped
        policy = await policy_of(self._begin_reading(self._waited), census.key) if census else None
        self._waited += asyncio.get_running_loop().time() - started
        return CurrentRollout.of(census, self._reader.state, policy)

    async def facts_of_autoscalers(self, goal: Goal) -> list[str]:
        """Return sentences about what an autoscaler will do for a member whose group has a topology key."""
        if not goal.item.group or goal.is_surplus or not await self._has_autoscaler():
            return []
        with suppress(PlacementError, CustomPluginError):  # the item was deleted meanwhile, or no Node would help
            request = await self._request(goal, None)
            if request and (key := next(_topology_keys(request.tree), "")):
                fits = await self._fits_without_keys(request)
                return autoscaling.of_topology_key(key, request.members, fits_without_key=fits)
        return []

    async def _fits_without_keys(self, request: _Request) -> bool:
        """Whether each pending member has a place if topology keys are ignored, which is what an autoscaler asks.

        Return False if finding that out takes too much work.
        """
        members = request.members
        try:
            self._effort_for_waiting.spend(len(self._reader.state.candidates) * len(members))
        except search.OutOfEffortError:
            return False
        apart = replace(request, tree=_as_gang(members), needs_all=True)
        return await self._placed(self._reader, apart, NO_CHANGE) is not None

    async def _has_autoscaler(self) -> bool:
        if self._is_autoscaled is None:
            state = self._reader.state
            running = await self._pause.filtered(list(state.items.values()), runs_autoscaler)
            nodes = [candidate for candidate in state.candidates.values() if candidate.kind == NODE]
            self._is_autoscaled = autoscaling.may_be_autoscaled(nodes, runs_autoscaler=bool(running))
        return self._is_autoscaled

    async def facts_of_controller(self, item: Item) -> list[str]:
        """Return sentences about what the item's controller has to do with its wait."""
        rollout = CurrentRollout.of(await self._rollout_census(item), self._reader.state)
        return list(rollout.facts(self._reader, item, self._read.profile)) if rollout else []

    async def _rollout_census(self, item: Item) -> Census | None:
        """Return the item's Deployment or StatefulSet, or None. The members of a group are never rehearsed."""
        return None if item.group or item.is_daemon else await self.census_of(item)

    async def census_of(self, item: Item) -> Census | None:
        """Return the Deployment, StatefulSet or DaemonSet of an item of the cluster, or None for any other item."""
        key = OwnerKey.of_item(item)
        state = self._reader.state
        if _is_manifest(item) or not (item.is_daemon or key.kind in CurrentRollout.KINDS):
            return None
        if key not in self._workloads:
            found: dict[OwnerKey, Census] = {}
            # This fills `found` with all workloads of the namespace, in short steps.
            async for _ in self._pause.each(take_census(state, found, item.namespace)):
                pass
            self._workloads |= found
        return self._workloads.get(key)

    async def _searched(
        self,
        goal: Goal,
        effort: search.Effort,
        propose: _Propose,
        rollout: CurrentRollout | None = None,
    ) -> search.Remedies:
        """Collect what must fit together with the goal's item, and search the proposals of `propose` for remedies."""
        try:
            effort.spend(len(self._reader.state.candidates))
            request = await self._request(goal, rollout)
            if request is None:
                return search.Remedies()
            cycle, ladders = propose(request)
        except search.OutOfEffortError:
            return search.Remedies(incomplete=True)
        except (PlacementError, CustomPluginError):  # the item was deleted meanwhile, or no change would place it
            return search.Remedies()
        # "Local" means that the verdict on one candidate does not depend on the others, so there is no topology spread,
        # for example. Such items can only go where the cluster changes, and a fork needs only the changed candidates.
        # Capacity that is held for other waiting items rules that out too.
        is_local = cycle.cycle_state.row_local and request.is_uniform and not cycle.view.holds
        return await search.search(ladders, partial(self._prove, request, effort, is_local=is_local))

    async def _scanned(self) -> Trial:
        """Find the terminating and the pending items once. Return a trial without the terminating ones."""
        if self._without_terminating is None:
            items = list(self._reader.state.items.values())
            items = await self._pause.filtered(items, lambda item: item.terminating or not item.assigned_name)
            self._terminating = search.terminating_items(items)
            for item in items:
                if item.stage is Stage.PENDING and item.owners and not item.group:
                    self._replicas[item.namespace, revision_name(item)].append(item)
            self._without_terminating = Trial(self._reader.state, [item.uid for item in self._terminating])
        return self._without_terminating

    def _fits_with(self, item: Item) -> str:
        """Return the `Kind/name` of the owner whose pending items must fit together with this one, or "" for none.

        The Pods of a DaemonSet are each about their own Node, so each stands alone.
        """
        is_alone = _is_manifest(item) or item.is_daemon
        return "" if is_alone or not item.owners else revision_name(item)

    async def _request(self, goal: Goal, rollout: CurrentRollout | None) -> _Request | None:
        """Return all that must fit together with the goal's item, or None if its group cannot be evaluated."""
        reader = self._reader
        item = goal.item
        ref = goal.ref
        if item.group:
            if not isinstance(ref, ExistingItem):
                return None
            ready, _ = await Trees(reader).resolved(ref, self._read, self._pause)
            if not isinstance(ready, ReadyTree):
                return None
            is_gang = any(group.gang for group in ready.objects.values())
            lacks_minimum = is_gang and not goal.is_surplus and any(leaf.needed > 0 for leaf in leaves(ready.tree))
            request = _Request(item, ref, ready.tree, needs_all=not lacks_minimum)
            return request if request.members else None
        return _Request(item, ref, self._with_replicas(item, self._fits_with(item)), rollout=rollout)

    def _with_replicas(self, item: Item, revision: str) -> Leaf:
        """Return the item and the other pending items of a revision as one gang, which is fast to evaluate."""
        eligibility = self._reader.kind(item).eligibility
        items = [item]
        for replica in self._replicas.get((item.namespace, revision), ()):
            # A settled replica cannot be scheduled as it is, for example because it is invalid.
            is_held_back = eligibility.settled(replica) or replica.gates or replica.uid in self._reader.state.reserved
            if replica.uid != item.uid and not is_held_back:
                items.append(replica)
        return _as_gang(items)

    def _awaiting(self, trial: Trial, request: _Request) -> tuple[Cycle, list[Ladder]]:
        """Propose to wait for terminating items. `trial` is the state without them."""
        afterwards = self._reader.new_cycle(request.item, self._read.profile, trial)
        if request.is_uniform and _most_copies(afterwards) < len(request.members):
            return afterwards, []
        return afterwards, list(search.waiting(self._terminating, afterwards))

    def _proposals(self, domain: tuple[str, str] | None, request: _Request) -> tuple[Cycle, list[Ladder]]:
        """Return the proposals of the rollout, and then those of the item's kind."""
        reader = self._reader
        item = request.item
        rollout = request.rollout
        if rollout:
            item = rollout.successor(reader, item)  # for an outdated Pod, propose for the Pod that will replace it
        cycle = self._hardest(request.members) if item.group else reader.new_cycle(item, self._read.profile)
        if not len(cycle.view.columns):  # the pool is empty
            return cycle, []
        # This many of the missing Pods are created only after an old Pod has given up its capacity.
        replacing = min(rollout.replaced, request.missing - len(request.members)) if rollout else 0
        shortage = Shortage(cycle, cycle.verdicts(), reader.state, request.missing, domain=domain, replacing=replacing)
        return cycle, [*(rollout.ladders() if rollout else ()), *reader.kind(cycle.item).advice.ladders(shortage)]

    def _hardest(self, members: list[Item]) -> Cycle:
        """Return the cycle of a member that fits nowhere, or else of a member with the most frequent template."""
        examples = {member.template: member for member in members}
        frequent = Counter(member.template for member in members).most_common(_MAX_TEMPLATES)
        cycles = [self._reader.new_cycle(examples[template], self._read.profile) for template, _ in frequent]
        # `filter` gives a nonzero code for each rejected candidate.
        return next((cycle for cycle in cycles if cycle.filter().all()), cycles[0])

    async def _prove(
        self, request: _Request, effort: search.Effort, proposal: Proposal, *, is_local: bool
    ) -> Remedy | None:
        """Try one proposal. Return its remedy, with the steps that it needs, or None if the request would not fit."""
        item = request.item
        rollout = request.rollout
        if proposal.edit and rollout and rollout.is_kept_outdated(item):
            return None  # the edit would correct an earlier template, which can no longer be changed
        if proposal.edit and item.is_daemon and not _is_manifest(item) and not item.group:
            # The Pods of all Nodes share the template that is edited.
            request = replace(request, tree=self._with_replicas(item, revision_name(item)))
            is_local = False
        if item.owners and not item.group:
            proposal = replace(proposal, remedy=replace(proposal.remedy, workload=controller_name(item)))
        try:
            if rollout is not None and rollout.acts_on(proposal):
                return await self._prove_by_rehearsal(request, rollout, effort, proposal, is_local=is_local)
            places = await self._tried(request, effort, proposal, is_local=is_local)
            return None if places is None else with_steps(proposal, item, request.members, rollout).placing(places)
        except PlacementError:  # the item or the candidate to copy was deleted meanwhile
            return None
        except LimitReachedError:
            raise search.OutOfEffortError from None

    async def _prove_by_rehearsal(
        self, request: _Request, rollout: CurrentRollout, effort: search.Effort, proposal: Proposal, *, is_local: bool
    ) -> Remedy | None:
        """Play the proposal under the Pods' controller, on a fork of the whole cluster."""
        # An edit must let the pending Pods fit, unless they are outdated. A trial shows that without the costly fork.
        needs_trial = proposal.edit is not None and not rollout.is_updating
        if needs_trial and await self._tried(request, effort, proposal, is_local=is_local) is None:
            return None
        async with self._changed(request, self._effort_for_rollouts, proposal, None) as simulation:
            return await rollout.rehearse(simulation.survey, proposal, self._effort_for_rollouts)

    async def _tried(
        self, request: _Request, effort: search.Effort, proposal: Proposal, *, is_local: bool
    ) -> list[str] | None:
        """Return the candidate of each pending item after the change, or None if the request would not fit."""
        state = self._reader.state
        remedy = proposal.remedy
        changes_cluster = proposal.candidates or proposal.related or remedy.added
        if not changes_cluster:
            effort.spend(len(state.candidates) * (1 if is_local else len(request.members)))
            return await self._placed(self._reader, request, proposal)
        # For a local request, fork just the changed candidates and the one to copy. None means the whole cluster.
        only = None
        if is_local and not proposal.related:
            model = state.candidate_named(request.item.pool, remedy.like)
            only = [candidate.uid for candidate in (*proposal.candidates, model) if candidate is not None]
        async with self._changed(request, effort, proposal, only) as simulation:
            return await self._placed(simulation.reader, request, proposal)

    @asynccontextmanager
    async def _changed(
        self, request: _Request, effort: search.Effort, proposal: Proposal, only: Sequence[str] | None
    ) -> AsyncIterator[Simulation]:
        """Fork the cluster, or `only` the candidates with these UIDs, and apply the proposal's changes to the fork."""
        state = self._reader.state
        remedy = proposal.remedy
        copied = len(state.items) + len(state.candidates)
        if only is not None:
            # Each candidate, and the items on it.
            copied = sum(1 + len(list(state.occupancy.ledger.items_on(uid))) for uid in only)
        copied += len(state.related) // search.RELATED_PER_OBJECT + remedy.added + len(request.members)
        # Even the smallest fork copies the tables of all items.
        effort.spend(search.PER_COPIED_OBJECT * copied + len(state.items))
        changed = SimulateRequest([Step("item", request.ref)], additions(request.item.pool, remedy), self._read)
        async with self._simulator.prepared(changed, only=only) as simulation:
            apply(proposal, simulation.fork)
            await simulation.run(())  # starts the DaemonSets of the added candidates
            yield simulation

    async def _placed(self, reader: Reader, request: _Request, proposal: Proposal) -> list[str] | None:
        """Evaluate the request on `reader`'s state, with the proposal's edit and without the items that it awaits.

        Return the name of the candidate of each placed item, or None if the request would not fit.
        """
        item = request.item
        tree = request.tree
        if proposal.related and not item.group:
            # A claim concerns only the replicas that use it. Each replica of a StatefulSet has its own.
            users = tuple(member for member in request.members if member.spec == item.spec)
            tree = _as_gang(users)
        if proposal.edit is not None:
            tree = _edited(tree, proposal.edit)
        trial = Trial(reader.state, [awaited.uid for awaited in proposal.remedy.awaited])
        engines = reader.engines_of(self._read.profile)
        context = PlacementContext(reader.state, engines, reader.kinds, trial, self._pause)
        # Items without a group are placed one by one, so an arrangement that only a search finds would not happen.
        # `skip` only saves work, in the topology domains that cannot win.
        outcome = await evaluate(context, tree, search=bool(item.group), skip=True)
        pending = sum(len(leaf.pending) for leaf in leaves(tree))
        if not outcome.fits or (request.needs_all and len(outcome.placed) < pending):
            return None
        # A member with a constraint that Berth cannot evaluate would stay Pending, so nothing is proven.
        if await if_unjudged(reader, outcome.placed, self._read.profile, self._pause):
            return None
        candidates = [reader.state.candidates.get(placed.candidate) for placed in outcome.placed]
        # A candidate may have been deleted during the evaluation.
        return None if None in candidates else [candidate.name for candidate in candidates if candidate]


def _as_gang(items: Sequence[Item]) -> Leaf:
    """Return a made-up gang without a topology key, which fits only if all the items do."""
    return Leaf(name="", minimum=len(items), pending=tuple(items))


def _is_manifest(item: Item) -> bool:
    """Whether the item comes from the request. An item of the cluster has no simulated admission."""
    return item.admitted is not None


def _topology_keys(tree: Tree) -> Iterator[str]:
    if tree.key:
        yield tree.key
    for child in () if isinstance(tree, Leaf) else tree.children:
        yield from _topology_keys(child)


def _unrehearsed(found: search.Remedies) -> search.Remedies:
    """Add to each remedy the warning that the rest of the rollout was not checked."""
    return replace(found, proven=[replace(remedy, steps=[*remedy.steps, _NOT_REHEARSED]) for remedy in found.proven])


def _most_copies(cycle: Cycle) -> float:
    """Return an upper bound on the copies of an item that fit. Counting is much cheaper than placing them."""
    if not cycle.cycle_state.row_local:
        return inf  # one copy may open a candidate for the next
    rows = np.flatnonzero(cycle.filter() == 0)
    index = cycle.view.columns.resources
    free = cycle.view.free()[:, rows]
    requests = cycle.profile.checked_requests(cycle.item)
    copies = [free[index[resource]] // amount for resource, amount in requests if resource in index]
    return float(np.min(copies, axis=0).sum(dtype=np.float64)) if copies else inf


def _edited(tree: Tree, edit: Callable[[Item], Item]) -> Tree:
    """Return the tree with the edit applied to each pending member."""
    if isinstance(tree, Leaf):
        # Equal items are placed by counting if they share their spec, so each template is edited once.
        examples = {item.template: item for item in tree.pending}
        edited = {template: edit(item) for template, item in examples.items()}
        pairs = ((item, edited[item.template]) for item in tree.pending)
        return replace(tree, pending=tuple(replace(item, spec=new.spec, requests=new.requests) for item, new in pairs))
    return replace(tree, children=tuple(_edited(child, edit) for child in tree.children))
