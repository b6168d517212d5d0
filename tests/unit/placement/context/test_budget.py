"""The write budget: how many status messages may be written."""

from berth_server.placement.context.api_client import MESSAGES_A_SECOND, WriteBudget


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
