"""The seed of random tests, garbage collection, and the markers that follow from a test's fixtures."""

import gc
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import find as find_example
from hypothesis import strategies as st

from testkit.background import raise_if_any_died
from testkit.chart.binaries import MISSING, Binaries, find
from testkit.chart.rendering import Chart
from testkit.programs.needs import skip
from testkit.seeds import SEED_VARIABLE, base_seed

YOUNG = 50_000
"""The allocations between two garbage collections. Imports and large worlds create many objects that stay alive."""
MARKER_OF_FIXTURE = {"binaries": "cluster", "bare_cluster_of": "cluster", "tools": "programs", "grpcurl": "programs"}


# pytest shows the values of a failed assertion only in test files, and in the modules that are named here.
pytest.register_assert_rewrite(
    "testkit.cluster.polling",
    "testkit.cluster.watch_world",
    "testkit.cluster.write_world",
    "testkit.contracts",
    "testkit.forecasting",
    "testkit.groups",
    "testkit.node.routing",
)

# No limit on the wall clock: a busy machine must not fail a property.
settings.register_profile(
    "berth",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not os.environ.get(SEED_VARIABLE),
    database=None,
)
settings.load_profile("berth")


@pytest.fixture(scope="session")
def seed() -> int:
    """Seed of this run's random worlds."""
    return base_seed()


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Choose the seed before workers start, and pass it to Hypothesis."""
    try:
        chosen = base_seed()
    except ValueError:
        raise pytest.UsageError(f"{SEED_VARIABLE}={os.environ[SEED_VARIABLE]!r}: use a number, or 'random'") from None
    if os.environ.get(SEED_VARIABLE) and config.getoption("hypothesis_seed", None) is None:
        config.option.hypothesis_seed = str(chosen)


def pytest_sessionstart() -> None:
    gc.set_threshold(YOUNG)


def pytest_collection() -> None:
    """Use Hypothesis once before `gc.freeze`.

    On its first use, it asks the collector who refers to its random generator. After the freeze, Python 3.14 answers
    "nobody", and Hypothesis warns.
    """
    find_example(st.none(), lambda _: True)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what `make test` leaves out: tests that need other programs, and most of a table. Put long files first."""
    longest_timeout, cases_seen = Counter(), Counter()
    for item in items:
        if (sample := item.get_closest_marker("one_in")) and not item.get_closest_marker("slow"):
            if cases_seen[item.function] % sample.args[0]:
                item.add_marker("costly")
            cases_seen[item.function] += 1
        for fixture in MARKER_OF_FIXTURE.keys() & getattr(item, "fixturenames", ()):
            item.add_marker(MARKER_OF_FIXTURE[fixture])
        if timeout := item.get_closest_marker("timeout"):
            longest_timeout[item.path] = max(longest_timeout[item.path], timeout.args[0])
    # A long test that starts last keeps one worker busy while the others are idle.
    items.sort(key=lambda item: -longest_timeout[item.path])


def pytest_collection_finish() -> None:
    """Exempt the collected tests from garbage collection, which would spend 0.4 s on them in every full pass."""
    gc.freeze()


@pytest.fixture(scope="module", autouse=True)
def _garbage_collected() -> Iterator[None]:
    """Collect a file's garbage at its end, and exempt what is left.

    Finished tasks would pile up until the next full pass, and every event loop that closes iterates over all of them.
    """
    gc.set_threshold(YOUNG)  # a server in an earlier file may have changed it
    # The CLI calls gc.unfreeze there. The tests that run it as a process cover that code.
    with patch("berth.cli.connection.session._without_collections", nullcontext):
        yield
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _no_background_task_died() -> Iterator[None]:
    yield
    raise_if_any_died()


def pytest_report_header() -> str:
    """Print how to repeat this run's random worlds."""
    chosen = os.environ.get(SEED_VARIABLE)
    return f"random worlds: {SEED_VARIABLE}={chosen}" if chosen else "random worlds: the default seed"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the seed after a failure, because `-q` hides the header."""
    if terminalreporter.stats.get("failed"):
        terminalreporter.write_line(pytest_report_header())


@pytest.fixture(scope="session")
def tools() -> Binaries:
    return find() or skip(MISSING)


@pytest.fixture(scope="session")
def chart(tools: Binaries) -> Chart:
    """The chart of this checkout."""
    return Chart(tools.helm)
