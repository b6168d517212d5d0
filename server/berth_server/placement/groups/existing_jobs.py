"""Finds the existing Pods of the Jobs in an inline group (a group given as manifests). It must not change the state.

A Job's Pods and PodGroup have generated names, so they cannot be matched to a manifest by name.
"""

from collections.abc import Sequence
from itertools import chain, count, islice

from berth_server.api.requests import JOB_NAME_LABEL, InlineGroup
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.steps import ShortSteps
from berth_server.state.cluster import ClusterState


async def pods_of_jobs(state: ClusterState, inline: InlineGroup, steps: ShortSteps) -> dict[str, list[Item]]:
    """Return each Job's Pods that belong to a group and are neither terminal nor terminating, by Job name."""
    by_job: dict[str, list[Item]] = {inline_object.job: [] for inline_object in inline.objects if inline_object.job}
    async for item in steps.each(list(state.items.values()) if by_job else []):
        if item.group and item.namespace == inline.namespace:
            pods = by_job.get(item.labels.get(JOB_NAME_LABEL, ""))
            if pods is not None and item.stage is not Stage.TERMINAL and not item.terminating:
                pods.append(item)
    return by_job


def names_of_copies(template: Item, copies: int, existing: Sequence[Item]) -> list[str]:
    """Return `copies` names for copies of a member.

    The names of the `existing` members of the same group are used first, followed by numbered names.
    """
    taken = {item.name for item in existing if item.group == template.group}
    numbered = (name for number in count() if (name := f"{template.name}-{number}") not in taken)
    return list(islice(chain(sorted(taken), numbered), copies))
