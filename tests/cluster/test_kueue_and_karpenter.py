"""The guide's manifests beside the real Kueue and Karpenter. What kube-scheduler starts, Berth must start too."""

import asyncio
import json
from dataclasses import replace

import pytest

from berth_server.config.file import PreemptionConfig, QueueConfig
from berth_server.kube.memory.edits import merge_patch
from testkit.cluster.berth import until
from testkit.cluster.terminal import Terminal
from testkit.neighbours.site import CONFIG, SCHEDULERS, example, site
from testkit.paths import ROOT
from testkit.pods import pod_json

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.neighbours,
    pytest.mark.timeout(600),
]
ZONE, RACK, HOST = "topology.kubernetes.io/zone", "example.com/rack", "kubernetes.io/hostname"
GPU = "nvidia.com/gpu"


@pytest.fixture(params=SCHEDULERS)
def scheduler(request):
    return request.param


def deployment(name, replicas, cpu, **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": pod_json(cpu=cpu, **spec)["spec"]}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"kind": "Deployment", "metadata": {"name": name, "namespace": "default"}, "spec": spec}


def queued(name, size, *, completions=None, priority=None, topology=None):
    """The guide's Job with a fixed size."""
    metadata = {"name": name, "annotations": None, "labels": {"kueue.x-k8s.io/priority-class": priority}}
    of_pods = {
        "labels": {"berth.dev/pod-group-name": name},
        "annotations": {"kueue.x-k8s.io/podset-required-topology": topology},
    }
    spec = {"parallelism": size, "completions": completions or size, "template": {"metadata": of_pods}}
    return merge_patch(*example("queued-gang"), {"metadata": metadata, "spec": spec})


def quota_only():
    return [thing | {"spec": {}} if thing["kind"] == "ResourceFlavor" else thing for thing in example("kueue")]


def names(pods):
    return {pod["metadata"]["name"] for pod in pods}


async def succeed(here, pods):
    for pod in pods:
        await here.objects.patch(pod, {"status": {"phase": "Succeeded"}}, "/status")


async def test_a_queued_gang_scales_up_from_zero_in_one_zone(tmp_path, scheduler):
    change = {"metadata": {"labels": {"kueue.x-k8s.io/queue-name": "research"}}}
    async with site(tmp_path, scheduler, with_kueue=True, with_karpenter=True) as here:
        await here.apply(*quota_only(), *example("node-pool"), merge_patch(*example("zonal-gang"), change))
        assert len(await here.domains(await here.running("train", 4), ZONE)) == 1


async def test_a_pod_that_gets_no_node_does_not_block_others(tmp_path, scheduler):
    """`large` waits for one particular Node. Karpenter sees room for `web` there, and so adds none."""
    async with site(tmp_path, scheduler, with_karpenter=True) as here:
        await here.apply(*example("node-pool"), deployment("service", 1, "1"))
        (host,) = await here.domains(await here.running("service", 1), "kubernetes.io/hostname")
        await here.apply(deployment("large", 1, "3500m", nodeSelector={"kubernetes.io/hostname": host}))
        await here.refused("large")
        await asyncio.sleep(12)  # two of the checks that would make a standing reservation
        await here.apply(deployment("web", 1, "1"))
        await here.running("web", 1)


def booting_pool():
    node_class, pool = example("node-pool")
    booting = {"startupTaints": [{"key": "booting", "effect": "NoSchedule"}]}
    change = {"spec": {"template": {"spec": booting}, "disruption": {"consolidateAfter": "Never"}}}
    return node_class, merge_patch(pool, change)


async def registered(here, count):
    async def read():
        nodes = await here.objects.listed("Node")
        return [node for node in nodes if "karpenter.sh/registered" in node["metadata"]["labels"]]

    return await here.until(f"{count} new Nodes", read, lambda nodes: len(nodes) == count)


async def test_small_pods_leave_a_gang_its_new_nodes(tmp_path):
    """The Nodes become ready one by one. Each is the emptiest when a small Pod arrives that has room elsewhere."""
    gang = queued("train", 4)
    gang["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "3700m"
    config = replace(CONFIG, queue=QueueConfig())
    async with site(tmp_path, "berth", with_karpenter=True, config=config, boots_nodes=False) as here:
        # Without a zone, the default spreading would prefer the old Node anyway.
        await here.kubelet.add_node("old", {"cpu": "3", "memory": "8Gi"}, labels={ZONE: "test-zone-a"})
        await here.apply(*booting_pool(), deployment("service", 1, "1"))
        await here.running("service", 1)
        await here.apply(gang)

        *first, last = new = await registered(here, 4)
        for number, node in enumerate(first):
            await here.boot(node)
            await here.apply(deployment(f"small{number}", 1, "500m"))
            assert await here.domains(await here.running(f"small{number}", 1), HOST) == {"old"}
        await here.boot(last)
        assert {pod["spec"]["nodeName"] for pod in await here.running("train", 4)} == names(new)
        await here.nodes(5)
        refusals = [event for event in await here.objects.listed("Event") if event["reason"] == "FailedScheduling"]
        assert not [event for event in refusals if event["involvedObject"]["name"].startswith("small")]


def gpu_instance_type():
    """The type that the guide's pool selects, with a GPU, in the format of Karpenter's kwok provider."""
    labels = {"karpenter.sh/capacity-type": "on-demand", ZONE: "test-zone-a"}
    requirements = [{"key": key, "operator": "In", "values": [value]} for key, value in labels.items()]
    return {
        "name": "c-4x-amd64-linux",
        "offerings": [{"Price": 1, "Available": True, "Requirements": requirements}],
        "architecture": "amd64",
        "operatingSystems": ["linux"],
        "resources": {"cpu": "4", "memory": "8Gi", "pods": "64", GPU: "1"},
    }


async def test_urgent_pods_leave_three_gangs_the_nodes_whose_gpus_come_late(tmp_path):
    """A small Pod arrives whenever a Node is ready, and the Node reports its GPU only after that Pod runs."""
    (tmp_path / "types.json").write_text(json.dumps([gpu_instance_type()]))
    flags = (f"--instance-types-file-path={tmp_path}/types.json",)
    gangs = {name: queued(name, 4) for name in "abc"}
    for gang in gangs.values():
        gang["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "3700m", GPU: "1"}}
    config = replace(CONFIG, queue=QueueConfig())
    async with site(
        tmp_path, "berth", with_karpenter=True, karpenter_flags=flags, config=config, boots_nodes=False
    ) as here:
        await here.kubelet.add_node("old", {"cpu": "16"}, labels={ZONE: "test-zone-a"})
        urgent = {"kind": "PriorityClass", "metadata": {"name": "urgent"}, "value": 100}
        await here.apply(*booting_pool(), urgent, deployment("service", 1, "8"))
        await here.running("service", 1)
        await here.apply(*gangs.values())

        new = await registered(here, 12)
        for number, node in enumerate(new):
            node["status"]["allocatable"][GPU] = None
            await here.objects.patch(node, {"status": {"capacity": {GPU: None}, "allocatable": {GPU: None}}}, "/status")
            await here.boot(node)
            await here.apply(deployment(f"small{number}", 1, "500m", priorityClassName="urgent"))
            assert await here.domains(await here.running(f"small{number}", 1), HOST) == {"old"}
            await here.objects.patch(node, {"status": {"capacity": {GPU: "1"}, "allocatable": {GPU: "1"}}}, "/status")
        members = [pod for name in gangs for pod in await here.running(name, 4)]
        assert {pod["spec"]["nodeName"] for pod in members} == names(new)
        await here.nodes(13)


async def test_consolidation_spares_a_gang_only_with_the_annotation(tmp_path, scheduler):
    filler = deployment("filler", 5, "2500m", nodeSelector={ZONE: "test-zone-a"})
    async with site(tmp_path, scheduler, with_karpenter=True) as here:
        await here.apply(*example("node-pool"), filler)
        await here.running("filler", 5)
        await here.apply(*example("zonal-gang"))
        members = await here.running("train", 4)
        await here.objects.delete(filler)
        await here.nodes(4)
        await here.until("a refusal", lambda: here.objects.listed("Event"), lambda said: "do-not-disrupt" in str(said))
        assert names(await here.running("train", 4)) == names(members)

        await here.objects.patch(members[0], {"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": None}}})
        # Karpenter looks again only after five minutes, or when the pool changes.
        await here.objects.patch(example("node-pool")[1], {"spec": {"disruption": {"consolidateAfter": "5s"}}})
        await here.nodes(3)
        moved = await here.running("train", 4)
        assert names(members) - names(moved) == names(members[:1])
        assert await here.domains(moved, ZONE) == {"test-zone-a"}


async def test_a_gang_takes_the_place_of_placeholders(tmp_path, scheduler):
    """The pool is at its limit at first, so only a preemption can start the gang."""
    config = replace(CONFIG, preemption=PreemptionConfig(enabled=True, taint_nodes=True))
    node_class, pool = example("node-pool")
    async with site(tmp_path, scheduler, with_karpenter=True, config=config) as here:
        await here.apply(node_class, merge_patch(pool, {"spec": {"limits": {"cpu": 8}}}), *example("placeholders"))
        await here.running("spare", 2)
        await here.apply(queued("train", 4))
        await here.running("train", 4)
        await here.objects.patch(pool, {"spec": {"limits": None}})
        await here.running("spare", 2)


async def test_kueue_preempts_for_an_urgent_job_and_resumes_the_other(tmp_path, scheduler):
    """`wide` is not queued, and waits for the whole Node. The Job is preempted in its second wave."""
    async with site(tmp_path, scheduler, with_kueue=True) as here:
        await here.kubelet.add_node("n1", {"cpu": "8"})
        await here.apply(*quota_only(), deployment("service", 1, "1"), queued("low", 6, completions=12))
        await here.running("service", 1)
        await succeed(here, await here.running("low", 6))
        await here.running("low", 6)
        await here.apply(deployment("wide", 1, "8"))
        await here.refused("wide")
        await until(lambda: not here.berth or here.berth.service.state.kept_places.standings, "the Node is kept")

        await here.apply(queued("urgent", 6, priority="urgent"))
        urgent = await here.running("urgent", 6)
        assert not await here.pods("low", "Running")
        await succeed(here, urgent)
        await here.running("low", 6)


async def test_the_guide_works_as_printed(tmp_path):
    async with site(tmp_path, "berth", with_kueue=True) as here:
        await here.kubelet.add_node("n1", {"cpu": "8"})
        await Terminal(here.cluster, tmp_path).follow(ROOT / "docs/tasks/kueue-and-autoscalers.md")


async def test_the_guides_flavor_keeps_the_gang_on_dedicated_nodes(tmp_path):
    async with site(tmp_path, "berth", with_kueue=True) as here:
        await here.kubelet.add_node("shared", {"cpu": "64"})
        await here.kubelet.add_node("dedicated", {"cpu": "8"}, labels={"dedicated": "berth"})
        await Terminal(here.cluster, tmp_path).output("""
            kubectl taint node dedicated dedicated=berth:NoSchedule
            sed '2,$s/^# //' examples/neighbours/quota.yaml | kubectl apply -f -
        """)
        await here.apply(*example("queued-gang"))
        assert {pod["spec"]["nodeName"] for pod in await here.running("train", 8)} == {"dedicated"}


async def test_partial_admission(tmp_path, scheduler):
    """Kueue admits 8 of 10 Pods. Only kube-scheduler starts 6 of them."""
    async with site(tmp_path, scheduler, with_kueue=True) as here:
        await here.kubelet.add_node("n1", {"cpu": "6"})
        await here.apply(*quota_only(), *example("queued-gang"))
        await here.refused("train")
        await here.running("train", 0 if here.berth else 6)
        await here.kubelet.add_node("n2", {"cpu": "6"})
        await succeed(here, await here.running("train", 8))
        await here.running("train", 2)


async def test_topology_aware_scheduling(tmp_path, scheduler):
    async with site(tmp_path, scheduler, with_kueue=True) as here:
        for name, cpu in {"a1": "5", "b1": "3", "b2": "3"}.items():
            await here.kubelet.add_node(name, {"cpu": cpu}, labels={RACK: name[0]})
        await here.apply(*example("kueue"), queued("train", 6, topology=RACK))
        assert await here.domains(await here.running("train", 6), RACK) == {"b"}


async def test_why_gives_kueues_reason(tmp_path, scheduler):
    typo = merge_patch(queued("typo", 2), {"metadata": {"labels": {"kueue.x-k8s.io/queue-name": "other"}}})
    async with site(tmp_path, scheduler, with_kueue=True) as here:
        await here.kubelet.add_node("n1", {"cpu": "32"})
        await here.apply(*quota_only(), queued("first", 6))
        await here.running("first", 6)
        await here.apply(queued("second", 6), queued("huge", 20), typo)
        for subject in ("job/second", "group/second", "-A"):
            text = await here.why(subject, "insufficient unused quota for cpu in flavor general, 4 more needed")
        assert "it is suspended" not in text
        await here.why("job/huge", "maximum capacity")
        await here.why("job/typo", "Kueue has not admitted it: LocalQueue other doesn't exist")
        await here.apply(queued("urgent", 6, priority="urgent"))
        await here.why("job/first", "Preempted to accommodate")


async def test_why_says_what_karpenter_does(tmp_path, scheduler):
    """A new Node never ends its start-up, because nothing removes its taint."""
    node_class, pool = example("node-pool")
    starting = {"spec": {"template": {"spec": {"startupTaints": [{"key": "starting", "effect": "NoSchedule"}]}}}}
    async with site(tmp_path, scheduler, with_karpenter=True) as here:
        await here.kubelet.add_node("small", {"cpu": "1"})
        await here.apply(
            node_class, merge_patch(pool, starting), deployment("web", 1, "3"), deployment("huge", 1, "30")
        )
        text = await here.why("deployment/web", "Pod should schedule on: nodeclaim/general-")
        assert "a Node is coming" in text.splitlines()[2]
        assert "REMEDY_KIND_REQUESTS" not in await here.why("deployment/web", "NodeComing", "-o", "json")
        text = await here.why("deployment/huge", "karpenter will add no Node (FailedScheduling")
        assert "no instance type" in text


async def test_why_says_that_karpenter_counts_on_an_existing_node(tmp_path, scheduler):
    """The Pod's own scheduler has a rule that Karpenter does not know. The test writes its refusal."""
    refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no licence"}
    async with site(tmp_path, scheduler, with_karpenter=True) as here:
        await here.apply(*example("node-pool"), deployment("service", 1, "1"))
        await here.running("service", 1)
        await here.apply(deployment("web", 1, "1", scheduler="picky"))
        (pod,) = await here.until("a Pod", lambda: here.pods("web", "Pending"), bool)
        await here.objects.patch(pod, {"status": {"conditions": [refusal]}}, "/status")
        text = await here.why("deployment/web", "karpenter will add no Node, because it counts on an existing one")
        assert "a Node is coming" not in text
