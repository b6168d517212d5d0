"""The real Helm never refuses to upgrade a release that schedules Pods, and keeps what its waiting Pods need."""

import pytest
import yaml

from testkit import release
from testkit.chart.rendering import CHART, RefusedError
from testkit.chart.setups import FILES
from testkit.cluster.binaries import RELEASE
from testkit.cluster.gates import workload_flags

pytestmark = pytest.mark.cluster


@pytest.fixture
def bare_cluster(bare_cluster_of):
    return bare_cluster_of(RELEASE, flags=workload_flags())


@pytest.fixture
def helm(chart, bare_cluster):
    """Return a function that runs a verb of Helm on the release, and returns the server's configuration."""
    where = ["--namespace=berth", f"--kubeconfig={bare_cluster.kubeconfig()}"]

    def run(verb, folder, *flags):
        chart.run([verb, "berth", str(folder), *where, "--create-namespace", *flags])
        config_map = bare_cluster.call("GET", "/api/v1/namespaces/berth/configmaps/berth")
        return yaml.safe_load(config_map["data"]["berth.yaml"])

    return run


def test_only_the_start_of_scheduling_on_shared_nodes_is_refused(helm, tmp_path):
    release.export(tmp_path, "charts/berth")
    helm("install", tmp_path / "charts/berth")
    with pytest.raises(RefusedError, match="acceptSharedNodes"):
        helm("upgrade", CHART, "--set=kinds.pod.mode=schedule")

    helm("upgrade", tmp_path / "charts/berth", "--set=kinds.pod.mode=schedule,acceptSharedNodes=true")
    for way in ("--set=kinds.pod.mode=schedule", "--reuse-values", "--reset-then-reuse-values"):
        assert helm("upgrade", CHART, way)["kinds"]["pod"]["mode"] == "schedule"


@pytest.mark.parametrize(
    ("flags", "allocates"),
    [pytest.param([], True, id="all namespaces"), pytest.param(["--set=routing.namespaces={a}"], False, id="some")],
)
def test_the_way_back_from_routing_keeps_what_routed_pods_need(helm, flags, allocates):
    routed = helm("install", CHART, f"--values={FILES['all-pods']}", *flags)
    del routed["kinds"]["pod"]["routing"]
    assert routed["preemption"]["enabled"]
    assert routed["kinds"]["pod"].get("allocateDevices", False) == allocates
    assert routed["groups"]["podGroup"] == "v1beta1"

    for _ in range(3):
        assert helm("upgrade", CHART, "--reset-then-reuse-values", "--set=routing.enabled=false") == routed


@pytest.mark.parametrize("ending", ["kinds.pod.mode=read", "extender.enabled=true"])
def test_former_routing_yields_to_values_and_ends_with_the_setup(helm, ending):
    def upgrade(values):
        return helm("upgrade", CHART, "--reset-then-reuse-values", f"--set={values}")

    helm("install", CHART, f"--values={FILES['all-pods']}")
    upgrade("routing.enabled=false")
    assert "allocateDevices" not in upgrade("kinds.pod.allocateDevices=false")["kinds"]["pod"]

    upgrade(ending)
    assert "preemption" not in upgrade("kinds.pod.mode=schedule,acceptSharedNodes=true")
