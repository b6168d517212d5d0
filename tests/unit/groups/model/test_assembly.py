"""Assembly of a tree from objects: its members, and why it is incomplete or invalid."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import (
    IncompleteReason,
    IncompleteTree,
    InvalidTree,
    ReadyTree,
    assemble,
    root_of,
)
from berth_server.groups.model.objects import CompositePodGroup, PodGroup, group_of
from berth_server.groups.model.tree import Composite, Leaf
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from testkit.builders import Json, candidate, item, state_of
from testkit.groups.group_objects import FOLLOWED, RACK, composite, pod_group

KINDS = Kinds([], FOLLOWED)


def world(*things: Json | Item) -> ClusterState:
    """Build a state with two candidates, and add the groups and members in the given order."""
    state = state_of(candidate("p1"), candidate("p2"))
    for thing in things:
        if isinstance(thing, Item):
            state.put_item(thing)
            continue
        resource = KINDS.decoder.decode(thing["kind"], json.dumps(thing).encode())
        assert isinstance(resource, PodGroup | CompositePodGroup)
        state.put_group(group_of(resource))
    return state


def assembled(
    state: ClusterState, name: str = "g", *, gated: str = "", out: str = ""
) -> ReadyTree | IncompleteTree | InvalidTree:
    """Assemble the tree that PodGroup `name` is in."""
    group = state.groups.named("PodGroup", "ns", name)
    assert group is not None
    root = root_of(state, group)
    if isinstance(root, IncompleteTree | InvalidTree):
        return root
    for each in [each for each in state.items.values() if each.name == gated]:
        state.put_item(replace(each, spec=SimpleNamespace(gates=["example.com/gate"])))
    return assemble(state, root, takes_part=lambda each: each.name != out)


def member(name: str, group: str = "g", *, priority: int = 0, arrival: int = 0, on: str = "") -> Item:
    return replace(item(name, group=group, on=on), priority=priority, arrival=arrival)


def leaf_of(found: ReadyTree | IncompleteTree | InvalidTree) -> Leaf:
    """Return the tree, which must be a single ready leaf."""
    assert isinstance(found, ReadyTree)
    assert isinstance(found.tree, Leaf)
    return found.tree


def test_members_whichever_came_first() -> None:
    """A leaf has only its own members: pending ones by priority, then age, and the candidates of the rest."""
    state = world(
        member("late", arrival=9),
        member("early", arrival=1),
        member("urgent", priority=5, arrival=99),
        member("runs", on="p1"),
        pod_group("g", 2, key=RACK),
        member("other", group="h"),
    )
    held = member("held")
    state.put_item(held)
    state.reserve(held, "ns/p2")
    leaf = leaf_of(assembled(state))
    assert [each.name for each in leaf.pending] == ["urgent", "early", "late"]
    assert leaf.seats == ("ns/p1", "ns/p2")
    assert (leaf.minimum, leaf.key) == (2, RACK)


def test_members_that_are_out() -> None:
    """Finished and cancelled members do not count. Members that cannot be placed now count, but are set aside."""
    ended = replace(item("ended", group="g", phase="Succeeded"))
    cancelled = item("cancelled", group="g", cancelRequested=True)
    found = assembled(world(pod_group("g", 2), ended, cancelled, member("a"), member("delayed")), out="delayed")
    assert [each.name for each in leaf_of(found).pending] == ["a"]
    assert isinstance(found, ReadyTree)
    assert [each.name for each in found.aside] == ["cancelled", "delayed"]


def test_a_tree() -> None:
    """Children are ordered by age and then by name, regardless of kind."""
    state = world(
        composite("c", 2, key="zone"),
        pod_group("young", 1, parent="c", age=5),
        pod_group("b", 1, parent="c", age=50),
        composite("a", 1, parent="c", age=50),
        pod_group("g", 1, parent="a"),
        *(member(name, group=name) for name in ("young", "b", "g")),
    )
    found = assembled(state)
    assert isinstance(found, ReadyTree)
    assert isinstance(found.tree, Composite)
    assert [each.name for each in found.tree.children] == ["a", "b", "young"]
    assert (found.tree.minimum, found.tree.key) == (2, "zone")
    assert {each.name for each in found.objects.values()} == {"c", "a", "b", "g", "young"}


def test_a_leaf_and_a_composite_of_one_name() -> None:
    """They are distinct groups, as in kube-scheduler 1.38."""
    state = world(composite("g", 1), pod_group("g", 1, parent="g"), member("a"))
    found = assembled(state)
    assert isinstance(found, ReadyTree)
    assert [type(each).__name__ for each in (found.tree, *found.tree.children)] == ["Composite", "Leaf"]  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("things", "gated", "why", "message"),
    [
        pytest.param(
            [pod_group("g", 1, parent="c"), member("a")],
            "",
            IncompleteReason.GROUP_NOT_FOUND,
            "PodGroup ns/g names CompositePodGroup ns/c, which does not exist",
            id="no parent",
        ),
        pytest.param(
            [pod_group("g", 2), member("a")],
            "",
            IncompleteReason.WAITING_FOR_MEMBERS,
            "PodGroup ns/g has 1 of 2 members",
            id="a member is missing",
        ),
        pytest.param(
            [pod_group("g", None)],
            "",
            IncompleteReason.WAITING_FOR_MEMBERS,
            "PodGroup ns/g has 0 of 1 members",
            id="a basic group without any",
        ),
        pytest.param(
            [composite("c", 2), pod_group("g", 1, parent="c"), pod_group("h", 1, parent="c"), member("a")],
            "",
            IncompleteReason.WAITING_FOR_MEMBERS,
            "CompositePodGroup ns/c has 1 of 2 child groups with enough members",
            id="a child is not ready",
        ),
        pytest.param(
            [
                composite("c", 2),
                pod_group("g", 1, parent="c"),
                pod_group("h", 1, parent="c"),
                member("a"),
                member("b", "h"),
            ],
            "b",
            IncompleteReason.GATED,
            "Run ns/b has scheduling gates, so its whole group waits",
            id="gated in another leaf",
        ),
    ],
)
def test_held(things: list[Json | Item], gated: str, why: IncompleteReason, message: str) -> None:
    """An incomplete tree is valid, but waits for a group, a member or the removal of a gate."""
    assert assembled(world(*things), gated=gated) == IncompleteTree(why, message)


def test_members_that_run_count() -> None:
    """A gang of four is ready with three running members and one recreated member."""
    things: list[Json | Item] = [
        pod_group("g", 4),
        *(member(f"r{number}", on="p1") for number in range(3)),
        member("new"),
    ]
    assert len(leaf_of(assembled(world(*things))).pending) == 1


def chain(levels: int) -> list[Json | Item]:
    """Build a tree of so many levels, its leaf included."""
    names = [f"c{number}" for number in range(levels - 1)]
    above = [composite(name, 1, parent=parent) for name, parent in zip(names, ["", *names], strict=False)]
    return [*above, pod_group("g", 1, parent=names[-1]), member("a")]


@pytest.mark.parametrize(
    ("things", "message"),
    [
        pytest.param(chain(6), "its tree has more than 5 levels, or a cycle of parents", id="six levels"),
        pytest.param(
            [composite("c", 1, parent="d"), composite("d", 1, parent="c"), pod_group("g", 1, parent="c"), member("a")],
            "its tree has more than 5 levels, or a cycle of parents",
            id="a cycle",
        ),
        pytest.param(
            [composite("c", 1, parent="c"), pod_group("g", 1, parent="c")],
            "its tree has more than 5 levels, or a cycle of parents",
            id="its own parent",
        ),
        pytest.param(
            [composite("c", 1), pod_group("g", 1, parent="c", workload="other")],
            "PodGroup ns/g: its Workload is other, but the root group's is w",
            id="another Workload",
        ),
        pytest.param(
            [composite("c", 1), pod_group("g", 1, parent="c", priority=5)],
            "PodGroup ns/g: its priority is 5, but the root group's is 0",
            id="another priority",
        ),
        pytest.param(
            [composite("c", 1), pod_group("g", 1, parent="c", preemptionPolicy="Never")],
            "PodGroup ns/g: its preemptionPolicy is Never, but the root group's is (none)",
            id="another preemption policy",
        ),
        pytest.param(
            [composite("c", 1), pod_group("g", None, parent="c")],
            "PodGroup ns/g: its policy is basic, but must be gang like that of its parent c",
            id="basic below a gang",
        ),
        pytest.param(
            [composite("c", 1, disruptionMode={"all": {}}), pod_group("g", 1, parent="c")],
            "PodGroup ns/g: its disruptionMode is single, but must be all like that of its parent c",
            id="single below all",
        ),
        pytest.param(
            [pod_group("g", 0)],
            "PodGroup ns/g: spec.schedulingPolicy.gang.minCount: must be an integer of at least 1",
            id="a fault of its own",
        ),
    ],
)
def test_broken(things: list[Json | Item], message: str) -> None:
    """An invalid tree is reported with its error before its completeness is checked."""
    assert assembled(world(*things)) == InvalidTree(message)


def test_five_levels() -> None:
    """Five levels is the maximum. Assembly from the leaf reaches the root."""
    state = world(*chain(5))
    found = assembled(state)
    root = state.groups.named("CompositePodGroup", "ns", "c0")
    assert isinstance(found, ReadyTree)
    assert root is not None
    assert found.tree.uid == root.uid


@pytest.mark.parametrize("is_last_empty", [False, True], ids=["six levels", "an empty composite on the fifth"])
def test_a_deep_tree_seen_from_above(*, is_last_empty: bool) -> None:
    """When assembly starts at the root, the descent must detect that the tree is too deep."""
    *composites, leaf, pod = chain(6)
    state = world(*composites, pod_group("g", 1, parent="c0") if is_last_empty else leaf, pod)
    root = state.groups.named("CompositePodGroup", "ns", "c0")
    assert root is not None
    found = assemble(state, root, takes_part=lambda _: True)
    fault = "it is on level 5, but a tree has at most 5 levels, and the last is for PodGroups"
    assert found == InvalidTree(f"CompositePodGroup ns/c4: {fault}")
