"""How long a candidate has been kept in vain, and when it is closed to new reservations."""

import pytest

from berth_server.placement.standing.progress import NoProgressTimes


@pytest.mark.parametrize(
    ("spent", "want"),
    [
        pytest.param([("a", 0, 10, 15)], 5, id="one period"),
        pytest.param([("a", 0, 10, 15), ("a", 0, 20, 22)], 7, id="the time between two owners does not count"),
        pytest.param([("a", 0, 10, 15), ("a", 0, 12, 16)], 6, id="shared time counts once"),
        pytest.param([("a", 0, 10, 15), ("a", 1, 15, 17)], 2, id="each priority has its own"),
        pytest.param([("b", 0, 10, 15), ("abc", 0, 15, 17)], 7, id="the highest of several candidates"),
        pytest.param([("", 0, 10, 15)], 0, id="no candidate"),
    ],
)
def test_the_time_in_vain_adds_up(spent, want):
    times = NoProgressTimes()
    assert [times.add(*period) for period in spent][-1] == want


def test_a_candidate_is_closed_to_its_priority_and_lower_ones_until_there_is_progress():
    times = NoProgressTimes()
    times.add("ab", 5, 0, 60)
    times.add("c", 5, 1, 60)
    assert [times.excluded(priority, 60) for priority in (4, 5, 6)] == [{"a", "b"}, {"a", "b"}, set()]
    times.reset("ax", 5)
    times.reset("b", 4)
    assert times.excluded(5, 60) == {"b"}


def test_a_candidate_opens_again_once_it_has_not_been_kept_for_as_long():
    times = NoProgressTimes()
    times.add("a", 0, 0, 60)
    times.add("b", 0, 0, 59)
    assert (times.expire(119, 60), times.excluded(0, 60)) == (False, {"a"})
    assert (times.expire(120, 60), times.excluded(0, 60)) == (True, set())
    assert times.add("b", 0, 120, 121) == 1
