"""The real kube-scheduler calls the extender of a server process, configured by `berth-server extender-config`."""

import asyncio
import re
import subprocess
from collections import Counter
from contextlib import asynccontextmanager

import pytest
import trustme
import yaml

import berth
from berth_server.placement.extender.guard import RESERVED
from testkit.cluster.api import admin
from testkit.cluster.extender import GROUPS, all_pods, create, deletable_pod, flood, message, reserve_gang, until_pods
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.e2e.process import ANY_PORT, COMMAND, process
from testkit.files.markdown import examples
from testkit.objects.manifests import node_manifest
from testkit.plugins.installing import install_example
from testkit.programs.ports import free_port

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("extender")
    flags = scheduling_flags()
    with running(binaries, folder, folder / "none", flags=flags) as started:
        yield started


@pytest.fixture
async def api(cluster):
    async with admin(cluster) as connected:
        yield connected
        await connected.send("DELETE", "/api/v1/namespaces/default/pods", {"gracePeriodSeconds": 0})
        await connected.send("DELETE", "/api/v1/nodes")


@pytest.fixture
def flags(cluster, tmp_path):
    """Returns the flags of a server with an extender, given the keys of its configuration file."""

    def of(config, *more):
        path = tmp_path / "berth.yaml"
        path.write_text(yaml.safe_dump(config))
        source = (f"--config={path}", f"--kubeconfig={cluster.kubeconfig()}", f"--listen={ANY_PORT}")
        return (*source, "--metrics-listen=off", "--driver=off", f"--extender-listen=127.0.0.1:{free_port()}", *more)

    return of


def printed(*flags):
    """Return the extenders that `extender-config` prints."""
    done = subprocess.run([COMMAND, "extender-config", *flags], capture_output=True, text=True, check=True)
    return yaml.safe_load(done.stdout)["extenders"]


@asynccontextmanager
async def extended(binaries, cluster, folder, flags, **changes):
    """Run a server and kube-scheduler, with preemption. Yields the server's gRPC address."""
    with process(*flags, "--leader-elect=off") as server:
        extenders = [entry | changes for entry in await asyncio.to_thread(printed, *flags)]
        address = await asyncio.to_thread(server.until_serving)
        with scheduling(binaries.scheduler, cluster, folder, *extenders, profiles=[]):
            yield address


@pytest.mark.parametrize("by_name", [pytest.param(True, id="names"), pytest.param(False, id="whole Nodes")])
async def test_the_example_plugin_keeps_pods_off_a_node(binaries, cluster, api, flags, tmp_path, monkeypatch, by_name):
    monkeypatch.setenv("PYTHONPATH", ":".join(map(str, install_example(tmp_path))))
    await create(api, [node_manifest("closed", 8, {"example.com/maintenance": "true"}), node_manifest("open", 2)])
    given = flags({"profiles": [{"name": "default", "plugins": {"Maintenance": {}}}]})
    async with extended(binaries, cluster, tmp_path, given, nodeCacheCapable=by_name):
        await create(api, [deletable_pod(f"p{number}") for number in range(3)])

        def decided(pods):
            bound = [each for each in pods if "nodeName" in each["spec"]]
            return len(bound) == 2 and any("Maintenance (UnderMaintenance)" in message(each) for each in pods)

        pods = await until_pods(api, decided)
        assert Counter(each["spec"].get("nodeName") for each in pods) == {"open": 2, None: 1}
        by_plugin, by_reservation = re.findall(r"node\(s\)[^,.]+", *examples("tasks/extend-kube-scheduler", "text"))
        assert by_plugin in "".join(map(message, pods))
        assert by_reservation == RESERVED  # which `flood` finds in the messages


async def test_a_flood_takes_no_reserved_capacity_and_is_bound_after_its_release(
    binaries, cluster, api, flags, tmp_path
):
    async with extended(binaries, cluster, tmp_path, flags(GROUPS)) as address:
        await flood(api, address)


async def test_preemption_spares_the_node_whose_capacity_is_reserved(binaries, cluster, api, flags, tmp_path):
    """kube-scheduler prefers the victim of lowest priority, whose eviction would be in vain."""
    classes = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in (("middle", 10), ("high", 20))
    ]
    await create(api, [*classes, node_manifest("reserved", 4), node_manifest("other", 4)])
    low, middle = (
        deletable_pod("low", 2, nodeName="reserved"),
        deletable_pod("middle", 4, nodeName="other", priorityClassName="middle"),
    )
    await create(api, [low, middle])
    async with extended(binaries, cluster, tmp_path, flags(GROUPS)) as address, berth.Client(address) as client:
        await reserve_gang(api, client, "one", 1, cpu=2)
        await create(api, [deletable_pod("high", 4, priorityClassName="high")])
        pods = await until_pods(api, lambda pods: any("nodeName" in each["spec"] for each in named(pods, "high")))
        assert {each["metadata"]["name"]: each["spec"]["nodeName"] for each in pods} == {
            "low": "reserved",
            "high": "other",
        }


def named(pods, name):
    return [each for each in pods if each["metadata"]["name"] == name]


async def test_a_standby_redirects_to_the_leader_with_certificates_and_rbac(binaries, cluster, api, flags, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca := tmp_path / "ca.pem")
    authority.issue_cert("berth.example").private_key_and_cert_chain_pem.write_to_path(own := tmp_path / "berth.pem")
    issued = authority.issue_cert("scheduler.example", common_name="system:kube-scheduler")
    issued.private_key_and_cert_chain_pem.write_to_path(theirs := tmp_path / "scheduler.pem")
    config = {"certificateUsers": {"system:kube-scheduler": {"user": "scheduler"}}}
    tls = (f"--tls-cert-file={own}", f"--tls-key-file={own}", f"--extender-client-ca-file={ca}")
    side = (f"--scheduler-ca-file={ca}", f"--scheduler-cert-file={theirs}", f"--scheduler-key-file={theirs}")
    await create(api, [node_manifest("n1", 2), deletable_pod("p")])
    standby_flags = flags(config, *tls)
    with process(*flags(config, *tls)) as leader:
        extenders = await asyncio.to_thread(printed, *standby_flags, *side, "--server-name=berth.example")
        await asyncio.to_thread(leader.until, "leading")
        with process(*standby_flags) as standby:
            await asyncio.to_thread(standby.until_serving)
            with scheduling(binaries.scheduler, cluster, tmp_path, *extenders):
                await until_pods(api, lambda pods: "code 403" in message(pods[0]))
                await grant(api, "scheduler")
                await until_pods(api, lambda pods: "nodeName" in pods[0]["spec"])
        line = await asyncio.to_thread(leader.until, "call")
    assert (line["verb"], line["caller"], line["item"]) == ("extender_bind", "user:scheduler", "Pod/p")
    assert (await all_pods(api))[0]["spec"]["nodeName"] == "n1"


async def grant(api, user):
    needed = (("get", "placements"), ("list", "candidates"), ("create", "bindings"))
    rules = [{"apiGroups": ["placement.berth.dev"], "resources": [what], "verbs": [verb]} for verb, what in needed]
    path, metadata = "/apis/rbac.authorization.k8s.io/v1", {"name": "extender"}
    await api.send("POST", f"{path}/clusterroles", {"metadata": metadata, "rules": rules})
    role, subjects = {"kind": "ClusterRole", "name": "extender"}, [{"kind": "User", "name": user}]
    await api.send("POST", f"{path}/clusterrolebindings", {"metadata": metadata, "roleRef": role, "subjects": subjects})
