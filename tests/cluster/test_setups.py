"""Each file of "Choose a set-up" installs, and a server with its configuration and account places what it should.

Neither doctor and no alert finds fault with it.
"""

import asyncio
import re
import subprocess
import time
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest
import yaml

from berth_server.kube.election.lease import KRUNTIMES_LEASE
from testkit.chart.alerts import continued, judged, scrape
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, account_token, server_kubeconfig, write_server_files
from testkit.chart.setups import FILES, PAGE
from testkit.cluster import kruntimes
from testkit.cluster.api import admin
from testkit.cluster.creating import DEFAULT_PODS, add_node, add_pod
from testkit.cluster.guard import guarding
from testkit.cluster.processes import CRDS
from testkit.e2e.process import ANY_PORT, COMMAND, environment, process
from testkit.files import markdown
from testkit.kruntimes.real_api import install_controller_crds, playing
from testkit.programs.ports import free_port

pytestmark = pytest.mark.cluster
NOT_OF_SPEED = 'alertname!~"BerthDecidesSlowly|BerthEventLoopStalls"'
"""These two would measure the other tests on this machine."""


@contextmanager
def installed(chart, cluster, name, folder):
    """Install the chart and, because no kubelet runs, start its server here, on loopback. It must end up healthy.

    Yields a function that runs the commands of the release's alerts, and further ones, with the token of the notes,
    and the environment of those commands.
    """
    values = yaml.safe_load(FILES[name].read_text())
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, values)
    write_server_files(rendered, folder)
    (folder / "token").write_text(account_token(cluster, "berth-viewer", "berth"))
    flags = ("--config", str(folder / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, folder))
    metrics = f"127.0.0.1:{free_port()}"
    ports = ("--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", metrics)
    guards_metrics = f"127.0.0.1:{free_port()}"
    guard = guarding(cluster, rendered, folder, guards_metrics) if rendered.all("StatefulSet") else nullcontext()
    with guard as guards, process(*flags, *ports, *PATIENT_LEASE) as server:
        variables = environment() | {
            "BERTH_SERVER": server.until_serving(),
            "BERTH_CA_FILE": str(folder / "ca.crt"),
            "BERTH_TOKEN_FILE": str(folder / "token"),
        }
        server.until("leading")

        def follow_the_alerts(*more):
            rule = chart.render(values | {"metrics": {"prometheusRule": {"enabled": True}}})["PrometheusRule"]
            suggested = set(re.findall(r"`(berth [^`]+)`", str(rule)))
            assert len(suggested) >= 5
            for line in (*sorted(suggested), *more):
                run_without_warning(line.replace("decisions", "decisions --once").split(), variables)

        yield follow_the_alerts, variables
        first = scrape_at_rest(metrics)
        assert len(run_without_warning(["berth-server", "doctor", *flags], environment()).splitlines()) <= 15
        run_without_warning(["berth", "doctor"], variables)
        second = scrape_at_rest(metrics)
        if guards:
            second |= {name: value for name, value in scrape(guards_metrics).items() if name.startswith("berth_guard_")}
    judged(chart, folder, continued(first, second), set(), values, among=NOT_OF_SPEED)
    assert not [line for line in server.said if "forbidden" in line]


def scrape_at_rest(address):
    """Gauges lag behind by some seconds."""
    for _ in range(60):
        series = scrape(address)
        if series["berth_leader"] and not series['berth_pending{queue="active"}']:
            break
        time.sleep(1)
    return series


def run_without_warning(command, variables):
    program, *arguments = command
    done = subprocess.run(
        [Path(COMMAND).with_name(program), *arguments], env=variables, capture_output=True, text=True, check=False
    )
    output = done.stdout + done.stderr
    print("$", *command, "\n", output)
    assert done.returncode == 0, output
    assert not re.search(r"warning|failed|may not|cannot list|not allowed", output, re.IGNORECASE), output
    return output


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
        pytest.param("all-pods", [None, "dedicated"], id="all-pods"),
        pytest.param("second-scheduler", [None, "dedicated"], id="second-scheduler"),
        pytest.param("extender", [None, "dedicated"], id="extender"),
        pytest.param("replace-kube-scheduler", ["shared", "dedicated"], id="replace-kube-scheduler"),
    ],
)
def test_pods(chart, bare_cluster, kubectl, name, want_nodes, tmp_path):
    """`want_nodes` are those of an earlier Pod of default-scheduler, and of the page's Pod."""
    page = PAGE.read_text()
    key, value, effect = re.findall(r"the taint `(\w+)=(\w+):(\w+)`", page)[0]
    add_node(bare_cluster, "shared", "64")
    add_node(bare_cluster, "dedicated", "4", {key: value}, [{"key": key, "value": value, "effect": effect}])
    add_pod(bare_cluster, "default", "default-scheduler", "1")
    kubectl('run dns -n kube-system --image dns --overrides {"spec":{"nodeName":"shared"}}')
    (tmp_path / "hello.yaml").write_text(*markdown.blocks(page, "yaml"))
    (apply, want_created), (wait, want_met) = re.findall(r"^\$ kubectl (.+)\n(.+)$", page, re.MULTILINE)
    assert kubectl(apply) == want_created
    with installed(chart, bare_cluster, name, tmp_path) as (follow_the_alerts, _):
        if want_nodes[0]:
            kubectl(wait.replace("hello", "default"))
        if want_nodes[1]:
            assert kubectl(wait) == want_met
        if name == "second-scheduler":
            kubectl("create deployment web --image web")
            follow_the_alerts("berth version", "berth why pod/default", "berth why web")
    assert [pod["spec"].get("nodeName") for pod in bare_cluster.call("GET", DEFAULT_PODS)["items"]] == want_nodes


def test_kruntimes(chart, bare_cluster, kubectl, tmp_path):
    """Berth takes the Lease of the kruntimes scheduler, and tries the example's Runs."""
    kubectl(f"apply -f {CRDS}")
    kubectl("wait crd --all --for condition=Established")
    kubectl("create namespace kruntimes-system")
    kubectl(f"apply -f {markdown.ROOT}/examples/cluster")
    with installed(chart, bare_cluster, "kruntimes", tmp_path) as (follow_the_alerts, _):
        assert kubectl(f"get lease {KRUNTIMES_LEASE} -n kruntimes-system -o jsonpath={{.spec.holderIdentity}}")
        kubectl("wait run/hello --for jsonpath={.status.message}")
        assert "NoRuntimePods" in kubectl("get run/hello -o jsonpath={.status.message}")
        follow_the_alerts("berth why run/hello")


async def test_the_page_on_workflows(chart, bare_cluster, kubectl, tmp_path):
    """The page's commands get the page's answer, with the token of the notes, from a Runtime of one slot."""
    page = (markdown.ROOT / "docs/tasks/workflows.md").read_text()
    apply, why = (block.strip() for block in markdown.blocks(page, "sh"))
    (want_at_first,) = markdown.blocks(page, "text")
    kubectl(f"apply -f {CRDS}")
    install_controller_crds(bare_cluster)
    kubectl("wait crd --all --for condition=Established")
    kubectl("create namespace kruntimes-system")
    kubectl("create namespace data")

    with installed(chart, bare_cluster, "kruntimes", tmp_path) as (_, variables):

        async def until_why_says(phrase):
            async with asyncio.timeout(60):
                while phrase not in await asyncio.to_thread(run_without_warning, why.split(), variables):
                    await asyncio.sleep(0.1)

        async with admin(bare_cluster) as api, playing(api, "data"):
            await kruntimes.add_pod(api, "data", "shell-1", {"runs": 1})
            kubectl("-n data label pod shell-1 runtime=shell --overwrite")
            kubectl(apply.removeprefix("kubectl ").replace("examples/", f"{markdown.ROOT}/examples/"))
            await until_why_says(want_at_first.strip())
            await until_why_says("position 1 of 1 waiting for runtime shell")
