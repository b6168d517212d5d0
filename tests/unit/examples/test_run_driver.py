"""The example driver, with its four calls, places Runs where the built-in driver places them."""

import pytest

from berth import listing
from berth.testing import Cluster
from examples.run_driver import drive_once
from testkit.paths import QUICKSTART, ROOT


def outcomes(client):
    """Return the phase and the Pod of each Run, except the gang in the namespace lab."""
    return {
        run.key.name: (run.phase, run.assigned.name) for run in client.each(listing.runs) if run.key.namespace != "lab"
    }


@pytest.mark.costly
def test_it_places_as_the_built_in_driver_does(capsys):
    with Cluster(QUICKSTART, driver=True) as cluster:
        for stats in cluster.client.watch_queue_stats(interval=0.05):
            if not stats.items["active"] + stats.items["in_flight"]:
                break
        want = outcomes(cluster.client)
    with Cluster(QUICKSTART) as cluster:
        before = outcomes(cluster.client)
        while drive_once(cluster.client, wait=0):
            pass
        assert outcomes(cluster.client) == want

    # It prints only what it has placed by the four calls.
    placed = [name for name, (_, pod) in want.items() if pod != before[name][1]]
    assert len(capsys.readouterr().out.splitlines()) == len(placed) > 30


def test_it_is_short():
    assert len((ROOT / "examples/run_driver.py").read_text().splitlines()) <= 60
