"""Berths find each other by their Leases, on a real API server."""

from datetime import UTC, datetime, timedelta

import pytest

from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.election.election import LeaseRecord
from berth_server.kube.election.lease import LeaseClient, list_leases_for_runs
from testkit.cluster.processes import CRDS, running

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    """A cluster of its own, because a held Lease would stop the Berths of other tests."""
    with running(binaries, tmp_path_factory.mktemp("two-berths"), CRDS) as started:
        yield started


async def hold(cluster, namespace, program="berth-server", *, places_runs=True, age=0):
    """Take the Lease `berth`, and return the titles of the Leases that count afterwards."""
    async with Connection(Source(str(cluster.kubeconfig())), program) as connection:
        lease = LeaseClient(connection, namespace, "berth", places_runs=places_runs)
        before = await lease.read(10)
        now = f"{datetime.now(UTC) - timedelta(seconds=age):%Y-%m-%dT%H:%M:%S.%fZ}"
        await lease.write(LeaseRecord(program, 15, now, acquired=now), before.version if before else "", 10)
        return sorted(await list_leases_for_runs(connection, 10))


async def test_only_the_lease_of_a_berth_that_places_runs_counts(cluster):
    assert "kube-public/berth" not in await hold(cluster, "kube-public", places_runs=False)
    assert "kube-public/berth" in await hold(cluster, "kube-public")
    assert "kube-public/berth" not in await hold(cluster, "kube-public", "scheduler")
    assert "kube-public/berth" not in await hold(cluster, "kube-public", places_runs=False)


@pytest.mark.parametrize(
    ("namespace", "want_state", "want_named"),
    [
        pytest.param("kube-system", "OK", "default/berth", id="the first"),
        pytest.param("default", "FAILED", "kube-system/berth", id="the second"),
        pytest.param("kube-node-lease", "FAILED", "kube-system/berth", id="one that has yet to start"),
    ],
)
async def test_doctor_names_the_other_berth(cluster, namespace, want_state, want_named):
    await hold(cluster, "default")
    await hold(cluster, "kube-system")
    findings = examine(Settings(kubeconfig=str(cluster.kubeconfig()), lease_namespace=namespace), Config())
    assert [each.state.name async for each in findings if want_named in each.says] == [want_state]


async def test_doctor_ignores_a_lease_that_is_no_longer_renewed(cluster):
    await hold(cluster, "default")
    await hold(cluster, "kube-system", age=30)
    findings = examine(Settings(kubeconfig=str(cluster.kubeconfig()), lease_namespace="default"), Config())
    assert [each.says async for each in findings if "kube-system/berth" in each.says] == []
