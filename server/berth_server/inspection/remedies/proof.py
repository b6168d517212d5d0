"""Tries whether a proposed change lets a set of pending items fit, in the cheapest way that is enough.

- A change to the items (`Proposal.edit`), such as lower requests, or the end of terminating items: on a `Trial`, which
  is a light overlay on the live state.
- A change to the cluster, such as another Node: on a fork, which is a copy of the state and costs much more. The trial
  is then laid over that fork.
- A change after which a Deployment or a StatefulSet would create or delete Pods: in a rehearsal, which plays the
  controller on a fork.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Self

from berth_server.api.errors import PlacementError
from berth_server.api.requests import ReadOptions
from berth_server.api.simulation import SimulateRequest, Step
from berth_server.framework.advice import Proposal
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.pending_set import PendingSet, PendingSetFinder, as_gang, is_manifest
from berth_server.inspection.remedies.rehearsals import add_steps_without_rehearsal, rehearse_proposal
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.inspection.remedies.simulated import apply_to_fork, candidates_to_add
from berth_server.inspection.simulate.limits import LimitReachedError
from berth_server.inspection.simulate.simulator import Simulation, Simulator
from berth_server.objects.advice import Remedy
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import controller_name, revision_name
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.planner import find_not_judged_verdict
from berth_server.state.trial import Trial


class PendingProver(Frozen):
    """Proves the proposals for one pending set."""

    reader: Reader
    simulator: Simulator
    read: ReadOptions
    pause: ShortSteps
    pending_sets: PendingSetFinder
    pending_set: PendingSet
    effort: search.Effort
    effort_for_rehearsals: search.Effort
    needs_only_changed_candidates: bool
    """Whether the items are equal replicas, and each candidate's verdict on them depends on no other candidate.

    They can then only go where the cluster changes, so a fork needs just the changed candidates.
    """
    taken: Sequence[Placed] = ()
    """The places that other waiting work takes on a changed fork."""

    async def prove(self, proposal: Proposal) -> Remedy | None:
        """Try one proposal. Return its remedy, with the steps that it needs, or None if the items would not fit."""
        item = self.pending_set.item
        rollout = self.pending_set.rollout
        if proposal.edit and rollout and rollout.is_kept_outdated(item):
            return None  # the edit would correct an earlier template, which can no longer be changed

        prover = self._for_whole_daemon_set() if _edits_daemon_set(proposal, item) else self
        try:
            return await prover.prove_as_given(_with_workload_name(proposal, item))
        except PlacementError:  # the item or the candidate to copy was deleted meanwhile
            return None
        except LimitReachedError:
            raise search.OutOfEffortError from None

    def _for_whole_daemon_set(self) -> Self:
        """Return a prover for the DaemonSet's pending Pods on all Nodes, which share the template that is edited."""
        item = self.pending_set.item
        all_pods = self.pending_sets.gang_of_replicas(item, revision_name(item))
        return replace(self, pending_set=replace(self.pending_set, tree=all_pods), needs_only_changed_candidates=False)

    async def prove_as_given(self, proposal: Proposal) -> Remedy | None:
        """Try the proposal on exactly this pending set. Raises PlacementError and LimitReachedError."""
        rollout = self.pending_set.rollout
        if rollout is not None and rollout.needs_rehearsal(proposal):
            return await self._prove_by_rehearsal(rollout, proposal)

        candidate_names = await self._place_after_change(proposal)
        if candidate_names is None:
            return None
        remedy = add_steps_without_rehearsal(proposal, self.pending_set)
        return remedy.placing(candidate_names)

    async def _prove_by_rehearsal(self, rollout: CurrentRollout, proposal: Proposal) -> Remedy | None:
        """Play the proposal under the Pods' controller, on a fork of the whole cluster."""
        # A trial rules out a useless edit without the costly fork. During an update it cannot, because the pending Pods
        # may have an earlier template than the one that is edited.
        can_rule_out_on_trial = proposal.edit is not None and not rollout.is_updating
        if can_rule_out_on_trial and await self._place_after_change(proposal) is None:
            return None

        async with self.changed_fork(proposal, self.effort_for_rehearsals) as simulation:
            return await rehearse_proposal(rollout, proposal, simulation.survey, self.effort_for_rehearsals)

    async def _place_after_change(self, proposal: Proposal) -> list[str] | None:
        """Return the name of each pending item's candidate after the change, or None if the items would not fit."""
        if _changes_cluster(proposal):
            return await self._place_on_fork(proposal)

        self.effort.spend(self._work_of_trial())
        return await place_on_trial(self.reader, self.pending_set, proposal, self.read.profile, self.pause)

    def _work_of_trial(self) -> int:
        candidate_count = len(self.reader.state.candidates)
        if self.needs_only_changed_candidates:
            return candidate_count  # such replicas are filtered once, and then placed by counting
        return candidate_count * len(self.pending_set.members)

    async def _place_on_fork(self, proposal: Proposal) -> list[str] | None:
        only_uids = None
        if self.needs_only_changed_candidates and not _changes_claim(proposal):
            only_uids = self._uids_of_involved_candidates(proposal)
        async with self.changed_fork(proposal, self.effort, only_uids) as simulation:
            return await place_on_trial(simulation.reader, self.pending_set, proposal, self.read.profile, self.pause)

    def _uids_of_involved_candidates(self, proposal: Proposal) -> list[str]:
        """Return the UIDs of the candidates that the proposal changes, and of the one that it copies."""
        uids = [candidate.uid for candidate in proposal.candidates]
        name_to_copy = proposal.remedy.like  # "n1" in the remedy "3 more Nodes like n1"
        copied = self.reader.state.candidate_named(self.pending_set.item.pool, name_to_copy)
        if copied is not None:
            uids.append(copied.uid)
        return uids

    @asynccontextmanager
    async def changed_fork(
        self, proposal: Proposal, effort: search.Effort, only_uids: Sequence[str] | None = None
    ) -> AsyncIterator[Simulation]:
        """Fork the cluster, or only the candidates with these UIDs, and apply the proposal's changes to the fork."""
        effort.spend(self._work_of_fork(proposal, only_uids))

        additions = candidates_to_add(self.pending_set.item.pool, proposal.remedy)
        request = SimulateRequest([Step("item", self.pending_set.ref)], additions, self.read)
        async with self.simulator.prepared(request, only=only_uids) as simulation:
            apply_to_fork(proposal, simulation.fork)
            await simulation.run(())  # starts the DaemonSets of the added candidates
            fork = simulation.fork
            async for placed in self.pause.each(self.taken):
                # The places come from an earlier fork, and the cluster may have changed since.
                if placed.candidate in fork.candidates and is_waiting(fork.items.get(placed.item.uid)):
                    fork.place(placed.item, placed.candidate, placed.assumed)
            yield simulation

    def _work_of_fork(self, proposal: Proposal, only_uids: Sequence[str] | None) -> int:
        state = self.reader.state
        if only_uids is None:
            object_count = len(state.items) + len(state.candidates)
        else:
            object_count = len(only_uids)
            for uid in only_uids:
                object_count += len(list(state.occupancy.ledger.items_on(uid)))
        object_count += len(state.related) // search.RELATED_PER_OBJECT
        object_count += proposal.remedy.added + len(self.pending_set.members)

        work_of_tables = len(state.items)  # even the smallest fork copies the tables of all items
        return search.WORK_PER_COPIED_OBJECT * object_count + work_of_tables


def _changes_cluster(proposal: Proposal) -> bool:
    """Whether the proposal changes candidates, as by uncordoning a Node, adds copies of one, or changes a claim."""
    return bool(proposal.candidates) or proposal.remedy.added > 0 or _changes_claim(proposal)


def _changes_claim(proposal: Proposal) -> bool:
    """Whether the proposal adds or replaces a PersistentVolumeClaim. No proposal changes other related objects."""
    return bool(proposal.related)


def _edits_daemon_set(proposal: Proposal, item: Item) -> bool:
    if proposal.edit is None:
        return False
    return item.is_daemon and not is_manifest(item) and not item.group


def _with_workload_name(proposal: Proposal, item: Item) -> Proposal:
    """Name the item's controller in the remedy, if the item is one of its replicas."""
    if not item.owners or item.group:
        return proposal
    remedy = replace(proposal.remedy, workload=controller_name(item))
    return replace(proposal, remedy=remedy)


async def place_on_trial(
    reader: Reader, pending_set: PendingSet, proposal: Proposal, profile: str, pause: ShortSteps
) -> list[str] | None:
    """Evaluate the items on `reader`'s state, with the proposal's edit and without the items that it awaits.

    Return the name of the candidate of each placed item, or None if the items would not fit.
    """
    tree = _tree_to_place(pending_set, proposal)
    trial = Trial(reader.state, [awaited.uid for awaited in proposal.remedy.awaited])
    context = PlacementContext(reader.state, reader.engines_of(profile), reader.kinds, trial, pause)
    # Items without a group are placed one by one, so an arrangement that only a search finds would not happen.
    is_real_group = bool(pending_set.item.group)
    # `skip` saves work in the topology domains that cannot win. The placements are the same.
    outcome = await evaluate(context, tree, search=is_real_group, skip=True)

    if not outcome.fits:
        return None
    pending_count = sum(len(leaf.pending) for leaf in leaves(tree))
    if pending_set.must_place_all and len(outcome.placed) < pending_count:
        return None
    if await find_not_judged_verdict(reader, outcome.placed, profile, pause):
        return None  # a member with a constraint that Berth cannot evaluate would stay Pending

    candidate_names = []
    for placed in outcome.placed:
        candidate = reader.state.candidates.get(placed.candidate)
        if candidate is None:
            return None  # it was deleted during the evaluation
        candidate_names.append(candidate.name)
    return candidate_names


def _tree_to_place(pending_set: PendingSet, proposal: Proposal) -> Tree:
    """Return the items that the proposal must place, as they are after its edit."""
    item = pending_set.item
    tree = pending_set.tree
    if _changes_claim(proposal) and not item.group:
        # A claim concerns only the replicas that use it. Each replica of a StatefulSet has its own.
        users_of_claim = [member for member in pending_set.members if member.spec == item.spec]
        tree = as_gang(users_of_claim)
    if proposal.edit is None:
        return tree
    return _edit_members(tree, proposal.edit)


def _edit_members(tree: Tree, edit: Callable[[Item], Item]) -> Tree:
    """Return the tree with the edit applied to each pending member."""
    if not isinstance(tree, Leaf):
        children = tuple(_edit_members(child, edit) for child in tree.children)
        return replace(tree, children=children)

    # Items that share their spec are placed by counting, which is fast. So each template is edited only once.
    member_by_template = {member.template: member for member in tree.pending}
    edited_by_template = {template: edit(member) for template, member in member_by_template.items()}
    members = []
    for member in tree.pending:
        edited = edited_by_template[member.template]
        members.append(replace(member, spec=edited.spec, requests=edited.requests))
    return replace(tree, pending=tuple(members))
