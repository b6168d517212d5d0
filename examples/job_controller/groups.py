"""Creates the groups of a Workload, parents before children, so that no child waits for its parent.

A Workload without a controller, such as a hand-written one, needs only `create_groups`.
"""

import logging
from typing import TypeAlias

from berth.workload import CompositePodGroup, CompositePodGroupTemplate, PodGroup, Workload
from berth.workload.builder import Builder, BuildOptions, TemplatePlace, walk_templates
from examples.job_controller.client import Client, NotFound

LOG = logging.getLogger(__name__)

Group: TypeAlias = PodGroup | CompositePodGroup


def kind_of(place: TemplatePlace) -> type[Group]:
    """Return the kind of group that is created from a template."""
    return CompositePodGroup if isinstance(place.template, CompositePodGroupTemplate) else PodGroup


def new_group(builder: Builder, place: TemplatePlace, name: str, parent: str | None) -> Group:
    """Build the group of a template, without creating it."""
    if kind_of(place) is CompositePodGroup:
        return builder.new_composite_pod_group(name, place.template.name, parent=parent)
    return builder.new_pod_group(name, place.template.name, parent=parent)


async def create_groups(
    client: Client, workload: Workload, prefix: str, options: BuildOptions | None = None
) -> list[Group]:
    """Create the groups `<prefix>-<template>` of a stored Workload. Those that exist are left as they are.

    It is safe to call again after a failure. A change to a template does not affect existing groups; it applies to
    groups that are created later, such as those with a new prefix.

    Returns:
        All groups of the prefix as stored, parents first.

    Raises:
        ValueError: a name is taken by a group that refers to another template.
        ApiError: the API server rejected a group; the groups before it exist.
    """
    builder = Builder.from_existing_workload(workload, options)
    groups: list[Group] = []
    for place in walk_templates(workload):
        parent = None if place.parent is None else f"{prefix}-{place.parent}"
        group = new_group(builder, place, f"{prefix}-{place.template.name}", parent)
        groups.append(await _created_or_found(client, group))
    return groups


async def _created_or_found(client: Client, group: Group) -> Group:
    meta = group.metadata
    try:
        found = await client.get(type(group), meta.namespace, meta.name)
    except NotFound:
        LOG.info("creating %s %s/%s", type(group).__name__, meta.namespace, meta.name)
        return await client.create(group)
    if found.spec.workload_ref != group.spec.workload_ref:
        raise ValueError(f"{type(group).__name__} {meta.namespace}/{meta.name} exists, and is of another template")
    return found
