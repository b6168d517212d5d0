"""Fixture for a gRPC server backed by a fake service."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from testkit.rpc.rig import Rig, serving, socket_in


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    """A server on a unix socket."""
    async with serving(socket_in(tmp_path)) as running:
        yield running
