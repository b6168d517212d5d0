"""A setting that starts members in order is named, with the one that works. `test_operators.py` has the evidence."""

import pytest
import yaml

from berth.application.reader import of_manifests
from berth_server.kube.memory.edits import merge_patch
from testkit.cli import Cluster
from testkit.groups.declared_gangs import LABEL, VOLCANO
from testkit.paths import ROOT
from testkit.pods import node_json, pod_json

TEMPLATE = {"spec": pod_json()["spec"]}
EXCLUSIVE = {"annotations": {"leaderworkerset.sigs.k8s.io/exclusive-topology": "rack"}}
READY = {"startupPolicy": "LeaderReady"}
OTHER_SCHEDULER = {"leaderWorkerTemplate": {"workerTemplate": {"spec": {"schedulerName": None}}}}


def printed(name, **changes):
    return merge_patch(yaml.safe_load((ROOT / "examples" / "gangs" / f"{name}.yaml").read_text()), changes)


def serve(**changes):
    return printed("leader-worker-set", **changes)


def jobs(gangs, minimum, order="InOrder", *, chained=False):
    """A JobSet with two Pods for each letter of `gangs`, which names their gang. A dash is none."""
    listed = []
    for number, gang in enumerate(gangs):
        template = TEMPLATE if gang == "-" else LABEL.join(TEMPLATE, gang, minimum)
        listed.append({"name": f"j{number}", "template": {"spec": {"parallelism": 2, "template": template}}})
        if chained and number:
            listed[-1]["dependsOn"] = [{"name": f"j{number - 1}", "status": "Ready"}]
    return printed("job-set", spec={"replicatedJobs": listed, "startupPolicy": {"startupPolicyOrder": order}})


def launcher_last(minimum):
    policy = {"schedulingPolicy": {"minAvailable": minimum}}
    return printed("mpi-job", spec={"launcherCreationPolicy": "WaitForWorkersReady", "runPolicy": policy})


@pytest.mark.parametrize(
    ("manifest", "want_fix"),
    [
        pytest.param(jobs("gg", 4), "AnyOrder", id="in-order"),
        pytest.param(jobs("-gg", 3), "AnyOrder", id="after-a-job-of-no-gang"),
        pytest.param(jobs("gg", 4, "AnyOrder"), None, id="any-order"),
        pytest.param(jobs("gg", 2), None, id="the-first-job-suffices"),
        pytest.param(jobs("gh", 2), None, id="a-gang-each"),
        pytest.param(jobs("gg", "all"), None, id="all-of-each-job"),
        pytest.param(jobs("--", 0), None, id="no-gang"),
        pytest.param(jobs("g-g", 4, "AnyOrder", chained=True), "without dependsOn", id="depends-through-another"),
        pytest.param(jobs("-g", 2, "AnyOrder", chained=True), None, id="depends-on-no-member"),
        pytest.param(serve(), None, id="as-printed"),
        pytest.param(serve(metadata=EXCLUSIVE), "berth.dev/topology-key", id="exclusive"),
        pytest.param(serve(spec=READY), "in part: use LeaderCreated", id="leader-ready"),
        pytest.param(serve(metadata=EXCLUSIVE, spec=READY), "in part", id="both"),
        pytest.param(serve(spec=READY | {"leaderWorkerTemplate": {"size": 1}}), None, id="no-workers"),
        pytest.param(serve(metadata=EXCLUSIVE, spec=OTHER_SCHEDULER), None, id="kube-scheduler"),
        pytest.param(launcher_last(4), "only the workers", id="launcher-counted"),
        pytest.param(launcher_last(3), None, id="launcher-not-counted"),
    ],
)
def test_the_caveat(manifest, want_fix):
    caveats = of_manifests([manifest]).entries[0].origin.caveats
    found = [caveat for caveat in caveats if caveat.startswith("the order of its Pods")]
    assert len(found) == bool(want_fix)
    assert all(want_fix in caveat for caveat in found)


@pytest.mark.costly
@pytest.mark.parametrize("subject", ["pod/p1", "group/g"])
@pytest.mark.parametrize("minimum", [1, 2])
def test_why_a_worker_is_left_behind(tmp_path, subject, minimum):
    index = "leaderworkerset.sigs.k8s.io/worker-index"
    pods = pod_json("p0", on="a", labels={index: "0"}), pod_json("p1", labels={index: "1"})
    members = [VOLCANO.join(pod, "g", minimum) for pod in pods]
    cluster = Cluster(tmp_path, node_json("a", cpu="1"), *VOLCANO.groups("g", minimum), *members)
    answer = cluster.ask("why", subject).stdout
    assert ("LeaderCreated" in answer) == (minimum == 1), answer
