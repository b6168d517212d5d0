"""Reads the settings of a declared gang from its members: the minimum, the topology key and the disruption mode.

The members state these in annotations, and they need not agree. During a rollout, for example, the old Pods have
`min-count: "4"` and the new Pods have `min-count: "2"`. The newest settings apply.
"""

from collections import defaultdict
from collections.abc import Collection
from dataclasses import replace
from typing import Final

from berth.manifests.gangs import DISRUPTION_MODE, MIN_COUNT, TOPOLOGY_KEY
from berth_server.groups.model.foreign_groups import RelatedObjects
from berth_server.groups.model.gang_run import GangRun, Membership
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import JOB
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.resources import BasePod

_ANNOTATIONS: Final = {"minimum": MIN_COUNT, "key": TOPOLOGY_KEY, "disruption_mode": DISRUPTION_MODE}
"""The fields of a Declaration that members can set, with their annotations."""
JOB_NOT_SEEN: Final = f"{MIN_COUNT} is all, but Berth has not seen the Job of its Pods"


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
    """Take each annotation from the newest member that has it, so that a changed template applies to the gang."""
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


def resolve_min_count_all(related: RelatedObjects, run: GangRun, members: Collection[Membership]) -> Declaration:
    """Resolve `min-count: all`, which asks for all Pods of a Job.

    The result has the sum of the sizes of these Jobs as its `minimum`, or a `refusal` if a size is unknown.
    """
    owners = {member.owner for member in members if member.declaration.wants_all}
    if not all(owner.is_job for owner in owners):
        return Declaration(refusal=f"{MIN_COUNT} can be all only for the Pods of a Job: give a number")

    size_by_job = {job.owner.title: max(job.size, 1) for job in run.jobs}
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
