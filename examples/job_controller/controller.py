"""Reconciles one job: finds or creates its Workload, then its groups, then its Pods.

The order matters. Groups refer to the Workload and Pods to their group. The API server does not check these references,
so a Pod created before its group would wait. Groups are created only for a job that has never started, because a
running Pod cannot join one. Any error ends the pass; the next pass reads the stored objects and creates those that are
missing.
"""

import logging
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from berth.workload import ObjectMeta, OwnerReference, PodGroup, PriorityClasses, Workload, WorkloadReference
from berth.workload.builder import (
    Builder,
    BuildOptions,
    TemplatePlace,
    counts_of,
    generate_pod_group_name,
    walk_templates,
    with_count,
    with_counts,
)
from berth.workload.models import Pod, PodSchedulingGroup
from examples.job_controller.client import Client, NotFound, ObjT
from examples.job_controller.discovery import (
    DELEGATION_ANNOTATIONS,
    PARENT_ANNOTATION,
    TEMPLATE_ANNOTATION,
    WORKLOAD_ANNOTATION,
    Management,
    controls,
    is_new,
    management_of,
    owned,
)
from examples.job_controller.groups import Group, kind_of, new_group
from examples.job_controller.job import Job, Part
from examples.job_controller.naming import pod_name
from examples.job_controller.scheduling import builder_of

LOG = logging.getLogger(__name__)

# Maps the name of a part to the name of its PodGroup. The Pods of a part without an entry are scheduled one by one.
Links = Mapping[str, str]


class NotReadyError(Exception):
    """An object or annotation that the job needs is missing or does not match. Retry later; no cleanup is needed."""


class Controller:
    """Creates and updates the objects of jobs. It keeps no state between passes."""

    def __init__(self, client: Client, classes: PriorityClasses | None = None) -> None:
        self._client = client
        self._classes = classes

    async def reconcile(self, job: Job) -> None:
        """Create or update the objects of one job to match its spec.

        Raises:
            NotReadyError: try again later.
            ApiError: the API server rejected a request; try again later.
            BuilderError: the job cannot be compiled; an admission webhook should have rejected it.
        """
        pods = owned(await self._client.list(Pod, job.metadata.namespace), job)
        new = is_new(job, pods)
        links: Links = {}
        match management_of(job):
            case Management.WORKLOAD_AND_GROUPS:
                links = await self._own_groups(job, new=new)
            case Management.POD_GROUP_ONLY:
                links = await self._delegated_group(job, new=new)
        for part in job.root.leaves():
            await self._create_pods(job, part, links.get(part.name), pods)

    async def _own_groups(self, job: Job, *, new: bool) -> Links:
        compiled = builder_of(job, self._classes).build_workload()
        workload = await self._workload(job, compiled, new=new)
        if workload is None:
            return {}
        groups: dict[str, Group] = {}
        for place in walk_templates(workload):
            above = groups.get(place.parent) if place.parent is not None else None
            if place.parent is not None and above is None:
                continue  # its parent was never created
            group = await self._group(job, workload, place, above.metadata.name if above else _parent_of(job), new=new)
            if group is not None:
                groups[place.template.name] = group
        await self._follow(job, workload, with_counts(workload, counts_of(compiled)))
        pod_groups = {name: group for name, group in groups.items() if isinstance(group, PodGroup)}
        for name, pod_group in pod_groups.items():
            await self._follow(job, pod_group, with_count(pod_group, counts_of(compiled).get(name)))
        return {name: group.metadata.name for name, group in pod_groups.items()}

    async def _workload(self, job: Job, compiled: Workload, *, new: bool) -> Workload | None:
        """Find or create the job's Workload. Return None if there is none and the job has started."""
        found = await self._find(Workload, job, compiled.metadata.name)
        if found is None and new:
            LOG.info("creating Workload %s/%s", compiled.metadata.namespace, compiled.metadata.name)
            return await self._client.create(compiled)
        if found is not None and found.spec.controller_ref != compiled.spec.controller_ref:
            raise NotReadyError(f"Workload {found.metadata.name} is not of this job")
        if found is not None and _names(found) != _names(compiled):
            raise NotReadyError(f"Workload {found.metadata.name} has the templates {', '.join(_names(found))}")
        return found

    async def _group(
        self, job: Job, workload: Workload, place: TemplatePlace, parent: str | None, *, new: bool, linked: bool = True
    ) -> Group | None:
        """Find or create the group of a template. Return None if there is none and the job has started.

        The job is its controller. With `linked`, the Workload is an owner too, for garbage collection.
        """
        template = place.template.name
        name = generate_pod_group_name(workload.metadata.name, template, job.metadata.uid)
        found = await self._find(kind_of(place), job, name)
        if found is not None:
            reference = WorkloadReference(workload_name=workload.metadata.name, template_name=template)
            if found.spec.workload_ref != reference:
                raise NotReadyError(f"{kind_of(place).__name__} {name} is not of template {template}")
            return found
        if not new:
            return None
        options = BuildOptions(owner=job.owner_reference, priority_classes=self._classes)
        group = new_group(Builder.from_existing_workload(workload, options), place, name, parent)
        owners = (*group.metadata.owner_references, *([_reference_to(workload)] if linked else []))
        LOG.info("creating %s %s/%s", type(group).__name__, group.metadata.namespace, name)
        return await self._client.create(replace(group, metadata=replace(group.metadata, owner_references=owners)))

    async def _delegated_group(self, job: Job, *, new: bool) -> Links:
        """Find or create the job's PodGroup from a Workload that a parent or user created, and copy its minCount."""
        said = job.metadata.annotations
        for name in DELEGATION_ANNOTATIONS:
            if not said.get(name):
                raise NotReadyError(f"the annotation {name} is missing or empty")
        workload, template = await self._find(Workload, job, said[WORKLOAD_ANNOTATION]), said[TEMPLATE_ANNOTATION]
        if workload is None:
            raise NotReadyError(f"there is no Workload {said[WORKLOAD_ANNOTATION]} yet")
        places = [place for place in walk_templates(workload) if place.template.name == template]
        if not places or kind_of(places[0]) is not PodGroup:
            raise NotReadyError(f"Workload {workload.metadata.name} has no template {template} of Pods yet")
        group = await self._group(job, workload, places[0], _parent_of(job), new=new, linked=False)
        if not isinstance(group, PodGroup):
            return {}
        await self._follow(job, group, with_count(group, counts_of(workload).get(template)))
        return {job.root.name: group.metadata.name}

    async def _find(self, kind: type[ObjT], job: Job, name: str) -> ObjT | None:
        try:
            return await self._client.get(kind, job.metadata.namespace, name)
        except NotFound:
            return None

    async def _follow(self, job: Job, stored: ObjT, wanted: ObjT) -> None:
        """Update an object if it differs from `wanted`, the job controls it, and it is not being deleted.

        `wanted` is derived from the stored object, so it keeps the fields that the API server set.
        """
        if wanted != stored and controls(job, stored) and stored.metadata.deletion_timestamp is None:
            LOG.info("updating %s %s/%s", type(stored).__name__, stored.metadata.namespace, stored.metadata.name)
            await self._client.replace(wanted)

    async def _create_pods(self, job: Job, part: Part, group: str | None, pods: Sequence[Pod]) -> None:
        taken = {pod.metadata.name for pod in pods}
        names = (pod_name(job.metadata.name, part.name, index) for index in range(part.parallelism))
        for name in names:
            if name not in taken:
                await self._client.create(_pod(job, part, name, group))


def _names(workload: Workload) -> list[str]:
    return sorted(place.template.name for place in walk_templates(workload))


def _parent_of(job: Job) -> str | None:
    return job.metadata.annotations.get(PARENT_ANNOTATION) or None


def _reference_to(workload: Workload) -> OwnerReference:
    """Return an owner reference that is not the controller and does not block the deletion of the Workload."""
    return OwnerReference(
        api_version="scheduling.k8s.io/v1beta1",
        kind="Workload",
        name=workload.metadata.name,
        uid=workload.metadata.uid,
    )


def _pod(job: Job, part: Part, name: str, group: str | None) -> Pod:
    template = part.template
    metadata = ObjectMeta(
        name=name,
        namespace=job.metadata.namespace,
        labels=template.metadata.labels,
        annotations=template.metadata.annotations,
        owner_references=(job.owner_reference,),
    )
    spec = template.spec
    if group is not None:
        spec = replace(spec, scheduling_group=PodSchedulingGroup(pod_group_name=group))
    if part.priority_class_name:
        spec = replace(spec, priority_class_name=part.priority_class_name)
    return replace(template, metadata=metadata, spec=spec)
