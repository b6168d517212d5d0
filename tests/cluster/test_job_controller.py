"""The example controller on a real API server."""

from collections.abc import AsyncIterator, Iterator

import pytest
from kubernetes_asyncio.client import ApiClient, Configuration, CoreV1Api

from examples.job_controller.client import Client
from testkit.cluster.binaries import Binaries
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster, running
from testkit.contracts.controller import ControllerContract, Place

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster(binaries: Binaries, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """An API server of the release that the example is written for."""
    folder, flags = tmp_path_factory.mktemp("jobs"), workload_flags()
    with running(binaries, folder, folder / "none", flags=flags) as cluster:
        yield cluster


class TestOnACluster(ControllerContract):
    """Runs the same suite as the in-memory API server."""

    @pytest.fixture
    async def place(self, cluster: Cluster) -> AsyncIterator[Place]:
        """A new namespace, and a client that verifies the server's certificate."""
        token = {"BearerToken": f"Bearer {cluster.tokens['admin']}"}
        async with ApiClient(Configuration(cluster.url, api_key=token, ssl_ca_cert=str(cluster.certificate))) as api:
            namespace = await CoreV1Api(api).create_namespace({"metadata": {"generateName": "controller-"}})
            yield Place(Client(api), namespace.metadata.name)
