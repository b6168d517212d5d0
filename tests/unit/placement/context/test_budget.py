"""The write budget: how many status messages may be written alongside other writes."""

import pytest

from berth_server.placement.context.budget import MESSAGES_A_SECOND, WriteBudget


def written(budget: WriteBudget, now: float, most: int = 1000) -> int:
    """Record messages until the budget at `now` is used up, and return their number."""
    count = 0
    while budget.free_at(now) <= now and count < most:
        budget.record_message(now)
        count += 1
    return count


@pytest.mark.parametrize(
    ("others", "want"),
    [
        pytest.param(0, MESSAGES_A_SECOND, id="nobody else writes"),
        pytest.param(1, 1, id="one other: never none at all"),
        pytest.param(400, 40, id="a tenth"),
        pytest.param(5000, MESSAGES_A_SECOND, id="never more than alone"),
    ],
)
def test_how_many_in_a_second(others: int, want: int) -> None:
    """The limit is a tenth of the other writes, between 1 and 50. It also applies to the following second."""
    budget = WriteBudget()
    assert budget.free_at(10.0) == 10.0
    for _ in range(others):
        budget.record_write(10.0)
    assert written(budget, 10.5) == want
    assert budget.free_at(10.5) == 11.0
    assert written(budget, 11.0) == want


def test_a_pause_gives_back_all_of_it() -> None:
    """After a second without other writes, messages get the full budget. Unused budget does not accumulate."""
    budget = WriteBudget()
    budget.record_write(10.0)
    assert written(budget, 10.0) == 1
    assert written(budget, 13.0) == MESSAGES_A_SECOND
    assert written(budget, 13.9) == 0
