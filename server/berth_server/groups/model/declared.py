"""Builds the Group for one execution of a *declared* gang: a gang that does not use the Workload API. Pure.

Pods declare such a gang with Berth's label and annotations, or by naming a PodGroup of another project (Volcano or
coscheduling). For example, four Pods with the same label and `min-count: "4"` become a Group with the minimum 4,
although no PodGroup exists. The rest of the scheduler treats that Group as a PodGroup without a parent.

The settings (minimum, topology key and disruption mode) come from the members and from the PodGroup, if there is one.
If Berth cannot honour them, the Group gets a *refusal*: a message that names the fix. The gang then waits, and is not
placed in parts. The refusal is dropped if no member waits, or if all waiting members accept to be placed without their
gang. That consent does not count while a PodGroup or a Job that the members name may still come.

An execution is a set of controllers whose Pods must start together, such as one Job of a CronJob. It is no Run of
kruntimes. The gang's *source* is the way in which it is declared. With no object to copy them from, the Group's UID and
name are derived here too.
"""

import uuid
from collections import defaultdict
from collections.abc import Collection
from dataclasses import replace
from functools import lru_cache
from typing import Final

from berth.manifests.gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY
from berth_server.groups.model.foreign_groups import RelatedObjects, is_listing_failing, pod_group_settings, sources_of
from berth_server.groups.model.gang_execution import GangExecution, Membership
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import JOB, WorkloadStart
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.resources import BasePod

_ANNOTATIONS: Final = {"minimum": MIN_COUNT, "key": TOPOLOGY_KEY, "disruption_mode": DISRUPTION_MODE}
"""The fields of a Declaration that members can set, with their annotations."""
JOB_NOT_SEEN: Final = f"{MIN_COUNT} is all, but Berth has not seen the Job of its Pods"


def declared_group(
    related: RelatedObjects,
    namespace: str,
    name: str,
    execution: GangExecution,
    from_manifest: Declaration | None = None,
) -> Group:
    """Return the Group, named `name`, that the members of an execution declare.

    Only the latest execution's group has the gang's own name, so the PodGroup is looked up by the name that the members
    use. `from_manifest` is another project's PodGroup that has not been applied. It replaces the stored PodGroup.
    """
    members = with_current_templates(related, namespace, _deciding_members(execution))
    sources = _sources_or_default(members, from_manifest)
    source = sources[0]  # if there are several, the group gets a refusal
    gang = members[0].declaration.name if members else name
    if from_manifest and from_manifest.source == source:
        pod_group = from_manifest
    else:
        pod_group = pod_group_settings(related, source, namespace, gang)

    annotated = newest_settings(members)
    whole_jobs = resolve_min_count_all(related, execution, members)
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
        jobs=_job_names(execution),
        tasks=_minimums_of_tasks(pod_group, members),
        hint=_why_members_may_never_come(execution, members, source, minimum),
    )


def _deciding_members(execution: GangExecution) -> list[Membership]:
    """Return the members whose settings count. Ended members describe an earlier wave, unless no others are left."""
    live = [member for member in execution.members if member.is_live]
    return live or execution.members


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


def _job_names(execution: GangExecution) -> frozenset[str]:
    return frozenset(job.owner.title.removeprefix(f"{JOB}/") for job in execution.jobs)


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


def _why_members_may_never_come(
    execution: GangExecution, members: Collection[Membership], source: str, minimum: int
) -> str:
    """Return why the execution may never get its missing members, with the fix. Return "" if no reason is known."""
    hints = {member.declaration.hint for member in members}
    every_member_has_hint = bool(hints) and all(hints)
    if every_member_has_hint:
        return min(hints)  # any will do, but the choice must be stable

    if execution.copy_of:  # the execution's workload repeats an earlier one, as a second RayCluster does
        field = field_of_minimum(source, minimum, annotated=newest_settings(members).minimum, is_custom=True)
        cause = (
            f"{execution.starts[0].workload} looks like a copy of {execution.copy_of}, so it needs a minimum of its own"
        )
        return f"{cause}: if it has all its Pods, lower {field} to their number"

    is_single_job = len(execution.jobs) == len(execution.starts) == 1
    # An execution is presumed whole if further Jobs may still come, as those of a JobSet do.
    if is_single_job and not execution.is_presumed_whole and execution.size < minimum:
        job = execution.jobs[0]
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


def with_current_templates(related: RelatedObjects, namespace: str, members: list[Membership]) -> list[Membership]:
    """Return the members, with the Pods of each Deployment or StatefulSet given the settings of its current template.

    The newest Pod need not have the current settings, because an old ReplicaSet creates Pods too when its Deployment
    grows.
    """
    result: list[Membership] = []
    pods_by_workload: defaultdict[str, list[Membership]] = defaultdict(list)
    for member in members:
        if member.owner.title.startswith("ReplicaSet/"):
            pods_by_workload[member.owner.workload].append(member)
        elif member.owner.title.startswith("StatefulSet/"):
            pods_by_workload[member.owner.title].append(member)
        else:
            result.append(member)

    for pods in pods_by_workload.values():
        newest_pod = max(pods, key=lambda pod: _newness_of_template(related, namespace, pod))
        settings = _template_settings(related, namespace, newest_pod)
        result += [pod._replace(declaration=settings) for pod in pods]
    return result


def _newness_of_template(related: RelatedObjects, namespace: str, pod: Membership) -> tuple[object, ...]:
    """Return a sort key that is largest for the Pod with the newest template.

    A Deployment numbers the templates of its ReplicaSets. That number is the `revision` of the settings.
    """
    # A controller that the watch has not shown yet is newer than every controller that the watch has shown.
    is_unseen = pod.owner.stored(related, namespace) is None
    settings = _template_settings(related, namespace, pod)
    tie_breaker = (settings.minimum, repr(settings))  # so that the result does not depend on the order of the Pods
    return is_unseen, settings.revision, pod.arrival, tie_breaker


def _template_settings(related: RelatedObjects, namespace: str, pod: Membership) -> Declaration:
    """Return the settings of the controller's template, or the Pod's own if that is unknown or names another gang."""
    own_settings = pod.declaration
    controller = pod.owner.stored(related, namespace)
    template_settings = None if controller is None else controller.gang
    if template_settings is None or template_settings.name != own_settings.name:
        return own_settings
    return replace(template_settings, accepts_split=own_settings.accepts_split, hint=own_settings.hint)


def newest_settings(members: Collection[Membership]) -> Declaration:
    """Take each annotation from the newest member that has it, so that a changed template applies to the gang.

    The members need not agree. During a rollout, for example, the old Pods have
    `min-count: "4"` and the new Pods have `min-count: "2"`. The newest settings apply.
    """
    settings = {}
    for field in _ANNOTATIONS:
        arrivals_and_values = []
        for member in members:
            value = getattr(member.declaration, field)
            if value:
                arrivals_and_values.append((member.arrival, value))
        if arrivals_and_values:
            _arrival, newest_value = max(arrivals_and_values)
            settings[field] = newest_value
    return Declaration(**settings)


def resolve_min_count_all(
    related: RelatedObjects, execution: GangExecution, members: Collection[Membership]
) -> Declaration:
    """Resolve `min-count: all`, which asks for all Pods of a Job.

    The result has the sum of the sizes of these Jobs as its `minimum`, or a `refusal` if a size is unknown.
    """
    owners = {member.owner for member in members if member.declaration.wants_all}
    if not all(owner.is_job for owner in owners):
        return Declaration(refusal=f"{MIN_COUNT} can be all only for the Pods of a Job: give a number")

    size_by_job = {job.owner.title: max(job.size, 1) for job in execution.jobs}
    if all(owner.title in size_by_job for owner in owners):
        return Declaration(minimum=sum(size_by_job[owner.title] for owner in owners))
    cannot_list_jobs = (BasePod.kind, FORBIDDEN, "", JOB) in related
    if cannot_list_jobs:
        return Declaration(refusal=f"{MIN_COUNT} is all, but Berth cannot list jobs.batch: check its ClusterRole")
    return Declaration(refusal=JOB_NOT_SEEN)


def refusal_of_members(members: Collection[Membership], sources: list[str]) -> str:
    """Return why the members' declarations cannot be honoured, or "" if they can.

    `sources` are the ways in which the members declare the gang, such as Berth's label. Apart from these, only waiting
    members are checked, so a placed member cannot hold up the rest.
    """
    if len(sources) > 1:
        return f"its members declare it through both {sources[0]} and {sources[1]}: give each gang its own name"

    declarations = {member.declaration for member in members if member.waits}
    refusals = [declaration.refusal for declaration in declarations if declaration.refusal]
    if refusals:
        return min(refusals)  # any will do, but the choice must be stable

    for field, annotation in _ANNOTATIONS.items():
        values = {getattr(declaration, field) for declaration in declarations}
        stated_values = [value for value in values if value]
        if len(stated_values) > 1:
            return f"its waiting members differ in the annotation {annotation}: give them the same value"
    return ""


EXECUTION_INFIX: Final = "-run-"
"""Separates the gang's name from an ID in the name of an earlier execution, as in `train-run-1a2b3c4d`."""


@lru_cache(maxsize=4096)
def uid_of(namespace: str, name: str) -> str:
    """Derive a UID from a text. A declared gang has no PodGroup to take a UID from."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{LABEL}/{namespace}/{name}"))


def execution_uid(namespace: str, gang: str, founder: WorkloadStart) -> str:
    """Return the UID of an execution's group. `founder` is its first workload, which identifies it.

    The UID stays the same when the gang's name passes to the next execution.
    """
    return uid_of(namespace, "/".join((gang, *founder)))


def earlier_execution_name(gang: str, founder: WorkloadStart) -> str:
    """Return the name for the group of an execution that is not the latest. The latest has the gang's own name.

    Each execution of the gang, such as each Job of a CronJob, is a group of its own. The latest execution has the
    gang's name, such as `train`, and an earlier execution has a name like `train-run-1a2b3c4d`.
    """
    execution_id = uid_of(founder.workload, founder.token)[:8]
    return f"{gang[:240]}{EXECUTION_INFIX}{execution_id}"  # at most 253 characters, the limit of an object's name


def membership_of(item: Item | None) -> Membership | None:
    """Return the Membership of a Pod that has joined a declared gang, otherwise None."""
    if item is None or item.declaration is None or not item.group:
        return None
    return Membership.of(item)
