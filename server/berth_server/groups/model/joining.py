"""Decides whether a workload that uses a gang's name joins the gang's latest run, or begins a new run.

Berth does not watch workloads of custom kinds, such as a RayCluster, so only the Pods of such a workload show how large
it is.

The first row that applies decides. In the examples, the minimum is 4. A StatefulSet with `OrderedReady` creates one Pod
at a time, so it never has the minimum at once, whatever its `replicas`.

| | the part | example | result |
|---|---|---|---|
| 0 | runs in another topology domain than the run | a shrunk RayCluster in one rack, its twin in the next | new run |
| 1 | starts a workload of the run again | the next Job of a CronJob; a recreated StatefulSet | new run |
|   | ... but only a service is left of the run | that Job, beside a parameter server | read on |
| 2 | creates the minimum at once, as does the run | a Job or Deployment of 4 beside another; two JobSets | new run |
| 3 | is a later copy of the run's custom workload | the first Pod of a second RayCluster | new run |
|   | ... but a Pod has another size, role or label | an evaluator beside four trainers | read on |
|   | ... but, for 2 and 3, a minimum is 1 or a task is new | Volcano's "master" beside its "worker"s | read on |
| 4 | is a Job, and the run's Jobs are deleted | a Job whose predecessor has left Pods behind | new run |
| 5 | comes while the run has not ended | a launcher after its workers; two workloads of 2 Pods | joins |
| 6 | was created with the run, or before its last Job ended | a launcher that outlasts its workers | joins |
| 7 | has a placed Pod, and is not the run's successor | a Job that outlasts the Pods of an MPIJob | joins |
| 8 | came after the end of the run | a PyTorchJob after one that has finished | new run |
"""

from typing import Final

from berth_server.groups.model.gang_run import GangRun

_TIMESTAMP_STEP: Final = 1_000_000
"""One second. Creation times are whole seconds, so objects that were applied together can differ by this much."""


def joins_run(part: GangRun, run: GangRun) -> bool:
    """Return True if a part belongs to the latest run."""
    if _is_in_other_domain(part, run):
        return False  # rule 0
    if _starts_workload_again(part, run):
        return False  # rule 1
    if _can_start_apart(part, run) and not _must_stay_together(part, run):
        return False  # rules 2 and 3
    if part.jobs and run.has_only_unseen_jobs:
        return False  # rule 4
    if run.is_active:
        return True  # rule 5
    return _overlapped_ended_run(part, run)  # rules 6 and 7, or else 8


def _overlapped_ended_run(part: GangRun, run: GangRun) -> bool:
    """Whether the part already existed while a run that has ended since was active."""
    if run.last_job_ended is not None:
        # Times are whole seconds, and a short Job can begin and end within one.
        return part.created < run.last_job_ended or part.created == run.created  # rule 6
    # Only a Job records its end, so the end of this run is unknown. A part with a placed Pod is taken to have started
    # with the run, and a part whose Pods all wait is taken to be new.
    return part.has_placed_member and not _is_successor(part, run)  # rule 7


def _is_in_other_domain(part: GangRun, run: GangRun) -> bool:
    return any(key in run.domains and run.domains[key] != domain for key, domain in part.domains.items())


def _starts_workload_again(part: GangRun, run: GangRun) -> bool:
    if run.workloads.isdisjoint(part.workloads):
        return False
    is_job_beside_service = bool(part.jobs) and run.has_outlived_jobs
    return not is_job_beside_service


def _is_successor(part: GangRun, run: GangRun) -> bool:
    """Whether the part is a second workload of the same operator.

    An operator's workload, such as a PyTorchJob, has all its roles itself. So a second workload of that kind follows
    the first, and does not complete it.
    """
    return part.kinds == run.kinds and not any(owner.is_job for owner in part.owners)


def _can_start_apart(part: GangRun, run: GangRun) -> bool:
    """Whether the part and the run each have the minimum, or are assumed to get it."""
    involves_jobs_or_bare_pods = not (part.has_only_non_job_controllers and run.has_only_non_job_controllers)
    if involves_jobs_or_bare_pods:
        return part.is_whole and run.is_whole  # rule 2
    if part.has_enough_replicas and run.has_enough_replicas:
        return True  # rule 2
    return _is_later_copy(part, run)  # rule 3: one of the two is below the minimum now


def _must_stay_together(part: GangRun, run: GangRun) -> bool:
    """Whether an exception to the rules 2 and 3 applies."""
    if part.wants_all or run.wants_all:
        return False  # with `min-count: all`, no other Pod may count in place of a Pod of that Job
    if min(part.minimum, run.minimum) <= 1:
        return True  # a minimum of 1 is no gang, so any workload may join
    # A part with a task that the run lacks is needed for Volcano's minTaskMember, even if both have minMember Pods.
    new_tasks = part.tasks - run.tasks
    return bool(new_tasks)


def _is_later_copy(part: GangRun, run: GangRun) -> bool:
    """Return True if a custom workload repeats the only workload of a run, as the new RayCluster of a RayService does.

    The copy's Pods arrive one by one, and no object says how many will. So a copy is assumed to get its own minimum,
    like a JobSet. That would block a small workload that only adds a few Pods to the run, so a part is a copy only if
    each of its Pods looks like a Pod of the run. A small workload from the very same template cannot be told from half
    a copy. It waits, and its message names the edit that starts it.
    """
    if len(run.workloads) != 1 or part.kinds != run.kinds:
        return False
    if part.created - run.created <= _TIMESTAMP_STEP:
        return False
    if not all(owner.is_custom for owner in part.owners):
        return False
    if part.has_enough_replicas:
        # The copy is complete. The run had the minimum too if it has started, even if it was scaled down since.
        return run.has_placed_member
    return run.has_enough_replicas and _all_pods_look_like(part, run)


def _all_pods_look_like(part: GangRun, run: GangRun) -> bool:
    originals = {member.likeness for member in run.members}
    copies = {member.likeness for member in part.members}
    for copy in copies:
        is_repeat = any(copy.repeats(original) for original in originals)
        if not is_repeat:
            return False
    return True


def waits_as_copy(part: GangRun, run: GangRun) -> bool:
    """Return True if a part lacks its minimum, and might have started with the run's Pods if it were not a copy."""
    if part.has_placed_member or part.has_enough_replicas:
        return False
    return run.is_active and run.workloads != part.workloads and _is_later_copy(part, run)
