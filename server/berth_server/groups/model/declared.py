"""Makes a Group of one run of a gang that is declared outside the Workload API. Pure.

Such a group depends on its members: they give it its priority, and with Berth's label all else too. The rest of the
scheduler treats it as any PodGroup without a parent.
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
_ANNOTATIONS: Final = {"minimum": MIN_COUNT, "key": TOPOLOGY_KEY, "disruption_mode": DISRUPTION_MODE}
"""The fields of a Declaration that members can set, with their annotations."""
_JOB_NOT_SEEN: Final = f"{MIN_COUNT} is all, but Berth has not seen the Job of its Pods"
_RelatedObjects = Mapping[RelatedKey, Related]


def membership_of(item: Item | None) -> Membership | None:
    """Return the Membership of a Pod that has joined a declared gang, otherwise None."""
    return None if item is None or item.declaration is None or not item.group else Membership.of(item)


@lru_cache(maxsize=4096)
def uid_of(namespace: str, name: str) -> str:
    """Return a UID that stands for whichever run has this name. Callers may have it from an earlier release."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{LABEL}/{namespace}/{name}"))


def stored_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Related | None:
    """Return the PodGroup of another project. Its value is a Declaration."""
    followed = FOREIGN_GROUPS.get(source)
    return None if followed is None else related.get((BasePod.kind, followed.kind, namespace, name))


def _is_unavailable(related: _RelatedObjects, source: str) -> bool:
    """Whether the list of another project's PodGroups fails, so that the terms of their gangs are unknown for now."""
    followed = FOREIGN_GROUPS.get(source)
    marker = None if followed is None else related.get((BasePod.kind, FORBIDDEN, "", followed.kind))
    return marker is not None and bool(marker.value)


def is_unreadable(related: _RelatedObjects, source: str) -> bool:
    """Whether another project's PodGroups may exist although Berth has none, because it cannot or may not list them."""
    followed = FOREIGN_GROUPS.get(source)
    return followed is not None and (BasePod.kind, FORBIDDEN, "", followed.kind) in related


def stored_minimum(related: _RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> int:
    """Return the minimum of the PodGroup that the members name, or 0."""
    return max((_pod_group(related, source, namespace, gang).minimum for source in _sources(members)), default=0)


def stored_key(related: _RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> str:
    """Return the topology key of the PodGroup that the members name, or ""."""
    return max((_pod_group(related, source, namespace, gang).key for source in _sources(members)), default="")


def field_of_minimum(source: str, minimum: int, *, annotated: int, is_custom: bool) -> str:
    """Say where a user can lower the minimum of a declared gang. `annotated` is the minimum that its Pods state."""
    if annotated < minimum and source != LABEL:
        return "minMember in the PodGroup"
    if is_custom:
        return f"the annotation {MIN_COUNT} of the waiting Pods and of their template"
    return f"the annotation {MIN_COUNT} of their template"


def run_uid(namespace: str, gang: str, founder: WorkloadStart) -> str:
    """Return the UID of a run's group. It stays when the name passes to the next run."""
    if not founder.workload:
        return uid_of(namespace, gang)  # Pods without a controller have only the name
    return uid_of(namespace, "/".join((gang, *founder)))


def earlier_run_name(gang: str, founder: WorkloadStart) -> str:
    """Return the name of the group of a run that is not the latest."""
    return f"{gang[:240]}{RUN_INFIX}{uid_of(*founder)[:8]}"


def declared_group(
    related: _RelatedObjects, namespace: str, name: str, run: GangRun, given: Declaration | None = None
) -> Group:
    """Return the group, with this name, that a run declares. A PodGroup that is `given` replaces the stored one."""
    # Members that have ended describe an earlier wave, unless no others are left.
    members = _up_to_date(related, namespace, [member for member in run.members if member.is_live] or run.members)
    gang = members[0].declaration.name if members else name
    sources = _sources(members) or [given.source if given and not members else LABEL]
    own = given if given and given.source == sources[0] else _pod_group(related, sources[0], namespace, gang)
    terms = _newest_terms(members)
    whole_jobs = _whole_jobs(related, run, members)
    minimum = max(own.minimum, terms.minimum, whole_jobs.minimum)
    refusal = own.refusal or _refusal(members, sources) or whole_jobs.refusal
    is_awaited = _is_awaited(related, own, given, sources[0])
    refusal = _deciding_refusal(members, refusal, sources[0], minimum, is_awaited=is_awaited)
    # With the lowest priority, no member gains the right to evict by joining. Its own priority still protects it.
    priority = min((member.priority for member in members), default=0)
    arrival = own.arrival or min((member.arrival for member in members), default=0)
    return Group(
        uid=uid_of(namespace, name),
        kind=POD_GROUP,
        namespace=namespace,
        name=name,
        version=0,
        minimum=minimum or 1,
        gang=minimum > 1,
        key=own.key or terms.key,
        priority=priority,
        has_priority=False,
        all_together=(own.disruption_mode or terms.disruption_mode) == "all",
        arrival=arrival,
        source=sources[0],
        refusal=refusal,
        jobs=_job_names(run),
        tasks=_tasks(own, members),
        hint=_hint(run, members, sources[0], minimum),
    )


def _tasks(own: Declaration, members: Collection[Membership]) -> tuple[tuple[str, int], ...]:
    """Return `Group.tasks`. Subgroups count as tasks, if the members name their subgroup as their task.

    That matters only with spare members. With Ray's autoscaler, four workers must not start in place of the head.
    """
    if own.tasks:
        return own.tasks
    names = dict(own.sub_groups)
    return own.sub_groups if any(member.declaration.task in names for member in members) else ()


def _job_names(run: GangRun) -> frozenset[str]:
    return frozenset(job.owner.title.removeprefix(f"{JOB}/") for job in run.jobs)


def _deciding_refusal(
    members: Collection[Membership], refusal: str, source: str, minimum: int, *, is_awaited: bool
) -> str:
    """Return why the run cannot be placed as a gang, or "" if it can or if that keeps no member waiting."""
    if not refusal and (is_awaited or not minimum):
        refusal = _lacking(source)
    waiting = [member for member in members if member.waits]
    if not waiting:
        return ""
    # A PodGroup or Job that does not exist yet is no reason to split: some operators create it after the first Pod.
    if is_awaited or refusal == _JOB_NOT_SEEN:
        return refusal
    return "" if all(member.declaration.accepts_split for member in waiting) else refusal


def _is_awaited(related: _RelatedObjects, own: Declaration, given: Declaration | None, source: str) -> bool:
    """Whether the members name a PodGroup that Berth has not seen, or cannot read."""
    if not own.minimum and not own.refusal and source != LABEL:
        return True
    return own is not given and _is_unavailable(related, source)


def _up_to_date(related: _RelatedObjects, namespace: str, members: list[Membership]) -> list[Membership]:
    """Give the Pods of a Deployment or a StatefulSet the terms of its current template.

    The age of a Pod does not show these, because an old ReplicaSet creates Pods too when its Deployment grows.
    """
    current: list[Membership] = []
    rolling: defaultdict[str, list[Membership]] = defaultdict(list)
    for member in members:
        if member.owner.title.startswith("ReplicaSet/"):
            rolling[member.owner.workload].append(member)
        elif member.owner.title.startswith("StatefulSet/"):
            rolling[member.owner.title].append(member)
        else:
            current.append(member)
    for pods in rolling.values():
        _, terms = max((_ranked_terms(related, namespace, pod) for pod in pods), key=itemgetter(0))
        current += [pod._replace(declaration=terms) for pod in pods]
    return current


def _ranked_terms(related: _RelatedObjects, namespace: str, pod: Membership) -> tuple[tuple[object, ...], Declaration]:
    """Return the terms of a Pod's template, or else its own, after a key that sorts the newest last."""
    controller = pod.owner.stored(related, namespace)
    terms = pod.declaration
    if controller is not None and controller.gang is not None and controller.gang.name == terms.name:
        terms = replace(controller.gang, accepts_split=terms.accepts_split, hint=terms.hint)
    # A controller that the watch has not shown yet is newer than all that it has.
    return (controller is None, terms.revision, pod.arrival, terms.minimum, repr(terms)), terms


def _whole_jobs(related: _RelatedObjects, run: GangRun, members: Collection[Membership]) -> Declaration:
    """Return the minimum that members ask for with `all`, or why it is not known."""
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
    """Return `Group.hint`."""
    hints = {member.declaration.hint for member in members}
    if hints and "" not in hints:
        return min(hints)
    if run.copy_of:
        field = field_of_minimum(source, minimum, annotated=_newest_terms(members).minimum, is_custom=True)
        cause = f"{run.starts[0].workload} looks like a copy of {run.copy_of}, so it needs a minimum of its own"
        return f"{cause}: if it has all its Pods, lower {field} to their number"
    if len(run.jobs) == len(run.starts) == 1 and not run.is_presumed_whole and run.size < minimum:
        job = run.jobs[0]
        return f"{job.owner.title} runs only {job.size} at once: lower the minimum, unless another workload is to join"
    return ""


def _sources(members: Collection[Membership]) -> list[str]:
    """Return the ways in which the members declare the gang. Berth's label alone joins a group of any source."""
    declarations = (member.declaration for member in members)
    return sorted({said.source for said in declarations if said.source != LABEL or said.minimum or said.wants_all})


def _pod_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Declaration:
    """Return what the gang's PodGroup says. That is nothing if it has none."""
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
            _, terms[field] = max(stated)
    return Declaration(**terms)


def _refusal(members: Collection[Membership], sources: list[str]) -> str:
    """Return why the members' declarations cannot be honoured. Those of placed members no longer hold up the rest."""
    if len(sources) > 1:
        return f"its members declare it through both {sources[0]} and {sources[1]}: give each gang its own name"
    waiting = {member.declaration for member in members if member.waits}
    if refusals := [declaration.refusal for declaration in waiting if declaration.refusal]:
        return min(refusals)
    for field, annotation in _ANNOTATIONS.items():
        if len({getattr(declaration, field) for declaration in waiting} - {0, ""}) > 1:
            return f"its waiting members differ in the annotation {annotation}: give them the same value"
    return ""


def _lacking(source: str) -> str:
    if source == LABEL:
        return f"it has no minimum: set the annotation {MIN_COUNT} on its Pods"
    return f"its Pods name a PodGroup of {source} that does not exist: create it"
