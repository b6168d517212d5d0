"""Finds the Deployments that operators have created for the custom resources of a simulation.

To simulate the update of a custom resource, Berth must find the Pods that it has now. The state shows who owns a
StatefulSet, a DaemonSet or a ReplicaSet. But Berth does not watch Deployments, so it lists them to read their owners.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from berth_server.api.simulation import Step
from berth_server.inspection.reports.reading import Reading
from berth_server.objects.reports import DEPLOYMENTS, Conditioned


async def with_deployments(reading: Reading, steps: Sequence[Step]) -> list[Step]:
    """Give each step that stands in for a custom resource the Deployments which that resource controls."""
    # (namespace, `Kind/name` of an owner) -> the names of its Deployments.
    controlled: dict[tuple[str, str], list[str]] = defaultdict(list)
    unread: set[str] = set()
    # A step's `owner` is the `Kind/name` of the custom resource that the step stands in for, or "".
    for namespace in sorted({step.what.namespace for step in steps if step.owner}):
        page = await reading.first_page([DEPLOYMENTS], Conditioned, namespace)
        has_more_pages = page.cut_from is not None
        # A failed list leaves a note. Files without any Deployment leave none, and count as read in full.
        has_failed = reading.notes and not page.is_whole
        if has_more_pages or has_failed:
            unread.add(namespace)
        for name, (deployment, *_) in page.by_name.items():
            for owner in deployment.metadata.owner_references or ():
                if owner.controller:
                    controlled[namespace, f"{owner.kind}/{owner.name}"].append(name)

    def completed(step: Step) -> Step:
        namespace = step.what.namespace
        deployments = tuple(controlled[namespace, step.owner])
        return replace(step, deployments=deployments, may_lack_deployments=namespace in unread)

    return [completed(step) if step.owner else step async for step in reading.pause.each(steps)]
