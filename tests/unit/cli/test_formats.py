"""Amounts and lists of names, shortened for a screen."""

import pytest

from berth.amounts import rounded
from berth.cli.output.table import abridged_list


@pytest.mark.parametrize(
    ("kind", "resource", "value", "want"),
    [
        pytest.param("Pod", "cpu", 3920, "3920m", id="cpu-in-thousandths"),
        pytest.param("Run", "tokens", 123_456_789, "117.7Mi", id="below-a-gibi"),
        pytest.param("Run", "memory", 16 * 2**30, "16Gi", id="whole-gibis"),
        pytest.param("Pod", "memory", 16_237_532 * 2**10, "15.4Gi", id="rounded"),
    ],
)
def test_only_large_amounts_are_rounded(kind: str, resource: str, value: int, want: str) -> None:
    """Counts stay exact."""
    assert rounded(kind, resource, value) == want


@pytest.mark.parametrize(
    ("names", "width", "want_line"),
    [
        pytest.param(["a", "b", "c"], 7, "a, b, c", id="all-fit"),
        pytest.param(["aaaa", "bbbb", "cccc"], 15, "aaaa, +2 more", id="one-fits"),
        pytest.param(["aaaa", "bbbb", "cccc"], 16, "aaaa, bbbb, cccc", id="no-room-needed-for-more"),
        pytest.param(["a-very-long-name", "b"], 12, "a-…, +1 more", id="not-even-one"),
        pytest.param(["a-very-long-name"], 10, "a-very-lo…", id="a-single-long-one"),
    ],
)
def test_as_many_names_as_fit(names: list[str], width: int, want_line: str) -> None:
    """The omitted names are shown as a count."""
    assert abridged_list(names, width) == want_line
