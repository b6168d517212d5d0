"""Runs drivers that reach a served harness over gRPC, as `berth-server drive` does."""

import pytest

import berth
from berth_server.driver.loop import Driver
from berth_server.rpc.remote import RemotePlacing
from testkit.fakes.clock import rest
from testkit.harness import Harness

LEASE = 5.0
CHANNELS = pytest.mark.parametrize("channel", [berth.Client, berth.StreamClient], ids=["unary", "stream"])


async def drive(harness: Harness, *drivers: Driver) -> None:
    """Step the drivers in turn, delivering watch events after each round, until the queue is idle."""
    while True:
        taken = 0
        for driver in drivers:
            taken += await driver.step(wait=0)
            await driver.wait_for_attempts()
        await rest()  # a Run that moves its workspace is bound in the background
        await harness.service.drain()
        if not harness.pump() and not taken:
            return


def nothing_open(harness: Harness) -> bool:
    """Return whether no attempts, reservations or queue entries remain."""
    service = harness.service
    return not (len(service.attempts) or len(service.reservations) or len(service.queue))


def driver_on(harness: Harness, client: berth.Client) -> Driver:
    """Build the driver that `berth-server drive` runs."""
    return Driver(RemotePlacing(client, harness.clock, harness.log, lease=LEASE), harness.log, owner="outside")
