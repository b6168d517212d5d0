"""Generated names are unique and within the API's limits."""

import pytest

from berth.workload.validation.formats import long_name, short_name
from examples.job_controller.naming import pod_name, template_name

LONG = "a" * 253


@pytest.mark.parametrize(
    ("job", "want"),
    [
        pytest.param("training", "training-pgt-0", id="short"),
        pytest.param("my.training", "my-training-pgt-0", id="dots-become-dashes"),
        pytest.param("a" * 57, "a" * 57 + "-pgt-0", id="the-longest-that-fits"),
        pytest.param("a" * 58, "a" * 57 + "-pgt-0", id="cut"),
        pytest.param("a" * 56 + ".bc", "a" * 56 + "-pgt-0", id="no-dash-at-the-cut"),
    ],
)
def test_template_names_are_labels(job: str, want: str) -> None:
    """Any job name gives a template name that the API server accepts."""
    assert template_name(job) == want
    assert not list(short_name(want))


def test_long_names_are_cut_and_stay_apart() -> None:
    """The hash covers the truncated part."""
    names = [pod_name(LONG, "a", 0), pod_name(LONG, "a", 1), pod_name(LONG, "b", 0)]
    assert len(set(names)) == len(names)
    assert not [problem for name in names for problem in long_name(name)]


def test_where_one_name_ends_does_not_matter() -> None:
    """`a-b` with `c` gives a different name than `a` with `b-c`."""
    assert pod_name("a-b", "c", 0) != pod_name("a", "b-c", 0)
