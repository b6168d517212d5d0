"""The example controller, on a real service."""

from pathlib import Path

import pytest

import berth
from berth.v1.resources_pb2 import ObjectKey, Reservation
from examples.placing_controller import main, place
from tests.unit.rpc.test_error_table import wire

RUN = ObjectKey(namespace="ns", name="a", uid="ns/a")


@pytest.mark.slow
async def test_one_pass_places_what_fits(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Two slots and three Runs."""
    async with wire(tmp_path) as running:
        await main(str(running.server.addresses[0]), "ns", once=True)
    assert running.harness.placements() == {"ns/a": "ns/p1", "ns/b": "ns/p2"}
    assert "grouped: waits: 0/2 runtime pods: 2 InsufficientCapacity" in capsys.readouterr().out


async def test_it_asks_again_when_its_candidate_fails(tmp_path: Path) -> None:
    """The Runtime Pod stops being ready while it is prepared."""
    async with wire(tmp_path) as running, berth.Client(str(running.server.addresses[0])) as client:

        async def prepare(_: Reservation) -> None:
            await running.harness.set_ready("p1", "False")
            running.harness.pump()

        assert await place(client, RUN, prepare) == "bound to p2"


async def test_a_failed_preparation_releases_the_room(tmp_path: Path) -> None:
    async def prepare(_: Reservation) -> None:
        raise OSError("disk full")

    async with wire(tmp_path) as running, berth.Client(str(running.server.addresses[0])) as client:
        with pytest.raises(OSError, match="disk full"):
            await place(client, RUN, prepare)
    assert (running.harness.reservations, running.harness.placements()) == ([], {})
