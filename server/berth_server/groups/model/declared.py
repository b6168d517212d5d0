"""Builds the Group for one run of a *declared* gang: a gang that does not use the Workload API. Pure.

Pods declare such a gang with Berth's label and annotations, or by naming a PodGroup of another project (Volcano or
coscheduling). For example, four Pods with the same label and `min-count: "4"` become a Group with the minimum 4,
although no PodGroup exists. The rest of the scheduler treats that Group as a PodGroup without a parent.

The settings (minimum, topology key and disruption mode) come from the members and from the PodGroup, if there is one.
If Berth cannot honour them, the Group gets a *refusal*: a message that names the fix. The gang then waits, and is not
placed in parts. The refusal is dropped if no member waits, or if all waiting members accept to be placed without their
gang. That consent does not count while a PodGroup or a Job that the members name may still come.
"""

from collections.abc import Collection

from berth.manifests.gangs import LABEL, MIN_COUNT
from berth_server.groups.model.foreign_groups import RelatedObjects, is_listing_failing, pod_group_settings, sources_of
from berth_server.groups.model.gang_run import GangRun, Membership
from berth_server.groups.model.member_settings import (
    JOB_NOT_SEEN,
    newest_settings,
    refusal_of_members,
    resolve_min_count_all,
    with_current_templates,
)
from berth_server.groups.model.run_names import uid_of
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import JOB
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item


def membership_of(item: Item | None) -> Membership | None:
    """Return the Membership of a Pod that has joined a declared gang, otherwise None."""
    if item is None or item.declaration is None or not item.group:
        return None
    return Membership.of(item)


def declared_group(
    related: RelatedObjects, namespace: str, name: str, run: GangRun, from_manifest: Declaration | None = None
) -> Group:
    """Return the Group, named `name`, that the members of a run declare.

    Only the latest run's group has the gang's own name, so the PodGroup is looked up by the name that the members use.
    `from_manifest` is another project's PodGroup that has not been applied. It replaces the stored PodGroup.
    """
    members = with_current_templates(related, namespace, _deciding_members(run))
    sources = _sources_or_default(members, from_manifest)
    source = sources[0]  # if there are several, the group gets a refusal
    gang = members[0].declaration.name if members else name
    if from_manifest and from_manifest.source == source:
        pod_group = from_manifest
    else:
        pod_group = pod_group_settings(related, source, namespace, gang)

    annotated = newest_settings(members)
    whole_jobs = resolve_min_count_all(related, run, members)
    minimum = max(pod_group.minimum, annotated.minimum, whole_jobs.minimum)  # 0 if nothing states a minimum

    is_pod_group_awaited = _is_pod_group_awaited(related, pod_group, from_manifest, source)
    refusal = pod_group.refusal or refusal_of_members(members, sources) or whole_jobs.refusal
    if not refusal and (is_pod_group_awaited or minimum == 0):
        refusal = _describe_missing_minimum(source)
    if _may_ignore_refusal(members, refusal, is_pod_group_awaited=is_pod_group_awaited):
        refusal = ""

    disruption_mode = pod_group.disruption_mode or annotated.disruption_mode
    return Group(
        uid=uid_of(namespace, name),
        kind=POD_GROUP,
        namespace=namespace,
        name=name,
        version=0,
        minimum=minimum or 1,
        gang=minimum > 1,
        key=pod_group.key or annotated.key,
        priority=_lowest_priority(members),
        has_priority=False,  # the priority is derived from the members, and no `spec.priority` states it
        all_together=disruption_mode == "all",
        arrival=pod_group.arrival or _first_arrival(members),
        source=source,
        refusal=refusal,
        jobs=_job_names(run),
        tasks=_minimums_of_tasks(pod_group, members),
        hint=_why_members_may_never_come(run, members, source, minimum),
    )


def _deciding_members(run: GangRun) -> list[Membership]:
    """Return the members whose settings count. Ended members describe an earlier wave, unless no others are left."""
    live = [member for member in run.members if member.is_live]
    return live or run.members


def _sources_or_default(members: Collection[Membership], from_manifest: Declaration | None) -> list[str]:
    if from_manifest and not members:  # a manifest may have a PodGroup without Pods
        return [from_manifest.source]
    return sources_of(members) or [LABEL]


def _is_pod_group_awaited(
    related: RelatedObjects, pod_group: Declaration, from_manifest: Declaration | None, source: str
) -> bool:
    """Return True if the members name a PodGroup that Berth has not seen yet, or cannot read at the moment."""
    is_unseen = not pod_group.minimum and not pod_group.refusal  # a missing PodGroup has empty settings
    if is_unseen and source != LABEL:
        return True
    is_from_cluster = pod_group is not from_manifest  # a PodGroup from a manifest needs no listing
    return is_from_cluster and is_listing_failing(related, source)


def _describe_missing_minimum(source: str) -> str:
    if source == LABEL:
        return f"it has no minimum: set the annotation {MIN_COUNT} on its Pods"
    return f"its Pods name a PodGroup of {source} that does not exist: create it"


def _may_ignore_refusal(members: Collection[Membership], refusal: str, *, is_pod_group_awaited: bool) -> bool:
    """Whether no member waits, or all waiting members accept to be placed without their gang."""
    waiting = [member for member in members if member.waits]
    if not waiting:
        return True
    # A PodGroup or Job that does not exist yet is no reason to split: some operators create it after the first Pod.
    if is_pod_group_awaited or refusal == JOB_NOT_SEEN:
        return False
    return all(member.declaration.accepts_split for member in waiting)


def _lowest_priority(members: Collection[Membership]) -> int:
    """Return the group's priority. It is the lowest, so that no member gains the right to evict by joining.

    A member's own priority still protects it from eviction.
    """
    return min((member.priority for member in members), default=0)


def _first_arrival(members: Collection[Membership]) -> int:
    return min((member.arrival for member in members), default=0)


def _job_names(run: GangRun) -> frozenset[str]:
    return frozenset(job.owner.title.removeprefix(f"{JOB}/") for job in run.jobs)


def _minimums_of_tasks(pod_group: Declaration, members: Collection[Membership]) -> tuple[tuple[str, int], ...]:
    """Return the minimum of each role, from minTaskMember or subGroupPolicy of Volcano's PodGroup.

    Subgroups count as tasks if the members name their subgroup as their task. That matters only if the gang has more
    members than its minimum: with Ray's autoscaler, four workers must not start in place of the head.
    """
    if pod_group.tasks:
        return pod_group.tasks
    sub_group_names = {name for name, _size in pod_group.sub_groups}
    if any(member.declaration.task in sub_group_names for member in members):
        return pod_group.sub_groups
    return ()


def _why_members_may_never_come(run: GangRun, members: Collection[Membership], source: str, minimum: int) -> str:
    """Return why the run may never get its missing members, with the fix. Return "" if no reason is known."""
    hints = {member.declaration.hint for member in members}
    every_member_has_hint = bool(hints) and all(hints)
    if every_member_has_hint:
        return min(hints)  # any will do, but the choice must be stable

    if run.copy_of:  # the run's workload repeats an earlier one, as a second RayCluster does
        field = field_of_minimum(source, minimum, annotated=newest_settings(members).minimum, is_custom=True)
        cause = f"{run.starts[0].workload} looks like a copy of {run.copy_of}, so it needs a minimum of its own"
        return f"{cause}: if it has all its Pods, lower {field} to their number"

    is_single_job = len(run.jobs) == len(run.starts) == 1
    # A run is presumed whole if further Jobs may still come, as those of a JobSet do.
    if is_single_job and not run.is_presumed_whole and run.size < minimum:
        job = run.jobs[0]
        return f"{job.owner.title} runs only {job.size} at once: lower the minimum, unless another workload is to join"
    return ""


def field_of_minimum(source: str, minimum: int, *, annotated: int, is_custom: bool) -> str:
    """Return the field in which a user can lower the minimum of a declared gang, for a message.

    `annotated` is the minimum in the annotation of the gang's Pods. `is_custom` is True if the Pods have a controller
    of a kind that Berth does not watch, such as a RayCluster.
    """
    if annotated < minimum and source != LABEL:  # the minimum comes from the other project's PodGroup
        return "minMember in the PodGroup"
    if is_custom:
        return f"the annotation {MIN_COUNT} of the waiting Pods and of their template"
    return f"the annotation {MIN_COUNT} of their template"
