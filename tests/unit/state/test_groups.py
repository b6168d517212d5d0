"""The index of groups and their members: independent of arrival order, and with no leftovers after deletions."""

from berth_server.objects.group import Group
from berth_server.state.groups import Groups
from testkit.builders import item


def group(name: str, kind: str = "PodGroup", *, uid: str = "", parent: str = "") -> Group:
    return Group(uid or f"{kind}/{name}", kind, "ns", name, 1, parent=parent)


def test_members_follow_their_link() -> None:
    """The index follows a member as it is added, moved to another group, and deleted."""
    groups, one = Groups(), group("g")
    before, after = item("a", group="g"), item("a", group="h")
    groups.update_membership(None, before)
    groups.put(one)
    assert groups.members(one) == ["ns/a"]
    groups.update_membership(before, after)
    assert (groups.members(one), groups.members(group("h"))) == ([], ["ns/a"])
    groups.update_membership(after, None)
    assert groups.members(group("h")) == []
    assert not groups._members


def test_a_recreated_group_takes_the_place_of_the_old_one() -> None:
    """Identity is the UID; a late deletion of the old one does not touch the new one."""
    groups, old, new = Groups(), group("g", uid="u1", parent="c"), group("g", uid="u2")
    groups.put(old)
    groups.put(new)
    assert (groups.named("PodGroup", "ns", "g"), groups.get("u1")) == (new, None)
    groups.remove("u1")
    assert groups.named("PodGroup", "ns", "g") == new
    assert groups.children(group("c", "CompositePodGroup")) == []
    groups.remove("u2")
    assert (len(groups), groups._by_name, groups._children) == (0, {}, {})


def test_children_and_parents() -> None:
    """Parents resolve by name in a namespace. A PodGroup has no children, and a CompositePodGroup has no members."""
    groups, top, leaf = Groups(), group("c", "CompositePodGroup"), group("c", parent="c")
    groups.put(leaf)
    assert groups.parent(leaf) is None
    groups.put(top)
    groups.update_membership(None, item("a", group="c"))
    assert (groups.parent(leaf), groups.children(top), groups.children(leaf)) == (top, [leaf], [])
    assert (groups.members(top), groups.members(leaf)) == ([], ["ns/a"])
    assert sorted(each.uid for each in groups) == ["CompositePodGroup/c", "PodGroup/c"]


def test_a_changed_parent() -> None:
    """The parent is immutable in the API, but the view may have missed that the group was recreated."""
    groups, top = Groups(), group("c", "CompositePodGroup")
    groups.put(group("g", parent="c"))
    groups.put(group("g"))
    assert groups.children(top) == []
