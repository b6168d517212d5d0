"""Each critical alert fires on the scrapes of a real server that has its fault, and an outage is logged once."""

import json
from contextlib import contextmanager

import pytest
import yaml

from testkit.chart.alerts import continued, judged, scrape
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, server_kubeconfig
from testkit.chart.rendering import CHART
from testkit.cluster.berth import until
from testkit.cluster.creating import DEFAULT_PODS, add_node, add_pod
from testkit.e2e.process import ANY_PORT, process
from testkit.programs.ports import free_port

pytestmark = pytest.mark.cluster
VALUES = {"kinds": {"pod": {"mode": "schedule"}}}
RBAC = "/apis/rbac.authorization.k8s.io/v1"
FAULTS = {
    "BerthHasNoLeader": ((f"{RBAC}/namespaces/{NAMESPACE}/roles/berth-lease", "leases"), (), "berth_build_info"),
    "BerthStandsStill": (None, ("--driver", "off"), 'berth_pending{queue="active"}'),
    "BerthBindsNothing": ((f"{RBAC}/clusterroles/berth", "pods/binding"), (), 'berth_waiting{reason="B'),
}
"""For each alert: the role and the resource of a lost right, the server's flags, and a series that shows the fault."""


@pytest.fixture
def cluster(chart, bare_cluster):
    chart.install(bare_cluster.kubeconfig(), NAMESPACE, VALUES | {"acceptSharedNodes": True})
    add_node(bare_cluster, "node", "64")
    return bare_cluster


@contextmanager
def serving(cluster, folder, *flags):
    (folder / "berth.json").write_text(json.dumps(VALUES | {"leaseNamespace": NAMESPACE, "logFormat": "json"}))
    files = ("--config", str(folder / "berth.json"), "--kubeconfig", server_kubeconfig(cluster, folder))
    with process(*files, *PATIENT_LEASE, "--listen", ANY_PORT, *flags) as server:
        server.until("serving")
        yield server


def test_every_critical_alert_has_a_fault():
    (group,) = yaml.safe_load((CHART / "files" / "alerts.yaml").read_text())["groups"]
    assert [rule["alert"] for rule in group["rules"] if rule["labels"]["severity"] == "critical"] == list(FAULTS)


@pytest.mark.parametrize("alert", FAULTS)
async def test_a_fault_fires_its_alert(chart, cluster, alert, tmp_path):
    lost_right, flags, sign = FAULTS[alert]
    if lost_right:
        path, resource = lost_right
        role = cluster.call("GET", path)
        cluster.call(
            "PUT", path, role | {"rules": [rule for rule in role["rules"] if resource not in rule["resources"]]}
        )
    address = f"127.0.0.1:{free_port()}"
    leads = alert != "BerthHasNoLeader"

    def shows_the_fault():
        # A scrape can overlap the update of the gauges, of which berth_leader is the last.
        series = scrape(address)
        has_sign = any(name.startswith(sign) and value for name, value in series.items())
        return has_sign and series["berth_leader"] == leads

    with serving(cluster, tmp_path, "--metrics-listen", address, *flags) as server:
        server.until("leading" if leads else "cannot read or write the lease")
        first = scrape(address)
        add_pod(cluster, "web", "berth", "1")
        await until(shows_the_fault, "the metrics show the fault")
        second = scrape(address)
    judged(chart, tmp_path, continued(first, second), {alert}, among='severity="critical"')


async def test_an_outage_is_one_warning_and_one_recovery(cluster, tmp_path):
    with serving(cluster, tmp_path, "--metrics-listen", "off") as server:
        server.until("leading")
        cluster.apiserver.kill()
        server.until("the API server is unavailable")
        cluster.apiserver.start()
        cluster.wait_ready()
        server.until("the API server answers again")
        add_pod(cluster, "web", "berth", "1")
        await until(lambda: "nodeName" in cluster.call("GET", f"{DEFAULT_PODS}/web")["spec"], "the Pod is bound")
        warnings = [line["msg"] for line in server.warnings()]
    print(*server.said, sep="\n")
    assert warnings == ["the API server is unavailable"]
    assert sum(" again" in json.loads(line)["msg"] for line in server.said) == 1
