"""Every verb reads `-f` in the same way, and takes its exit code from the verdict."""

import json

import pytest

from testkit.builders import as_submitted
from testkit.cli import Cluster, berth
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.volumes import waiting_claim
from testkit.pods import node_json, pod_json

VERBS = ["why", "simulate", "preempt --dry-run", "plan --dry-run", "explain", "filter", "score"]
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
QUOTA = {
    "apiVersion": "v1",
    "kind": "ResourceQuota",
    "metadata": {"name": "quota", "namespace": "ns"},
    "spec": {"hard": {"requests.cpu": "4"}},
}
SYSTEM_CLASS = {
    "apiVersion": "scheduling.k8s.io/v1",
    "kind": "PriorityClass",
    "metadata": {"name": "system-node-critical"},
    "value": 2000001000,
}
RUNNING = pod_json("running", on="n1", uid="running")


def tainted(name, effect):
    return node_json(name, cpu="8") | {"spec": {"taints": [{"key": "dedicated", "effect": effect}]}}


def new(**fields):
    return as_submitted(pod_json("new", **fields))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    nodes = node_json("n1", cpu="2"), tainted("no-schedule", "NoSchedule"), tainted("no-execute", "NoExecute")
    return Cluster(tmp_path_factory.mktemp("cluster"), *nodes, RUNNING, QUOTA, SYSTEM_CLASS)


def exit_codes(cluster, *objects):
    text = "".join(map(json.dumps, objects))
    return {verb: cluster.ask(*verb.split(), "-f", "-", "--exit-code", text=text).exit_code for verb in VERBS}


@pytest.mark.one_in(7)
@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([new(tolerations=[{"key": "a", "operator": "Exist"}])], 3, id="unknown-operator"),
        pytest.param([new(tolerations=[{"operator": "Equal"}])], 3, id="invalid-toleration"),
        pytest.param([new(cpu="4", tolerations=[{"operator": "Exists"}])], 3, id="over-quota"),
        pytest.param([new(priorityClassName="none")], 3, id="missing-priority-class"),
        pytest.param([new(), CONFIG_MAP], 0, id="with-a-config-map"),
        pytest.param([new(nodeName="n1")], 0, id="node-name"),
        pytest.param([new(nodeName="n1", cpu="2")], 3, id="node-name-too-large"),
        pytest.param([new(nodeName="nowhere")], 3, id="node-name-unknown"),
        pytest.param([new(nodeName="no-schedule")], 0, id="the-kubelet-ignores-no-schedule"),
        pytest.param([new(nodeName="no-execute")], 3, id="the-kubelet-checks-no-execute"),
        pytest.param([new(nodeName="n1", nodeSelector={"a": "b"})], 3, id="the-kubelet-checks-the-selector"),
        pytest.param([RUNNING], 0, id="a-pod-that-runs"),
    ],
)
def test_all_verbs_give_the_same_exit_code(cluster, objects, want):
    assert exit_codes(cluster, *objects) == dict.fromkeys(VERBS, want)


@pytest.fixture(scope="module")
def dumps(cluster, tmp_path_factory):
    """The paths of a whole and a redacted dump of the cluster."""
    paths = {name: str(tmp_path_factory.mktemp("dumps") / "dump.json") for name in ("whole", "redacted")}
    berth("dump", paths["whole"], "--no-redact", "--cluster", str(cluster.path))
    berth("dump", paths["redacted"], "--cluster", str(cluster.path))
    return paths


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("dump", "objects", "want_caveat"),
    [
        pytest.param("whole", [new()], "", id="no-caveat"),
        pytest.param("whole", [new(runtimeClassName="r")], "RuntimeClass r was not found", id="missing-class"),
        pytest.param("redacted", [new()], "Redaction", id="redacted"),
        pytest.param("redacted", [new(cpu="100")], "Redaction", id="redacted-does-not-fit"),
        pytest.param("redacted", [pod_group("g", 1), as_submitted(member_pod("a"))], "Redaction", id="redacted-gang"),
    ],
)
def test_all_verbs_report_what_they_cannot_know_about_a_manifest(dumps, dump, objects, want_caveat):
    text = "".join(map(json.dumps, objects))
    for verb in VERBS if len(objects) == 1 else VERBS[:4]:  # the last three take no group
        only_doubts = ["--no-exit-code"] * verb.startswith(("simulate", "plan", "preempt"))
        done = berth(*verb.split(), *only_doubts, "-f", "-", "--strict", "--cluster", dumps[dump], text=text)
        want = (4, 1) if want_caveat else (0, 0)
        assert (done.exit_code, done.output.count(f"Not evaluated: {want_caveat}")) == want, verb


@pytest.mark.parametrize("verb", ["explain", "filter", "score"])
def test_a_verb_about_one_pod_refuses_objects_that_it_cannot_apply(cluster, verb):
    done = cluster.ask(verb, "-f", "-", text=json.dumps(new()) + json.dumps(as_submitted(waiting_claim("data"))))
    assert done.exit_code == 1
    assert "has objects that affect the placement (PersistentVolumeClaim)" in done.stderr


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", ["why", "plan --dry-run", "explain", "filter", "score"])
def test_a_member_that_fits_alone_gets_the_verdict_of_its_gang(tmp_path, verb):
    cluster = Cluster(tmp_path, node_json(cpu="1"), pod_group("g", 2), member_pod("a"), member_pod("b"))
    assert cluster.ask(*verb.split(), "pod/a", "--exit-code").exit_code == 3


@pytest.mark.parametrize("verb", VERBS)
def test_every_verb_skips_an_unknown_kind(cluster, verb):
    done = cluster.ask(*verb.split(), "-f", "-", text="kind: Job2")
    assert done.exit_code == 1
    assert done.stderr == "note: skipped 1 object that needs no capacity: 1 Job2\nerror: -: found no objects to place\n"


@pytest.mark.parametrize(
    ("verb", "flag", "want"),
    [
        *((verb, "", 3) for verb in ("simulate", "simulate --strict", "plan --dry-run", "preempt --dry-run")),
        *((verb, "--no-exit-code", 0) for verb in ("simulate", "plan --dry-run", "preempt --dry-run")),
        *((verb, "", 0) for verb in ("why", "explain", "filter", "score")),
    ],
)
def test_which_verbs_fail_by_default(cluster, verb, flag, want):
    too_large = json.dumps(new(cpu="2"))
    assert cluster.ask(*verb.split(), *flag.split(), "-f", "-", text=too_large).exit_code == want


@pytest.mark.parametrize(
    "preface", ["", 'Release "shop" has been upgraded. Happy Helming!\n'], ids=["install", "upgrade"]
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"], ids=["unix", "windows"])
def test_the_error_for_a_dry_run_of_helm_names_helm_template(cluster, preface, newline):
    report = "NAME: shop\nLAST DEPLOYED: today\nNAMESPACE: ns\nSTATUS: pending-install\nHOOKS:\nMANIFEST:\n---\n"
    result = cluster.ask("simulate", "-f", "-", text=(preface + report + json.dumps(new())).replace("\n", newline))
    assert (result.exit_code, "use `helm template`" in result.stderr) == (1, True)
