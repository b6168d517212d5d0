"""A session starts beside the other work of the played kruntimes."""

import pytest

from berth_server.config.file import Config, QueueConfig
from testkit.kruntimes.manifests import function, session
from testkit.kruntimes.virtual import virtual_cluster

SOON_DUE = Config(queue=QueueConfig(reserve_after=10.0))


@pytest.mark.costly
@pytest.mark.parametrize(
    ("lasting", "want"),
    [
        pytest.param(0, "Ready", id="all end"),
        pytest.param(1, "Ready", id="one never ends"),
        pytest.param(2, "Pending", id="one on each Pod never ends"),
    ],
)
async def test_a_stream_of_functions_does_not_starve_a_session(lasting, want):
    async with virtual_cluster(pods=2, slots=4, config=SOON_DUE) as cluster:
        kruntimes = cluster.kruntimes
        for number in range(lasting):
            await kruntimes.create(function(f"lasting-{number}"))
        running = 7 - lasting
        for number in range(running + 24):
            if number == running:
                await kruntimes.create(session("sandbox"))
            if number >= running:
                await kruntimes.terminate(f"f{number - running}")
            await kruntimes.create(function(f"f{number}"))
            await cluster.run_for(3)
        assert kruntimes.phases()["sandbox"] == want
        # Nothing is reserved for a session that cannot start.
        assert not cluster.berth.service.state.kept_places.standings_in(cluster.berth.item("sandbox").pool)
