"""The one formatter of amounts."""

import pytest

from berth.amounts import amount, shortage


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


@pytest.mark.parametrize(
    ("needs", "free", "want"),
    [
        pytest.param(6 * 2**30, 4_325_990_336, "needs 6Gi, 4.0Gi free", id="uneven"),
        pytest.param(2**32, 2**32 - 1, "needs 4Gi, 3.9Gi free", id="a-byte-less-is-free"),
        pytest.param(2**32 + 1, 2**32, "needs 4.1Gi, 4Gi free", id="a-byte-more-is-needed"),
        pytest.param(15 * 2**30, 16 * 10**9, "needs 15Gi, 14.9Gi free", id="decimal-would-look-larger"),
        pytest.param(1500 * 2**20, 0, "needs 1500Mi, 0 free", id="as-written"),
        pytest.param(2**20, -(2**30) - 1, "needs 1Mi, -1.1Gi free", id="overcommitted"),
    ],
)
def test_rounding_never_hides_a_shortage(needs, free, want):
    assert shortage("Pod", "memory", needs, free) == f"memory: {want}"
