"""Wakes the Pods that the extender rejected, once one of their candidates would pass.

The end of a kept place is no event for kube-scheduler, which would retry the Pod only after five minutes. Any update of
the Pod makes it retry at once, so the waker changes an annotation. It writes through the status subresource, which
cannot change the Pod's spec.

A Pod is woken in three cases:

- The cluster has changed. `Waker.updated` only notes the change. A task in the background then reviews the rejected
  Pods, each on those of its Nodes that the changes may affect.
- kube-scheduler has offered only a sample of the Nodes, and one outside the sample would pass.
- This replica has become the leader, and the Pod's status shows a rejection by Berth.
"""

import asyncio
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Final

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import Identity
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import instant
from berth_server.objects.writes import PatchObject
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.placement.extender.checks import WORD_IN_EVERY_REASON, Checks
from berth_server.placement.extender.guard import CLAIMED, CONFLICTS
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, change_object

ANNOTATION: Final = "berth.dev/woken-at"
_WRITE_KEY: Final = "the wake-up of a Pod"
"""With a Pod's UID, the key under which the reconciler repeats the write."""
MAX_WAITING: Final = 50_000
"""The most rejected Pods to remember. Beyond that, the oldest is left to kube-scheduler's own retry."""
MIN_SAMPLE: Final = 100
"""kube-scheduler offers every feasible Node if there are fewer than this. Otherwise it may offer only a sample."""


class _RejectedItem(Frozen):
    """An item that the extender has rejected, and that waits to be woken."""

    item: Item
    names: frozenset[str]
    """The candidates on which it was rejected."""
    may_be_blocked_remotely: bool
    """Whether the kept place in its way may be on another candidate, through anti-affinity or a shared claim."""


class _ChangesSinceReview(Mutable):
    """The changes of the cluster since the last review that may let a rejected item pass."""

    candidate_names: set[str] = msgspec.field(default_factory=set)
    """The candidates that have changed."""
    has_distant_change: bool = False
    """Whether an affinity target has gone or a related object has changed. That can free an item on any candidate."""
    has_freed_anywhere: bool = False
    """Whether capacity was freed by an event that names no candidate."""

    def select_candidates(self, waiting: _RejectedItem) -> frozenset[str]:
        """Return the names of the candidates on which a rejected item must be checked again."""
        if self.has_freed_anywhere:
            return waiting.names
        if self.has_distant_change and waiting.may_be_blocked_remotely:
            return waiting.names
        return waiting.names & self.candidate_names


class Waker:
    """Remembers rejected items, and wakes them while `run` is running."""

    def __init__(self, reader: Reader, checks: Checks, reconciler: Reconciler, telemetry: Telemetry) -> None:
        self._reader = reader
        self._checks = checks
        self._reconciler = reconciler
        self._telemetry = telemetry
        self._waiting: dict[str, _RejectedItem] = {}
        self._changes = _ChangesSinceReview()
        self._has_changes = asyncio.Event()
        telemetry.metrics.extender_waiting.set_function(lambda: len(self._waiting))

    def cancel_wake_up(self, item: Item) -> None:
        """Cancel the wake-up of an item that kube-scheduler is filtering again anyway.

        A member of a group keeps its wake-up, because the group's cycle may have begun before the kept place ended.
        """
        if item.group is None:
            self._reconciler.forget((_WRITE_KEY, item.uid))

    def remember_rejection(self, item: Item, names: Sequence[str], reasons: set[str]) -> None:
        """Record that the item was rejected on all offered candidates. Wake it at once if others would accept it."""
        before = self._waiting.pop(item.uid, None)
        if before is None:
            before = _RejectedItem(item, frozenset(), may_be_blocked_remotely=False)
        # The names add up, because a member of a group is offered one topology domain at a time.
        all_names = _intern(before.names.union(names))
        may_be_blocked_remotely = before.may_be_blocked_remotely or CONFLICTS in reasons or CLAIMED in reasons
        self._remember(_RejectedItem(item, all_names, may_be_blocked_remotely))

        # If kube-scheduler has offered only a sample, and another Node would pass, wake the Pod so that it gets the
        # next sample. This ends when a sample has no new candidate.
        may_be_sample = len(names) >= MIN_SAMPLE
        has_new_names = len(all_names) > len(before.names)
        if may_be_sample and has_new_names and self._passes_outside(item, all_names):
            self._wake(item)

    def _remember(self, waiting: _RejectedItem) -> None:
        self._waiting[waiting.item.uid] = waiting
        if len(self._waiting) > MAX_WAITING:
            oldest_uid = next(iter(self._waiting))
            del self._waiting[oldest_uid]

    def _passes_outside(self, item: Item, names: frozenset[str]) -> bool:
        """Whether a candidate other than the named ones would accept the item."""
        pool_names = self._reader.state.view(item).columns.names
        return self._passes(item, [name for name in pool_names if name not in names])

    def updated(self, change: Update) -> None:
        """Forget items that no longer wait, and note the candidates that may now pass. Subscribed to `Ingest`."""
        item = change.after or change.before
        if item is not None and (change.after is None or not _is_pending(item)):
            self._waiting.pop(item.uid, None)
            self._reconciler.forget((_WRITE_KEY, item.uid))
        if self._waiting:
            self._note_events(change)

    def _note_events(self, change: Update) -> None:
        candidates = self._reader.state.candidates
        for event in change.events:
            if event.change in (ChangeKind.TARGET_REMOVED, ChangeKind.RELATED_CHANGED):
                self._changes.has_distant_change = True
                self._has_changes.set()
            elif event.change in FREEING and event.subject in candidates:
                self._changes.candidate_names.add(candidates[event.subject].name)
                self._has_changes.set()
            elif event.change is ChangeKind.CAPACITY_RELEASED and not event.subject:
                self._changes.has_freed_anywhere = True  # a standing reservation has ended
                self._has_changes.set()

    def _waits_for_other_scheduler(self, item: Item) -> bool:
        return _is_pending(item) and not self._reader.kind(item).eligibility.is_ours(item)

    async def run(self) -> None:
        """Wake items until cancelled. Start this when the replica becomes the leader."""
        # The previous leader's reservations ended with it.
        for item in self._reader.state.items.values():
            # kube-scheduler quotes the extender's reasons in the item's status.
            was_rejected_by_berth = WORD_IN_EVERY_REASON in item.message
            if was_rejected_by_berth and self._waits_for_other_scheduler(item):
                self._wake(item)
        while True:
            await self._has_changes.wait()
            self._has_changes.clear()
            await self._review()

    async def _review(self) -> None:
        """Wake each rejected item that would now pass on a candidate that has changed."""
        pause = ShortSteps(self._reader.clock)
        changes = self._changes
        self._changes = _ChangesSinceReview()

        for waiting in list(self._waiting.values()):
            names = changes.select_candidates(waiting)
            if not names:
                continue
            await pause()
            item = self._reader.state.items.get(waiting.item.uid, waiting.item)
            if item.uid in self._waiting and self._passes(item, list(names)):
                del self._waiting[item.uid]
                self._wake(item)

    def _passes(self, item: Item, names: Sequence[str]) -> bool:
        """Whether at least one of the named candidates would now accept the item."""
        try:
            return len(self._checks.rejections(item, names)) < len(names)
        except PlacementError:
            return True  # the next filter call reports the plugin's error

    def _wake(self, item: Item) -> None:
        # Most wake-ups are never sent: the first Pod that is bound makes kube-scheduler retry the others.
        self._reconciler.reconcile((_WRITE_KEY, item.uid), partial(self._build_annotation_write, item), Lane.URGENT)

    def _build_annotation_write(self, item: Item) -> WriteRequest[Identity]:
        stamp = instant(self._reader.clock.wall()).isoformat(timespec="microseconds")
        body = {"metadata": {"annotations": {ANNOTATION: stamp}}}
        # With version 0, the patch requires only the UID.
        patch = PatchObject(item.kind, item.namespace, item.name, item.uid, version=0, body=body, subresource="status")
        counters = self._telemetry.metrics.extender_wakeups

        def failed(error: KubeError) -> None:
            is_deleted = isinstance(error, (NotFoundError, ConflictError))  # a conflict means another UID
            if not is_deleted:
                counters["failed"].inc()
            # The item comes from kube-scheduler's request, so the watch may never report its end.
            if is_deleted or item.uid not in self._reader.state.items:
                self._reconciler.forget((_WRITE_KEY, item.uid))

        return change_object(patch).then(lambda _: counters["sent"].inc(), failed)


def _is_pending(item: Item) -> bool:
    return item.stage is Stage.PENDING and not item.terminating


@lru_cache(maxsize=256)
def _intern(names: frozenset[str]) -> frozenset[str]:
    """Intern a set, because the Pods of one workload are rejected on the same candidates."""
    return names
