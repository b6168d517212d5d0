"""Send the server a few thousand fuzzed inputs; `make soak NAME=fuzz` sends a hundred thousand."""

import asyncio

import pytest

from testkit.soaks.fuzz import fuzz, methods, with_two_ports

pytestmark = pytest.mark.e2e
INPUTS = 3000
GROWTH = 64 * 2**20


@pytest.mark.slow
def test_nothing_breaks_the_server(seed: int) -> None:
    """No internal error is returned or logged, both ports keep serving, and memory growth is bounded."""
    with with_two_ports() as server:
        result = asyncio.run(fuzz(server, INPUTS, seed))
        server.close()
        while server.line() is not None:
            pass
        logged = [line for line in server.said if '"error"' in line]
    assert not result.bad, f"seed {seed}: {result.bad[:5]}"
    assert not logged, f"seed {seed}: {logged[:5]}"
    assert result.after - result.before < GROWTH, f"seed {seed}"
    # Check that enough inputs reached the RPC handlers.
    assert result.codes["OK"] > INPUTS // 50
    assert result.codes["INVALID_ARGUMENT"] > INPUTS // 50


def test_every_rpc_is_tried() -> None:
    """The methods are read from the protos, so a new RPC is fuzzed automatically."""
    assert len(methods()) >= 14
