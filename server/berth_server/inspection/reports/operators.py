"""Finds the Deployments that operators have created for the custom resources of a simulation.

To simulate the update of a custom resource, Berth must find the Pods that it has now. The state shows who owns a
StatefulSet, a DaemonSet or a ReplicaSet. But Berth does not watch Deployments, so it lists them to read their owners.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from berth_server.api.simulation import Step
from berth_server.inspection.reports.reading import Reading
from berth_server.objects.reports import DEPLOYMENTS, Conditioned


class _ListedDeployments(NamedTuple):
    """The Deployments of one namespace."""

    names_by_controller: dict[str, list[str]]
    """By the `Kind/name` of the object that controls them."""
    is_incomplete: bool


async def with_deployments(reading: Reading, steps: Sequence[Step]) -> list[Step]:
    """Give each step that stands in for a custom resource the Deployments which that resource controls."""
    # A step's `owner` is the `Kind/name` of the custom resource that the step stands in for, or "".
    namespaces = sorted({step.what.namespace for step in steps if step.owner})
    by_namespace = {namespace: await _list_deployments(reading, namespace) for namespace in namespaces}

    def add_deployments(step: Step) -> Step:
        if not step.owner:
            return step
        listed = by_namespace[step.what.namespace]
        names = tuple(listed.names_by_controller.get(step.owner, ()))
        return replace(step, deployments=names, may_lack_deployments=listed.is_incomplete)

    return [add_deployments(step) async for step in reading.pause.each(steps)]


async def _list_deployments(reading: Reading, namespace: str) -> _ListedDeployments:
    # `Conditioned` decodes any kind, and has the metadata with the owner references.
    page = await reading.first_page([DEPLOYMENTS], Conditioned, namespace)
    names_by_controller = defaultdict(list)
    for name, (deployment, *_) in page.by_name.items():
        for owner in deployment.metadata.owner_references or ():
            if owner.controller:
                names_by_controller[f"{owner.kind}/{owner.name}"].append(name)

    has_more_pages = page.truncated_api is not None
    # A failed list leaves a note. Files without any Deployment leave none, and count as read in full.
    has_failed = bool(reading.notes) and not page.is_whole
    return _ListedDeployments(names_by_controller, is_incomplete=has_more_pages or has_failed)
