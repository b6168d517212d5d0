"""Berth on clusters without kruntimes, with a released kruntimes, and without the optional rights."""

import asyncio

import pytest
import yaml

from berth_server.config.file import Config, GroupsConfig
from berth_server.objects.followed import Absence
from testkit.cluster.api import admin
from testkit.cluster.berth import serving, until
from testkit.cluster.configs import SCHEDULER, SCHEDULING
from testkit.cluster.creating import create_node, create_pod
from testkit.cluster.faults import LANDED, LOST
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.processes import CRDS, install
from testkit.cluster.proxy import proxying
from testkit.e2e.process import process

pytestmark = pytest.mark.cluster
RBAC = "/apis/rbac.authorization.k8s.io/v1"
RUN_CRD = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/runs.kruntimes.io"


def install_released_crd(cluster, folder):
    """Install the Run CRD in the shape of kruntimes v0.0.3, which has no status.assignedPodUID."""
    crd = yaml.safe_load((CRDS / "runs.yaml").read_text())
    del crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["properties"]["assignedPodUID"]
    (folder / "runs.yaml").write_text(yaml.safe_dump(crd))
    install(cluster, folder / "runs.yaml")


async def until_placed(api, path, count, where):
    """Wait until `count` objects of a collection are assigned, and return their candidates."""
    async with asyncio.timeout(120):
        while len(found := [at for each in (await api.send("GET", path))["items"] if (at := where(each))]) < count:
            await asyncio.sleep(0.2)
    return found


@pytest.mark.parametrize("release", ["1.38", "1.34"])
async def test_pods_first_and_runs_later(bare_cluster_of, release, tmp_path):
    """One process leads and binds 200 Pods without any CRD, and places Runs once their CRD is installed."""
    cluster = bare_cluster_of(release)
    config = {"kinds": {"pod": {"mode": "schedule", "schedulerNames": [SCHEDULER]}}, "groups": {"podGroup": "v1alpha2"}}
    (tmp_path / "berth.yaml").write_text(yaml.safe_dump(config))
    flags = ("--kubeconfig", str(cluster.kubeconfig()), "--config", str(tmp_path / "berth.yaml"))
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        await in_parallel(create_node(api, f"n{number}", "10") for number in range(20))
        with process(*flags, "--listen", "127.0.0.1:0", "--metrics-listen", "off") as server:
            await asyncio.to_thread(server.until, "leading")
            await in_parallel(create_pod(api, namespace, f"p{number}", "1") for number in range(200))
            nodes = await until_placed(api, "/api/v1/pods", 200, lambda pod: pod["spec"].get("nodeName"))
            assert {nodes.count(name) for name in nodes} == {10}

            await asyncio.to_thread(install_released_crd, cluster, tmp_path)
            pods = [await add_pod(api, namespace, name, {"runs": "2500m"}) for name in ("r1", "r2")]
            async with beating(api, pods):
                await in_parallel(api.create(run_manifest(namespace, f"run{number}")) for number in range(5))
                runs = "/apis/kruntimes.io/v1alpha1/runs"
                await until_placed(api, runs, 1, lambda run: run.get("status", {}).get("phase") == "Pending")
                placed = await until_placed(api, runs, 4, lambda run: run.get("status", {}).get("assignedPod"))
            assert sorted(placed) == ["r1", "r1", "r2", "r2"]


async def test_a_crd_comes_and_goes(bare_cluster, tmp_path):
    """Each change is logged once, and the view stays fresh while the API is absent."""
    config = Config(groups=GroupsConfig("v1alpha2", "off"))
    async with admin(bare_cluster) as api, serving(bare_cluster.kubeconfig(), config=config) as berth:
        views, namespace = berth.service.ingest.watch_caches, await api.new_namespace()
        absent = {kind for kind, view in views.items() if view.absent}
        assert absent == {"Run", "PersistentWorkspace", "WorkflowRun", "PodGroup"}
        for _ in range(2):
            await asyncio.to_thread(install_released_crd, bare_cluster, tmp_path)
            await api.create(run_manifest(namespace, "a"))
            await until(lambda: len(berth.service.state.items) == 1, "the Run is seen")
            await api.send("DELETE", RUN_CRD)
            await until(lambda: views["Run"].absent is Absence.NOT_SERVED, "the API is gone")
            assert not berth.service.state.items
        gone, back = (
            "runs.kruntimes.io v1alpha1 is not served: it counts as empty",
            "runs.kruntimes.io is available now",
        )
        lines = [line for line, _ in berth.log.lines]
        assert [line for line in lines if line.startswith("runs.kruntimes.io")] == [gone, back, gone, back, gone]
        assert sum("persistentworkspaces" in line for line in lines) == 1
        assert berth.service.ingest.age("PersistentWorkspace") < 30


async def test_unknown_outcomes_without_the_uid(bare_cluster, tmp_path):
    """Whether or not the write landed, the only slot gets one Run, which is counted once."""
    await asyncio.to_thread(install_released_crd, bare_cluster, tmp_path)
    for fault in (*LANDED.values(), *LOST.values()):
        async with admin(bare_cluster) as api, proxying(bare_cluster) as proxy:
            namespace = await api.new_namespace()
            await add_pod(api, namespace, "p", {"runs": 1})
            await in_parallel(api.create(run_manifest(namespace, name)) for name in "ab")
            proxy.on(lambda request: request.is_assignment, fault)
            async with serving(bare_cluster.kubeconfig(server=proxy.url)) as berth:
                await until(lambda: berth.scheduled > 0, "a Run is counted as scheduled")
                await berth.quiet()
                runs = [await api.get("Run", namespace, name) for name in "ab"]
                assert sorted(run.get("status", {}).get("assignedPod", "") for run in runs) == ["", "p"]
                assert berth.scheduled == 1
            await api.clear(namespace)


async def test_optional_rights(bare_cluster):
    """With rights on Pods and Nodes alone, Berth binds what it can. It follows rights that are granted and revoked."""
    rules = [{"apiGroups": [""], "resources": ["nodes", "pods", "pods/status", "pods/binding"], "verbs": ["*"]}]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "few"}
    binding = {"metadata": {"name": "few"}, "roleRef": role, "subjects": [{"kind": "User", "name": "nobody"}]}
    async with admin(bare_cluster) as api:

        async def grant(*more):
            await api.send("PUT", f"{RBAC}/clusterroles/few", {"metadata": {"name": "few"}, "rules": [*rules, *more]})

        await grant()
        await api.send("POST", f"{RBAC}/clusterrolebindings", binding)
        namespace = await api.new_namespace()
        await create_node(api, "n1", "4")
        await create_pod(api, namespace, "plain", "1")
        async with serving(bare_cluster.kubeconfig("nobody"), config=SCHEDULING) as berth:
            views = berth.service.ingest.watch_caches
            assert (views["Run"].absent, views["Namespace"].absent) == (Absence.NOT_SERVED, Absence.FORBIDDEN)
            await until(lambda: berth.scheduled == 1, "the Pod is bound")
            await grant({"apiGroups": [""], "resources": ["namespaces"], "verbs": ["list", "watch"]})
            await until(lambda: views["Namespace"].absent is None, "the right is used")
            assert ("", namespace) in views["Namespace"].known
            await grant()
            await until(
                lambda: views["Namespace"].absent is Absence.FORBIDDEN, "the next watch is refused", patience=90
            )
            assert not views["Namespace"].known
            (line,) = (line for line, _ in berth.log.lines if "csinodes" in line)
            assert line == (
                "cannot list csinodes.storage.k8s.io, so Pods with CSI volumes are not bound: "
                "add list and watch on csinodes.storage.k8s.io to Berth's ClusterRole"
            )
