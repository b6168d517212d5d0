"""Each file of "Choose a set-up" installs, and a server with its configuration and account places what it should."""

import base64
import re
import subprocess
from contextlib import contextmanager

import pytest
import yaml

from berth_server.app.doctor import KRUNTIMES_LEASE
from testkit import markdown
from testkit.cluster.processes import CRDS
from testkit.e2e.process import ANY_PORT, process
from tests.chart.conftest import chart, tools
from tests.chart.test_setups import FILES, PAGE
from tests.cluster.test_chart import NAMESPACE, PODS, add_pod, server_kubeconfig

__all__ = ["chart", "tools"]  # fixtures
pytestmark = pytest.mark.cluster


@contextmanager
def installed(chart, cluster, name, folder):
    """Install the chart and, because no kubelet runs, start its server here, on loopback."""
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, yaml.safe_load(FILES[name].read_text()))
    for file, data in rendered["Secret"]["data"].items():
        (folder / file).write_bytes(base64.b64decode(data))
    for file, text in rendered.named("ConfigMap", "berth")["data"].items():
        (folder / file).write_text(re.sub(r"/etc/berth/\w+", str(folder), text).replace("[::]:8888", ANY_PORT))
    flags = ("--config", str(folder / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, folder))
    with process(*flags, "--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", "off") as server:
        server.until("leading")
        yield
    assert not [line for line in server.said if "forbidden" in line]


def add_node(cluster, name, cpu, labels=None, taints=()):
    status = {"allocatable": {"cpu": cpu, "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
    node = cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
    cluster.call("PUT", f"/api/v1/nodes/{name}", node | {"spec": {"taints": taints}})


@pytest.fixture
def kubectl(tools, bare_cluster, tmp_path):
    def call(line):
        command = [tools.kubectl, "--kubeconfig", bare_cluster.kubeconfig(), *line.split()]
        return subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()

    return call


@pytest.mark.parametrize(
    ("name", "want_nodes"),
    [
        pytest.param("only-ask", [None, None], id="only-ask"),
        pytest.param("second-scheduler", [None, "dedicated"], id="second-scheduler"),
        pytest.param("extender", [None, "dedicated"], id="extender"),
        pytest.param("replace-kube-scheduler", ["shared", "dedicated"], id="replace-kube-scheduler"),
    ],
)
def test_pods(chart, bare_cluster, kubectl, name, want_nodes, tmp_path):
    """`want_nodes` are those of a Pod of default-scheduler, and of the page's Pod."""
    page = PAGE.read_text()
    key, value, effect = re.findall(r"the taint `(\w+)=(\w+):(\w+)`", page)[0]
    add_node(bare_cluster, "shared", "64")
    add_node(bare_cluster, "dedicated", "4", {key: value}, [{"key": key, "value": value, "effect": effect}])
    add_pod(bare_cluster, "default", "default-scheduler", "1")
    (tmp_path / "hello.yaml").write_text(*markdown.blocks(page, "yaml"))
    (apply, want_created), (wait, want_met) = re.findall(r"^\$ kubectl (.+)\n(.+)$", page, re.MULTILINE)
    assert kubectl(apply) == want_created
    with installed(chart, bare_cluster, name, tmp_path):
        if want_nodes[0]:
            kubectl(wait.replace("hello", "default"))
        if want_nodes[1]:
            assert kubectl(wait) == want_met
    assert [pod["spec"].get("nodeName") for pod in bare_cluster.call("GET", PODS)["items"]] == want_nodes


def test_kruntimes(chart, bare_cluster, kubectl, tmp_path):
    """Berth takes the Lease of the kruntimes scheduler, and tries the example's Runs."""
    kubectl(f"apply -f {CRDS}")
    kubectl("wait crd --all --for condition=Established")
    kubectl("create namespace kruntimes-system")
    kubectl(f"apply -f {markdown.ROOT}/examples/cluster")
    with installed(chart, bare_cluster, "kruntimes", tmp_path):
        assert kubectl(f"get lease {KRUNTIMES_LEASE} -n kruntimes-system -o jsonpath={{.spec.holderIdentity}}")
        kubectl("wait run/hello --for jsonpath={.status.message}")
        assert "NoRuntimePods" in kubectl("get run/hello -o jsonpath={.status.message}")
