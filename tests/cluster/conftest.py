"""API servers for tests. They run Kubernetes 1.38 unless a test asks for another release.

`shared_cluster` serves the CRDs of kruntimes and the Workload API, for tests that keep to their own namespaces.
`new_cluster()` starts one with the CRDs for a single test, and `bare_cluster` is one without them.
`bare_cluster_of(release)` starts one of "1.38" or "1.34" with no CRDs and the default feature gates:

    @pytest.mark.parametrize("release", ["1.38", "1.34"])
    def test_something(bare_cluster_of, release):
        cluster = bare_cluster_of(release)  # flags=(...) adds flags of kube-apiserver

A test that needs 1.37 has the marker `kubernetes_1_37`, and only `make test-1.37` runs it.
"""

from asyncio import AbstractEventLoop
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest
import uvloop

from berth_server.kube.election.lease import LEASES, RUNS_LABEL
from testkit.cluster.binaries import RELEASE, Binaries, require
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.cluster.secured import Secured, secured_by

HERE = Path(__file__).parent


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], AbstractEventLoop]]:
    """Run these tests on the event loop that the server runs on."""
    return {"uvloop": uvloop.new_event_loop}


@pytest.fixture(scope="session")
def binaries() -> Binaries:
    """The programs of the default release. Without them the test is skipped, or fails in CI."""
    return require()


@pytest.fixture(scope="session")
def session_cluster(binaries: Binaries, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The API server behind `shared_cluster`."""
    folder = tmp_path_factory.mktemp("cluster")
    audit = (f"--audit-policy-file={HERE / 'audit-policy.yaml'}", f"--audit-log-path={folder / 'audit.log'}")
    with running(binaries, folder, CRDS, flags=(*workload_flags(), *audit)) as cluster:
        yield cluster


@pytest.fixture
def shared_cluster(session_cluster: Cluster) -> Iterator[Cluster]:
    """An API server shared by all tests that use only their own namespaces and do not disrupt the server.

    It serves the Workload API with all its feature gates on. Requests of the user `reader` are in its `audit.log`.
    Runs, Pods, Nodes and Berth's Leases are deleted after each test, because the next test's Berth would see them.
    """
    yield session_cluster
    for api, plural in (("/apis/kruntimes.io/v1alpha1", "runs"), ("/api/v1", "pods")):
        left = session_cluster.call("GET", f"{api}/{plural}")["items"]
        for namespace in {each["metadata"]["namespace"] for each in left}:
            session_cluster.call("DELETE", f"{api}/namespaces/{namespace}/{plural}", {"gracePeriodSeconds": 0})
    session_cluster.call("DELETE", "/api/v1/nodes")
    for lease in session_cluster.call("GET", f"{LEASES.path()}?labelSelector={RUNS_LABEL}")["items"]:
        session_cluster.call("DELETE", LEASES.path(lease["metadata"]["namespace"], lease["metadata"]["name"]))


@pytest.fixture(scope="session")
def secured(binaries: Binaries, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    """An API server with a verifiable certificate, shared by all tests of credentials."""
    with secured_by(binaries, tmp_path_factory.mktemp("secured")) as api:
        yield api


@pytest.fixture
def new_cluster(binaries: Binaries, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Cluster]]:
    """Start API servers for a single test, which may kill, compact and restart them."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(running(binaries, tmp_path_factory.mktemp("own"), CRDS))


@pytest.fixture
def bare_cluster_of(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Cluster]]:
    """Start API servers of a given release, without CRDs. They stop when the test ends."""
    with ExitStack() as stack:

        def start(release: str, *, flags: tuple[str, ...] = ()) -> Cluster:
            folder = tmp_path_factory.mktemp("bare")
            return stack.enter_context(running(require(release), folder, folder / "none", flags=flags))

        yield start


@pytest.fixture
def bare_cluster(bare_cluster_of: Callable[..., Cluster]) -> Cluster:
    """An API server of the default release, without CRDs."""
    return bare_cluster_of(RELEASE)
