"""Finds the members that an earlier gang run has left in a group. They must not count for a new run. Pure.

`runs.py` tells runs apart by their controllers. `wave.py` calls this module for the cases that this misses:

- `gone_owners`: a workload keeps one controller and replaces another. For example, the leader of a LeaderWorkerSet is
  recreated, and the old workers exist until the garbage collector deletes them.
- `of_finished_runs`: the Pods have no controller, or all have the same one, as the steps of a workflow do. The four
  succeeded Pods of one step must not let the first Pod of the next step start alone.

The cases are in tests/unit/placement/context/test_gang_runs.py and test_operator_runs.py.
"""

from collections.abc import Sequence
from itertools import pairwise

from berth_server.groups.model.runs import Membership
from berth_server.groups.model.succeeded import has_succeeded
from berth_server.objects.gang_owners import NAMESAKE, GangOwner
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BasePod
from berth_server.state.cluster import ClusterState


def gone_owners(state: ClusterState, namespace: str, members: Sequence[Membership]) -> set[GangOwner]:
    """Return the controllers, other than Jobs, that are deleted or replaced, or whose own owner is.

    Their Pods only wait for the garbage collector. `members` must include the oldest member of each controller.
    """
    by_age = sorted(members, key=lambda member: (member.arrival, member.waits, member.owner))
    # An ordered set, oldest first. Pods without a controller, and manifests, have an owner without a UID.
    owners = dict.fromkeys(member.owner for member in by_age if member.owner.uid and not member.owner.is_job)
    stored = {owner: found for owner in owners if (found := owner.stored(state.related, namespace))}
    # A controller that Berth has not seen counts as deleted only if Berth has seen another of the same kind.
    seen_kinds = {owner.kind for owner in stored}
    newest_uid_by_title: dict[str, str] = {}

    def is_superseded(title: str, uid: str) -> bool:
        """Whether another UID was met first under this `Kind/name`. If none was, this UID is noted as the newest."""
        return newest_uid_by_title.setdefault(title, uid) != uid

    def is_gone(owner: GangOwner) -> bool:
        if owner.kind == BasePod.kind:  # as a Spark driver owns its executors
            return owner.uid not in state.items
        if owner not in stored:
            # NAMESAKE marks a kind that only shares the name of a watched kind, as OpenKruise's StatefulSet does.
            is_watched = owner.kind in seen_kinds and not owner.uid.startswith(NAMESAKE)
            return is_watched or is_superseded(owner.title, owner.uid)
        parent = stored[owner].parent
        if parent is None:
            return False
        if parent.kind == BasePod.kind:  # the leader of a LeaderWorkerSet owns the StatefulSet of its workers
            return parent.uid not in state.items
        # Berth does not watch Deployments, but two of one name cannot both exist.
        return is_superseded(f"{parent.kind}/{parent.name}", parent.uid)

    # Go from the newest to the oldest, so that the newest controller of each name is the one that counts as existing.
    return set(filter(is_gone, reversed(owners)))


def of_finished_runs(pods: Sequence[Item], minimum: int) -> set[str]:
    """Return the UIDs of the Pods whose run had finished before a later Pod was created. No Pod may belong to a Job.

    A run has finished when all its Pods have ended, and its minimum has succeeded. Until then a new Pod is a retry. The
    Pods are read in order of age, and after each ended Pod, the loop asks whether the following Pod begins a new run.
    """
    # Creation times are whole seconds. Within one second, the Pods that have ended count as older.
    by_age = sorted(pods, key=lambda pod: (pod.arrival, pod.stage is not Stage.TERMINAL, pod.version))
    placed = sum(pod.assigned for pod in pods)
    run_begins = 0  # the index of the first Pod of the current run
    succeeded = 0  # within the current run
    last_to_end = by_age[0]
    last_failure = 0  # in wall microseconds
    for index, (pod, following) in enumerate(pairwise(by_age), 1):  # `index` is that of `following`
        if pod.stage is not Stage.TERMINAL:
            break
        succeeded += has_succeeded(pod)
        last_to_end = max(last_to_end, pod, key=lambda ended: (ended.ended or 0, ended.version))
        # Was the following Pod created after all earlier Pods had ended? Not every Pod's status has its end time.
        if last_to_end.ended is not None:
            came_later = following.arrival >= last_to_end.ended
        elif following.assigned:
            # The later Pods can have started as a run of their own only if at least a minimum of them was placed.
            later_placed = placed - index
            came_later = following.arrival > pod.arrival and later_placed >= _minimum_of(following, minimum)
        else:
            # Resource versions show the order of the last changes.
            came_later = following.version > last_to_end.version
        if not pod.succeeded:
            last_failure = max(last_failure, pod.ended or 0)
        is_retry = _awaits_retry(pod, last_to_end, last_failure)
        if came_later and not is_retry and succeeded >= _minimum_of(pod, minimum):
            run_begins = index
            succeeded = 0
    return {pod.uid for pod in by_age[:run_begins]}


def _awaits_retry(newest: Item, last_to_end: Item, last_failure: int) -> bool:
    """Return True if a Pod with a controller has failed, and no Pod has been created since.

    With a minimum of 4 among 5 Pods, the operator still retries the fifth, perhaps after the others have succeeded.
    """
    if not last_to_end.owners:
        return False
    failed_after_newest_was_created = last_failure > newest.arrival
    return failed_after_newest_was_created or not last_to_end.succeeded


def _minimum_of(pod: Item, of_group: int) -> int:
    """Return the minimum that the Pod itself declares, or else the group's."""
    return (pod.declaration and pod.declaration.minimum) or of_group
