"""What PlanGroup reports that a group lacks, for each domain and for the domain closest to fitting."""

import re

import pytest

from berth_server.api.group_results import GroupOutcome, NearestMiss
from berth_server.api.results import ReasonCount
from berth_server.objects.candidate import Lack
from berth_server.placement.groups.nearest_miss import group_miss_text
from testkit.builders import Json
from testkit.groups.calls import asked
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group, stage
from testkit.groups.members import KINDS, Members
from testkit.pods import node_json

WITH_PORT = {"name": "main", "resources": {"requests": {"cpu": "1"}}, "ports": [{"containerPort": 80, "hostPort": 80}]}


def pods(*cpus: int, group: str = "g") -> list[Json]:
    """Build members of these sizes, in the order in which they are tried."""
    return [member_pod(f"{group}{number}", group, cpu=str(cpu)) for number, cpu in enumerate(cpus)]


def rack(name: str, *cpus: int) -> list[Json]:
    """Build the Nodes of a rack. Its zone is the first letter of its name."""
    labels = {RACK: name, "zone": name[0]}
    return [node_json(f"{name}-{number}", cpu=str(cpu), labels=labels) for number, cpu in enumerate(cpus)]


@pytest.mark.parametrize(
    ("things", "want"),
    [
        pytest.param(
            [pod_group("g", 3), *pods(2, 2, 2), *rack("a", 5)], "lacks 1 member: needs 6 cpu, has 5 free", id="no key"
        ),
        pytest.param(
            [pod_group("g", 3), *pods(2, 2, 2, 2, 2), *rack("a", 3)],
            "lacks 2 members: needs 6 cpu, has 3 free",
            id="members beyond the minimum are not needed",
        ),
        pytest.param(
            [pod_group("g", 3), *pods(2, 2), member_pod("on", cpu="2", on="a-0"), *rack("a", 5)],
            "lacks 1 member: needs 4 cpu, has 3 free",
            id="a member runs",
        ),
        pytest.param(
            [pod_group("g", 3), *pods(2, 2, 2), *rack("a", 3, 3)],
            "lacks 1 member: has 6 cpu free, but not in pieces of 2",
            id="fragmented",
        ),
        pytest.param(
            [
                pod_group("g", 2),
                *pods(2, 2),
                *rack("a", 2),
                node_json("z", cpu="8") | {"spec": {"unschedulable": True}},
            ],
            "lacks 1 member: needs 4 cpu, has 2 free; 1 other Node is cordoned",
            id="cordoned room is not free",
        ),
        pytest.param(
            [pod_group("g", 3), *pods(1, 8, 1), *rack("a", 4)],
            "lacks up to 2 members: needs 10 cpu, has 4 free",
            id="members differ",
        ),
        pytest.param(
            [
                *(composite("c", 2, key="zone"), pod_group("d", 1, parent="c"), *pods(1, group="d")),
                *(pod_group("g", 4, parent="c", key=RACK), *pods(2, 2, 2, 2)),
                *(*rack("a1", 5), *rack("b1", 0), *rack("b2", 8)),
            ],
            "zone b, g: rack b2 lacks 1 member: needs 8 cpu, has 7 free",
            id="the nearest rack of the nearest zone, beside a sibling",
        ),
        pytest.param(
            [pod_group("g", 1), *pods(2), *(node | {"spec": {"unschedulable": True}} for node in rack("a", 2, 2))],
            "lacks 1 member: 2 Nodes are cordoned",
            id="no shortage",
        ),
        pytest.param(
            [pod_group("g", 2), *(member_pod(name, containers=[WITH_PORT]) for name in "ab"), *rack("a", 8, 0)],
            "lacks 1 member: 1 Node has its host port in use, and 1 is too full",
            id="enough is free, but a Node takes one member",
        ),
        pytest.param([pod_group("g", 1), *pods(2)], "lacks 1 member: there are no Nodes", id="no Nodes"),
        pytest.param([pod_group("g", 1, key=RACK), *pods(2), *rack("a", 1), *rack("b", 2)], None, id="it fits"),
    ],
)
async def test_the_sentence(things: list[Json], want: str | None) -> None:
    """The message counts the members needed for the minimum and the capacity that they could use."""
    root = (await asked(await stage(*things))).root
    assert root is not None
    assert (root.nearest_miss and root.nearest_miss.message) == want


@pytest.mark.parametrize(("kind", "resource", "unit"), [(KINDS[0], "runs", 1), (KINDS[1], "cpu", 1000)])
async def test_adding_what_is_lacking_makes_it_fit(kind: Members, resource: str, unit: int) -> None:
    """Each domain has its own nearest miss, and the amounts are exact: one unit less is not enough."""
    places = [*kind.place("p", 1, rack="r1"), *kind.place("q", 3, rack="r2")]
    harness = await stage(*places, pod_group("g", 5, key=RACK), *(kind.member(f"m{n}") for n in range(5)))
    root = (await asked(harness)).root
    assert root is not None
    assert [each.nearest_miss and each.nearest_miss.members for each in root.domains] == [4, 2]
    message = f"rack r2 lacks 2 members: needs 5 {resource}, has 3 free"
    assert root.nearest_miss == NearestMiss("g", 2, message, "r2", [Lack(resource, 5 * unit, 3 * unit)])
    for name, want in (("x", GroupOutcome.UNSCHEDULABLE), ("y", GroupOutcome.FITS)):
        for each in kind.place(name, 1, rack="r2"):
            harness.put(each)
        harness.pump()
        assert (await asked(harness)).outcome is want
    await harness.drive()
    assert (await asked(harness)).outcome is GroupOutcome.SCHEDULED


@pytest.mark.parametrize("members", KINDS, ids=["runs", "pods"])
async def test_no_reason_is_shown_as_a_code(members: Members) -> None:
    reader = (await stage(members.member("m"))).service.reader
    [item] = reader.state.items.values()
    for plugin, reason in reader.profile_of(item, "").reasons:
        text = group_miss_text(reader.kind(item), 1, [], [ReasonCount(plugin, reason, 2)], exact=True)
        assert re.fullmatch(r"lacks 1 member: 2 (Nodes|Runtime Pods) (are|have|do|cannot|would) [^{]+", text)
        assert reason not in text
