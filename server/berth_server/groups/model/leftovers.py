"""Finds the members that an earlier gang run has left in a group. They must not count for a new run. Pure.

Runs are usually told apart by their controllers. This module covers the two cases in which that fails:

- `gone_owners`: a workload keeps one controller and replaces another. For example, the leader of a LeaderWorkerSet is
  recreated, and the old workers exist until the garbage collector deletes them.
- `uids_of_finished_runs`: the Pods have no controller, or all have the same one, as the steps of a workflow do. The
  four succeeded Pods of one step must not let the first Pod of the next step start alone.

The cases are in tests/unit/placement/context/test_gang_runs.py and test_operator_runs.py.
"""

from collections.abc import Sequence
from itertools import pairwise

from berth_server.groups.model.gang_run import Membership
from berth_server.groups.model.succeeded import has_succeeded
from berth_server.objects.gang_owners import NAMESAKE, GangOwner
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BasePod
from berth_server.state.cluster import ClusterState


def gone_owners(state: ClusterState, namespace: str, members: Sequence[Membership]) -> set[GangOwner]:
    """Return the controllers, other than Jobs, that are deleted or replaced, or whose own owner is.

    Their Pods only wait for the garbage collector. `members` must include the oldest member of each controller.

    Berth does not watch every kind. But two objects with one `Kind/name` cannot both exist, so the older one is gone.
    """
    owners = _controllers_oldest_first(members)
    stored_by_owner = {owner: owner.stored(state.related, namespace) for owner in owners}  # None if it is not seen
    seen_kinds = {owner.kind for owner in owners if stored_by_owner[owner]}

    gone = set()
    newest_uid_by_title: dict[str, str] = {}
    for owner in reversed(owners):  # newest first, so the first UID under each title is the newest
        stored = stored_by_owner[owner]
        if owner.kind == BasePod.kind:  # as a Spark driver owns its executors
            is_gone = owner.uid not in state.items
        elif not stored and _would_have_seen(owner, seen_kinds):
            is_gone = True
        elif not stored:
            newest_uid = newest_uid_by_title.setdefault(owner.title, owner.uid)
            is_gone = owner.uid != newest_uid
        elif stored.parent is None:
            is_gone = False
        elif stored.parent.kind == BasePod.kind:  # the leader of a LeaderWorkerSet owns the StatefulSet of its workers
            is_gone = stored.parent.uid not in state.items
        else:  # such as a ReplicaSet, whose Deployment Berth does not watch
            parent = stored.parent
            newest_uid = newest_uid_by_title.setdefault(f"{parent.kind}/{parent.name}", parent.uid)
            is_gone = parent.uid != newest_uid
        if is_gone:
            gone.add(owner)
    return gone


def _controllers_oldest_first(members: Sequence[Membership]) -> list[GangOwner]:
    """Return each controller once, except Jobs. Pods without a controller, and manifests, have no owner's UID."""
    oldest_first = sorted(members, key=lambda member: (member.arrival, member.waits, member.owner))
    owners = [member.owner for member in oldest_first if member.owner.uid and not member.owner.is_job]
    return list(dict.fromkeys(owners))


def _would_have_seen(owner: GangOwner, seen_kinds: set[str]) -> bool:
    """Whether the watch would show this controller if it existed, because it has shown another of the same kind."""
    # NAMESAKE marks a kind that only shares the name of a watched kind, as OpenKruise's StatefulSet does.
    return owner.kind in seen_kinds and not owner.uid.startswith(NAMESAKE)


def uids_of_finished_runs(pods: Sequence[Item], minimum: int) -> set[str]:
    """Return the UIDs of the Pods whose run had finished before a later Pod was created. Not for the Pods of Jobs.

    A run has finished when all its Pods have ended, and its minimum has succeeded. Until then a new Pod is a retry. The
    Pods are read in order of age, and after each ended Pod, the loop asks whether the next Pod begins a new run.

    For example, the minimum is 2. Pods a and b have succeeded at 10:05, and c is created at 10:06. The result is a and
    b. If b had failed, c would be its retry, and the result would be empty.
    """
    # Creation times are whole seconds. Within one second, the Pods that have ended count as older.
    oldest_first = sorted(pods, key=lambda pod: (pod.arrival, pod.stage is not Stage.TERMINAL, pod.version))
    placed_count = sum(1 for pod in pods if pod.assigned)
    ended = _EndedPods(oldest_first[0])
    start_of_current_run = 0
    succeeded_in_current_run = 0

    for next_index, (pod, next_pod) in enumerate(pairwise(oldest_first), 1):
        if pod.stage is not Stage.TERMINAL:
            break
        ended.add(pod)
        if has_succeeded(pod):
            succeeded_in_current_run += 1
        if succeeded_in_current_run < _minimum_of(pod, minimum) or ended.is_retry_expected():
            continue
        placed_later = placed_count - next_index  # this assumes that each ended Pod up to here has had a Node
        if ended.ended_before(next_pod, minimum, placed_later=placed_later):
            start_of_current_run = next_index
            succeeded_in_current_run = 0
    return {pod.uid for pod in oldest_first[:start_of_current_run]}


class _EndedPods:
    """What the ended Pods that were read so far say about the next Pod. They are added in order of age."""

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
        failed_after_newest_was_created = self._last_failure_time > self._newest.arrival
        return failed_after_newest_was_created or not self._last_to_end.succeeded

    def ended_before(self, next_pod: Item, group_minimum: int, *, placed_later: int) -> bool:
        """Whether all these Pods had ended when the next Pod was created. `placed_later` later Pods got a Node."""
        if self._last_to_end.ended is not None:
            return next_pod.arrival >= self._last_to_end.ended

        # Not every Pod's status has its end time.
        if next_pod.assigned:
            # The later Pods can have started as a run of their own only if at least a minimum of them was placed.
            is_later = next_pod.arrival > self._newest.arrival
            return is_later and placed_later >= _minimum_of(next_pod, group_minimum)
        return next_pod.version > self._last_to_end.version  # resource versions show the order of the last changes


def _order_of_ending(pod: Item) -> tuple[int, int]:
    return pod.ended or 0, pod.version


def _minimum_of(pod: Item, group_minimum: int) -> int:
    """Return the minimum that the Pod itself declares, or else the group's."""
    if pod.declaration and pod.declaration.minimum:
        return pod.declaration.minimum
    return group_minimum
