"""Gangs after their first start, on a real API server. The tests act as the kubelet."""

import time
from dataclasses import replace

import pytest
import yaml

from berth_server.api.ports import ObjectRef
from berth_server.config.file import QueueConfig
from berth_server.kube.memory.edits import merge_patch
from testkit.chart.server_settings import understood
from testkit.chart.setups import FILES
from testkit.cluster.api import admin, path_of
from testkit.cluster.berth import serving, until
from testkit.cluster.binaries import RELEASE
from testkit.cluster.configs import WITH_POD_GROUPS
from testkit.cluster.controllers import controlling
from testkit.cluster.creating import create_node
from testkit.cluster.gangs import create_group
from testkit.cluster.gates import workload_flags
from testkit.cluster.polling import bound, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def pod_spec(group):
    main = {"name": "main", "image": "main", "resources": {"requests": {"cpu": "1"}}}
    member = {"schedulerName": "berth", "schedulingGroup": {"podGroupName": group}}
    return member | {"restartPolicy": "Never", "containers": [main]}


async def test_a_job_completes_despite_a_failure_a_restart_and_garbage_collection(bare_cluster_of):
    """A Job of 3 completions, 2 at a time. Its last Pod fails, and Berth knows of the others only from the PodGroup."""
    cluster = bare_cluster_of(RELEASE, flags=workload_flags())
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pods, jobs = path_of("Pod", namespace), f"/apis/batch/v1/namespaces/{namespace}/jobs"
        group = f"/apis/scheduling.k8s.io/v1beta1/namespaces/{namespace}/podgroups/g"

        async def end_next(count, phase):
            names = bound(await eventually(api, pods, lambda found: len(bound(found)) == count))
            for name in names:
                await api.patch("Pod", namespace, name, {"status": {"phase": phase}})
            return names

        await create_node(api, "n", "2", pods="110")
        await create_group(api, namespace, "g", 2, "")
        spec = {"completions": 3, "parallelism": 2, "template": {"spec": pod_spec("g")}}
        await api.send("POST", jobs, {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec})
        with controlling(cluster, "job"):
            async with serving(cluster.kubeconfig(), config=WITH_POD_GROUPS):
                done = await end_next(2, "Succeeded")
                await eventually(api, pods, lambda found: len(bound(found)) == 1)
                await eventually(api, f"{jobs}/j", lambda job: job["status"].get("succeeded") == 2)
                for name in done:
                    await api.delete(ObjectRef("Pod", namespace, name))
                await eventually(api, group, lambda found: "2 succeeded" in str(found.get("status")))
            await end_next(1, "Failed")
            async with serving(cluster.kubeconfig(), config=WITH_POD_GROUPS):
                await end_next(1, "Succeeded")
                await eventually(api, f"{jobs}/j", lambda job: job["status"].get("succeeded") == 3)


async def test_a_replacement_gets_its_node_while_another_gang_waits_for_the_rack(bare_cluster_of, chart, tmp_path):
    """The settings are those of All Pods with the values for training."""
    files = FILES["all-pods"], FILES["all-pods"].with_name("training.yaml")
    values = merge_patch(*(yaml.safe_load(file.read_text()) for file in files))
    own = {"groups": {"podGroup": "v1beta1"}, "config": {"queue": {"reserveAfter": "1s"}}}
    _settings, config = understood(chart.render(merge_patch(values, own)), tmp_path)
    cluster = bare_cluster_of(RELEASE, flags=workload_flags())
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pods = path_of("Pod", namespace)

        async def submit(name):
            await create_group(api, namespace, name, 2, "rack")
            spec = {"completions": 2, "parallelism": 2, "template": {"spec": pod_spec(name)}}
            job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}
            await api.send("POST", f"/apis/batch/v1/namespaces/{namespace}/jobs", job)

        for node in "ab":
            await create_node(api, node, "1")
            await api.patch("Node", "", node, {"metadata": {"labels": {"rack": "r"}}}, status=False)
        with controlling(cluster, "job"):
            async with serving(cluster.kubeconfig(), config=config) as berth:
                kept_places = berth.service.state.kept_places
                await submit("runs")
                survivor, lost = bound(await eventually(api, pods, lambda found: len(bound(found)) == 2))
                await api.patch("Pod", namespace, survivor, {"status": {"phase": "Running"}})
                await submit("waits")
                await until(lambda: kept_places.standings, "the rack is kept")
                [before] = kept_places.standings

                await api.patch("Pod", namespace, lost, {"status": {"phase": "Failed"}})
                await eventually(api, pods, lambda found: len(found["items"]) == 5)
                created = time.monotonic()
                [replacement] = bound(await eventually(api, pods, bound))
                print(f"bound {time.monotonic() - created:.2f} s after its creation")
                assert replacement.startswith("runs-")
                assert [(each.created_at, each.kept) for each in kept_places.standings] == [
                    (before.created_at, before.kept)
                ]


async def test_two_restarting_gangs_do_not_each_get_a_part(bare_cluster_of):
    """Two gangs of 3 restart on 4 free slots while their old Pods terminate."""
    cluster = bare_cluster_of(RELEASE, flags=workload_flags())
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pods = path_of("Pod", namespace)

        async def create(name, **more):
            metadata, spec = {"name": name, "namespace": namespace}, pod_spec(name[0]) | more
            await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})

        await create_node(api, "n", "10", pods="110")
        for group in "gh":
            await create_group(api, namespace, group, 3, "")
            for name in (f"{group}-old{number}" for number in range(3)):
                await create(name, nodeName="n")
                await api.send("DELETE", path_of("Pod", namespace, name), {"gracePeriodSeconds": 3600})
        async with serving(cluster.kubeconfig(), config=WITH_POD_GROUPS) as berth:
            for name in ("g0", "h0", "g1", "h1", "g2", "h2"):
                await create(name)
                await berth.quiet()
            # The groups may have the same creation time, so either can go first.
            placed = bound(await eventually(api, pods, lambda found: len(bound(found)) >= 3))
            assert placed in (["g0", "g1", "g2"], ["h0", "h1", "h2"])
            waits = path_of("Pod", namespace, "h2" if "g2" in placed else "g2")
            await eventually(api, waits, lambda pod: "Insufficient cpu" in str(pod["status"]))
            for number in range(3):
                await api.delete(ObjectRef("Pod", namespace, f"h-old{number}"))
            await eventually(api, pods, lambda found: len(bound(found)) == 6)


async def test_a_gang_gets_a_standing_reservation_that_survives_a_restart(bare_cluster_of):
    """A gang of 4 waits on a Node of 4 cpu. The slot that a small Pod frees is kept, also by the next leader."""
    cluster, config = bare_cluster_of(RELEASE, flags=workload_flags()), replace(WITH_POD_GROUPS, queue=QueueConfig(1.0))
    async with admin(cluster) as api:
        namespace = await api.new_namespace()

        async def create(name, **more):
            metadata, spec = {"name": name, "namespace": namespace}, pod_spec("g") | more
            await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})

        await create_node(api, "n", "4", pods="110")
        await create_group(api, namespace, "g", 4, "")
        for number in range(4):
            await create(f"old{number}", nodeName="n", schedulingGroup=None)
            await create(f"g{number}")
        for number in range(2):
            async with serving(cluster.kubeconfig(), config=config) as berth:
                await until(
                    lambda: bool(berth.service.state.kept_places.standings), "the gang has a standing reservation"
                )
                await api.delete(ObjectRef("Pod", namespace, f"old{number}"))
                name = ("Pod", namespace, f"old{number}")
                await until(lambda name=name: name not in berth.service.state.item_uids, "the slot is free")
                await create("small", schedulingGroup=None)
                small = path_of("Pod", namespace, "small")
                await eventually(api, small, lambda pod: "waited longer" in str(pod["status"]))
                await api.delete(ObjectRef("Pod", namespace, "small"))
        async with serving(cluster.kubeconfig(), config=config):
            for name in ("old2", "old3"):
                await api.delete(ObjectRef("Pod", namespace, name))
            await eventually(api, path_of("Pod", namespace), lambda found: bound(found) == ["g0", "g1", "g2", "g3"])
