"""Ordinary situations with preemption and standing reservations, each with the outcome that a user wants.

Some stories pull against each other, so a repair for one shows its price in another. A story that Berth knowingly gets
wrong is a strict expected failure, and quotes the sentence of the manual that states the limit.
"""

from functools import partial

import pytest

from testkit.busy.stories import HOUR, MINUTE, Story
from testkit.groups.training import HOST, REQUIRED
from testkit.paths import ROOT

URGENT = 1000

# --- who is evicted -------------------------------------------------------------------------------------------------


async def younger_job_is_evicted(story):
    await story.start(2)
    await story.submit("old", on="n0", wait=HOUR)
    await story.submit("young", on="n1", wait=MINUTE)
    await story.submit("urgent", priority=URGENT, wait=2 * MINUTE)
    assert story.victims == ["young"]


async def preemptor_gets_what_it_freed(story):
    """An urgent gang waits, and can evict too little. No Job is evicted in vain for a Pod of medium priority."""
    await story.start(6)
    for number in range(6):
        priority = URGENT if number >= 3 else 0
        await story.submit(f"job{number}", priority=priority, on=f"n{number}", wait=HOUR if number == 2 else 1)
    await story.submit("gang", 4, priority=URGENT)
    await story.wait_for_reservation()
    medium = await story.submit("medium", priority=100, wait=10 * MINUTE)
    assert len(story.victims) == len(story.nodes_of(medium))


async def urgent_gang_stops_only_four_nodes(story):
    """It evicts the four lone Pods, or one of the two gangs, and no mixture."""
    await story.start(12)
    for number in range(0, 12, 3):
        await story.submit(f"lone{number}", on=f"n{number}", wait=10 * MINUTE)
    await story.submit("a", 4, on="n1 n4 n7 n10", wait=0)
    await story.submit("b", 4, on="n2 n5 n8 n11", wait=10 * MINUTE)
    urgent = await story.submit("urgent", 4, priority=URGENT, wait=2 * MINUTE)
    assert story.victims in (["a"] * 4, ["b"] * 4, ["lone0", "lone3", "lone6", "lone9"])
    assert story.works(urgent)


async def one_pod_is_evicted_before_eight_idle_members(story):
    """Eight evictions would exceed the backoffLimit of the gang's Job."""
    await story.start(3)
    await story.submit("lone", on="n0")
    await story.submit("gang", 9, gpus=1, on="n1 " * 8 + "n2", backoff_limit=6, wait=10 * MINUTE)
    await story.drain("n2")
    await story.wait(MINUTE)
    await story.submit("urgent", priority=URGENT, wait=2 * MINUTE)
    assert story.victims == ["lone"]


async def drain_a_member(story, *, is_gang_young):
    """A gang runs on n0 to n3, and three lone Jobs on n4 to n6. Then n0 is drained."""
    if not is_gang_young:
        gang = await story.submit("gang", 4, on="n0 n1 n2 n3", wait=HOUR)
    for number in (4, 5, 6):
        await story.submit(f"lone{number}", on=f"n{number}", wait=10 * MINUTE)
    if is_gang_young:
        gang = await story.submit("gang", 4, on="n0 n1 n2 n3", wait=10 * MINUTE)
    await story.drain("n0")
    return gang


async def gang_resumes_after_a_drain(story, *, is_gang_young):
    """An urgent Pod comes before the replacement, and may not use the spare Node n7."""
    await story.start(8)
    gang = await drain_a_member(story, is_gang_young=is_gang_young)
    await story.wait(2)
    elsewhere = {"matchExpressions": [{"key": HOST, "operator": "NotIn", "values": ["n7"]}]}
    affinity = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [elsewhere]}}}
    await story.submit("urgent", priority=URGENT, pod_spec={"affinity": affinity}, wait=10 * MINUTE)
    assert story.works(gang)


async def stuck_gang_is_evicted_before_working_jobs(story, *, is_gang_young):
    """The replacement has waited for an hour, so the other three members do no work."""
    await story.start(7)
    await drain_a_member(story, is_gang_young=is_gang_young)
    await story.wait(HOUR)
    for number in range(3):
        await story.submit(f"urgent{number}", priority=URGENT, wait=2 * MINUTE)
    assert story.victims == ["gang"] * 3


# --- who gets freed capacity ----------------------------------------------------------------------------------------


async def failed_member_gets_its_node_back(story):
    """A waiting gang has reserved that Node."""
    await story.start(4)
    gang = await story.submit("gang", 4, on="n0 n1 n2 n3", wait=10 * MINUTE)
    await story.submit("waits", 4)
    await story.wait_for_reservation()
    await story.fail_member(gang)
    await story.wait(MINUTE)
    assert story.works(gang)


async def member_gets_the_node_of_small_jobs(story, *, size, is_drained):
    """A gang with the minimum 2 runs on n0 and n1. On n2, a small job ends every ten minutes, and a new one waits."""
    await story.start(3)
    small = [await story.submit(f"small{number}", gpus=2, on="n2", wait=30 * MINUTE) for number in range(4)]
    gang = await story.submit("gang", size, minimum=2, wait=10 * MINUTE)
    if is_drained:
        await story.drain("n0")
    await story.wait(10 * MINUTE)
    for number in range(4, 9):
        small.append(await story.submit(f"small{number}", gpus=2))
        await story.finish(small.pop(0))
        await story.wait(10 * MINUTE)
    assert "n2" in story.nodes_of(gang)


async def small_jobs_start_beside_a_job_of_many_tasks(story):
    """The Job has the minimum 2, and three Nodes. Its next task can wait for one of its own to end."""
    await story.start(4)
    await story.submit("long", gpus=1, on="n3", wait=6 * HOUR)
    tasks = await story.submit("tasks", 6, minimum=2, tasks=1000)
    for number in range(2):
        await story.wait(20 * MINUTE)
        small = await story.submit(f"small{number}", gpus=1, wait=MINUTE)
        assert story.nodes_of(small) == ["n3"]
        await story.finish(small)
        await story.finish_oldest_task(tasks)
    assert story.nodes_of(tasks) == ["n0", "n1", "n2"]


async def restarted_jobset_or_the_waiting_gang_runs(story):
    """The waiting gang needs the Nodes of the JobSet, and that of a long job."""
    await story.start(4)
    await story.submit("long", on="n3")
    jobset = await story.submit("set", 3, controller="JobSet", on="n0 n1 n2", wait=10 * MINUTE)
    gang = await story.submit("gang", 4)
    await story.wait_for_reservation()
    await story.fail_member(jobset)
    await story.wait(HOUR)
    assert story.works(jobset) or story.works(gang)


# --- a new leader ---------------------------------------------------------------------------------------------------


async def failover_keeps_the_freed_nodes_of_a_gang(story):
    """The leader changes while an urgent Pod preempts on the last Node. Younger jobs get none of the other three."""
    await story.start(4)
    first, *others = [await story.submit(f"old{number}", on=f"n{number}") for number in range(4)]
    gang = await story.submit("gang", 4)
    await story.wait_for_reservation()
    for job in others:
        await story.finish(job)
    for number in range(6):
        await story.submit(f"small{number}", gpus=2)
    urgent = await story.submit("urgent", priority=URGENT, pod_spec={"nodeSelector": {HOST: "n0"}}, wait=5)
    await story.fail_over()
    await story.wait(2 * MINUTE)
    await story.finish(urgent)
    await story.finish(first)
    await story.wait(MINUTE)
    assert story.works(gang)


async def failover_keeps_the_rack_of_a_gang(story):
    """The gang waits for a rack of young jobs. The other rack has three idle Nodes, and a long job."""
    await story.start(8, nodes_in_rack=4)
    await story.submit("long", on="n0", wait=6 * HOUR)
    young = [await story.submit(f"young{number}", on=f"n{number}") for number in range(4, 8)]
    gang = await story.submit("gang", 4, in_rack=True)
    await story.wait_for_reservation()
    await story.fail_over()
    await story.wait(200)
    for number in range(6):
        await story.submit(f"later{number}")
    for job in young:
        await story.wait(5 * MINUTE)
        await story.finish(job)
    await story.wait(10 * MINUTE)
    assert story.works(gang)


# --- the table ------------------------------------------------------------------------------------------------------

LIMITS = {
    "a young gang resumes after a drain": (
        "reference/pods.md",
        "So a gang that is about to resume can lose another member, if it is the youngest work.",
    ),
    "an old stuck gang is evicted first": (
        "reference/pods.md",
        "And a gang that is stuck below its minimum keeps its Nodes, if younger Pods can be evicted in its place.",
    ),
    "a surplus member gets the Node of small jobs": (
        "reference/queue.md",
        "So a member beyond the gang's minimum may never get a Node that smaller Pods keep refilling.",
    ),
    "a restarted JobSet or the waiting gang runs": (
        "reference/queue.md",
        "So neither gang may run until the rest of the reserved Nodes are free, or the reservation is given up.",
    ),
    "a failover keeps the rack of a gang": (
        "reference/queue.md",
        "So a reservation can move to Nodes that are merely idle, beside a long job, and the gang then starts later.",
    ),
}
"""For each story that Berth gets wrong, the page of the manual and the sentence that state the limit."""


def row(name, tell, setup="all-pods", **arguments):
    marks = []
    if name in LIMITS:
        marks = [pytest.mark.xfail(reason=": ".join(LIMITS[name]), raises=AssertionError, strict=True)]
    return pytest.param(partial(tell, **arguments), setup, id=name, marks=marks)


STORIES = [
    row("the younger of two Jobs is evicted", younger_job_is_evicted),
    row("a preemptor gets what it has freed", preemptor_gets_what_it_freed),
    row("an urgent gang of four stops four Nodes", urgent_gang_stops_only_four_nodes),
    row("one Pod is evicted before eight idle members", one_pod_is_evicted_before_eight_idle_members),
    row("an old gang resumes after a drain", gang_resumes_after_a_drain, is_gang_young=False),
    row("a young gang resumes after a drain", gang_resumes_after_a_drain, is_gang_young=True),
    row("an old stuck gang is evicted first", stuck_gang_is_evicted_before_working_jobs, is_gang_young=False),
    row("a young stuck gang is evicted first", stuck_gang_is_evicted_before_working_jobs, is_gang_young=True),
    row("a failed member gets its Node back", failed_member_gets_its_node_back, "training"),
    row(
        "a replacement gets the Node of small jobs",
        member_gets_the_node_of_small_jobs,
        "training",
        size=2,
        is_drained=True,
    ),
    row(
        "a surplus member gets the Node of small jobs",
        member_gets_the_node_of_small_jobs,
        "training",
        size=3,
        is_drained=False,
    ),
    row("small jobs start beside a Job of many tasks", small_jobs_start_beside_a_job_of_many_tasks, "training"),
    row("a restarted JobSet or the waiting gang runs", restarted_jobset_or_the_waiting_gang_runs, "training"),
    row("a failover keeps the freed Nodes of a gang", failover_keeps_the_freed_nodes_of_a_gang, "training"),
    row("a failover keeps the rack of a gang", failover_keeps_the_rack_of_a_gang, "training"),
]


@pytest.mark.parametrize(("tell", "setup"), STORIES)
async def test_ordinary_work_ends_as_its_user_wants(tell, setup):
    await tell(Story(setup))


@pytest.mark.parametrize(("page", "sentence"), LIMITS.values(), ids=LIMITS)
def test_the_manual_states_each_limit(page, sentence):
    assert sentence in " ".join((ROOT / "docs" / page).read_text().split())
