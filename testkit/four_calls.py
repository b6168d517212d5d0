"""A pytest plugin, loaded with `-p testkit.four_calls`: each Harness is driven with the four calls in place of Plan.

Both drivers must decide alike, so the tests of placement hold for both. `make test-four-calls` runs them so.
"""

from berth_server.driver.four_calls import FourCallDriver
from testkit.harness import Harness


def pytest_configure() -> None:
    Harness.default_driver = FourCallDriver
