"""The page shows a person on call what matters, and leaves out what is empty."""

import json
import re

import pytest

from berth.ui.pages import decisions
from berth.ui.pages.what_if import link
from berth.v1 import history_pb2
from testkit.builders import run, runtime_pod
from testkit.paths import QUICKSTART
from testkit.pods import node_json, pod_json

GPU = "nvidia.com/gpu"


@pytest.fixture
def cluster(tmp_path):
    def write(*objects):
        path = tmp_path / "cluster.json"
        path.write_text(json.dumps({"kind": "List", "items": objects}))
        return path

    return write


def gpu_node(name):
    node = node_json(name)
    node["status"]["allocatable"][GPU] = "8"
    return node


@pytest.mark.parametrize(
    ("pods", "path"), [([], "/"), ([pod_json("big", cpu="999")], "/waiting")], ids=["nothing waits", "a Pod waits"]
)
async def test_it_opens_on_what_waits(serve, cluster, pods, path):
    site = await serve(cluster(node_json(), *pods))
    async with site.http.get(site.url) as response:
        assert (response.status, str(response.url)) == (200, site.pages + path)


@pytest.mark.parametrize(("with_gpus", "resource"), [(1, "cpu"), (2, "cpu"), (3, GPU)], ids=["one", "half", "most"])
async def test_the_map_shows_a_resource_that_most_nodes_have(serve, cluster, with_gpus, resource):
    nodes = [(gpu_node if number < with_gpus else node_json)(f"n{number}") for number in range(4)]
    assert f"Free {resource} " in await (await serve(cluster(*nodes))).text("/")


async def test_a_node_shows_its_pods_and_taints(serve, cluster):
    tainted = node_json("n1", taints=[{"key": "team", "value": "a", "effect": "NoSchedule"}])
    pods = [pod_json("here", on="n1"), pod_json("there", on="n2"), pod_json("done", on="n1", phase="Succeeded")]
    site = await serve(cluster(tainted, node_json("n2"), *pods))
    text = await site.text("/?name=n1")
    assert "Taints team=a:NoSchedule" in text
    assert re.findall(r"ns/ (\w+)", text) == ["here"]
    assert [pod.key.name for pod in (await site.source.client.list_pods(candidate="n2")).pods] == ["there"]


async def test_waiting_shows_workloads(serve, cluster):
    pods = [pod_json(f"db-{number}", cpu="999") for number in range(2)]
    for pod in pods:
        pod["metadata"]["ownerReferences"] = [{"kind": "StatefulSet", "name": "db", "uid": "db", "controller": True}]
    assert "StatefulSet ns/ db: 2" in await (await serve(cluster(node_json(), *pods))).text("/waiting")


async def test_empty_tabs_are_hidden(serve, cluster):
    assert "Berth Cluster Waiting What if cluster.json" in await (await serve(cluster(node_json()))).text("/")
    assert "Cluster Runs Waiting Groups What if" in await (await serve()).text("/")


async def test_a_labelled_gang_gets_the_tab_of_groups(serve, cluster):
    member = pod_json("member")
    member["metadata"] |= {"labels": {"berth.dev/pod-group-name": "g"}, "annotations": {"berth.dev/min-count": "2"}}
    assert "Waiting Groups What if" in await (await serve(cluster(node_json(), member))).text("/")


async def test_reload_reads_the_snapshot_again(serve, cluster):
    site = await serve(path := cluster(node_json("old")))
    site.source.snapshot_read_at -= 600
    assert "Read 10m ago Reload" in await site.text("/")
    cluster(node_json("new"))
    text = await site.text("/reload", form={"": ""})
    assert re.search(r"Read \d+s ago .* new 0/", text)
    path.write_text("{")
    assert "cluster.json" in await site.text("/reload", 502, form={"": ""})
    assert " new 0/" in await site.text("/")


async def test_what_needs_new_nodes_is_not_green(serve, cluster):
    site = await serve(cluster(node_json(cpu="1"), pod_json("full", cpu="1", on="n1")))
    html = await site.html(link({"manifest": json.dumps(pod_json("new", cpu="1")), "add": "auto"}))
    assert '<span class="badge warn">Fits with 1 new Node</span>' in html


def test_repeated_decisions_are_folded():
    feed = decisions._Feed()
    for name, message in [("a", "full"), ("b", "full"), ("a", "full"), ("a", "full"), ("b", "tainted")]:
        feed.add(history_pb2.Decision(key={"name": name}, diagnosis={"message": message}))
    assert [(row.decision.key.name, row.count) for row in feed.rows] == [("b", 1), ("a", 3), ("b", 1)]


async def test_the_badge_of_a_pod_is_its_cause_and_not_the_most_frequent_rejection(serve, cluster):
    nodes = [node_json("meant", labels={"team": "a"}), node_json("n1"), node_json("n2")]
    site = await serve(cluster(*nodes, pod_json("big", cpu="999", nodeSelector={"team": "a"})))
    assert "big NodeTooSmall pod/big is Pending" in await site.text("/pods/ns/big")


async def test_a_cluster_without_runs_has_no_tab_for_runtime_pods(serve, cluster):
    assert "Runtime Pods" not in await (await serve(cluster(node_json()))).text("/")


async def test_the_remedy_of_several_pods_is_green_too(serve, cluster):
    site = await serve(cluster(node_json(cpu="4"), pod_json("a", cpu="9"), pod_json("b", cpu="9")))
    assert re.search(r'For example, pod/a:.*class="block remedy"', await site.html("/waiting"), re.DOTALL)


@pytest.mark.costly
async def test_the_demo_shows_its_pods_before_its_runs(serve):
    assert re.search(r"Does not fit \d+ Pod", await (await serve(QUICKSTART)).text("/waiting"))


@pytest.mark.costly
async def test_a_step_is_listed_with_its_job(serve):
    text = await (await serve(QUICKSTART)).text("/runs?runtime=runner")
    assert "ci-lint-style step style of job lint of WorkflowRun/ci" in text


async def test_the_map_names_the_job_that_keeps_a_slot(serve, cluster):
    pod = runtime_pod()
    steps = [{"name": "compile", "phase": "Succeeded", "runName": "first"}, {"name": "test", "phase": "Pending"}]
    workflow = {"kind": "WorkflowRun", "metadata": {"namespace": "ns", "name": "ci", "uid": "u"}}
    workflow["status"] = {"phase": "Running", "jobs": {"build": {"phase": "Running", "steps": steps}}}
    labels = {"workflowrun-uid": "u", "workflow-job": "build", "workflow-step": "compile"}
    step = run("first", on=pod, labels={f"kruntimes.io/{key}": value for key, value in labels.items()})
    step["metadata"]["ownerReferences"] = [{"kind": "WorkflowRun", "name": "ci", "uid": "u", "controller": True}]
    step["status"]["phase"] = "Succeeded"
    of_kruntimes = ({"apiVersion": "kruntimes.io/v1alpha1"} | each for each in (workflow, step))
    site = await serve(cluster({"apiVersion": "v1"} | pod, *of_kruntimes))
    assert 'title="reserved for job build of WorkflowRun/ci"' in await site.html("/?kind=Run")
