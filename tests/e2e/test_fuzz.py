"""A few thousand inputs that nobody would send on purpose; `make fuzz` sends a hundred thousand."""

import asyncio

import pytest

from testkit.soaks.fuzz import fuzz, methods, with_two_ports

pytestmark = pytest.mark.e2e
INPUTS = 3000
GROWTH = 64 * 2**20


@pytest.mark.slow
def test_nothing_breaks_the_server(seed: int) -> None:
    """No bug is answered or logged, both ports live on, and the memory is what it was."""
    with with_two_ports() as server:
        result = asyncio.run(fuzz(server, INPUTS, seed))
        server.close()
        while server.line() is not None:
            pass
        logged = [line for line in server.said if '"error"' in line]
    assert not result.bad, f"seed {seed}: {result.bad[:5]}"
    assert not logged, f"seed {seed}: {logged[:5]}"
    assert result.after - result.before < GROWTH, f"seed {seed}"
    # Else it was not the RPCs that were tried.
    assert result.codes["OK"] > INPUTS // 50
    assert result.codes["INVALID_ARGUMENT"] > INPUTS // 50


def test_every_rpc_is_tried() -> None:
    """The methods come from the protos, so that a new one is among them."""
    assert len(methods()) >= 14
