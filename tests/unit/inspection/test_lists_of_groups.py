"""ListGroups: the state of a group through its lifecycle, and the time spent in that state."""

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import GroupState, GroupSummary
from berth_server.api.paging import ListQuery
from testkit.builders import Json
from testkit.groups.calls import bind, reserve
from testkit.groups.group_objects import composite, member_run, pod_group, room, stage
from testkit.harness import Harness


async def row(harness: Harness) -> GroupSummary:
    """Return the row of group `g` once its status is written and seen."""
    harness.pump()
    await harness.advance(1)
    harness.pump()
    (found,) = (
        await harness.inspector.list_groups(ListQuery(namespace="ns", names=frozenset({"g"}), page_size=9))
    ).rows
    return found


async def test_the_life_of_a_gang() -> None:
    """Each step has its state, and each member is counted once."""
    harness = await stage(pod_group(), member_run("a"), room(1))
    seen = [await row(harness)]
    harness.put(member_run("b"))
    seen.append(await row(harness))
    await harness.drive()
    seen.append(await row(harness))
    await harness.set_capacity("p1", runs=2)
    harness.pump()
    for step in (reserve, bind):
        await step(harness)
        seen.append(await row(harness))
    for name, phase in (("a", "Failed"), ("b", "Succeeded")):
        await harness.set_status("Run", name, phase=phase)
        seen.append(await row(harness))
    assert [(each.state, each.pending, each.reserved, each.assigned) for each in seen] == [
        (GroupState.INCOMPLETE, 1, 0, 0),
        (GroupState.PENDING, 2, 0, 0),
        (GroupState.UNSCHEDULABLE, 2, 0, 0),
        (GroupState.RESERVED, 0, 2, 0),
        (GroupState.SCHEDULED, 0, 0, 2),
        (GroupState.DEGRADED, 0, 0, 1),
        (GroupState.FINISHED, 0, 0, 0),
    ]


async def test_partially_bound_has_its_age_on_any_replica() -> None:
    """The age comes from the group's status, so it needs nothing that only the leader remembers."""
    harness = await stage(pod_group(), member_run("a", on=room(1)), member_run("b"), room(1))
    await row(harness)
    harness.service.reader.replica.leader = False
    await harness.advance(88)
    found = await row(harness)
    assert found.state is GroupState.PARTIALLY_BOUND
    assert found.state_age == pytest.approx(90, abs=1)
    assert found.message == "1 of the 2 members that it needs are scheduled"


@pytest.mark.parametrize(
    ("groups", "want"),
    [
        pytest.param([pod_group(parent="c")], GroupState.INCOMPLETE, id="no parent"),
        pytest.param([pod_group(parent="c"), composite(workload="other")], GroupState.INVALID, id="two Workloads"),
        pytest.param([composite("g", parent="g"), pod_group("h", parent="g")], GroupState.INVALID, id="a cycle"),
    ],
)
async def test_broken_trees(groups: list[Json], want: GroupState) -> None:
    """They are listed with their error and their members."""
    found = await row(await stage(*groups, member_run("a"), member_run("b", "h")))
    assert (found.state, found.pending, bool(found.message)) == (want, 1, True)


async def test_pages() -> None:
    """Groups of the namespace are sorted by name. Two kinds with the same name are two rows."""
    harness = await stage(pod_group("a-1"), pod_group("a"), composite("a"), pod_group("a", namespace="other"))
    titles, token = [], ""
    for _ in range(3):
        page = await harness.inspector.list_groups(ListQuery(namespace="ns", page_size=1, page_token=token))
        titles += [each.group.title for each in page.rows]
        token = page.next_page_token
    assert (titles, token) == (["CompositePodGroup ns/a", "PodGroup ns/a", "PodGroup ns/a-1"], "")


async def test_a_server_that_follows_no_groups_says_so() -> None:
    """A server for Runs alone has no source of groups. An empty list would claim that there are none."""
    with pytest.raises(PlacementError, match="does not watch PodGroups"):
        await row(await Harness().start())
