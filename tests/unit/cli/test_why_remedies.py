"""`why` names what a Run or a Pod lacks, and its remedies count the work that is ahead in the queue."""

import pytest

from berth.application.values import put
from berth_server.objects.item import PLACED_BY
from testkit.builders import ago, run, runtime_pod, workspace
from testkit.cli import Cluster, Terminal, ask_about
from testkit.explaining.controllers import revision
from testkit.groups.group_objects import member_pod, member_run, pod_group
from testkit.harness import Harness
from testkit.objects.volumes import free_volume, mounts
from testkit.pods import claim_json, node_json, pod_json
from testkit.rpc.served_harness import connected

pytestmark = pytest.mark.costly
POD = runtime_pod(capacity={"runs": 4, "gpu": 2})
FULL = [POD, *(run(f"busy-{number}", on=POD) for number in range(4))]
ZONE = "topology.kubernetes.io/zone"


def aged(thing, seconds):
    return put(thing, ("metadata", "creationTimestamp"), ago(seconds))


RUNS = {
    "misspelled": (
        [POD, run(requests={"gpus": 1})],
        ["gpus: needs 1, not advertised (p1)", "gpu=1 in place of gpus=1"],
    ),
    "too-large": ([POD, run(requests={"gpu": 3})], ["capacity gpu=3, runs=4", "spec.capacity.resources of Runtime py"]),
    "pinned": ([*FULL, runtime_pod("p2"), workspace(), run(workspace="w")], ["w is bound to p1", "p1 (run/busy-0)"]),
    "session": ([*FULL[:3], run(mode={"session": {}})], ["needs a Pod to itself", "end of 2 Runs on p1"]),
    "backlog": (
        [*FULL, run(), *(aged(run(f"r{number}"), 90 if number < 6 else 9) for number in range(16))],
        ["2 more Runtime Pods like p1 (spec.replicas of Runtime py)", "5 more Runtime Pods would start all 17 waiting"],
    ),
}


@pytest.mark.parametrize(("things", "want"), RUNS.values(), ids=RUNS)
def test_the_answer_for_a_run(tmp_path, things, want):
    said = Cluster(tmp_path, *things).ask("why", "run/a").stdout
    assert [phrase for phrase in want if phrase not in said] == [], said


FIVE = [run(f"r{number}") for number in range(5)]
GANG = [pod_group(minimum=5), *(member_run(f"m{number}", "g") for number in range(5))]
FILES = {
    "equal-runs": (FULL, FIVE, ["2 more Runtime Pods like p1"]),
    "many": (FULL, [run(f"r{number}") for number in range(17)], ["5 more Runtime Pods like p1"]),
    "some-fit": ([POD], FIVE, ["1 more Runtime Pod like p1"]),
    "behind-a-backlog": ([*FULL, *FIVE], [run("x"), run("y")], ["2 more Runtime Pods like p1"]),
    "submitted-already": ([*FULL, *FIVE], FIVE, ["2 more Runtime Pods like p1"]),
    "two-pools": (FULL, [run("x"), run("y", runtime="go")], ["of Runtime py", "of Runtime go", "end of 1 Run on p1"]),
    "two-faults": (
        [POD],
        [run("x", requests={"gpus": 1}), run("y", requests={"gpu": 3})],
        ["gpu=1 in place of gpus=1", "gpu=2 in place of gpu=3"],
    ),
    "gang": (FULL, GANG, ["2 more Runtime Pods like p1"]),
    "gang-behind-a-backlog": ([*FULL, *FIVE], GANG, ["3 more Runtime Pods like p1"]),
    "gang-beside-a-run": ([POD], [*GANG, run("x")], ["1 more Runtime Pod like p1"]),
    "last-member": ([*FULL, *GANG[:-1]], GANG[-1:], ["2 more Runtime Pods like p1"]),
}


@pytest.mark.parametrize(("things", "manifests", "want"), FILES.values(), ids=FILES)
def test_the_remedies_for_a_file_of_runs(tmp_path, things, manifests, want):
    manifests = [{"apiVersion": "kruntimes.io/v1alpha1"} | put(each, ("metadata", "uid"), "") for each in manifests]
    manifests = [put(each, ("spec", "mode"), {"task": {}}) if each["kind"] == "Run" else each for each in manifests]
    said = ask_about(Cluster(tmp_path, *things), "why", *manifests).output
    assert [phrase for phrase in want if phrase not in said] == [], said


@pytest.mark.parametrize("subject", ["group/g", "run/m0"])
@pytest.mark.parametrize(("pool", "want"), [([POD], 1), (FULL, 2), ([], 3)], ids=["small", "full", "empty"])
def test_the_remedies_for_a_gang_of_runs(tmp_path, pool, want, subject):
    assert f"{want} more Runtime Pod" in Cluster(tmp_path, *pool, *GANG).ask("why", subject).stdout


def step_of(workflow, name, **more):
    owner = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "WorkflowRun", "name": workflow, "controller": True}
    return put(run(name, **more), ("metadata", "ownerReferences"), [owner])


@pytest.mark.parametrize("subject", ["workflowrun/ci", "workflowruns ci", "workflowruns.kruntimes.io/ci"])
def test_a_workflow_run_is_explained_by_its_runs(tmp_path, subject):
    steps = [step_of("ci", "x1", on=POD), step_of("ci", "x2", requests={"gpu": 3}), step_of("ci-deploy", "y")]
    result = Cluster(tmp_path, POD, *steps).ask("why", *subject.split(), "--exit-code")
    assert result.stdout.startswith("workflowrun/ci: 1 of 2 Runs Pending\n\nrun/x2:\n")
    assert (result.exit_code, "Berth does not see the WorkflowRun" in result.stdout) == (3, True)


async def test_a_workflow_run_needs_no_server_that_watches_pods():
    async with connected(await Harness(POD, step_of("ci", "x")).start()) as client:
        answer = await client.explain_pending(namespace="ns", workload="WorkflowRun/ci")
        assert (answer.selected, answer.incomplete, "Pods" in str(answer.notes)) == (1, False, False)
        assert (await client.explain_pending(namespace="ns")).incomplete


async def test_a_reserved_run_is_listed_as_reserved():
    harness = await Harness(POD, run(labels={PLACED_BY: "me"})).start()
    await harness.drive()
    await harness.plan("a")
    async with connected(harness) as client:
        assert " RESERVED " in (await Terminal(client.target)("get", "pending")).stdout


@pytest.mark.parametrize("time", ["2026-01-01 00:00:00Z", "2026-02-30T00:00:00Z", "2026-01-01T00:00:00", "now"])
@pytest.mark.parametrize(
    "field", ["conditions[1].lastProbeTime", "startTime", "deletionTimestamp", "creationTimestamp"]
)
def test_an_unreadable_time_is_an_error(tmp_path, field, time):
    path = ("status" if field == "startTime" else "metadata", field)
    pod = runtime_pod(stamp=time) if "Probe" in field else put(POD, path, time)
    result = Cluster(tmp_path, pod, run()).ask("why", "run/a")
    assert (result.exit_code, f"{field} {time!r} is not an RFC 3339 time" in result.stderr) == (1, True)


def gang(name, age, **more):
    return [pod_group(name, age=age), *(member_pod(f"{name}-{number}", name, cpu="2", **more) for number in range(2))]


AHEAD = {
    "older-gang": (gang("other", 90), 4),
    "gang-of-kube-scheduler": (gang("other", 90, scheduler="default-scheduler"), 4),
    "older-pod": ([aged(pod_json("other", cpu="2"), 90)], 3),
    "higher-priority": ([aged(pod_json("other", cpu="2", priority=9), 1)], 3),
    "younger-gang": (gang("other", 9), 2),
    "wants-other-nodes": (gang("other", 90, nodeSelector={"gpu": "yes"}), 2),
    "gated": (gang("other", 90, gates=["later"]), 2),
}


@pytest.mark.parametrize(("others", "want"), AHEAD.values(), ids=AHEAD)
def test_the_count_of_nodes_includes_the_work_ahead(tmp_path, others, want):
    cluster = Cluster(tmp_path, node_json(), pod_json("busy", cpu="2", on="n1"), *gang("g", 60), *others)
    said = cluster.ask("why", "group/g").stdout
    assert f"{want} more Nodes like n1" in said
    assert ("ahead in the queue" in said) == (want > 2)


@pytest.mark.parametrize(("others", "want"), [("older-pod", 2), ("higher-priority", 2), ("younger-gang", 1)])
def test_a_rollout_needs_those_nodes_too(tmp_path, others, want):
    rollout = [*revision(1, ["n1"], 1, cpu="2"), *revision(2, [""], 1, cpu="2")]
    said = Cluster(tmp_path, node_json(), *rollout, *AHEAD[others][0]).ask("why", "pod/v2-0").stdout
    assert f"{want} more Node" in said, said


def test_a_resource_that_no_node_has_points_to_the_device_plugin_and_the_next_obstacle(tmp_path):
    tainted = node_json(
        "n2", labels={"nvidia.com/gpu.present": "true"}, taints=[{"key": "fast", "effect": "NoSchedule"}]
    )
    pod = pod_json("a", containers=[{"name": "main", "resources": {"limits": {"nvidia.com/gpu": "1"}}}])
    said = Cluster(tmp_path, node_json(), tainted, pod).ask("why", "pod/a").stdout
    assert "device plugin" in said
    assert "Also in the way on n2: the taint fast:NoSchedule." in said


def test_a_disk_in_a_zone_without_nodes_needs_a_node_there(tmp_path):
    disk = [free_volume("pv", on=["b"], key=ZONE), claim_json("data", "pv")]
    cluster = Cluster(tmp_path, node_json(labels={ZONE: "a"}), *disk, pod_json("a", volumes=mounts("data")))
    assert f"Add a Node with {ZONE}=b" in cluster.ask("why", "pod/a").stdout
