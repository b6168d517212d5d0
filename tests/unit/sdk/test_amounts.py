"""The one formatter of amounts."""

import pytest

from berth.amounts import amount


@pytest.mark.parametrize(
    ("value", "want_text"),
    [
        pytest.param(0, "0", id="zero"),
        pytest.param(7, "7", id="small"),
        pytest.param(4096, "4096", id="kibi-is-left-a-count"),
        pytest.param(2**20, "1Mi", id="mebi"),
        pytest.param(17_179_869_184, "16Gi", id="gibi"),
        pytest.param(17_179_869_185, "17179869185", id="never-rounded"),
        pytest.param(3 * 2**40, "3Ti", id="tebi"),
        pytest.param(16_000_000_000, "16G", id="decimal-although-kibi-divides-it"),
        pytest.param(16_265_432 * 1024, "16265432Ki", id="as-a-kubelet-reports-memory"),
        pytest.param(1000, "1000", id="kilo-is-left-a-count"),
    ],
)
def test_amounts_are_exact(value: int, want_text: str) -> None:
    """A suffix is used only if it divides the value evenly."""
    assert amount(value) == want_text
