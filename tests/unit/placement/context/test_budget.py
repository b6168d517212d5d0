"""The write budget: how many status messages may be written."""

import pytest

from berth_server.placement.context.api_client import MESSAGES_A_SECOND, SMALL_BURST, WriteBudget


def written(budget: WriteBudget, now: float, most: int = 1000) -> int:
    """Record messages until the budget at `now` is used up, and return their number."""
    count = 0
    while budget.free_at(now) <= now and count < most:
        budget.record_message(now)
        count += 1
    return count


def test_each_second_has_its_budget() -> None:
    """Unused budget does not accumulate."""
    budget = WriteBudget()
    assert written(budget, 10.0) == MESSAGES_A_SECOND
    assert budget.free_at(10.5) == 11.0
    assert written(budget, 13.0) == MESSAGES_A_SECOND
    assert written(budget, 13.9) == 0


@pytest.mark.parametrize("late", [0.0, 0.03, 0.09], ids=["on time", "late", "very late"])
def test_small_bursts_keep_the_rate(late: float) -> None:
    """A backlog is written a few messages at a time, and still at the full rate if every timer is late."""
    budget, now, bursts = WriteBudget(SMALL_BURST), 0.0, []
    while now < 9.999:
        bursts.append(written(budget, now))
        now = budget.free_at(now) + late
    assert max(bursts) == SMALL_BURST
    assert sum(bursts) == 10 * MESSAGES_A_SECOND
