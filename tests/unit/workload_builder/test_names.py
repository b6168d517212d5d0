"""Generated names are deterministic, and match those of Kubernetes' own library at every length."""

import pytest

from berth.workload.builder import generate_pod_group_name, generate_workload_name
from berth.workload.validation.formats import long_name

LONG = "a" * 250


@pytest.mark.parametrize(
    ("owner", "uid", "want"),
    [
        # From names_test.go of k8s.io/component-helpers v0.38.0-beta.0.
        pytest.param("job", "uid-1", "job-647cf7d9", id="as-the-job-controller"),
        pytest.param("", "uid-1", "647cf7d9", id="no-owner-name"),
        pytest.param(LONG, "uid-1", "a" * 244 + "-647cf7d9", id="cut"),
    ],
)
def test_workload_names(owner: str, uid: str, want: str) -> None:
    """The name is the owner's name, for readability, followed by a hash of its UID."""
    assert generate_workload_name(owner, uid) == want
    assert not list(long_name(want))
    assert generate_workload_name(owner, "uid-2") != want


@pytest.mark.parametrize(
    ("workload", "template", "uid", "want"),
    [
        # From names_test.go of k8s.io/component-helpers v0.38.0-beta.0.
        pytest.param("workload", "template", "uid-1", "workload-template-57db668b94", id="as-the-job-controller"),
        pytest.param("", "", "", "6f6fd8cd5", id="nothing"),
        pytest.param("", "template", "", "template-7865ccf4cf", id="no-workload"),
        pytest.param("workload", "", "", "workload-76fc8fddcb", id="no-template"),
    ],
)
def test_pod_group_names(workload: str, template: str, uid: str, want: str) -> None:
    """The name joins the Workload and template names with a hash of both and of the UID."""
    assert generate_pod_group_name(workload, template, uid) == want


@pytest.mark.parametrize(
    ("workload", "template", "want_lengths"),
    [
        pytest.param("w" * 250, "t", (-1, 1), id="long-workload"),
        pytest.param("w", "t" * 250, (1, -1), id="long-template"),
        pytest.param("w" * 250, "t" * 250, (0, 0), id="both-long"),
    ],
)
def test_long_names_share_the_room(workload: str, template: str, want_lengths: tuple[int, int]) -> None:
    """A short part is kept whole, and two long parts get half each. All 253 characters are used."""
    name = generate_pod_group_name(workload, template)
    assert len(name) == 253
    first, second, _ = name.split("-")
    kept = len(first), len(second)
    if want_lengths == (0, 0):
        assert abs(kept[0] - kept[1]) <= 1
    else:
        assert [kept[index] for index, length in enumerate(want_lengths) if length > 0] == [1]


def test_where_one_name_ends_is_in_the_hash() -> None:
    """Shifting letters from one part to the next gives another name."""
    hashes = {
        generate_pod_group_name(*parts).rpartition("-")[2]
        for parts in (("foo", "barbaz", "uid-1"), ("foobar", "baz", "uid-1"), ("foo", "barbazuid-1", ""))
    }
    assert len(hashes) == 3
