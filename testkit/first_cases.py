"""A pytest plugin (`-p testkit.first_cases`) that runs only the first case of each table.

The other cases give the same code other data, so they add little on a second version of Python.
"""

import pytest


@pytest.hookimpl(trylast=True)  # after `-m` has deselected the slow cases
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    first_of_table: dict[str, pytest.Item] = {}
    for item in items:
        first_of_table.setdefault(item.nodeid.partition("[")[0], item)
    kept = set(first_of_table.values())
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = first_of_table.values()
