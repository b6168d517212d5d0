"""Which scheduler a new Pod gets. tests/cluster/test_routing.py compares these answers with the chart's policy."""

import pytest

from berth_server.config.file import RoutingConfig
from berth_server.kinds.pod.router import Router

STOCK = "default-scheduler"
CLUSTER_CRITICAL = 2_000_000_000
POD = {"named": STOCK, "namespace": "ns", "priority": 0}


@pytest.mark.parametrize(
    ("config", "pod", "want_scheduler", "want_exempt"),
    [
        pytest.param({}, {}, "berth", False, id="an ordinary Pod"),
        pytest.param({}, {"named": "gke.io/optimize-utilization-scheduler"}, "berth", False, id="the default of GKE"),
        pytest.param({}, {"named": "volcano"}, "volcano", False, id="it names a scheduler"),
        pytest.param({}, {"priority": CLUSTER_CRITICAL - 1}, "berth", False, id="just below the system classes"),
        pytest.param({}, {"priority": CLUSTER_CRITICAL}, STOCK, True, id="system-cluster-critical"),
        pytest.param({}, {"priority": CLUSTER_CRITICAL + 1000}, STOCK, True, id="system-node-critical"),
        pytest.param({}, {"namespace": "kube-system"}, STOCK, True, id="kube-system"),
        pytest.param({"exempt_namespaces": ("ns",)}, {}, STOCK, True, id="an exempt namespace"),
        pytest.param({"namespaces": ("ns",)}, {}, "berth", False, id="a chosen namespace"),
        pytest.param({"namespaces": ("other",)}, {}, STOCK, False, id="another namespace is chosen"),
        pytest.param({"enabled": False}, {"namespace": "kube-system"}, STOCK, False, id="no routing"),
    ],
)
def test_the_scheduler_of_a_new_pod(config, pod, want_scheduler, want_exempt):
    router = Router(RoutingConfig(**{"enabled": True} | config), "berth")
    assert router.scheduler_of(**POD | pod, labels={}) == want_scheduler
    assert router.is_exempt(**POD | pod) == want_exempt


@pytest.mark.parametrize(("value", "want"), [("false", STOCK), ("true", "berth")])
def test_a_pod_can_opt_out(value, want):
    router = Router(RoutingConfig(enabled=True), "berth")
    assert router.scheduler_of(**POD, labels={"berth.dev/routing": value}) == want
