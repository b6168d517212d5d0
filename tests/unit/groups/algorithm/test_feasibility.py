"""Whether a group can still reach its minimum."""

import pytest

from berth_server.groups.algorithm.feasibility import Feasibility, feasibility, is_unresolvable
from berth_server.groups.model.tree import Composite, Leaf, Tree
from testkit.builders import item

TWO = (item("a"), item("b"))


@pytest.mark.parametrize(
    ("minimum", "scheduled", "remaining", "want"),
    [
        pytest.param(4, 0, 4, Feasibility.OPEN, id="all are needed and left"),
        pytest.param(4, 0, 3, Feasibility.HOPELESS, id="one too few"),
        pytest.param(4, 3, 1, Feasibility.OPEN, id="three run and one is left"),
        pytest.param(4, 4, 0, Feasibility.ENOUGH, id="just enough"),
        pytest.param(1, 0, 0, Feasibility.HOPELESS, id="an empty basic group"),
        pytest.param(2, 3, 5, Feasibility.ENOUGH, id="more than enough, and more left"),
    ],
)
def test_feasibility(minimum: int, scheduled: int, remaining: int, want: Feasibility) -> None:
    """The same rule applies to members and to child groups."""
    assert feasibility(minimum, scheduled, remaining) is want


@pytest.mark.parametrize(
    ("tree", "want"),
    [
        pytest.param(Leaf("g", 2, TWO), False, id="just enough members"),
        pytest.param(Leaf("g", 3, TWO), True, id="one member too few"),
        pytest.param(Leaf("g", 3, TWO, ("ns/p1",)), False, id="one of them runs"),
        pytest.param(Composite("c", 1, (Leaf("g", 3, TWO), Leaf("h", 1, TWO))), False, id="one child of two is needed"),
        pytest.param(Composite("c", 2, (Leaf("g", 3, TWO), Leaf("h", 1, TWO))), True, id="both are"),
        pytest.param(Composite("c", 1), True, id="no child"),
    ],
)
def test_unresolvable(tree: Tree, *, want: bool) -> None:
    """A tree with too few members is unresolvable, regardless of capacity."""
    assert is_unresolvable(tree) is want
