"""A pytest plugin (`-p testkit.first_cases`) that runs only the first case of each table.

The other cases give the same code other data, so they add little on a second version of Python. The cases of a random
test are ranges of seeds, so the first is a part of that test. A table's slow cases count as a table of their own: only
a long range checks that it has reached every sort of event.
"""

import pytest


@pytest.hookimpl(trylast=True)  # after `-m` has deselected the slow cases
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    first_of_table: dict[tuple[str, bool], pytest.Item] = {}
    for item in items:
        is_slow = item.get_closest_marker("slow") is not None
        first_of_table.setdefault((item.nodeid.partition("[")[0], is_slow), item)
    kept = set(first_of_table.values())
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = first_of_table.values()
