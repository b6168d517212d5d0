"""The example controller on a real API server, over its own HTTP client."""

from collections.abc import Iterator

import pytest

from examples.job_controller.http_client import HttpClient
from testkit.cluster.binaries import Binaries
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster, running
from tests.contract.controller_contract import ControllerContract, Place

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
    def place(self, cluster: Cluster) -> Place:
        """A new namespace, and a client that verifies the server's certificate."""
        token, ca_file = cluster.tokens["admin"], str(cluster.certificate)
        client = HttpClient(url=cluster.url, token=token, ca_file=ca_file)
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "controller-"}}
        return Place(client, client.request("POST", "/api/v1/namespaces", namespace)["metadata"]["name"])
