"""Finds the members that an earlier gang execution has left in a group. They must not count for a new execution. Pure.

Executions are usually told apart by their controllers. This module covers the two cases in which that fails:

- `gone_owners`: a workload keeps one controller and replaces another. For example, the leader of a LeaderWorkerSet is
  recreated, and the old workers exist until the garbage collector deletes them.
- `uids_of_finished_executions`: the Pods have no controller, or all have the same one, as the steps of a workflow do.
  The four succeeded Pods of one step must not let the first Pod of the next step start alone.

The cases are in tests/unit/placement/context/test_gang_executions.py and test_operator_runs.py.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from berth_server.groups.model.gang_execution import Membership
from berth_server.groups.model.succeeded import has_succeeded
from berth_server.objects.gang_owners import NAMESAKE, GangOwner
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BasePod
from berth_server.state.cluster import ClusterState


class _UnwatchedObject(NamedTuple):
    """An object that Berth knows only from owner references: a controller of Pods, or that controller's owner."""

    title: str
    uid: str
    controller: GangOwner
    """The controller that counts as gone if this object is."""


def gone_owners(state: ClusterState, namespace: str, members: Sequence[Membership]) -> set[GangOwner]:
    """Return the controllers, other than Jobs, that are deleted or replaced, or whose own owner is.

    Their Pods only wait for the garbage collector. `members` must include the oldest member of each controller.
    """
    owners = _controllers_oldest_first(members)
    stored_by_owner = {owner: owner.stored(state.related, namespace) for owner in owners}  # None if it is not seen
    seen_kinds = {owner.kind for owner in owners if stored_by_owner[owner]}

    gone = set()
    unwatched: list[_UnwatchedObject] = []
    for owner in owners:
        stored = stored_by_owner[owner]
        if owner.kind == BasePod.kind:  # as a Spark driver owns its executors
            if owner.uid not in state.items:
                gone.add(owner)
        elif not stored and _would_have_seen(owner, seen_kinds):
            gone.add(owner)
        elif not stored:
            unwatched.append(_UnwatchedObject(owner.title, owner.uid, controller=owner))
        elif stored.parent is None:
            continue  # the controller exists, and has no owner that could be gone
        elif stored.parent.kind == BasePod.kind:  # the leader of a LeaderWorkerSet owns the StatefulSet of its workers
            if stored.parent.uid not in state.items:
                gone.add(owner)
        else:  # such as a ReplicaSet, whose Deployment Berth does not watch
            parent = stored.parent
            unwatched.append(_UnwatchedObject(f"{parent.kind}/{parent.name}", parent.uid, controller=owner))
    return gone | _controllers_of_replaced(unwatched)


def _controllers_of_replaced(oldest_first: Sequence[_UnwatchedObject]) -> set[GangOwner]:
    """Two objects with one `Kind/name` cannot both exist, so all but the newest are gone. Return their controllers."""
    newest_uid_by_title = {each.title: each.uid for each in oldest_first}
    return {each.controller for each in oldest_first if each.uid != newest_uid_by_title[each.title]}


def _controllers_oldest_first(members: Sequence[Membership]) -> list[GangOwner]:
    """Return each controller once, except Jobs. Pods without a controller, and manifests, have no owner's UID."""
    oldest_first = sorted(members, key=lambda member: (member.arrival, member.waits, member.owner))
    owners = [member.owner for member in oldest_first if member.owner.uid and not member.owner.is_job]
    return list(dict.fromkeys(owners))


def _would_have_seen(owner: GangOwner, seen_kinds: set[str]) -> bool:
    """Whether the watch would show this controller if it existed, because it has shown another of the same kind."""
    # NAMESAKE marks a kind that only shares the name of a watched kind, as OpenKruise's StatefulSet does.
    return owner.kind in seen_kinds and not owner.uid.startswith(NAMESAKE)


def uids_of_finished_executions(pods: Sequence[Item], minimum: int) -> set[str]:
    """Return the UIDs of the Pods whose execution had ended before a later Pod was created. Not for Pods of Jobs.

    An execution has finished when all its Pods have ended, and its minimum has succeeded. Until then a new Pod is a
    retry. The Pods are read in order of age, and after each ended Pod, the loop asks whether the next Pod begins a new
    execution.

    For example, the minimum is 2. Pods a and b have succeeded at 10:05, and c is created at 10:06. The result is a and
    b. If b had failed, c would be its retry, and the result would be empty.
    """
    # Creation times are whole seconds. Within one second, the Pods that have ended count as older.
    oldest_first = sorted(pods, key=lambda pod: (pod.arrival, pod.stage is not Stage.TERMINAL, pod.version))
    placed_count = sum(1 for pod in pods if pod.assigned)
    ended = _EndedPods(oldest_first[0])
    start_of_current_execution = 0
    succeeded_in_current_execution = 0

    for next_index, (pod, next_pod) in enumerate(pairwise(oldest_first), 1):
        if pod.stage is not Stage.TERMINAL:
            break
        ended.add(pod)
        if has_succeeded(pod):
            succeeded_in_current_execution += 1
        if succeeded_in_current_execution < _minimum_of(pod, minimum) or ended.is_retry_expected():
            continue
        placed_from_next_on = placed_count - next_index  # this assumes that each ended Pod up to here has had a Node
        if ended.ended_before(next_pod, minimum, placed_from_next_on):
            start_of_current_execution = next_index
            succeeded_in_current_execution = 0
    return {pod.uid for pod in oldest_first[:start_of_current_execution]}


class _EndedPods:
    """What the ended Pods that were read so far say about the next Pod. They are added in order of age.

    Only the latest creation, end and failure are kept, so nothing is reset when a new execution begins.
    """

    def __init__(self, oldest: Item) -> None:
        self._newest = oldest
        self._last_to_end = oldest
        self._last_failure_time = 0  # in wall microseconds

    def add(self, pod: Item) -> None:
        self._newest = pod
        self._last_to_end = max(self._last_to_end, pod, key=_order_of_ending)
        if not pod.succeeded and pod.ended is not None:
            self._last_failure_time = max(self._last_failure_time, pod.ended)

    def is_retry_expected(self) -> bool:
        """Return True if a Pod with a controller has failed, and no Pod has been created since.

        With a minimum of 4 among 5 Pods, the operator still retries the fifth, perhaps after the others have succeeded.
        """
        if not self._last_to_end.owners:
            return False
        if not self._last_to_end.succeeded:
            return True  # the last thing that happened is a failure
        return self._last_failure_time > self._newest.arrival  # no Pod has been created since an earlier failure

    def ended_before(self, next_pod: Item, group_minimum: int, placed_from_next_on: int) -> bool:
        """Whether all these Pods had ended when the next Pod was created. Not every Pod's status has its end time."""
        if self._last_to_end.ended is not None:
            return next_pod.arrival >= self._last_to_end.ended
        if next_pod.assigned:
            return self._has_later_execution_started(next_pod, group_minimum, placed_from_next_on)
        return next_pod.version > self._last_to_end.version  # resource versions show the order of the last changes

    def _has_later_execution_started(self, next_pod: Item, group_minimum: int, placed_from_next_on: int) -> bool:
        """The next Pod and the newer ones can have started as an execution only if a minimum of them has Nodes."""
        is_later = next_pod.arrival > self._newest.arrival
        return is_later and placed_from_next_on >= _minimum_of(next_pod, group_minimum)


def _order_of_ending(pod: Item) -> tuple[int, int]:
    return pod.ended or 0, pod.version


def _minimum_of(pod: Item, group_minimum: int) -> int:
    """Return the minimum that the Pod itself declares, or else the group's."""
    if pod.declaration and pod.declaration.minimum:
        return pod.declaration.minimum
    return group_minimum
