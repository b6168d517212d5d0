"""Finds the cause for which an item is pending.

The first of these that applies wins:

1. The item's own state: it is assigned, reserved, invalid, not to be scheduled, or a manifest that the API server
   would refuse.
2. A retry delay or a scheduling gate.
3. The filters reject every candidate, or the item's group does not fit.
4. The item fits, and waits for something else, such as a volume, another scheduler or the queue.

The search starts from an evaluation, so it works for the items of every scheduler. The queue is asked only in case 4.

A member's cause depends on its whole tree, and evaluating a tree takes awaits. But an item's `Evaluation` is valid only
until the next await. So the tree is evaluated first, by `cache_tree_of`, and the synchronous steps read it from the
cache. `shared_cause` does both. Before `full_cause`, the caller must await `cache_tree_of` for an item of the cluster.
"""

from collections.abc import Hashable
from dataclasses import replace

from berth.manifests.gangs import LEADER_READY_SPLITS
from berth_server.api.requests import ReadOptions
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.explain.fitting_cause import FittingCauseFinder
from berth_server.inspection.explain.group_cause import (
    EvaluatedTree,
    cause_of_surplus_member,
    evaluate_tree_of,
    gang_run_key,
)
from berth_server.inspection.explain.own_cause import cause_in_own_state, cause_of_postponement
from berth_server.inspection.explain.queue_view import QueueView
from berth_server.inspection.explain.rejection_cause import cause_of_rejection
from berth_server.inspection.explain.wait_cause import WaitCause, cause_of_plugin_failure
from berth_server.objects.declarations import is_split_by_operator
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.service import PlacementService


class CauseFinder:
    """Finds causes during one call. It evaluates each class of items, and each group, only once."""

    def __init__(self, reader: Reader, service: PlacementService, read: ReadOptions, queue: QueueView) -> None:
        self._reader = reader
        self._service = service
        self._read = read
        self._fitting_causes = FittingCauseFinder(reader, queue)
        self._rejection_by_class: dict[Hashable, WaitCause | None] = {}
        """Why the items of each class fit nowhere, or None if they fit."""
        self._tree_by_gang_run: dict[Hashable, EvaluatedTree | None] = {}
        """Filled by `cache_tree_of`. The value is None if the tree could not be evaluated."""

    async def cache_tree_of(self, item: Item) -> None:
        """Warm up the reader for an item of the cluster. If the item is a member, evaluate its tree and cache that."""
        reader = self._reader
        # A settled item cannot be scheduled as it is: it is assigned or invalid, for example.
        if reader.kind(item).eligibility.settled(item) or item.uid in reader.state.reserved:
            return
        await reader.warm_up(item)

        key = gang_run_key(item)
        if not item.group or key in self._tree_by_gang_run:
            return
        if self._evaluate(item).is_blind:
            return  # Berth may not list the candidates, or all items on them
        self._tree_by_gang_run[key] = await evaluate_tree_of(item, reader, self._service, self._read)

    async def shared_cause(self, item: Item) -> WaitCause:
        """Return the cause of a pending item of the cluster, with only the facts that are true of its whole class."""
        await self.cache_tree_of(item)
        evaluation = self._evaluate(item)
        own_cause = cause_in_own_state(evaluation)
        if own_cause is not None:
            return own_cause
        rejection = self._rejection_of_class(evaluation)
        return self._cause_of_unplaced(evaluation, rejection, is_stored=True)

    def full_cause(self, evaluation: Evaluation, *, is_stored: bool) -> WaitCause:
        """Return the item's cause with all its facts, also those that are costly or true of this item alone.

        `is_stored` is False for a manifest. A manifest does not wait, so its result has a clause for the user only if
        it has no group and fits nowhere.
        """
        own_cause = cause_in_own_state(evaluation)
        if own_cause is None:
            return self._full_cause_of_unplaced(evaluation, is_stored=is_stored)
        wait = self._full_own_cause(evaluation, own_cause)
        return wait if is_stored else _without_clause(wait)

    def _full_own_cause(self, evaluation: Evaluation, own_cause: WaitCause) -> WaitCause:
        if evaluation.kind.eligibility.settled(evaluation.item):
            return own_cause  # for an assigned or invalid item the filters do not matter
        # For a reserved item or a refused manifest, the filters still give the nearest candidate.
        return _with_nearest_row(own_cause, self._rejection_with_evidence(evaluation))

    def _full_cause_of_unplaced(self, evaluation: Evaluation, *, is_stored: bool) -> WaitCause:
        rejection = self._rejection_with_evidence(evaluation)
        wait = self._cause_of_unplaced(evaluation, rejection, is_stored=is_stored)
        wait = _with_nearest_row(wait, rejection)
        is_rejected_without_group = rejection is not None and not evaluation.item.group
        return wait if is_stored or is_rejected_without_group else _without_clause(wait)

    def _rejection_with_evidence(self, evaluation: Evaluation) -> WaitCause | None:
        return cause_of_rejection(self._reader, self._service.reservations, evaluation, with_evidence=True)

    def _evaluate(self, item: Item) -> Evaluation:
        return Evaluation(self._reader, self._reader.new_cycle(item, self._read.profile))

    def _rejection_of_class(self, evaluation: Evaluation) -> WaitCause | None:
        """Return why the item fits nowhere by itself, or None if it fits. The result is cached for its class."""
        key = self._class_key(evaluation)
        if key in self._rejection_by_class:
            return self._rejection_by_class[key]
        try:
            rejection = cause_of_rejection(self._reader, self._service.reservations, evaluation, with_evidence=False)
        except CustomPluginError as error:
            rejection = cause_of_plugin_failure(error)
        self._rejection_by_class[key] = rejection
        return rejection

    def _class_key(self, evaluation: Evaluation) -> Hashable:
        item = evaluation.item
        engine = self._reader.engine(self._read.profile, item.kind)
        custom_plugin_keys = [plugin.class_key(item) for plugin in engine.profile_of(item).custom.values()]
        # A cause that names reservations depends on the item's namespace.
        namespace = item.namespace if len(self._service.reservations) else ""
        signature = engine.signature(item, evaluation.cycle.view)
        return item.pool, namespace, signature, *custom_plugin_keys

    def _cause_of_unplaced(self, evaluation: Evaluation, rejection: WaitCause | None, *, is_stored: bool) -> WaitCause:
        """Return the cause of an item that waits for a place. `rejection` is why it fits nowhere alone, if so."""
        item = evaluation.item
        wait = self._cause_if_tried_now(evaluation, rejection)

        # A gate or a delay comes first, but the item must still fit afterwards.
        postponement = cause_of_postponement(evaluation.kind, item, self._reader.clock, afterwards=wait)
        if postponement is not None:
            return replace(postponement, verdict=wait.verdict)

        if is_stored and wait.unschedulable:
            silence = self._fitting_causes.find_silent_scheduler(item)
            if silence is not None:
                return wait.with_facts(f"Besides, {silence.message}.")
        return wait

    def _cause_if_tried_now(self, evaluation: Evaluation, rejection: WaitCause | None) -> WaitCause:
        tree = self._tree_by_gang_run.get(gang_run_key(evaluation.item))
        if tree is None:  # the item has no group, or its tree was not evaluated
            return rejection or self._fitting_causes.find(evaluation)

        wait = self._cause_of_member(evaluation, rejection, tree)
        if self._is_gang_split_by_operator(evaluation.item):
            return wait.with_facts(f"It is no gang: {LEADER_READY_SPLITS}.")
        return wait

    def _cause_of_member(self, evaluation: Evaluation, rejection: WaitCause | None, tree: EvaluatedTree) -> WaitCause:
        """Return a member's cause, which its tree decides. If it does not fit even alone, that is more exact."""
        item = evaluation.item
        surplus_verdict = tree.left_out.get((item.kind, item.name))
        if surplus_verdict is not None:
            wait = rejection or cause_of_surplus_member(item, surplus_verdict)
            return replace(wait, verdict=surplus_verdict, is_surplus=True)

        if tree.cause is None:  # the tree fits
            wait = self._fitting_causes.find(evaluation)
            return replace(wait, verdict=tree.verdict, domain=None)

        wait = rejection or tree.cause
        return replace(wait, verdict=tree.verdict, domain=tree.cause.domain)

    def _is_gang_split_by_operator(self, item: Item) -> bool:
        """A LeaderWorkerSet with `startupPolicy: LeaderReady` has a PodGroup that asks only for the leader."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return group is not None and is_split_by_operator(item.declaration, item.labels, group.minimum)


def _without_clause(wait: WaitCause) -> WaitCause:
    """Drop the clause that the user would read, such as "it needs 3 cpu", and its facts. The verdict stays."""
    return replace(wait, cause=None)


def _with_nearest_row(wait: WaitCause, rejection: WaitCause | None) -> WaitCause:
    """Add the candidate that comes nearest to fitting. There is none if the item fits, and so has no `rejection`."""
    return replace(wait, nearest_row=rejection.nearest_row if rejection else None)
