"""Lets the Pods of declared gangs arrive one by one, as their controllers create the Pods, and reads the outcome."""

from berth_server.api.paging import ListQuery
from berth_server.kube.memory.edits import merge_patch
from testkit.groups.members import Pods
from testkit.pods import node_json
from testkit.victims.preempting import Preempting

placed = Pods().placed
FIRST = "cron-29000000"
"""The name of a CronJob's first Job. `SECOND` is the name of the next Job."""
SECOND = "cron-29000001"


def all_with_metadata(pods, **metadata):
    return [merge_patch(pod, {"metadata": metadata}) for pod in pods]


async def add(harness, *things):
    """Create the objects one by one, as a controller does, and let Berth act after each."""
    for thing in things:
        harness.put(thing)
        await harness.drive()
    await harness.run_for(25, step=5)


async def state_of(harness):
    """Return the state that ListGroups shows for the only group."""
    (row,) = (await harness.inspector.list_groups(ListQuery())).rows
    return row.state


async def start(*things):
    """Start a service that preempts, with a Node that has no cpu."""
    harness = await Preempting(node_json("full", cpu="0"), *things).start()
    await harness.drive()
    return harness
