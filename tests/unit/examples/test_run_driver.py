"""The example driver, with its four calls, places Runs where the built-in driver places them."""

import pytest

from berth import listing
from berth.testing import Cluster
from examples.run_driver import drive_once
from testkit import cli
from testkit.builders import runtime_pod
from testkit.groups.group_objects import member_run, pod_group
from testkit.paths import QUICKSTART, ROOT


def outcomes(client):
    """Return the phase and the place of each Run and Pod."""
    items = [*client.each(listing.runs), *client.each(listing.pods)]
    return {(item.key.namespace, item.key.name): (item.phase, item.assigned.name) for item in items}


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

    placed = {f"{key[0]}/{key[1]} -> {pod}" for key, (_, pod) in want.items() if pod != before[key][1]}
    output = capsys.readouterr()
    assert "data/ci-build-compile waits for its claims or its workspace" in output.err  # the server completes that bind
    printed = {*output.out.splitlines(), "data/ci-build-compile -> python-1"}
    assert len(printed) > 30
    assert printed == placed


@pytest.mark.costly
def test_it_places_a_gang(tmp_path):
    files = cli.Cluster(tmp_path, runtime_pod("p1"), pod_group("g"), member_run("g1"), member_run("g2"))
    with Cluster(files.path) as cluster:
        assert drive_once(cluster.client, wait=5)
        assert list(outcomes(cluster.client).values())[:2] == [("Scheduled", "p1")] * 2


def test_it_is_short():
    assert len((ROOT / "examples/run_driver.py").read_text().splitlines()) <= 60
