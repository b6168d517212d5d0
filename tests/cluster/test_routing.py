"""The chart's routing policy on a real API server: Berth predicts it, the command line finds it, and it ends."""

import json
from itertools import product

import pytest

from berth_server.app.components import router_of
from berth_server.config.loading import parse_config
from testkit.cli import berth
from testkit.cluster.creating import DEFAULT_PODS, add_node
from testkit.cluster.listing_users import kubeconfig_of
from testkit.cluster.routing import ALL_PODS, KUBE_SCHEDULER, UNROUTED_GANG, new_pods_get, until_new_pods_get

pytestmark = pytest.mark.cluster

NAMED = (KUBE_SCHEDULER, "gke.io/optimize-utilization-scheduler", "berth", "third")
PRIORITIES = {"": 0, "highest": 10**9, "system-cluster-critical": 2 * 10**9}


def test_the_life_of_the_policy(chart, bare_cluster, tmp_path):
    cluster = bare_cluster
    for namespace in ("hooks", "later", "shop"):
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    highest = {"metadata": {"name": "highest"}, "value": PRIORITIES["highest"]}
    cluster.call("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", highest)

    for chosen in (["default", "hooks", "berth"], []):
        routing = {"enabled": True, "namespaces": chosen, "exemptNamespaces": ["hooks"]}
        rendered = chart.install(cluster.kubeconfig(), "berth", ALL_PODS | {"routing": routing, "extraObjects": []})
        until_new_pods_get(cluster, "berth")
        check_prediction(cluster, router_of(parse_config(rendered.config)))
        if chosen:
            uninstall = ["uninstall", "berth", "--no-hooks"]  # no kubelet would run the Job that removes taints
            chart.run([*uninstall, "--namespace", "berth", "--kubeconfig", str(cluster.kubeconfig())])
            until_new_pods_get(cluster, KUBE_SCHEDULER)
    check_command_line(cluster, tmp_path)

    ending = cluster.call("DELETE", "/api/v1/namespaces/berth")
    until_new_pods_get(cluster, KUBE_SCHEDULER)  # no controller runs, so the namespace stays Terminating
    cluster.call("PUT", "/api/v1/namespaces/berth/finalize", ending | {"spec": {}})  # as its controller would
    until_new_pods_get(cluster, KUBE_SCHEDULER)


def check_prediction(cluster, router):
    for named, namespace, priority in product(NAMED, ("default", "hooks", "later", "berth", "kube-system"), PRIORITIES):
        got = new_pods_get(cluster, namespace, schedulerName=named, priorityClassName=priority)
        assert got == router.scheduler_of(named, namespace, PRIORITIES[priority], {}), (named, namespace, priority)
    for named, value in product(NAMED, ("false", "true", "")):
        labels = {"berth.dev/routing": value}
        got = new_pods_get(cluster, labels=labels, schedulerName=named)
        assert got == router.scheduler_of(named, "default", 0, labels), (named, value)
    assert new_pods_get(cluster, labels={"berth.dev/routing": "false"}) == KUBE_SCHEDULER
    assert new_pods_get(cluster, nodeName="n") == new_pods_get(cluster, "berth") == KUBE_SCHEDULER


def check_command_line(cluster, folder):
    """A user who may not read the policy gets a warning."""
    add_node(cluster, "n", "8")
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j", "controller": True}
    spec = {"containers": [{"name": "main", "image": "main"}]}
    cluster.call("POST", DEFAULT_PODS, {"metadata": {"name": "routed", "ownerReferences": [owner]}, "spec": spec})
    (folder / "gang.json").write_text(json.dumps(UNROUTED_GANG))
    for kubeconfig, lacks_candidate_list in (
        (cluster.kubeconfig(), False),
        (kubeconfig_of(cluster, ["pods", "nodes"]), True),
    ):
        result = berth("simulate", "-f", str(folder / "gang.json"), "-n", "default", "--kubeconfig", str(kubeconfig))
        assert "Job default/train" in result.stdout, result.output
        assert ("only Berth reads" in result.output) == lacks_candidate_list
        assert ("cannot list mutatingadmissionpolicies" in result.output) == lacks_candidate_list
