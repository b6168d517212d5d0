"""The chart, rendered by helm itself."""

import pytest

from testkit.chart.binaries import MISSING, Binaries, find
from testkit.chart.rendering import Chart
from testkit.needs import skip


@pytest.fixture(scope="session")
def tools() -> Binaries:
    return find() or skip(MISSING)


@pytest.fixture(scope="session")
def chart(tools: Binaries) -> Chart:
    """The chart of this checkout."""
    return Chart(tools.helm)
