"""A pytest plugin for `make test`, which saves time that no test needs."""

import gc

import structlog


def pytest_configure() -> None:
    # At Python's own threshold, a seventh of the run is garbage collection. The tests on the real clock keep that
    # threshold, because rarer collections pause for longer.
    gc.set_threshold(100_000, 20, 20)
    # With rich installed, structlog takes seconds to draw each traceback that a test provokes.
    structlog.get_config()["processors"][-1].exception_formatter = structlog.dev.plain_traceback
