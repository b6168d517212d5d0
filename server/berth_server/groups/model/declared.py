"""Builds the Group for one run of a *declared* gang: a gang that does not use the Workload API. Pure.

Pods declare such a gang with Berth's label and annotations, or by naming a PodGroup of another project (Volcano or
coscheduling). Which of these they use is the gang's *source*. For example, four Pods with the same label and
`min-count: "4"` become a Group with the minimum 4, although no PodGroup exists.

`declared_group` combines the *terms* (minimum, topology key and disruption mode) of the members and of the PodGroup, if
there is one. The priority always comes from the members. If Berth cannot honour what they declare, the Group gets a
*refusal*: a message that names the fix. The gang then waits, and is not placed in parts.

`placement.context.declared_groups` stores the result. The rest of the scheduler treats it as a PodGroup without a
parent.
"""

import uuid
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import lru_cache
from operator import itemgetter
from typing import Final

from berth.manifests.gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY
from berth_server.groups.model.runs import GangRun, Membership
from berth_server.objects.declarations import FOREIGN_GROUPS, USE_THE_LABEL, Declaration
from berth_server.objects.gang_owners import JOB, WorkloadStart
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN, NOT_SERVED, Related, RelatedKey
from berth_server.objects.resources import BasePod

RUN_INFIX: Final = "-run-"
"""Separates the gang's name from an ID in the name of an earlier run, as in `train-run-1a2b3c4d`."""
_ANNOTATIONS: Final = {"minimum": MIN_COUNT, "key": TOPOLOGY_KEY, "disruption_mode": DISRUPTION_MODE}
"""The fields of a Declaration that members can set, with their annotations."""
_JOB_NOT_SEEN: Final = f"{MIN_COUNT} is all, but Berth has not seen the Job of its Pods"
_RelatedObjects = Mapping[RelatedKey, Related]


def membership_of(item: Item | None) -> Membership | None:
    """Return the Membership of a Pod that has joined a declared gang, otherwise None."""
    return None if item is None or item.declaration is None or not item.group else Membership.of(item)


@lru_cache(maxsize=4096)
def uid_of(namespace: str, name: str) -> str:
    """Derive a UID from a group's name. It stands for whichever run has that name now.

    Callers may have this UID from an earlier release of Berth.
    """
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{LABEL}/{namespace}/{name}"))


def stored_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Related | None:
    """Return another project's PodGroup, whose value is a Declaration, or None if Berth has none of that name."""
    followed = FOREIGN_GROUPS.get(source)  # the project's resource of PodGroups; None if the source is Berth's label
    return None if followed is None else related.get((BasePod.kind, followed.kind, namespace, name))


def _is_unavailable(related: _RelatedObjects, source: str) -> bool:
    """Return True if listing this source's PodGroups fails, so that the terms of their gangs are unknown for now."""
    followed = FOREIGN_GROUPS.get(source)
    # The state has a FORBIDDEN marker for a resource that it cannot list. A true value means a failure, not a denial.
    marker = None if followed is None else related.get((BasePod.kind, FORBIDDEN, "", followed.kind))
    return marker is not None and bool(marker.value)


def is_unreadable(related: _RelatedObjects, source: str) -> bool:
    """Return True if Berth cannot or may not list the PodGroups of this source, so that one may exist unseen."""
    followed = FOREIGN_GROUPS.get(source)
    return followed is not None and (BasePod.kind, FORBIDDEN, "", followed.kind) in related


def stored_minimum(related: _RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> int:
    """Return the minimum of the PodGroup that the members name, or 0."""
    return max((_pod_group(related, source, namespace, gang).minimum for source in _sources(members)), default=0)


def stored_key(related: _RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> str:
    """Return the topology key of the PodGroup that the members name, or ""."""
    return max((_pod_group(related, source, namespace, gang).key for source in _sources(members)), default="")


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


def run_uid(namespace: str, gang: str, founder: WorkloadStart) -> str:
    """Return the UID of a run's group. `founder` is the run's first workload, which identifies the run.

    The UID stays the same when the gang's name passes to the next run.
    """
    if not founder.workload:
        return uid_of(namespace, gang)  # Pods without a controller have only the name
    return uid_of(namespace, "/".join((gang, *founder)))


def earlier_run_name(gang: str, founder: WorkloadStart) -> str:
    """Return the name for the group of a run that is not the latest. The latest run has the gang's own name."""
    run_id = uid_of(founder.workload, founder.token)[:8]
    return f"{gang[:240]}{RUN_INFIX}{run_id}"  # at most 253 characters, the limit of an object's name


def declared_group(
    related: _RelatedObjects, namespace: str, name: str, run: GangRun, given: Declaration | None = None
) -> Group:
    """Return the Group, named `name`, that the members of a run declare.

    `given` is another project's PodGroup from a manifest. It replaces the stored PodGroup.
    """
    # Members that have ended describe an earlier wave, unless no others are left.
    members = _up_to_date(related, namespace, [member for member in run.members if member.is_live] or run.members)
    gang = members[0].declaration.name if members else name
    default_source = given.source if given and not members else LABEL  # a manifest may have a PodGroup without Pods
    sources = _sources(members) or [default_source]
    source = sources[0]  # `_refusal` reports it if there are several
    pod_group = given if given and given.source == source else _pod_group(related, source, namespace, gang)
    annotated = _newest_terms(members)
    whole_jobs = _whole_jobs(related, run, members)
    minimum = max(pod_group.minimum, annotated.minimum, whole_jobs.minimum)
    refusal = pod_group.refusal or _refusal(members, sources) or whole_jobs.refusal
    is_awaited = _is_awaited(related, pod_group, given, source)
    refusal = _deciding_refusal(members, refusal, source, minimum, is_awaited=is_awaited)
    # The group gets the lowest priority of its members, so that no member gains the right to evict by joining. A
    # member's own priority still protects it from eviction.
    priority = min((member.priority for member in members), default=0)
    arrival = pod_group.arrival or min((member.arrival for member in members), default=0)
    return Group(
        uid=uid_of(namespace, name),
        kind=POD_GROUP,
        namespace=namespace,
        name=name,
        version=0,
        minimum=minimum or 1,  # 0 means that nothing states a minimum
        gang=minimum > 1,
        key=pod_group.key or annotated.key,
        priority=priority,
        has_priority=False,
        all_together=(pod_group.disruption_mode or annotated.disruption_mode) == "all",
        arrival=arrival,
        source=source,
        refusal=refusal,
        jobs=_job_names(run),
        tasks=_tasks(pod_group, members),
        hint=_hint(run, members, source, minimum),
    )


def _tasks(pod_group: Declaration, members: Collection[Membership]) -> tuple[tuple[str, int], ...]:
    """Return `Group.tasks`: the minimum of each role, from minTaskMember or subGroupPolicy of Volcano's PodGroup.

    Subgroups count as tasks if the members name their subgroup as their task. That matters only if the gang has more
    members than its minimum: with Ray's autoscaler, four workers must not start in place of the head.
    """
    if pod_group.tasks:
        return pod_group.tasks
    sub_group_sizes = dict(pod_group.sub_groups)
    return pod_group.sub_groups if any(member.declaration.task in sub_group_sizes for member in members) else ()


def _job_names(run: GangRun) -> frozenset[str]:
    return frozenset(job.owner.title.removeprefix(f"{JOB}/") for job in run.jobs)


def _deciding_refusal(
    members: Collection[Membership], refusal: str, source: str, minimum: int, *, is_awaited: bool
) -> str:
    """Return the refusal that keeps the run waiting, or "" if its members may be placed.

    `refusal` is the problem found so far, if any. A missing PodGroup or minimum is a problem too. A problem is ignored
    if no member waits, or if all waiting members accept to be placed without their gang (`accepts_split`).
    """
    if not refusal and (is_awaited or not minimum):
        refusal = _lacking(source)
    waiting = [member for member in members if member.waits]
    if not waiting:
        return ""
    # A PodGroup or Job that does not exist yet is no reason to split: some operators create it after the first Pod.
    if is_awaited or refusal == _JOB_NOT_SEEN:
        return refusal
    return "" if all(member.declaration.accepts_split for member in waiting) else refusal


def _is_awaited(related: _RelatedObjects, pod_group: Declaration, given: Declaration | None, source: str) -> bool:
    """Return True if the members name a PodGroup that Berth has not seen yet, or cannot read at the moment."""
    is_unseen = not pod_group.minimum and not pod_group.refusal  # `_pod_group` has returned empty terms
    if is_unseen and source != LABEL:
        return True
    return pod_group is not given and _is_unavailable(related, source)


def _up_to_date(related: _RelatedObjects, namespace: str, members: list[Membership]) -> list[Membership]:
    """Return the members, with the Pods of each Deployment or StatefulSet given the terms of its current template.

    The newest Pod need not have the current terms, because an old ReplicaSet creates Pods too when its Deployment
    grows.
    """
    current: list[Membership] = []
    pods_by_workload: defaultdict[str, list[Membership]] = defaultdict(list)
    for member in members:
        if member.owner.title.startswith("ReplicaSet/"):
            pods_by_workload[member.owner.workload].append(member)
        elif member.owner.title.startswith("StatefulSet/"):
            pods_by_workload[member.owner.title].append(member)
        else:
            current.append(member)
    for pods in pods_by_workload.values():
        _newest_key, terms = max((_ranked_terms(related, namespace, pod) for pod in pods), key=itemgetter(0))
        current += [pod._replace(declaration=terms) for pod in pods]
    return current


def _ranked_terms(related: _RelatedObjects, namespace: str, pod: Membership) -> tuple[tuple[object, ...], Declaration]:
    """Return a sort key that is largest for the newest template, and the terms of the Pod's template.

    If Berth does not know that template, or the template names another gang, the Pod's own terms are returned.
    """
    controller = pod.owner.stored(related, namespace)
    terms = pod.declaration
    # `controller.gang` has the terms of the controller's template.
    if controller is not None and controller.gang is not None and controller.gang.name == terms.name:
        terms = replace(controller.gang, accepts_split=terms.accepts_split, hint=terms.hint)
    # A controller that the watch has not shown yet is newer than every controller that the watch has shown.
    # The last two parts only break ties, so that the result does not depend on the order of the Pods.
    sort_key = (controller is None, terms.revision, pod.arrival, terms.minimum, repr(terms))
    return sort_key, terms


def _whole_jobs(related: _RelatedObjects, run: GangRun, members: Collection[Membership]) -> Declaration:
    """Resolve `min-count: all`, which asks for all Pods of a Job.

    The result has the sum of the sizes of these Jobs as its `minimum`, or a `refusal` if a size is unknown.
    """
    owners = {member.owner for member in members if member.declaration.wants_all}
    if not all(owner.is_job for owner in owners):
        return Declaration(refusal=f"{MIN_COUNT} can be all only for the Pods of a Job: give a number")
    sizes = {job.owner.title: job.size for job in run.jobs}
    if all(owner.title in sizes for owner in owners):
        return Declaration(minimum=sum(max(sizes[owner.title], 1) for owner in owners))
    if (BasePod.kind, FORBIDDEN, "", JOB) in related:
        return Declaration(refusal=f"{MIN_COUNT} is all, but Berth cannot list jobs.batch: check its ClusterRole")
    return Declaration(refusal=_JOB_NOT_SEEN)


def _hint(run: GangRun, members: Collection[Membership], source: str, minimum: int) -> str:
    """Return `Group.hint`: why the run may never get its missing members, with the fix. "" if no reason is known."""
    hints = {member.declaration.hint for member in members}
    every_member_has_hint = bool(hints) and "" not in hints
    if every_member_has_hint:
        return min(hints)  # any will do, but the choice must be stable
    if run.copy_of:  # the run's workload repeats an earlier one, as a second RayCluster does
        field = field_of_minimum(source, minimum, annotated=_newest_terms(members).minimum, is_custom=True)
        cause = f"{run.starts[0].workload} looks like a copy of {run.copy_of}, so it needs a minimum of its own"
        return f"{cause}: if it has all its Pods, lower {field} to their number"
    is_single_job = len(run.jobs) == len(run.starts) == 1
    # A run is presumed whole if further Jobs may still come, as those of a JobSet do.
    if is_single_job and not run.is_presumed_whole and run.size < minimum:
        job = run.jobs[0]
        return f"{job.owner.title} runs only {job.size} at once: lower the minimum, unless another workload is to join"
    return ""


def _sources(members: Collection[Membership]) -> list[str]:
    """Return the sources by which the members declare the gang. More than one is an error.

    A member that has Berth's label but no minimum adds no source, so it can join a group of any source.
    """
    declarations = (member.declaration for member in members)
    return sorted({terms.source for terms in declarations if terms.source != LABEL or terms.minimum or terms.wants_all})


def _pod_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Declaration:
    """Return the terms of the gang's PodGroup: empty if it has none, or a refusal if Berth cannot read PodGroups."""
    if _is_unavailable(related, source):
        return Declaration(refusal=f"Berth cannot list {FOREIGN_GROUPS[source].api.resource}: check the API server")
    if stored := stored_group(related, source, namespace, name):
        declaration: Declaration = stored.value
        return declaration
    if followed := FOREIGN_GROUPS.get(source):
        resource = followed.api.resource
        if is_unreadable(related, source):
            return Declaration(refusal=f"Berth may not list {resource}: add list and watch to its ClusterRole")
        if (BasePod.kind, NOT_SERVED, "", followed.kind) in related:
            return Declaration(refusal=f"the cluster has no {resource}: install that CRD, or {USE_THE_LABEL}")
    return Declaration()


def _newest_terms(members: Collection[Membership]) -> Declaration:
    """Take each annotation from the newest member that has it, so that a changed template applies to the gang."""
    terms = {}
    for field in _ANNOTATIONS:
        stated = [(member.arrival, value) for member in members if (value := getattr(member.declaration, field))]
        if stated:
            _arrival, newest_value = max(stated)
            terms[field] = newest_value
    return Declaration(**terms)


def _refusal(members: Collection[Membership], sources: list[str]) -> str:
    """Return why the members' declarations cannot be honoured, or "" if they can.

    Apart from the sources, only waiting members are checked, so a placed member cannot hold up the rest.
    """
    if len(sources) > 1:
        return f"its members declare it through both {sources[0]} and {sources[1]}: give each gang its own name"
    waiting = {member.declaration for member in members if member.waits}
    if refusals := [declaration.refusal for declaration in waiting if declaration.refusal]:
        return min(refusals)
    for field, annotation in _ANNOTATIONS.items():
        stated_values = {getattr(declaration, field) for declaration in waiting} - {0, ""}  # 0 and "" mean unset
        if len(stated_values) > 1:
            return f"its waiting members differ in the annotation {annotation}: give them the same value"
    return ""


def _lacking(source: str) -> str:
    """Return the refusal for a gang whose minimum is not stated anywhere."""
    if source == LABEL:
        return f"it has no minimum: set the annotation {MIN_COUNT} on its Pods"
    return f"its Pods name a PodGroup of {source} that does not exist: create it"
