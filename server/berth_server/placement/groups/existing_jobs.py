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
    found: dict[str, list[Item]] = {each.job: [] for each in inline.objects if each.job}
    async for item in steps.each(list(state.items.values()) if found else []):
        if item.group and item.namespace == inline.namespace:
            pods = found.get(item.labels.get(JOB_NAME_LABEL, ""))
            if pods is not None and item.stage is not Stage.TERMINAL and not item.terminating:
                pods.append(item)
    return found


def names_of_copies(template: Item, copies: int, existing: Sequence[Item]) -> list[str]:
    """Return `copies` names for copies of a member.

    The names of the `existing` members of the same group are used first, followed by numbered names.
    """
    taken = {each.name for each in existing if each.group == template.group}
    numbered = (name for number in count() if (name := f"{template.name}-{number}") not in taken)
    return list(islice(chain(sorted(taken), numbered), copies))
