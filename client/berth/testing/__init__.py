"""A real Berth server on an in-memory cluster, for the tests of programs that use the SDK.

    with berth.testing.Cluster() as cluster:
        cluster.add_runtime_pod("py-1", runtime="py")
        cluster.create({"kind": "Run", "metadata": {"name": "train"}, "spec": {"runtime": "py"}})
        assert cluster.client.score("train").chosen.name == "py-1"

It needs the `server` extra.

- `cluster`: the `Cluster`, which starts the server and changes its objects.
- `plugin`: the pytest fixture `berth_cluster`. Nothing else here imports pytest.
"""

from berth.testing.cluster import Cluster

__all__ = ["Cluster"]
