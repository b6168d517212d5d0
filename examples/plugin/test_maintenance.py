from pathlib import Path

from berth.testing import Cluster

CONFIG = Path(__file__).with_name("config.yaml")
SPEC = {"schedulerName": "berth", "containers": [{"name": "web", "image": "nginx"}]}


def test_a_pod_waits_for_a_node_that_is_not_under_maintenance():
    with Cluster(config=CONFIG, driver=True) as cluster:
        cluster.add_node("node-1", labels={"example.com/maintenance": "kernel-upgrade"})
        pod = cluster.create({"kind": "Pod", "metadata": {"name": "web"}, "spec": SPEC})
        assert "1 UnderMaintenance" in pod["status"]["conditions"][0]["message"]

        cluster.add_node("node-2")
        assert cluster.get(pod)["spec"]["nodeName"] == "node-2"
