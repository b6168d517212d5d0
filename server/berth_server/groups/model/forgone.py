"""Counts the forgone members of a gang: the part of its minimum that nobody will create. Pure.

A gang execution that has started must not wait for these. For example, a RayCluster with `min-count: "4"` is scaled
down to a head and one worker, and then loses its head. The new head is the second of two Pods, and there will be no
third. The worker shows that the execution had started, so two members are forgone, and the head needs a minimum of two.

How many Pods Berth expects depends on their controller:

| controller | Pods that Berth expects |
|---|---|
| a Job | the Pods that it will run at once (`owed`) |
| a StatefulSet with `OrderedReady` | the Pods that exist, because the next comes only after those have started |
| another controller of Kubernetes | the Pods that it wants, such as its `replicas` |
| any other ("custom") | the Pods that exist. The queue waits until they stop arriving: see `Wave.may_grow` |

While a Pod of a Job waits, nobody is forgone: that Pod needs the whole minimum, and `waves` has the rules for it.

The cases are in tests/unit/placement/context/test_operator_runs.py.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from berth_server.objects.gang_owners import JOB, JobProgress
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import direct_owner, owner_of, revision_name
from berth_server.state.cluster import ClusterState


def has_non_job_controller(item: Item) -> bool:
    """Return True for a Pod whose controller is not a Job, such as a Pod of a StatefulSet or of a RayCluster."""
    if item.kind != BasePod.kind or not item.owners:
        return False
    return not direct_owner(item.owners).startswith(f"{JOB}/")


def count_forgone(
    state: ClusterState, group: Group, jobs: Sequence[JobProgress], live: Sequence[Item], ended: Sequence[Item]
) -> int:
    """Return how many members of an execution's minimum will not come. That is 0 unless the execution has started.

    `jobs`, `live` and `ended` are the Jobs and the members of that execution.
    """
    if len(live) >= group.minimum:
        return 0
    if not any(map(has_non_job_controller, live)):
        return 0  # only a controller other than a Job can leave members forgone
    waiting = [item for item in live if not item.assigned]
    if not all(map(has_non_job_controller, waiting)):
        return 0  # a waiting Pod of a Job, or one without a controller, needs the whole minimum

    if _proves_start(group, live, waiting):
        expected = _count_expected(state, group, jobs, live)
    elif _proves_start(group, _of_same_workloads(ended, waiting), waiting):
        # Only ended members show the start, so their replacements may still be on their way.
        expected = max(_count_expected(state, group, jobs, live), _count_retries(group, ended))
    else:
        return 0
    return max(group.minimum - expected, 0)


def _top_owner(item: Item) -> Sequence[str]:
    """Return a value that identifies the item's workload. It is empty if the item has no owner."""
    return item.owners[:1]


def _of_same_workloads(ended: Sequence[Item], waiting: Sequence[Item]) -> list[Item]:
    """Leave out the ended Pods of other workloads. They do not show that the waiting Pods' workloads have started."""
    workloads = {_top_owner(item) for item in waiting}
    return [item for item in ended if _top_owner(item) in workloads]


def _proves_start(group: Group, members: Iterable[Item], waiting: Sequence[Item]) -> bool:
    """Return True if one of `members` was placed as a part of the whole minimum, which proves a start."""
    controllers_of_waiting = {item.owner_uid for item in waiting}
    workloads_of_waiting = {_top_owner(item) for item in waiting}
    for member in members:
        if not member.assigned:
            continue
        if member.terminating or member.eviction_mark:  # the mark announces the eviction of the whole gang
            continue  # a gang that is being evicted will need its whole minimum again
        if member.uid in controllers_of_waiting:
            continue  # a Spark driver runs before it creates the executors
        if _top_owner(member) not in workloads_of_waiting and _declares_lower_minimum(member, group):
            continue  # that other workload may have started without the rest of this gang
        return True
    return False


def _declares_lower_minimum(member: Item, group: Group) -> bool:
    if member.declaration is None:
        return False
    return 0 < member.declaration.minimum < group.minimum  # 0 means that it declares none


def _count_retries(group: Group, ended: Sequence[Item]) -> int:
    """Count the replacements of failed Pods that custom controllers will still create.

    If four Pods have failed, the first replacement waits for the other three. A failed Pod has had its replacement if
    another of the `ended` Pods was created after its end.

    Retries are expected only if the ended Pods account for the whole minimum. If only three of those four Pods are
    left, then Pods get deleted, and the replacements may have come and gone already.
    """
    last_created = max(item.arrival for item in ended)
    failed = [item for item in ended if not item.succeeded and owner_of(item).is_custom]
    awaiting_retry = [item for item in failed if not _may_have_been_replaced(item, last_created)]
    succeeded = [item for item in ended if item.succeeded]
    is_minimum_accounted_for = len(awaiting_retry) + len(succeeded) >= group.minimum
    return len(awaiting_retry) if is_minimum_accounted_for else 0


def _may_have_been_replaced(failed: Item, last_created: int) -> bool:
    """Whether another Pod, created at `last_created`, came after the end of a failed Pod, and so may be its retry."""
    if failed.arrival == last_created:
        return False  # the failed Pod is itself among the newest
    return failed.ended is not None and failed.ended <= last_created


def _count_expected(state: ClusterState, group: Group, jobs: Sequence[JobProgress], live: Sequence[Item]) -> int:
    """Count the members that exist or that a controller has announced, by the table at the top of this file."""
    all_members = [state.items[uid] for uid in state.groups.linked(group)]
    # `revision_name` is the `Kind/name` of a Pod's direct controller, and so equals that controller's `title`.
    expected_by_controller = Counter(revision_name(item) for item in live)
    # A StatefulSet whose Pods are all being deleted has no live member, but it will replace them.
    for owner in {owner_of(item) for item in all_members}:
        replicas = owner.replicas(state.related, group.namespace)
        expected_by_controller[owner.title] = max(expected_by_controller[owner.title], replicas)
    for job in jobs:
        expected_by_controller[job.owner.title] = max(expected_by_controller[job.owner.title], job.owed)

    # The Roster leaves members with scheduling gates out of `live`, as they cannot be placed. But they are not forgone.
    gated_uids = {item.uid for item in all_members if item.gates and not item.terminating}
    live_uids = {item.uid for item in live}
    return max(expected_by_controller.total(), len(gated_uids | live_uids))
