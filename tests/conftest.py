"""Fixtures of all tests."""

import os
import secrets

import pytest
from hypothesis import HealthCheck, settings

SEED_VARIABLE = "BERTH_SEED"
# Neither looks at the wall clock: a machine that is busy must not fail a property.
settings.register_profile("berth", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("berth")


def base_seed() -> int:
    """Return the seed of this run's random worlds: BERTH_SEED, else new with every run and alike in its workers."""
    if not os.environ.get(SEED_VARIABLE):
        os.environ[SEED_VARIABLE] = str(secrets.randbits(32))
    return int(os.environ[SEED_VARIABLE])


@pytest.fixture(scope="session")
def seed() -> int:
    """Seed of this run's random worlds."""
    return base_seed()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the seed after a failure, because `-q` hides the header."""
    if terminalreporter.stats.get("failed"):
        terminalreporter.write_line(pytest_report_header())


def pytest_configure() -> None:
    """Choose the seed before workers start, so that they inherit it."""
    base_seed()


def pytest_report_header() -> str:
    """Print how to repeat this run's random worlds."""
    return f"random worlds: {SEED_VARIABLE}={base_seed()}"
